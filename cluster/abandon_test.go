package cluster

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/internal/store"
)

func epochOf(n *Node) uint64 { return n.store.Head().Revision.Epoch }

// newClusterWithLoss returns a cluster that lacks writes of the stopped n1. n2 is its leader, and
// Anna has withdrawn her consent.
func newClusterWithLoss(t *testing.T, change func(*Options)) *testCluster {
	t.Helper()
	c := newCluster(t, 3, 1, change)
	c.handOver(t, "n2")
	mustWrite(t, c.node("n2"), grant(t, "anna"))
	mustWrite(t, c.node("n2"), withdrawal(t, "anna"))
	c.reportLoss("n1")
	return c
}

// wantAbandoned checks that n1 is gone, and that the other replicas answer checks.
func (c *testCluster) wantAbandoned(t *testing.T) {
	t.Helper()
	c.waitAnswers("n2", "n3", "l1")
	wantWithdrawal(t, c.node("l1"), "anna")
	if members := c.node("n2").servers(); len(members) != 3 {
		t.Errorf("members = %v, want n2, n3 and l1", members)
	}
}

func TestAbandoningLostWritesStartsAnEpoch(t *testing.T) {
	t.Parallel()
	for name, interrupt := range map[string]func(*testing.T, *testCluster){
		"first attempt": func(*testing.T, *testCluster) {},

		"after a crash of the sender": func(t *testing.T, c *testCluster) {
			t.Helper()
			piece := store.Command{Restore: &store.RestoreCommand{Epoch: 5, Replace: true}}
			if _, err := c.node("n2").commit(t.Context(), piece); err != nil {
				t.Fatal(err)
			}
		},

		"after Ctrl-C": func(t *testing.T, c *testCluster) {
			t.Helper()
			c.delay("n3", "n2", 10*time.Millisecond) // leaves time to interrupt the transfer
			defer c.heal()

			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			go func() {
				for isPending := false; !isPending; time.Sleep(time.Millisecond) { // virtual time
					_, isPending = c.node("n3").store.RestoreProgress()
				}
				mustWrite(t, c.node("n2"), withdrawal(t, "bert"))
				cancel()
			}()

			_, err := c.node("n3").AbandonMember(ctx, "n1")
			wantError(t, err, context.Canceled)
			c.wantNoAnswers("n1", "n2", "n3")
			wantWithdrawal(t, c.node("n2"), "bert")
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newClusterWithLoss(t, nil)
				before := epochOf(c.node("n2"))
				interrupt(t, c)

				got, err := c.node("n3").AbandonMember(t.Context(), "n1")
				if err != nil || !got.GetNewEpoch() || got.GetNewEpochError() != "" {
					t.Fatalf("AbandonMember() = %v, %v, want a new epoch", got, err)
				}
				c.wantAbandoned(t)
				for _, id := range c.running() {
					if epochOf(c.node(id)) == before {
						t.Errorf("%s answers checks in the old epoch", id)
					}
				}
			})
		})
	}
}

func TestAbandoningWithoutAnEpoch(t *testing.T) {
	t.Parallel()
	wantNoEpoch := func(ctx context.Context, t *testing.T, c *testCluster, cause string) {
		t.Helper()
		before := epochOf(c.node("n2"))
		got, err := c.node("n2").AbandonMember(ctx, "n1")
		if err != nil || got.GetNewEpoch() || !strings.Contains(got.GetNewEpochError(), cause) {
			t.Fatalf("AbandonMember() = %v, %v, want no new epoch, because of %q", got, err, cause)
		}
		c.wantAbandoned(t)
		if epochOf(c.node("n2")) != before {
			t.Error("the epoch has changed, want the old one")
		}
	}

	t.Run("no memory", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			var used atomic.Int64
			c := newClusterWithLoss(t, func(o *Options) {
				if o.NodeID == "l1" {
					o.Memory = func() (int64, int64) { return used.Load(), 1 << 30 }
				}
			})

			used.Store(1 << 30)
			time.Sleep(time.Minute) // virtual time: l1 measures its memory
			wantNoEpoch(t.Context(), t, c, "memory")
		})
	})

	t.Run("no disk space", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			c := newClusterWithLoss(t, nil)
			fillDisk(t, c.node("l1"), c.replicas["l1"].fs.MemFS)
			wantNoEpoch(t.Context(), t, c, "disk")
		})
	})

	t.Run("short deadline", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			// The removal itself then takes six seconds.
			c := newClusterWithLoss(t, func(o *Options) {
				o.MaxStaleness = 30 * time.Second
				o.tuning.electionTimeout = 1500 * time.Millisecond
			})
			piece := store.Command{Restore: &store.RestoreCommand{Epoch: 5, Replace: true}}
			if _, err := c.node("n2").commit(t.Context(), piece); err != nil {
				t.Fatal(err)
			}

			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
			defer cancel()
			wantNoEpoch(ctx, t, c, "timeout")
		})
	})
}

func TestOtherRemovalsKeepTheEpoch(t *testing.T) {
	t.Parallel()
	for name, stop := range map[string]func(*Node){
		"stopped": func(*Node) {},
		"diverged": func(n *Node) {
			n.stopWithLastCopy(n.stops.LastCopy(errStateDiffers, time.Time{}))
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, 3, 0, nil)
				c.handOver(t, "n2")
				stop(c.node("n1"))
				c.stop("n1")

				leader := c.node("n2")
				before := epochOf(leader)
				got, err := leader.AbandonMember(t.Context(), "n1")
				if err != nil || got.GetNewEpochError() != "" || epochOf(leader) != before {
					t.Errorf("AbandonMember() = %v, %v, want the old epoch and no advice", got, err)
				}
			})
		})
	}
}
