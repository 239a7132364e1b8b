package cluster

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/store"
)

// limitedCluster starts three voters and a learner with 1,024 MiB of memory each, in virtual time.
// setUsed sets a replica's memory usage in MiB and waits for the change to propagate.
func limitedCluster(t *testing.T) (c *testCluster, setUsed func(id string, mebibytes int64)) {
	t.Helper()
	used := map[string]*atomic.Int64{}
	c = newCluster(t, 3, 1, func(o *Options) {
		own := new(atomic.Int64)
		used[o.NodeID] = own
		o.Memory = func() (int64, int64) { return own.Load() << 20, 1024 << 20 }
	})

	return c, func(id string, mebibytes int64) {
		used[id].Store(mebibytes)
		time.Sleep(2 * time.Second)
	}
}

func wantMemoryFull(t *testing.T, n *Node, w backend.Write, text string) {
	t.Helper()
	_, err := n.Write(t.Context(), w)
	isRejected := errors.Is(err, consent.ErrStorageFull) &&
		!errors.Is(err, consent.ErrOutcomeUnknown)
	if !isRejected || !strings.Contains(err.Error(), text) {
		t.Errorf("Write() on %s = %v, want ErrStorageFull containing %q", n.ID(), err, text)
	}
}

func wantMemoryWarnings(t *testing.T, n *Node, beginnings ...string) {
	t.Helper()
	status, err := n.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if !slices.EqualFunc(status.GetWarnings(), beginnings, strings.HasPrefix) {
		t.Errorf("status warnings = %q, want prefixes %q", status.GetWarnings(), beginnings)
	}
}

// Measuring memory usage requires reading kernel files. Report triggers a new measurement after a
// write, but not on an idle replica.
func TestIdleReplicasMeasureMemoryRarely(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var measurements, used atomic.Int64
		c := newCluster(t, 3, 0, func(o *Options) {
			o.Memory = func() (int64, int64) {
				measurements.Add(1)
				return used.Load(), 1 << 30
			}
		})
		time.Sleep(time.Second)

		const intervals = 10
		measurements.Store(0)
		time.Sleep(intervals * memoryInterval)
		if got, most := measurements.Load(), int64(3*(intervals+1)); got > most {
			t.Errorf("three idle replicas took %d measurements, want at most %d", got, most)
		}

		leader := c.node(c.leader())
		used.Store(1 << 20)
		mustWrite(t, leader, grant(t, "anna"))
		report, err := leader.Report(t.Context())
		if got := report.GetMemoryBytes(); err != nil || got != 1<<20 {
			t.Errorf("after a write, Report() = %d bytes, %v, want %d", got, err, 1<<20)
		}
	})
}

func TestLearnerMemoryLimitRejectsGrants(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, setUsed := limitedCluster(t)
		mustWrite(t, c.node("n1"), grant(t, "anna"))
		const low = "l1: memory is running low"
		setUsed("l1", 800)
		wantMemoryWarnings(t, c.node("n1"), low)
		mustWrite(t, c.node("n1"), grant(t, "ben"))

		setUsed("l1", 900)
		const full = "the memory of replica l1 is nearly full"
		for _, id := range c.ids {
			wantMemoryFull(t, c.node(id), grant(t, "carl"), full)
			mustWrite(t, c.node(id), withdrawal(t, "anna"))
			if got := c.node(id).Stats().MemoryFull; got != (id == c.leader()) {
				t.Errorf("%s: MemoryFull = %t, want true only on the leader", id, got)
			}
		}
		wantMemoryWarnings(t, c.node("n1"), low, "l1: not enough memory for a second copy of the "+
			"records (4 MiB)",
			c.leader()+": "+full)
		stats := c.node("l1").Stats()
		if !stats.MemoryTooSmallForRestore || stats.MemoryReserveBytes != 192<<20 {
			t.Errorf("learner Stats() = %+v, want MemoryTooSmallForRestore and a 192 MiB reserve",
				stats)
		}

		policy := &store.PolicyCommand{
			Tenant: "shop", RequestID: newRequestID(t),
			Document: []byte("purposes:\n  ads: {bases: [consent]}\n"),
		}
		if _, err := c.node("n1").commit(t.Context(), store.Command{Policy: policy}); err != nil {
			t.Errorf("commit(policy) with memory full = %v, want nil", err)
		}

		setUsed("l1", 100)
		mustWrite(t, c.node("n1"), grant(t, "carl"))
		wantMemoryWarnings(t, c.node("n1"))
	})
}

// TestNewLeaderKnowsARestartingMember stops a learner that is low on memory, and then the leader.
// The new leader must still reject grants.
func TestNewLeaderKnowsARestartingMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, setUsed := limitedCluster(t)
		setUsed("l1", 900)
		c.stop("l1")
		old := c.leader()
		c.stop(old)

		leader := c.node(c.otherLeader(old))
		wantMemoryFull(t, leader, grant(t, "anna"), "replica l1")

		if err := leader.RemoveMember(t.Context(), "l1"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * memoryInterval)
		mustWrite(t, leader, grant(t, "anna"))
	})
}

// TestBulkWritesTakeTurnsNearTheLimit sends concurrent batches through a follower. Their memory
// reservations exceed the headroom, so they must be serialized rather than rejected.
func TestBulkWritesTakeTurnsNearTheLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, setUsed := limitedCluster(t)
		mustWrite(t, c.node("n1"), grant(t, "anna"))
		setUsed("l1", 831)
		leader, follower := c.node(c.leader()), c.node(c.followers()[0])
		before := leader.Stats()

		const batches = 6
		var writing sync.WaitGroup
		for batch := range batches {
			w := grant(t, "anna")
			for i := range 100 {
				w.Events = append(w.Events, grant(t, fmt.Sprint(batch, "-", i)).Events...)
			}
			writing.Go(func() {
				if _, err := follower.Write(t.Context(), w); err != nil {
					t.Error(err)
				}
			})
		}
		writing.Wait()

		if entries := leader.Stats().Entries - before.Entries; entries < batches {
			t.Errorf("%d batches were committed in %d entries, want at least one entry per batch",
				batches, entries)
		}
	})
}
