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
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testcrash"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// Two of three replicas are rolled back to old disk images and elect a leader that is missing an
// acknowledged withdrawal. The third replica stops and preserves the withdrawal, even if a power
// loss has left it only in the Raft log. That replica can't be removed until its data has been
// restored.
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
				if err := old[id].Remove("data/" + datadir.NotesFile); err != nil { // as in v0.2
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
			// n2 and n3 have lost the latest terms, so their first election may reuse n1's term.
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
				t.Errorf("n1 stopped with %v, want ErrCommittedLost", err)
			}
			if _, err := kept.View(t.Context(), consent.Consistency{}); err == nil {
				t.Error("View() on stopped replica n1 succeeded, want an error")
			}
			c.wantLastCopy("n1", !how.snapshots)
			c.wantNoAnswers("n1", "n2", "n3")
			// Do a rolling restart, so that all member notes predate the running processes.
			for _, id := range []string{"n2", "n3"} {
				c.stop(id)
				c.start(id)
				c.waitReady("n2", "n3")
			}
			c.wantLastCopy("n1", !how.snapshots)
			c.stop("n1")
			o := c.replicas["n1"].o
			if _, err := Open(t.Context(), o); !errors.Is(err, datadir.ErrUnusable) ||
				!strings.Contains(err.Error(), "cluster merge --data-dir") {
				t.Errorf("Open(n1) = %v, want ErrUnusable with the merge command", err)
			}
			c.wantLastCopy("n1", !how.snapshots)

			c.restoreFrom("n1", "n3")
			c.waitAnswers("n2", "n3")
			if events := historyOf(t, c.node("n3"), "anna"); len(events) != 2 {
				t.Errorf("got %d events after the restore, want 2 (the consent and the withdrawal)",
					len(events))
			}
			if err := c.node("n2").RemoveMember(t.Context(), "n1"); err != nil {
				t.Errorf("RemoveMember(n1) after the restore = %v, want nil", err)
			}
		}
	})
}

// Two of three replicas are rolled back to old disk images and accept writes before the third
// restarts. The third wins the election, and the other two stop because it is missing their writes.
// Quorum is then lost, so the status must suggest recovery commands that work without a quorum and
// preserve every opt-out.
func TestLastCopiesWithoutMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 0, nil)
		c.handOver(t, "n1")
		old := map[string]*testcrash.Disk{}
		for _, id := range []string{"n2", "n3"} {
			c.stop(id)
			old[id] = c.replicas[id].fs.CrashClone(vfs.CrashCloneCfg{})
			// The notes file has no addresses in version d1179e6f, and doesn't exist in the first
			// release.
			if err := old[id].Remove("data/" + datadir.NotesFile); err != nil {
				t.Fatal(err)
			}
			c.start(id)
			c.waitReady(id)
		}
		for _, id := range []string{"n2", "n3", "n1", "n2", "n3", "n1"} { // Raise n1's term.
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
		c.cut("n2", "n3") // Prevent n2 or n3 from being reelected.
		c.cut("n3", "n2")
		c.start("n1")
		for _, id := range []string{"n2", "n3"} {
			testwait.For(t, id+" to stop", func() bool { return c.node(id).failStop.Err() != nil })
			if err := c.node(id).failStop.Err(); !errors.Is(err, raftfix.ErrCommittedLost) {
				t.Errorf("%s stopped with %v, want ErrCommittedLost", id, err)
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
					t.Errorf("n1: UnhealthyBecause = %q, want it to name n2 and n3 and suggest "+
						"force-new", because)
				}
				continue
			}
			stop := m.GetStopped()
			if !stop.GetHasLastCopy() || len(stop.GetCommands()) != 1 || slices.ContainsFunc(
				stop.GetCommands(), func(s string) bool { return strings.Contains(s, "remove") }) {
				t.Errorf("%s: Stopped = %v, want HasLastCopy and 1 command other than remove",
					m.GetId(), stop)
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
					events[0].Event.Kind != event.Withdrawn {
					t.Errorf("after restoring from %s, historyOf(%s) = %v, want one withdrawal",
						id, subject, events)
				}
			}
		}
	})
}

// wantLastCopy verifies that the other replicas refuse to remove replica id, because it may hold
// the only copy of acknowledged writes. If longLogs is set, they must also report when the missing
// writes began.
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
		commands := stop.GetCommands()
		lacksTime := longLogs && stop.GetMissingSince() == nil
		if !stop.GetHasLastCopy() || lacksTime || len(commands) != 2 || commands[1] != remove {
			c.tb.Errorf("%s: StopOf(%s) = %v, want HasLastCopy and recovery commands ending "+
				"with remove", other, id, stop)
		}
		err := c.node(other).RemoveMember(c.tb.Context(), id)
		wantError(c.tb, err, consent.ErrMembership, "last copy", stop.GetCommands()[0],
			"'"+remove+" --gone-for-good'")
	}
}

// TestOldCopyIsRefused rolls one voter back to an old disk image while the others keep running.
// They remember its applied index, so it fails to start. A rolled-back learner and a voter with
// intact data start normally.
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
			testwait.For(t, "n1 to record the state of n3", remembered)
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
			if _, err := Open(t.Context(), r.o); !errors.Is(err, datadir.ErrUnusable) ||
				!strings.Contains(err.Error(), "'consentd cluster remove n3'") {
				t.Errorf("Open(old disk image) = %v, want ErrUnusable with removal instructions",
					err)
			}
			stop := c.node("n1").notes.StopOf("n3")
			want := []string{
				"consentd cluster merge " + offlineFlags(r.o.DataDir, r.o.PseudonymKeyFile),
				"consentd cluster remove n3",
			}
			if stop.GetHasLastCopy() || !slices.Equal(stop.GetCommands(), want) {
				t.Errorf("StopOf(n3) = %v, want %q and HasLastCopy unset", stop, want)
			}
			r.fs = newest
			c.start(id)
			c.waitReady(id)
		}
	})
}

// TestOldCopyIsRefusedAfterRestarts restores a disk image that has every entry but predates the
// replica's last start. The other replicas detect the rollback because they persisted that start.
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
		if n, err := Open(t.Context(), o); !errors.Is(err, datadir.ErrUnusable) {
			t.Errorf("Open(old disk image) = %v, %v, want ErrUnusable", n, err)
		}
		c.stop("n1")
		c.stop("n2")
		if _, err := Open(t.Context(), o); !errors.Is(err, clonecheck.ErrOldCopy) {
			t.Errorf("second Open(old disk image) with all peers down = %v, want ErrOldCopy", err)
		}
		c.start("n2")
		c.start("n3")
		c.waitReady("n3")
	})
}

// TestOldCopyMeetsLateWitness starts a rolled-back replica while the only voter that recorded its
// later start is down. The replica stops when that voter returns and no quorum confirms the
// replica's current start.
func TestOldCopyMeetsLateWitness(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 4, 0, nil) // With four voters, n1 and n3 lack a quorum.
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
				t.Errorf("rolled-back replica stopped with %v, want ErrCommittedLost", err)
			}
		case <-time.After(time.Minute):
			t.Fatal("timed out waiting for the rolled-back replica to stop")
		}
	})
}

// A voter that was down while another voter restarted is notified of the restart later.
func TestRestartPropagatesToLateVoters(t *testing.T) {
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

// TestUnconfirmedStartsLockNobodyOut crashes a voter before a quorum has recorded its new start id.
// The voter must still be able to restart.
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
				t.Errorf("IsConfirmed() on n5 with only %v running = true, want false", c.running())
			}
		}
		c.crash("n5", vfs.CrashCloneCfg{})
		for _, id := range c.ids {
			c.start(id)
		}
		c.waitReady(c.ids...)
	})
}

// Two rolled-back replicas elect a leader in a term that the third replica has already used. The
// third replica must not mistake the new entries for entries in its own log or snapshot.
func TestTermUsedTwice(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	type history struct {
		trailing uint64 // entries that n1 keeps after compaction; 0 for no snapshot
		lacked   int    // entries from the previous term that the old disks lack
	}
	left := []history{{1, 0}, {1000, 0}, {0, 0}, {0, 1}, {0, 2}, {1, 1}, {1000, 1}, {1000, 2}}
	for runs := 0; len(left) > 0; runs++ {
		if runs == 50 {
			t.Fatal("rolled-back replicas did not reuse n1's term in every case within 50 runs")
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
				_ = old[id].Remove("data/" + datadir.NotesFile) // exists only if it was synced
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
			time.Sleep(2 * time.Second) // virtual time for both starts to be confirmed
			leader := c.otherLeader("n1")
			if c.node(leader).raft.CurrentTerm() == term { // Retry after a split vote.
				left = left[1:]
			}
			c.heal()
			time.Sleep(5 * time.Second) // virtual time for the leader to reach n1
			c.isolate(map[string]string{"n2": "n3", "n3": "n2"}[leader])
			ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
			defer cancel()
			if _, err := c.node(leader).Write(ctx, withdrawal(t, "anna")); err == nil {
				t.Errorf("%+v: Write() that needs n1 for a quorum succeeded, want an error", how)
			}
			if err := c.node("n1").failStop.Err(); how.trailing != 1 && how.lacked > 0 &&
				!errors.Is(err, raftfix.ErrCommittedLost) {
				t.Errorf("%+v: failStop.Err() on n1 = %v, want ErrCommittedLost", how, err)
			}
		})
	}
}
