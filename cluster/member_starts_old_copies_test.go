package cluster

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/cluster/internal/datadir"
	"github.com/consentd/consentd/cluster/internal/membership/clonecheck"
	"github.com/consentd/consentd/cluster/internal/raftfix"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/testcrash"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// Two of three replicas get an old copy of their disks back, and elect a leader without a
// withdrawal that was acknowledged. The third replica stops, and keeps the withdrawal: also after a
// power failure, in which its ledger has lost the withdrawal, and only its log has it. The others
// don't remove it before its data was restored.
func TestOldCopiesOfDisks(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for _, how := range []struct{ snapshots, powerFails bool }{
			{}, {snapshots: true}, {powerFails: true},
		} {
			c := newCluster(t, 3, 0, func(o *Options) {
				if how.snapshots {
					o.tuning.snapshotEntries, o.tuning.trailingLogs = 2, 1
					o.tuning.snapshotInterval = 10 * time.Millisecond
				}
			})
			c.handOver(t, "n1")
			mustWrite(t, c.node("n1"), grant(t, "anna"))
			old := map[string]*testcrash.Disk{}
			for _, id := range []string{"n2", "n3"} {
				c.stop(id)
				old[id] = c.replicas[id].fs.CrashClone(vfs.CrashCloneCfg{})
				if err := old[id].Remove("data/" + datadir.NotesFile); err != nil { // as with 0.2
					t.Fatal(err)
				}
				c.start(id)
				c.waitReady(id)
			}
			denial := withdrawal(t, "anna")
			mustWrite(t, c.node("n1"), denial)
			for range 10 {
				mustWrite(t, c.node("n1"), grant(t, "bert"))
			}
			c.isolate("n1")
			for id, fs := range old {
				c.kill(id)
				c.replicas[id].fs = fs
			}
			c.start("n2")
			c.start("n3")
			c.waitReady("n2", "n3")
			// n2 and n3 have forgotten the newest terms, so the first election may repeat n1's.
			c.handOver(t, "n2")
			c.handOver(t, "n3")
			if how.powerFails {
				c.crash("n1", vfs.CrashCloneCfg{})
				c.start("n1")
			}
			c.heal()
			kept := c.node("n1")
			testwait.For(t, "n1 to stop", func() bool { return kept.failStop.Err() != nil })
			if err := kept.failStop.Err(); !errors.Is(err, raftfix.ErrCommittedLost) {
				t.Errorf("n1 stopped because of %v", err)
			}
			if _, err := kept.View(t.Context(), consent.Consistency{}); err == nil {
				t.Error("n1 goes on answering")
			}
			c.wantLastCopy("n1", !how.snapshots)
			c.wantNoAnswers("n1", "n2", "n3")
			// one after the other, so that all notes are old
			for _, id := range []string{"n2", "n3"} {
				c.stop(id)
				c.start(id)
				c.waitReady("n2", "n3")
			}
			c.wantLastCopy("n1", !how.snapshots)
			c.stop("n1")
			if _, err := Open(t.Context(), c.replicas["n1"].o); !errors.Is(err, ErrDataDir) ||
				!strings.Contains(err.Error(), "backup lost.backup") {
				t.Errorf("the next start of n1 returned %v", err)
			}
			c.wantLastCopy("n1", !how.snapshots)

			c.restoreFrom("n1", "n3")
			c.waitAnswers("n2", "n3")
			if events := historyOf(t, c.node("n3"), "anna"); len(events) != 2 {
				t.Errorf("after the restore there are %d events, want the consent and the "+
					"withdrawal", len(events))
			}
			if err := c.node("n2").RemoveMember(t.Context(), "n1"); err != nil {
				t.Errorf("after the restore: %v", err)
			}
		}
	})
}

// Two of three replicas get old copies of their disks back, and write before the third returns. The
// third wins the election, and both others stop with writes that it lacks. Nothing can be written
// then. So the status has commands that work without a majority, and they lose no "no".
func TestLastCopiesWithoutMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 0, nil)
		c.handOver(t, "n1")
		old := map[string]*testcrash.Disk{}
		for _, id := range []string{"n2", "n3"} {
			c.stop(id)
			old[id] = c.replicas[id].fs.CrashClone(vfs.CrashCloneCfg{})
			// A file of d1179e6f has no addresses, and the first release has no file.
			if err := old[id].Remove("data/" + datadir.NotesFile); err != nil {
				t.Fatal(err)
			}
			c.start(id)
			c.waitReady(id)
		}
		for _, id := range []string{"n2", "n3", "n1", "n2", "n3", "n1"} { // n1 gets a higher term
			c.handOver(t, id)
		}
		mustWrite(t, c.node("n1"), withdrawal(t, "anna"))
		c.kill("n1")
		for id, fs := range old {
			c.kill(id)
			c.replicas[id].fs = fs
		}
		c.start("n2")
		c.start("n3")
		c.waitReady("n2", "n3")
		mustWrite(t, c.node("n2"), withdrawal(t, "bert"))
		c.waitEqual()
		c.cut("n2", "n3") // otherwise one of them may win again
		c.cut("n3", "n2")
		c.start("n1")
		for _, id := range []string{"n2", "n3"} {
			testwait.For(t, id+" to stop", func() bool { return c.node(id).failStop.Err() != nil })
			if err := c.node(id).failStop.Err(); !errors.Is(err, raftfix.ErrCommittedLost) {
				t.Errorf("%s stopped because of %v", id, err)
			}
			c.stop(id)
		}

		status, err := c.node("n1").Status(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range status.GetMembers() {
			if m.GetId() == "n1" {
				if because := m.GetUnhealthyBecause(); !strings.Contains(because, "without n2 and n3") ||
					!strings.Contains(because, "'consentd cluster force-new --data-dir ") {
					t.Errorf("n1 %s", because)
				}
				continue
			}
			stop := m.GetStopped()
			if !stop.GetHasLastCopy() || len(stop.GetCommands()) != 2 || slices.ContainsFunc(
				stop.GetCommands(), func(s string) bool { return strings.Contains(s, "remove") }) {
				t.Errorf("the status has %v for %s", stop, m.GetId())
			}
		}

		c.stop("n1")
		if _, _, err := ForceNewCluster(c.offline("n1"), confirmAlways); err != nil {
			t.Fatal(err)
		}
		c.start("n1")
		c.waitReady("n1")
		for _, id := range []string{"n2", "n3"} {
			c.wantNoAnswers(id, "n1")
			c.restoreFrom(id, "n1")
			for _, subject := range []string{"anna", "bert"} {
				if events := historyOf(t, c.node("n1"), subject); len(events) != 1 ||
					events[0].Event.Kind != consent.Withdrawn {
					t.Errorf("after the restore from %s, %s has %v", id, subject, events)
				}
			}
		}
	})
}

// wantLastCopy tests that the other replicas know that one may have the last copy of acknowledged
// writes, and refuse to remove it. They know since when they lack writes, unless their logs are too
// short.
func (c *testCluster) wantLastCopy(id string, longLogs bool) {
	c.tb.Helper()
	for _, other := range c.running() {
		if other == id {
			continue
		}
		var stop *consentv1.MemberStop
		testwait.For(c.tb, other+" to know why "+id+" has stopped", func() bool {
			stop = c.node(other).notes.StopOf(id)
			return stop != nil
		})
		remove := "consentd cluster remove " + id
		if commands := stop.GetCommands(); !stop.GetHasLastCopy() ||
			longLogs && stop.GetMissingSince() == nil || len(commands) < 3 || commands[len(commands)-1] != remove {
			c.tb.Errorf("%s knows of %s: %v", other, id, stop)
		}
		err := c.node(other).RemoveMember(c.tb.Context(), id)
		wantError(c.tb, err, consent.ErrMembership, "last copy", stop.GetCommands()[0],
			"'"+remove+" --gone-for-good'")
	}
}

// TestOldCopyIsRefused puts an old copy of a disk back under one voter while the others run. They
// remember what it had applied, so it doesn't start. A learner, and a voter that has lost nothing,
// start as usual.
func TestOldCopyIsRefused(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 1, nil)
		for _, id := range []string{"l1", "n3"} {
			c.handOver(t, "n1")
			mustWrite(t, c.node("n1"), grant(t, "anna"))
			c.stop(id)
			old := c.replicas[id].fs.CrashClone(vfs.CrashCloneCfg{})
			c.start(id)
			c.waitReady(id)
			mustWrite(t, c.node("n1"), withdrawal(t, "anna"))
			remembered := func() bool {
				return c.node("n1").notes.LastReport("n3").GetApplied() ==
					c.node("n1").store.Applied()
			}
			testwait.For(t, "n1 to know what n3 has", remembered)
			c.stop(id)
			c.start(id)
			c.waitReady(id)
			c.crash(id, vfs.CrashCloneCfg{})
			newest := c.replicas[id].fs
			c.replicas[id].fs = old
			if id == "l1" {
				c.start(id)
				c.waitReady(id)
				continue
			}
			r := c.replicas[id]
			r.o.FS = old
			if _, err := Open(t.Context(), r.o); !errors.Is(err, ErrDataDir) ||
				!strings.Contains(err.Error(), "'consentd cluster remove n3'") {
				t.Errorf("a start with an old copy returned %v", err)
			}
			stop := c.node("n1").notes.StopOf("n3")
			if stop.GetHasLastCopy() || !slices.Equal(stop.GetCommands(),
				[]string{"consentd cluster remove n3"}) {
				t.Errorf("n1 knows of n3: %v", stop)
			}
			r.fs = newest
			c.start(id)
			c.waitReady(id)
		}
	})
}

// TestOldCopyIsRefusedAfterRestarts puts an old copy of a disk back that lacks no entry, but a
// start. The others remember that on disk.
func TestOldCopyIsRefusedAfterRestarts(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 0, nil)
		c.stop("n3")
		old := c.replicas["n3"].fs.CrashClone(vfs.CrashCloneCfg{})
		c.start("n3")
		c.waitRemembered("n3")
		for _, id := range []string{"n1", "n2", "n3"} {
			c.stop(id)
		}
		c.start("n1")
		c.start("n2")
		c.waitReady("n1", "n2")
		o := c.replicas["n3"].o
		o.FS = old
		if n, err := Open(t.Context(), o); !errors.Is(err, ErrDataDir) {
			t.Errorf("a start with an old copy returned %v, %v", n, err)
		}
		c.stop("n1")
		c.stop("n2")
		if _, err := Open(t.Context(), o); !errors.Is(err, clonecheck.ErrOldCopy) {
			t.Errorf("its next start, without the others, returned %v", err)
		}
		c.start("n2")
		c.start("n3")
		c.waitReady("n3")
	})
}

// TestOldCopyMeetsLateWitness starts an old copy while the only voter that remembers the newer
// start is down. The copy stops when that voter returns and no majority remembers the copy.
func TestOldCopyMeetsLateWitness(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 4, 0, nil) // so that n1 and n3 commit nothing
		for _, id := range []string{"n2", "n3", "n4"} {
			c.stop(id)
		}
		old := c.replicas["n3"].fs.CrashClone(vfs.CrashCloneCfg{})
		c.start("n3")
		c.waitRemembered("n3")
		c.stop("n3")
		c.stop("n1")
		c.replicas["n3"].fs = old
		for _, id := range []string{"n2", "n3", "n4"} {
			c.start(id)
		}
		c.waitReady("n3")
		c.stop("n2")
		c.start("n1")
		select {
		case err := <-c.node("n3").Failed():
			if !errors.Is(err, raftfix.ErrCommittedLost) {
				t.Errorf("the copy stopped with %v", err)
			}
		case <-time.After(time.Minute):
			t.Fatal("the copy goes on")
		}
	})
}

// TestStartIsToldToLateVoters restarts a voter while another is down, which learns of it later.
func TestStartIsToldToLateVoters(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 0, nil)
		c.stop("n2")
		c.stop("n3")
		c.start("n3")
		c.waitReady("n1", "n3")
		c.start("n2")
		c.waitRemembered("n3")
	})
}

// TestUnconfirmedStartsLockNobodyOut crashes a voter after it has drawn numbers that nobody, or
// only a minority, remembers.
func TestUnconfirmedStartsLockNobodyOut(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 5, 0, nil)
		for _, down := range [][]string{{"n2", "n3", "n4"}, {"n1"}} {
			for _, id := range down {
				c.stop(id)
			}
			c.crash("n5", vfs.CrashCloneCfg{})
			c.start("n5")
			if c.node("n5").copies.IsConfirmed() {
				t.Errorf("a majority remembers the start of n5 while only %v run", c.running())
			}
		}
		c.crash("n5", vfs.CrashCloneCfg{})
		for _, id := range c.ids {
			c.start(id)
		}
		c.waitReady(c.ids...)
	})
}

// TestTermUsedTwice has two old copies elect a leader in a term that the third replica knows. That
// replica mustn't take the leader's new entries for its own, or for those that its snapshot covers.
func TestTermUsedTwice(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	type history struct {
		trailing uint64 // entries that n1 keeps before a snapshot; 0 for no snapshot
		lacked   int    // entries of the term before that the copies lack
	}
	left := []history{{1, 0}, {1000, 0}, {0, 0}, {0, 1}, {0, 2}, {1, 1}, {1000, 1}, {1000, 2}}
	for runs := 0; len(left) > 0; runs++ {
		if runs == 50 {
			t.Fatal("the old copies never use the term of n1")
		}
		how := left[0]
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 3, 0, func(o *Options) {
				o.tuning.trailingLogs, o.tuning.snapshotInterval = how.trailing, time.Hour
			})
			c.handOver(t, "n2")
			mustWrite(t, c.node("n2"), grant(t, "anna"))
			c.waitEqual()
			old := map[string]*testcrash.Disk{}
			for _, id := range []string{"n2", "n3"} {
				old[id] = c.replicas[id].fs.CrashClone(vfs.CrashCloneCfg{})
				_ = old[id].Remove("data/" + datadir.NotesFile) // if it was synced
			}
			for range how.lacked {
				mustWrite(t, c.node("n2"), withdrawal(t, "carl"))
			}
			c.handOver(t, "n1")
			for range 20 {
				mustWrite(t, c.node("n1"), grant(t, "bert"))
			}
			if how.trailing > 0 {
				takeSnapshot(t, c.node("n1"))
			}
			term := c.node("n1").raft.CurrentTerm()
			c.isolate("n1")
			for id, disk := range old {
				c.kill(id)
				c.replicas[id].fs = disk
			}
			c.start("n2")
			c.start("n3")
			c.waitReady("n2", "n3")
			time.Sleep(2 * time.Second) // virtual: both confirm their starts
			leader := c.otherLeader("n1")
			if c.node(leader).raft.CurrentTerm() == term { // not after a split vote
				left = left[1:]
			}
			c.heal()
			time.Sleep(5 * time.Second) // virtual: the leader reaches n1
			c.isolate(map[string]string{"n2": "n3", "n3": "n2"}[leader])
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
			defer cancel()
			if _, err := c.node(leader).Write(ctx, withdrawal(t, "anna")); err == nil {
				t.Errorf("%+v: n1 acknowledged a withdrawal", how)
			}
			if err := c.node("n1").failStop.Err(); how.trailing != 1 && how.lacked > 0 &&
				!errors.Is(err, raftfix.ErrCommittedLost) {
				t.Errorf("%+v: n1 reports %v", how, err)
			}
		})
	}
}
