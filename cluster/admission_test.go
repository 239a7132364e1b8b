package cluster

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/cluster/internal/proposal"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/store"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
)

// newestCluster returns a cluster in which the leader and one follower have confirmed that all
// members support the newest rules.
func newestCluster(t *testing.T) (c *testCluster, leader, follower *Node) {
	t.Helper()
	c = newCluster(t, 3, 0, nil)
	leader, follower = c.node(c.leader()), c.node(c.followers()[0])
	testwait.For(t, "all versions to be known", func() bool {
		return components{leader}.AllowAfterReport(t.Context(), version.NewestRules) == nil &&
			components{follower}.AllowAfterReport(t.Context(), version.NewestRules) == nil
	})
	return c, leader, follower
}

// writeUses records Used events for subject, dated an hour ago. If number is nonzero, the events
// belong to that import.
func writeUses(t *testing.T, n *Node, subject string, uses int, number uint64) {
	t.Helper()
	first := consent.TimeOf(time.Now().Add(-time.Hour))
	for done := 0; done < uses; done += 1000 {
		w := grant(t, subject)
		w.Import, w.ImportNumber = number != 0, number
		w.Events, w.Rows = slices.Repeat(w.Events, 1000), slices.Repeat([]uint64{7}, 1000)
		for i := range w.Events {
			e := &w.Events[i].Event
			e.Kind, e.Evidence = event.Used, event.Evidence{}
			e.OccurredAt = first + consent.Time(done+i)
		}
		mustWrite(t, n, w)
	}
}

// TestLongHistoryWritesAreSerialized sends concurrent backdated consents for one id. Each must get
// a separate log entry, so that no entry reads the history twice.
func TestLongHistoryWritesAreSerialized(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, leader, follower := newestCluster(t)
		writeUses(t, leader, "bot", store.MaxUntestedEvents, 0)
		var writers sync.WaitGroup
		indexes := make([]uint64, 6)
		for i := range indexes {
			w := grant(t, "bot")
			w.Events[0].Event.OccurredAt = consent.TimeOf(time.Now().Add(-2 * time.Hour))
			writers.Go(func() {
				r, err := []*Node{leader, follower}[i%2].Write(t.Context(), w)
				if indexes[i] = r.Revision.Index; err != nil {
					t.Error(err)
				}
			})
		}
		writers.Wait()
		if slices.Sort(indexes); len(slices.Compact(slices.Clone(indexes))) != len(indexes) {
			t.Errorf("log indexes of the consents = %v, want all distinct", indexes)
		}
		c.waitEqual()
	})
}

// TestOptOutAdmissionWaitIsBounded checks that writes for other subjects proceed while a
// long-history command holds the admission slot. For the affected id, opt-outs are still recorded
// but consents are rejected.
func TestOptOutAdmissionWaitIsBounded(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, leader, follower := newestCluster(t)
		writeUses(t, leader, "bot", store.MaxUntestedEvents, 0)
		mustWrite(t, leader, grant(t, "anna"))

		// This backdated consent reads the long history and never releases its admission slot.
		reader := grant(t, "bot")
		reader.Events[0].Event.OccurredAt = consent.TimeOf(time.Now().Add(-2 * time.Hour))
		command := store.Command{Write: leader.spellings.Command(reader)}
		if _, _, err := leader.proposals.Admit(t.Context(), command, time.Now()); err != nil {
			t.Fatalf("Admit() after all earlier writes were applied = %v, want nil", err)
		}

		for _, n := range []*Node{leader, follower} {
			late := withdrawal(t, "bot")
			late.Events[0].Event.OccurredAt = consent.TimeOf(time.Now().Add(-2 * time.Hour))
			for _, c := range []struct {
				write backend.Write
				most  time.Duration
			}{
				{grant(t, "anna"), proposal.ForwardedAdmissionWait / 2},
				{withdrawal(t, "bot"), 2 * time.Second},
				{late, 4 * time.Second},
			} {
				began := time.Now()
				if mustWrite(t, n, c.write); time.Since(began) > c.most {
					t.Errorf("Write(%+v) took %s of virtual time, want at most %s",
						c.write.Events, time.Since(began), c.most)
				}
			}
			if _, err := n.Write(t.Context(), grant(t, "bot")); err == nil {
				t.Error("Write(consent) while the admission slot is held succeeded, want an error")
			}
		}
	})
}

// TestUndoOfLongHistories checks that an undo skips an id with too many rows and reports a partial
// undo. The other ids are undone, even though their combined events exceed the read limit of one
// command.
func TestUndoOfLongHistories(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, _, follower := newestCluster(t)
		number, err := follower.BeginImport(t.Context(), "shop", 0)
		if err != nil {
			t.Fatal(err)
		}
		for i := range 3 {
			writeUses(t, follower, fmt.Sprint("reader ", i), 4000, number)
		}
		writeUses(t, follower, "bot", 2*store.MaxUntestedEvents, number)
		began := time.Now()
		for page, more := "", true; more; more = page != "" {
			page, _, err = follower.UndoImport(t.Context(), "shop", number, page, 100,
				func(backend.UndoneSubject) {})
		}
		if took := time.Since(began); took > proposal.DefaultTimeout/2 {
			t.Errorf("UndoImport() on a follower took %s, want at most %s",
				took, proposal.DefaultTimeout/2)
		}
		if !errors.Is(err, consent.ErrLongHistory) || !strings.Contains(err.Error(), "import "+
			"partly undone") {
			t.Errorf("UndoImport() = %v, want ErrLongHistory reporting a partial undo", err)
		}
		for i := range 3 {
			if left := historyOf(t, follower, fmt.Sprint("reader ", i)); len(left) > 0 {
				t.Errorf("got %d events after the undo, want 0", len(left))
			}
		}
		c.waitEqual()
	})
}

// TestErasureOfLongHistory checks that erased events are deleted incrementally, even in an idle
// cluster and after a leader failover.
func TestErasureOfLongHistory(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, leader, follower := newestCluster(t)
		writeUses(t, leader, "bot", store.MaxUntestedEvents, 0)
		erasure := withdrawal(t, "bot")
		erasure.Events[0].Event.Kind = event.Erased
		mustWrite(t, leader, erasure)
		hasUses := func(n *Node) bool {
			uses, _, err := n.store.History(n.pseudonyms.Of("shop", "bot"),
				backend.HistoryPage{Kind: event.Used, Limit: 1})
			return err != nil || len(uses) > 0
		}
		if !hasUses(leader) {
			t.Error("erasure deleted all events in one entry, want incremental deletion")
		}
		c.kill(c.leader())
		began := time.Now()
		testwait.For(t, "the events to be removed", func() bool { return !hasUses(follower) })
		if took := time.Since(began); took > 3*retentionInterval {
			t.Errorf("incremental deletion took %s of virtual time, want at most %s",
				took, 3*retentionInterval)
		}
	})
}

// TestBackfillsOfOneIDAreSerialized submits two concurrent backfills for one id. The first makes
// the history too long for batching, so the second must be rejected: it would refold the history
// for each event.
func TestBackfillsOfOneIDAreSerialized(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	for _, length := range []int{0, 6000} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 1, 0, nil)
			leader := c.node(c.leader())
			writeUses(t, leader, "kiosk", length, 0)

			backfill := func(age time.Duration, events int) store.Command {
				w := grant(t, "kiosk")
				w.Events = slices.Repeat(w.Events, events)
				for i := range w.Events {
					e := &w.Events[i].Event
					e.Kind = event.Confirmed
					e.OccurredAt = consent.TimeOf(time.Now().Add(-age)) - consent.Time(i)
				}
				return store.Command{Rules: version.NewestRules, Write: leader.spellings.Command(w)}
			}
			until := time.Now().Add(time.Second)

			first := backfill(2*time.Hour, store.MaxUntestedEvents-length)
			_, release, err := leader.proposals.Admit(t.Context(), first, until)
			if err != nil {
				t.Fatal(err)
			}
			second := make(chan error, 1)
			go func() {
				_, _, err := leader.proposals.Admit(t.Context(), backfill(3*time.Hour, 1000), until)
				second <- err
			}()
			synctest.Wait()

			entry := store.EncodeEntry(leader.store.Head().Stamp+1, []store.Command{first})
			if _, err := leader.store.Apply(leader.store.Applied()+1, entry); err != nil {
				t.Fatal(err)
			}
			release()
			if err := <-second; !errors.Is(err, consent.ErrLongHistory) {
				t.Errorf("Admit(second backfill, %d events) = %v, want ErrLongHistory", length, err)
			}
		})
	}
}
