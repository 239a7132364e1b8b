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
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
	"github.com/consentd/consentd/store"
)

// newestCluster returns a cluster whose leader and one follower know that all members are new.
func newestCluster(t *testing.T) (c *testCluster, leader, follower *Node) {
	t.Helper()
	c = newCluster(t, 3, 0, nil)
	leader, follower = c.node(c.leader()), c.node(c.followers()[0])
	testwait.For(t, "all versions to be known", func() bool {
		return components{leader}.AllowAfterReport(t.Context(), consent.NewestRules) == nil &&
			components{follower}.AllowAfterReport(t.Context(), consent.NewestRules) == nil
	})
	return c, leader, follower
}

// writeUses records mails to a subject, an hour ago. They are rows of an import if it has a number.
func writeUses(t *testing.T, n *Node, subject string, uses int, number uint64) {
	t.Helper()
	first := consent.TimeOf(time.Now().Add(-time.Hour))
	for done := 0; done < uses; done += 1000 {
		w := grant(t, subject)
		w.Import, w.ImportNumber = number != 0, number
		w.Events, w.Rows = slices.Repeat(w.Events, 1000), slices.Repeat([]uint64{7}, 1000)
		for i := range w.Events {
			e := &w.Events[i].Event
			e.Kind, e.OccurredAt, e.Evidence = consent.Used, first+consent.Time(done+i), consent.Evidence{}
		}
		mustWrite(t, n, w)
	}
}

// TestLongHistoriesTakeTurns sends many late consents of one id at once. Each has an entry of its
// own, so no entry reads the history twice.
func TestLongHistoriesTakeTurns(t *testing.T) {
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
			t.Errorf("the consents are in the entries %v", indexes)
		}
		c.waitEqual()
	})
}

// TestNoDenialWaitsForEver: while commands about long histories have their turn, other people's
// writes go on. Of that id, opt-outs are recorded all the same, and consents aren't.
func TestNoDenialWaitsForEver(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		_, leader, follower := newestCluster(t)
		writeUses(t, leader, "bot", store.MaxUntestedEvents, 0)
		mustWrite(t, leader, grant(t, "anna"))

		// A late consent reads the long history, and keeps the turn because it is never released.
		reader := grant(t, "bot")
		reader.Events[0].Event.OccurredAt = consent.TimeOf(time.Now().Add(-2 * time.Hour))
		command := store.Command{Write: leader.spellings.Command(reader)}
		if _, _, err := leader.proposals.Admit(t.Context(), command, time.Now()); err != nil {
			t.Fatalf("a write that is applied still has its turn: %v", err)
		}

		for _, n := range []*Node{leader, follower} {
			late := withdrawal(t, "bot")
			late.Events[0].Event.OccurredAt = consent.TimeOf(time.Now().Add(-2 * time.Hour))
			for _, c := range []struct {
				write consent.Write
				most  time.Duration
			}{
				{grant(t, "anna"), proposal.ForwardedAdmissionWait / 2},
				{withdrawal(t, "bot"), 2 * time.Second},
				{late, 4 * time.Second},
			} {
				began := time.Now()
				if mustWrite(t, n, c.write); time.Since(began) > c.most {
					t.Errorf("%+v took %s of virtual time", c.write.Events, time.Since(began))
				}
			}
			if _, err := n.Write(t.Context(), grant(t, "bot")); err == nil {
				t.Error("a consent didn't wait for its turn")
			}
		}
	})
}

// TestUndoOfLongHistories undoes an import for everybody but an id with too many rows, and names
// that. Together, the others have more events than one command may read.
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
				func(consent.UndoneSubject) {})
		}
		if took := time.Since(began); took > proposal.DefaultTimeout/2 {
			t.Errorf("the follower took %s to believe a refusal", took)
		}
		if !errors.Is(err, consent.ErrLongHistory) || !strings.Contains(err.Error(), "import "+
			"partly undone") {
			t.Errorf("the undo: %v", err)
		}
		for i := range 3 {
			if left := historyOf(t, follower, fmt.Sprint("reader ", i)); len(left) > 0 {
				t.Errorf("%d events are left", len(left))
			}
		}
		c.waitEqual()
	})
}

// TestErasureOfLongHistory: the events leave in steps, also if nothing else is written, and after a
// change of the leader.
func TestErasureOfLongHistory(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, leader, follower := newestCluster(t)
		writeUses(t, leader, "bot", store.MaxUntestedEvents, 0)
		erasure := withdrawal(t, "bot")
		erasure.Events[0].Event.Kind = consent.Erased
		mustWrite(t, leader, erasure)
		hasUses := func(n *Node) bool {
			uses, _, err := n.store.History(n.pseudonyms.Of("shop", "bot"),
				consent.HistoryPage{Kind: consent.Used, Limit: 1})
			return err != nil || len(uses) > 0
		}
		if !hasUses(leader) {
			t.Error("one entry removed all events")
		}
		c.kill(c.leader())
		began := time.Now()
		testwait.For(t, "the events to be removed", func() bool { return !hasUses(follower) })
		if took := time.Since(began); took > 3*retentionInterval {
			t.Errorf("ten steps took %s of virtual time", took)
		}
	})
}

// TestBackfillsOfOneIDTakeTurns admits two backfills of one id at once. The first makes the history
// too long for batches, so the second would refold it for each event.
func TestBackfillsOfOneIDTakeTurns(t *testing.T) {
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
					e.Kind = consent.Confirmed
					e.OccurredAt = consent.TimeOf(time.Now().Add(-age)) - consent.Time(i)
				}
				return store.Command{Rules: consent.NewestRules, Write: leader.spellings.Command(w)}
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
