package servecmd

import (
	"flag"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/spf13/cobra"

	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/daemon"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testpage"
)

var update = flag.Bool("update", false, "rewrite docs/metrics.md")

func TestReferenceOfMetrics(t *testing.T) {
	table := testpage.MetricsTable(t, replicaRegistry(t))
	testpage.CheckPart(t, "../../../../docs/metrics.md", table, *update)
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
