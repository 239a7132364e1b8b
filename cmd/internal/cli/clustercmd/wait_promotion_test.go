package clustercmd_test

import (
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/clitest"
)

// TestWaitHealthyAwaitsPromotion checks that --wait-healthy waits for a new replica's promotion to
// voter, but not for a permanent learner's.
func TestWaitHealthyAwaitsPromotion(t *testing.T) {
	t.Parallel()
	c := clitest.Plain.NewCluster(t)
	first := c.Add(t, "--bootstrap-expect", "1")
	first.Start(t)
	c.Add(t, "--join", first.Addr, "--learner").Start(t)
	c.Add(t, "--join", first.Addr).Start(t)

	status := clitest.Must(t, strings.Join(c.Addrs(), ","), "cluster", "status", "--wait-healthy",
		"-o", "json")
	if !clitest.Healthy(3, 2)(clitest.Decode[clitest.ClusterState](t, status)) {
		t.Errorf("--wait-healthy printed %s, want two voters and a learner", status)
	}
}
