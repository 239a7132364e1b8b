package clustercmd

import (
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testrace"
	"github.com/consentd/consentd/internal/test/testwait"
)

// TestStalenessBoundWithReleases changes the staleness bound in a mixed-version cluster. A sidecar
// of the last release must adopt the new bound.
func TestStalenessBoundWithReleases(t *testing.T) {
	testrace.Skip(t)
	t.Parallel()
	c := clitest.LastRelease.Cluster(t, 3, clitest.RealTimers)
	all := strings.Join(c.Addrs(), ",")
	sidecar := clitest.LastRelease.Sidecar(t, all)
	runAs(t, c, c.Members[0], clitest.Plain)
	clitest.Must(t, c.Members[0].Addr, "cluster", "set", "--max-staleness", "20s")

	ask := func() string {
		return clitest.Ask(t, sidecar.Addr, "check", "anna", "newsletter/email", "-o", "json").Stdout
	}
	testwait.For(t, "the sidecar to learn the staleness bound", func() bool {
		_, metrics := sidecar.Get(t, "/metrics")
		return strings.Contains(metrics, "consentd_staleness_bound_seconds 20")
	})
	for _, m := range c.Members {
		m.Kill(t)
	}
	killed := time.Now()
	testwait.For(t, "the sidecar to be stale", func() bool { return !strings.Contains(ask(), "DENY") })
	const renewal = 5 * time.Second // maximum proof age: a quarter of the bound
	if after := time.Since(killed); after < 20*time.Second-renewal {
		t.Errorf("sidecar became stale %s after losing all replicas, want at least 15s", after)
	}
}
