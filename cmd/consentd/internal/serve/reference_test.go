package serve

import (
	"flag"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/spf13/cobra"

	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/daemon"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testpage"
)

var update = flag.Bool("update", false, "rewrite docs/metrics.md")

const metricsHeader = "# Replica metrics\n\n" +
	"A replica serves these metrics at `/metrics` on `--ops-listen`, along with the standard\n" +
	"`go_*` and `process_*` metrics. Names that end in `_total` are counters, and the series\n" +
	"of a histogram end in `_bucket`, `_sum` and `_count`. Most labeled series appear on first\n" +
	"use. See also [Monitoring](../deploy/monitoring/README.md), and the\n" +
	"[sidecar's metrics](sidecar.md#monitoring).\n\n" +
	"| Metric | Labels | Description |\n|---|---|---|\n"

func TestReferenceOfMetrics(t *testing.T) {
	metrics := replicaMetrics(t)
	page := metricsHeader
	for _, name := range slices.Sorted(maps.Keys(metrics)) {
		// The standard metrics depend on the Go version and the operating system.
		if strings.HasPrefix(name, "go_") || strings.HasPrefix(name, "process_") {
			continue
		}
		m := metrics[name]
		page += fmt.Sprintf("| %#q | %s | %s |\n", name, strings.Join(m.labels, ", "), m.help)
	}
	testpage.Check(t, "../../../../docs/metrics.md", page, *update)
}

type metricDescription struct {
	help   string
	labels []string
}

// replicaMetrics describes every metric that a replica registers, by name. A scrape would omit the
// metrics that have no sample yet.
func replicaMetrics(t *testing.T) map[string]metricDescription {
	t.Helper()
	registry := replicaRegistry(t)
	descs := make(chan *prometheus.Desc)
	go func() {
		defer close(descs)
		registry.Describe(descs)
	}()

	// A Desc exposes its fields only through String.
	fields := regexp.MustCompile(
		`fqName: "(\w+)", help: ("(?:[^"\\]|\\.)*").*constLabels: {(.*)}, variableLabels: {(.*?)}`)
	separator := regexp.MustCompile(`="[^"]*"|,`)

	metrics := map[string]metricDescription{}
	for desc := range descs {
		found := fields.FindStringSubmatch(desc.String())
		if found == nil {
			t.Errorf("Desc.String() = %s, want a match for %s", desc, fields)
			continue
		}
		help, _ := strconv.Unquote(found[2])
		labels := strings.Fields(separator.ReplaceAllString(found[3]+","+found[4], " "))
		metrics[found[1]] = metricDescription{help, labels}
	}
	return metrics
}

// replicaRegistry starts a replica with a Raft listener and authentication, which both add metrics,
// and returns its registry.
func replicaRegistry(t *testing.T) *prometheus.Registry {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("starting a replica: %v", err)
		}
	}

	config, cmd := new(serveConfig), new(cobra.Command)
	config.add(cmd)
	must(cmd.ParseFlags([]string{
		"--listen=127.0.0.1:0", "--ops-listen=127.0.0.1:0", "--raft-listen=127.0.0.1:0",
		"--node-id=n1", "--data-dir", t.TempDir(), "--callers", callersFile(t),
		"--pseudonym-key-file", clitest.NewKey(t, t.TempDir()),
	}))

	c := &cli.Context{Process: cli.Process{Stderr: t.Output()}}
	r := &replica{
		Endpoints: daemon.NewEndpoints(c, &config.endpoints), cli: c, config: config,
		served: make(chan error, 1),
	}
	t.Cleanup(r.Close)
	must(r.prepare(t.Context()))

	node, err := cluster.New(r.nodeOptions())
	must(err)
	t.Cleanup(func() {
		r.peering.stop()
		node.Close()
		r.peering.close()
	})
	r.clients.Node = node

	_, err = r.newServices()
	must(err)
	_, err = r.start(t.Context(), node)
	must(err)
	return r.Metrics
}
