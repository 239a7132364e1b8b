package cluster

import (
	"testing"
	"time"
)

// TestIsolatedReplicaLeadsAtOnce uses an election timeout that outlasts the test.
func TestIsolatedReplicaLeadsAtOnce(t *testing.T) {
	const timeout = 15 * time.Minute
	o := Options{DataDir: t.TempDir(), ElectionTimeout: timeout, MaxStaleness: time.Hour}

	for _, start := range []string{"first start", "restart"} {
		n := openNode(t, o)
		mustWrite(t, n, grant(t, "anna"))
		got := n.raft.ReloadableConfig()
		if got.HeartbeatTimeout != timeout || got.ElectionTimeout != timeout {
			t.Errorf("%s: ReloadableConfig() = %+v, want timeouts of %s", start, got, timeout)
		}
		closeNode(t, n)
	}
}
