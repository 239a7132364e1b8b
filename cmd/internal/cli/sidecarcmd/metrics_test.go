package sidecarcmd

import (
	"context"
	"flag"
	"os"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/spf13/cobra"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/daemon"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testpage"
)

var update = flag.Bool("update", false, "rewrite the sidecar's part of docs/metrics.md")

func TestReferenceOfSidecarMetrics(t *testing.T) {
	table := testpage.MetricsTable(t, sidecarRegistry(t))
	testpage.CheckPart(t, "../../../../docs/metrics.md", table, *update)
}

func TestGuideNamesExistingMetrics(t *testing.T) {
	docs, err := os.ReadFile("../../../../docs/sidecar.md")
	if err != nil {
		t.Fatal(err)
	}

	metrics := testpage.Metrics(t, sidecarRegistry(t))
	for _, name := range regexp.MustCompile(`consentd_[a-z_]+`).FindAllString(string(docs), -1) {
		if _, exists := metrics[name]; !exists {
			t.Errorf("docs/sidecar.md mentions unknown metric %s", name)
		}
	}
}

// sidecarRegistry starts and stops a sidecar with authentication, which adds metrics, and returns
// its registry.
func sidecarRegistry(t *testing.T) *prometheus.Registry {
	t.Helper()
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatalf("starting a sidecar: %v", err)
		}
	}

	callers := filepath.Join(t.TempDir(), "callers.yaml")
	must(os.WriteFile(callers,
		[]byte(`callers: {shop: {certificate: "spiffe://shop.example/web", roles: [check]}}`), 0o600))

	config, cmd := new(sidecarConfig), new(cobra.Command)
	config.add(cmd)
	must(cmd.ParseFlags([]string{
		"--listen=127.0.0.1:0", "--ops-listen=127.0.0.1:0", "--http-listen=127.0.0.1:0",
		"--upstream", testnet.FreeAddress(t), "--cache-size=16MiB", "--callers", callers,
	}))
	must(config.validate())

	stopped, stop := context.WithCancel(t.Context())
	stop()
	c := &cli.Context{Process: cli.Process{Stderr: t.Output()}}
	s := &sidecar{Endpoints: daemon.NewEndpoints(c, &config.endpoints), config: config}
	must(s.assembleAndRun(stopped, c))
	return s.Metrics
}
