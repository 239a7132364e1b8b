package testpage

import (
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
)

// MetricsTable returns a Markdown table of a server's own metrics.
func MetricsTable(t *testing.T, registry *prometheus.Registry) string {
	t.Helper()
	metrics := Metrics(t, registry)

	var table strings.Builder
	table.WriteString("| Metric | Labels | Description |\n|---|---|---|\n")
	for _, name := range slices.Sorted(maps.Keys(metrics)) {
		// The standard metrics depend on the Go version and the operating system.
		if strings.HasPrefix(name, "go_") || strings.HasPrefix(name, "process_") {
			continue
		}
		m := metrics[name]
		fmt.Fprintf(&table, "| %#q | %s | %s |\n", name, strings.Join(m.Labels, ", "), m.Help)
	}
	return table.String()
}

// Metric is the description of a metric.
type Metric struct {
	Help   string
	Labels []string
}

// Metrics describes every registered metric, by name. A scrape would omit the metrics that have no
// sample yet.
func Metrics(t *testing.T, registry *prometheus.Registry) map[string]Metric {
	t.Helper()
	descs := make(chan *prometheus.Desc)
	go func() {
		defer close(descs)
		registry.Describe(descs)
	}()

	// A Desc exposes its fields only through String.
	fields := regexp.MustCompile(
		`fqName: "(\w+)", help: ("(?:[^"\\]|\\.)*").*constLabels: {(.*)}, variableLabels: {(.*?)}`)
	separator := regexp.MustCompile(`="[^"]*"|,`)

	metrics := map[string]Metric{}
	for desc := range descs {
		found := fields.FindStringSubmatch(desc.String())
		if found == nil {
			t.Errorf("Desc.String() = %s, want a match for %s", desc, fields)
			continue
		}
		help, _ := strconv.Unquote(found[2])
		labels := strings.Fields(separator.ReplaceAllString(found[3]+","+found[4], " "))
		metrics[found[1]] = Metric{help, labels}
	}
	return metrics
}
