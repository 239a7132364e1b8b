package raftfix

import (
	"errors"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// overlapTest is a cluster in which all replicas have applied the entry "first".
type overlapTest struct {
	*memCluster
	leader    *memRaft
	followers []*memRaft
}

// testOverlap runs a test with each of Raft's two ways to replicate, in virtual time. Followers
// learn of commits only from the commitNotifier and from later entries.
func testOverlap(t *testing.T, voters int, test func(overlapTest)) {
	t.Helper()
	for name, pipelines := range map[string]bool{"single requests": false, "pipeline": true} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := openMemCluster(t, voters, longCommitTimeout)
				defer m.close()
				m.pipelines.Store(pipelines)

				leader, followers := m.leader()
				m.apply(leader, "first")
				time.Sleep(time.Second)
				test(overlapTest{m, leader, followers})
			})
		})
	}
}

// wantApplied checks which entries each of the given replicas has applied.
func wantApplied(t *testing.T, replicas []*memRaft, want ...string) {
	t.Helper()
	for _, r := range replicas {
		if got := r.entries(); !slices.Equal(got, want) {
			t.Errorf("%s has applied %q, want %q", r.id, got, want)
		}
	}
}

func (o overlapTest) all() []*memRaft { return append([]*memRaft{o.leader}, o.followers...) }

// lastOnDisk returns the index of the last entry that a replica has synced.
func (r *memRaft) lastOnDisk() uint64 {
	last, _ := r.disk.LastIndex() // an in-memory store doesn't fail
	return last
}

// outcomeOf returns a channel that receives the result of a future.
func outcomeOf(future raft.Future) <-chan error {
	outcome := make(chan error, 1)
	go func() { outcome <- future.Error() }()
	return outcome
}

// A write waits for the leader's and a follower's disks at the same time, and nobody applies it
// before both have it.
func TestWriteWaitsForTheSlowerSync(t *testing.T) {
	const fast, slow = 5 * time.Millisecond, 20 * time.Millisecond
	for _, tt := range []struct {
		name             string
		voters           int
		leader, follower time.Duration
	}{
		{"equal disks", 3, slow, slow},
		{"slow leader", 3, slow, fast},
		{"slow followers", 3, fast, slow},
		{"two voters", 2, slow, fast},
		{"sole voter", 1, slow, 0},
	} {
		t.Run(tt.name, func(t *testing.T) {
			testOverlap(t, tt.voters, func(o overlapTest) {
				o.leader.disk.sync.Store(int64(tt.leader))
				for _, r := range o.followers {
					r.disk.sync.Store(int64(tt.follower))
				}

				began := time.Now()
				write := o.leader.Apply([]byte("second"), 0)
				time.Sleep(slow - time.Millisecond)
				wantApplied(o.t, o.all(), "first")

				if err := write.Error(); err != nil || time.Since(began) != slow {
					o.t.Errorf("Apply() = %v after %s, want nil after %s",
						err, time.Since(began), slow)
				}
			})
		})
	}
}

// A follower acknowledges only entries that it has synced, even if the leader's disk is faster.
func TestFollowersSyncFirst(t *testing.T) {
	testOverlap(t, 3, func(o overlapTest) {
		defer close(o.followers[0].disk.hang())
		defer close(o.followers[1].disk.hang())

		o.leader.Apply([]byte("second"), 0)
		synctest.Wait()
		wantApplied(o.t, o.all(), "first")
	})
}

// While the leader's sync hangs, its entry is replicated but not committed.
func TestLeaderSyncHangs(t *testing.T) {
	testOverlap(t, 3, func(o overlapTest) {
		hung := o.leader.disk.hang()
		second := outcomeOf(o.leader.Apply([]byte("second"), 0))
		synctest.Wait()
		third := outcomeOf(o.leader.Apply([]byte("third"), 0))

		time.Sleep(time.Minute)
		wantApplied(o.t, o.all(), "first")
		for _, r := range o.followers {
			if got, want := r.lastOnDisk(), o.leader.lastOnDisk()+1; got != want {
				o.t.Errorf("the log of %s ends at %d, want %d", r.id, got, want)
			}
		}

		close(hung)
		if err := errors.Join(<-second, <-third); err != nil {
			o.t.Errorf("Apply() after the disk has recovered = %v, want nil", err)
		}
		synctest.Wait()
		wantApplied(o.t, o.all(), "first", "second", "third")
	})
}

// Followers learn of a commit even if the leader's next sync hangs. Otherwise their freshness
// proofs would wait for the leader's disk.
func TestCommitIsSentWhileTheNextSyncHangs(t *testing.T) {
	testOverlap(t, 3, func(o overlapTest) {
		// The followers' disks delay the commit until Raft has begun to sync the next entry.
		for _, r := range o.followers {
			r.disk.sync.Store(int64(10 * time.Millisecond))
		}
		o.leader.Apply([]byte("second"), 0)
		synctest.Wait()

		for _, r := range o.followers {
			r.disk.sync.Store(0)
		}
		defer close(o.leader.disk.hang())
		o.leader.Apply([]byte("third"), 0)

		time.Sleep(time.Second)
		wantApplied(o.t, o.all(), "first", "second")
	})
}

// After a failed sync, the leader reports a fatal error, and commits nothing more.
func TestLeaderSyncFails(t *testing.T) {
	testOverlap(t, 3, func(o overlapTest) {
		hung := o.leader.disk.hang()
		second := outcomeOf(o.leader.Apply([]byte("second"), 0))
		synctest.Wait() // the followers' acknowledgments are waiting
		hung <- syscall.EIO
		close(hung) // a later sync would succeed

		time.Sleep(time.Minute)
		wantApplied(o.t, o.all(), "first")
		if got := o.leader.failure.Load(); got == nil || !errors.Is(*got, syscall.EIO) {
			o.t.Errorf("Ledger.Failed got %v, want EIO", got)
		}

		// The next entry would leave a gap in the log.
		last := o.leader.lastOnDisk()
		if err := o.leader.Apply([]byte("third"), 0).Error(); !errors.Is(err, syscall.EIO) {
			o.t.Errorf("Apply() after the failure = %v, want EIO", err)
		}
		if err := <-second; !errors.Is(err, raft.ErrLeadershipLost) {
			o.t.Errorf("Apply() with the failed sync = %v, want ErrLeadershipLost", err)
		}
		if got := o.leader.lastOnDisk(); got != last {
			o.t.Errorf("the log ends at %d after the failure, want %d", got, last)
		}

		o.leader.Shutdown() // Raft panics if it can't store the term of the next election
	})
}

// A leader that is replaced during a sync acknowledges nothing to its successor until the sync has
// ended. The successor either commits the entry or replaces it.
func TestLeaderStepsDownDuringASync(t *testing.T) {
	for _, tt := range []struct {
		name         string
		isReplicated bool
		want         []string
	}{
		{"the followers have the entry", true, []string{"first", "second", "third"}},
		{"the followers lack the entry", false, []string{"first", "third"}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := openMemCluster(t, 3, testCommitTimeout)
				defer m.close()
				former, followers := m.leader()
				m.apply(former, "first")
				time.Sleep(time.Second)

				hung := former.disk.hang()
				m.setCut(!tt.isReplicated, former, followers...)
				second := outcomeOf(former.Apply([]byte("second"), 0))
				synctest.Wait()
				m.setCut(true, former, followers...)
				if err := <-second; !errors.Is(err, raft.ErrLeadershipLost) {
					t.Errorf("Apply() = %v, want ErrLeadershipLost", err)
				}

				next, _ := m.leader(idsOf(followers)...)
				m.apply(next, "third")
				m.setCut(false, former, followers...)
				time.Sleep(time.Minute)
				wantApplied(t, []*memRaft{former}, "first")
				if match, _ := next.disk.matches.Load(former.id); match != nil {
					t.Errorf("the former leader acknowledged entry %d, want none", match)
				}

				close(hung)
				time.Sleep(time.Minute)
				wantApplied(t, append(followers, former), tt.want...)
			})
		})
	}
}

// A former leader doesn't confirm an unsynced entry to its successor, in any kind of response.
func TestUnsyncedEntryIsNotConfirmed(t *testing.T) {
	for name, requestFor := range map[string]func(index, term uint64) any{
		"entries": func(index, term uint64) any {
			return &raft.AppendEntriesRequest{
				RPCHeader: rpcHeader("b"), Term: term + 1, PrevLogEntry: index, PrevLogTerm: term,
			}
		},
		"snapshot": func(index, term uint64) any { return installRequest(index, term, term+1, 0) },
	} {
		t.Run(name, func(t *testing.T) {
			testOverlap(t, 3, func(o overlapTest) {
				hung := o.leader.disk.hang()
				o.leader.Apply([]byte("second"), 0)
				synctest.Wait()

				responses := make(chan raft.RPCResponse, 1)
				go o.leader.transport.handle(raft.RPC{
					Command:  requestFor(o.leader.LastIndex(), o.leader.CurrentTerm()),
					Reader:   strings.NewReader(""),
					RespChan: responses,
				})
				synctest.Wait()
				if len(responses) > 0 {
					o.t.Error("got a response during the sync, want none")
				}

				close(hung)
				if response := <-responses; response.Error != nil {
					o.t.Errorf("response after the sync = %v, want no error", response.Error)
				}
			})
		})
	}
}

// During a sync, reads of the log include the entry, and writes wait for it.
func TestLogDuringASync(t *testing.T) {
	testOverlap(t, 3, func(o overlapTest) {
		hung := o.leader.disk.hang()
		o.leader.Apply([]byte("second"), 0)
		synctest.Wait()

		log := o.leader.transport.logs
		if got, err := log.LastIndex(); got != o.leader.LastIndex() || err != nil {
			o.t.Errorf("LastIndex() = %d, %v, want %d", got, err, o.leader.LastIndex())
		}

		writes := map[string]func() error{
			"DeleteRange": func() error { return log.DeleteRange(1, 1) },
			"Set":         func() error { return log.Set([]byte("key"), nil) },
			"SetUint64":   func() error { return log.SetUint64([]byte("number"), 1) },
		}
		for name, write := range writes {
			go func() {
				if err := write(); err != nil || o.leader.lastOnDisk() != o.leader.LastIndex() {
					o.t.Errorf("%s() = %v, want it to succeed after the sync", name, err)
				}
			}()
		}
		synctest.Wait()
		close(hung)
		synctest.Wait()
	})
}

// A leader that becomes the sole voter needs no acknowledgment to commit, so it must have synced
// both the change and the entries before it.
func TestVotersChangeDuringASync(t *testing.T) {
	testOverlap(t, 2, func(o overlapTest) {
		hung := o.leader.disk.hang()
		defer close(hung)
		o.leader.Apply([]byte("second"), 0)
		synctest.Wait()
		o.leader.DemoteVoter(raft.ServerID(o.followers[0].id), 0, 0)
		go o.leader.Apply([]byte("third"), 0)

		for range 3 {
			time.Sleep(time.Second)
			committed, synced := o.leader.CommitIndex(), o.leader.lastOnDisk()
			if committed > synced {
				o.t.Errorf("CommitIndex() = %d, want at most the synced %d", committed, synced)
			}
			hung <- nil
		}
	})
}

// The log may be closed after Raft's shutdown, so the shutdown waits for the sync.
func TestShutdownWaitsForTheSync(t *testing.T) {
	testOverlap(t, 3, func(o overlapTest) {
		// Without followers, no acknowledgment waits for the sync.
		for _, r := range o.followers {
			if err := r.Shutdown().Error(); err != nil {
				o.t.Fatal(err)
			}
		}
		hung := o.leader.disk.hang()
		o.leader.Apply([]byte("second"), 0)
		synctest.Wait()

		shutdown := outcomeOf(o.leader.Shutdown())
		time.Sleep(time.Minute)
		if len(shutdown) > 0 {
			o.t.Error("Shutdown() ended during the sync, want it to wait")
		}
		close(hung)
		if err := <-shutdown; err != nil {
			o.t.Errorf("Shutdown() = %v, want nil", err)
		}
	})
}
