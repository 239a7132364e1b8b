package cluster

import (
	"errors"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
)

// TestChangedStalenessBound raises and lowers the staleness bound while replicas are partitioned.
// Once EverywhereWithin has elapsed after a write, no replica may serve a read that misses the
// write.
func TestChangedStalenessBound(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		random := rand.New(rand.NewPCG(1, 2))
		c := newCluster(t, 3, 0, nil)
		type promise struct {
			index uint64
			until time.Time
		}
		var promised []promise
		answers, longest := 0, time.Duration(0)
		// watch polls all replicas for the given period of virtual time.
		watch := func(period time.Duration) {
			for end := time.Now().Add(period); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
				for _, id := range c.ids {
					v, err := c.node(id).View(t.Context(), consent.Consistency{})
					if err != nil {
						continue
					}
					if _, fresh := v.Age(time.Now()); !fresh {
						continue
					}
					answers++
					for _, p := range promised {
						if time.Now().After(p.until) && v.Revision.Index < p.index {
							t.Fatalf("%s served index %d at %s past the propagation deadline, "+
								"want at least index %d",
								id, v.Revision.Index, time.Since(p.until), p.index)
						}
					}
				}
			}
		}
		for range 40 {
			away := c.followers()[random.IntN(2)]
			if random.IntN(2) == 0 {
				c.isolate(away)
			}
			watch(time.Duration(random.IntN(1000)) * time.Millisecond)
			leader := c.node(c.leader())
			bound := []time.Duration{time.Second, 3 * time.Second, 10 * time.Second}[random.IntN(3)]
			if _, err := leader.SetMaxStaleness(t.Context(), bound); err != nil {
				t.Fatal(err)
			}
			for range 3 {
				watch(time.Duration(random.IntN(2000)) * time.Millisecond)
				written := mustWrite(t, leader, withdrawal(t, "anna"))
				within := leader.EverywhereWithin()
				longest = max(longest, within)
				promised = append(promised, promise{written.Revision.Index, time.Now().Add(within)})
			}
			c.heal()
		}
		c.waitReady(c.ids...)
		leader := c.node(c.leader())
		testwait.For(t, "the previous bound to expire", func() bool {
			return leader.EverywhereWithin() == leader.ClusterBound()
		})
		if answers == 0 || longest <= 5*time.Second {
			t.Errorf("got %d fresh reads and a maximum EverywhereWithin() of %s, want > 0 and > 5s",
				answers, longest)
		}
	})
}

// A lowered staleness bound is guaranteed only after the old bound has elapsed, even across a
// leader restart.
func TestLoweredBoundIsPromisedLater(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 0, func(o *Options) { o.MaxStaleness = 10 * time.Second })
		follower := c.node(c.followers()[0])
		reply, err := follower.SetMaxStaleness(t.Context(), 2*time.Second)
		if err != nil || reply.GetEverywhereWithin().AsDuration() != 10*time.Second {
			t.Fatalf("SetMaxStaleness(2s) = %v, %v, want EverywhereWithin 10s", reply, err)
		}
		old := c.leader()
		c.stop(old)
		c.start(old)
		c.waitReady(c.ids...)
		lowered := time.Now()
		testwait.For(t, "the previous bound to expire", func() bool {
			return c.node(c.leader()).EverywhereWithin() == 2*time.Second
		})
		if after := time.Since(lowered); after < 9*time.Second || after > 21*time.Second {
			t.Errorf("lower bound took effect after %s, want between 9s and 21s", after)
		}
	})
}

func TestMaxStalenessIsRefused(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 0, func(o *Options) {
			if o.NodeID == "n2" {
				o.tuning.electionTimeout = 500 * time.Millisecond
				o.MaxStaleness = 2 * time.Second
			}
		})
		n := c.node(c.leader())
		for _, tt := range []struct {
			bound time.Duration
			want  string
		}{
			{0, "between 1s and 1h"}, {2 * time.Hour, "between"}, {time.Second + 1, "whole"},
			{1900 * time.Millisecond, "the election timeout of n2, which is 500ms: set at least 2s"},
		} {
			_, err := n.SetMaxStaleness(t.Context(), tt.bound)
			var fault *event.EventError
			if !errors.As(err, &fault) || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("SetMaxStaleness(%s) = %v, want an EventError containing %q",
					tt.bound, err, tt.want)
			}
		}
		reply, err := n.SetMaxStaleness(t.Context(), 5*time.Second)
		if lower := reply.GetLowerBounds(); err != nil || len(lower) != 1 || lower[0].GetId() != "n2" ||
			lower[0].GetMaxStaleness().AsDuration() != 2*time.Second {
			t.Errorf("SetMaxStaleness(5s) = %v, %v, want only n2 listed with a lower bound of 2s",
				reply, err)
		}
		v, err := c.node("n2").View(t.Context(), consent.Consistency{Full: true})
		if err != nil || v.Bound != 2*time.Second {
			t.Errorf("View() on n2 = bound %s, %v, want 2s", v.Bound, err)
		}
	})
}

// TestStalenessBoundWithoutAVoter changes the bound while a voter with a long election timeout is
// unreachable. The voter keeps that timeout, so the bound must remain at least four times as long.
func TestStalenessBoundWithoutAVoter(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 0, func(o *Options) {
			o.MaxStaleness = 12 * time.Second
			if o.NodeID == "n2" {
				o.tuning.electionTimeout = 2 * time.Second
			}
		})
		if c.leader() == "n2" {
			c.handOver(t, "n1")
		}
		set := func(bound time.Duration, want string) {
			t.Helper()
			_, err := c.node(c.otherLeader("n2")).SetMaxStaleness(t.Context(), bound)
			if (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
				t.Errorf("SetMaxStaleness(%s) = %v, want error %q", bound, err, want)
			}
		}
		time.Sleep(10 * time.Second) // Wait for all members to report.
		c.isolate("n2")
		set(2*time.Second, "the election timeout of n2, which is 2s: set at least 8s")
		set(10*time.Second, "")
		set(20*time.Second, "")

		for _, id := range []string{"n1", "n3"} { // Restarting discards the cached reports.
			c.stop(id)
			c.start(id)
			c.waitReady("n1", "n3")
		}
		set(19*time.Second, "n2 is unreachable")
		set(30*time.Second, "")
	})
}

// A sidecar that connects after the change needs a proof that is valid under the new bound.
func TestLoweredBoundRenewsEveryProof(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const low = 4 * time.Second
		c := newCluster(t, 3, 1, func(o *Options) { o.MaxStaleness = time.Hour })
		time.Sleep(time.Minute) // virtual time
		if _, err := c.node("n1").SetMaxStaleness(t.Context(), low); err != nil {
			t.Fatal(err)
		}

		time.Sleep(2 * settleInterval)
		for _, id := range c.ids {
			view, err := c.node(id).View(t.Context(), consent.Consistency{})
			if age, _ := view.Age(c.node(id).now()); err != nil || age > low {
				t.Errorf("%s: View() = age %v, error %v, want at most %v", id, age, err, low)
			}
		}
	})
}
