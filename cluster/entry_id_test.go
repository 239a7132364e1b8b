package cluster

import (
	"testing"
	"testing/synctest"
	"time"
)

// wantSameEntryIDs checks that no two replicas have different ids for an index, now or in known.
func wantSameEntryIDs(t *testing.T, c *testCluster, known map[uint64]uint64) {
	t.Helper()
	for _, id := range c.running() {
		n := c.node(id)
		_, last := n.logs.Bounds()
		for index := range last + 2 {
			switch got := n.EntryID(index); {
			case got == 0:
			case known[index] == 0:
				known[index] = got
			case got != known[index]:
				t.Errorf("%s.EntryID(%d) = %x, want %x or 0", id, index, got, known[index])
			}
		}
	}
}

// A deposed leader has entries that are never committed. It gets the real ones in a snapshot.
func TestEntryIDsAgree(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 0, func(o *Options) {
			o.tuning.trailingLogs, o.tuning.snapshotInterval = 1, time.Hour
		})
		known := map[uint64]uint64{}
		write := func(leader string) {
			for range 5 {
				mustWrite(t, c.node(leader), grant(t, "anna"))
			}
			wantSameEntryIDs(t, c, known)
		}

		deposed := c.leader()
		write(deposed)
		c.waitEqual()
		c.isolate(deposed)
		for range 5 {
			c.node(deposed).raft.Apply(nil, 0)
		}

		next := c.otherLeader(deposed)
		write(next)
		takeSnapshot(t, c.node(next))
		c.heal()
		c.waitReady(c.ids...)
		write(c.leader())

		c.kill(deposed)
		c.start(deposed)
		c.waitReady(c.ids...)
		write(c.leader())
		c.waitEqual()
		wantSameEntryIDs(t, c, known)

		for _, id := range c.ids {
			if n := c.node(id); n.EntryID(n.store.Applied()) == 0 {
				t.Errorf("%s.EntryID(applied index) = 0, want an id", id)
			}
		}
	})
}
