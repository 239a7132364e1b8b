package serve

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/daemon"
	"github.com/consentd/consentd/server/callers"
)

// TestMetricsAreDocumented checks that /metrics describes each metric of a replica in a sentence,
// and that the metrics on the operations pages exist.
func TestMetricsAreDocumented(t *testing.T) {
	helps := serverMetrics(t)
	for _, m := range slices.Concat(nodeMetrics(cluster.Stats{}), daemon.Security{}.Metrics()) {
		helps["consentd_"+m.Name] = m.Help
	}
	for name, help := range helps {
		if strings.HasPrefix(name, "consentd_") && !strings.HasSuffix(help, ".") {
			t.Errorf("the help of %s isn't a sentence: %q", name, help)
		}
	}
	for _, page := range []string{
		"docs/cluster.md", "docs/operating.md", "docs/capacity.md", "docs/backup.md",
		"docs/repair.md", "docs/security.md", "deploy/monitoring/README.md",
	} {
		text, err := os.ReadFile("../../../../" + page)
		if err != nil {
			t.Fatal(err)
		}
		names := regexp.MustCompile(`:?consentd_[a-z_]+`).FindAllString(string(text), -1)
		for _, name := range names {
			if isRecordingRule := name[0] == ':'; isRecordingRule {
				continue
			}
			if _, exists := helps[name]; !exists && name != "consentd_peers_grpc_server_" {
				t.Errorf("%s mentions %s, which doesn't exist", page, name)
			}
		}
	}
}

// serverMetrics returns the help of each metric that a replica registers at the start, by name.
func serverMetrics(t *testing.T) map[string]string {
	t.Helper()
	c := &cli.Context{Process: cli.Process{Stderr: t.Output()}}
	node, err := cluster.New(cluster.Options{InMemory: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = node.Close() }) // it never started
	r := &replica{
		cli: c, config: new(serveConfig), clients: clientNode{Node: node},
		Endpoints: daemon.NewEndpoints(c, new(daemon.EndpointConfig)),
	}
	r.Security.Callers = callers.Fixed(new(callers.List))
	if _, err := r.newServices(); err != nil {
		t.Fatal(err)
	}
	descs := make(chan *prometheus.Desc)
	go func() {
		defer close(descs)
		r.Metrics.Describe(descs)
	}()
	helps, fields := map[string]string{}, regexp.MustCompile(`fqName: "([^"]+)", help: "(.*?)", `)
	for desc := range descs {
		found := fields.FindStringSubmatch(desc.String())
		helps[found[1]] = found[2]
	}
	return helps
}
