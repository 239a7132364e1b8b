package servecmd

import (
	"path/filepath"
	"regexp"
	"testing"

	"github.com/consentd/consentd/internal/test/clitest"
)

// TestIdleSidecarHasFewSeries limits the metric cardinality of an idle sidecar with one connected
// client, because a deployment runs a sidecar in every pod.
func TestIdleSidecarHasFewSeries(t *testing.T) {
	t.Parallel()
	replica := clitest.Plain.Replica(t, filepath.Join(t.TempDir(), "data"))
	sidecar := clitest.Plain.Sidecar(t, replica.Addr)
	clitest.SDK(t, sidecar.Addr)

	_, metrics := sidecar.Get(t, "/metrics")
	series := regexp.MustCompile(`(?m)^[a-z]`).FindAllString(metrics, -1)
	if n := len(series); n == 0 || n >= 150 {
		t.Errorf("got %d metric series, want 1 to 149:\n%s", n, metrics)
	}
}
