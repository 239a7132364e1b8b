package raftfix

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// longCommitTimeout is a CommitTimeout that never expires in a test, so followers learn the commit
// index only from the commitNotifier or from later entries.
const longCommitTimeout = time.Hour

// TestCommitNotifier verifies that followers apply an entry immediately after the leader does,
// without redundant messages.
func TestCommitNotifier(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := openMemCluster(t, 3, longCommitTimeout)
		defer m.close()
		leader, others := m.leader()
		for i := range 10 {
			time.Sleep(time.Second)
			began := time.Now()
			m.apply(leader, fmt.Sprint(i))
			synctest.Wait()
			for _, r := range others {
				if got := r.entries(); len(got) != i+1 {
					t.Errorf("%s applied %q, want %d entries", r.id, got, i+1)
				}
			}
			if sent := m.requestsSince(leader, began); len(sent) > 4 {
				t.Errorf("got %d requests, want at most 4 (one append and one commit message per "+
					"follower)", len(sent))
			}
		}
	})
}

// While the leader has uncommitted entries, the commit index is piggybacked on the requests that
// replicate them.
func TestCommitNotifierUnderLoad(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := openMemCluster(t, 3, longCommitTimeout)
		defer m.close()
		leader, others := m.leader()
		began := time.Now()
		const entries = 1000
		var last raft.ApplyFuture
		for i := range entries {
			last = leader.Apply(fmt.Append(nil, i), 0)
		}
		if err := last.Error(); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		for _, r := range others {
			if got := r.entries(); len(got) != entries {
				t.Errorf("%s applied %d entries, want %d", r.id, len(got), entries)
			}
		}

		// Count an enlarged request as the number of regular requests it replaces, because Raft may
		// still send some of them as empty requests.
		with, without := 0, 0
		for _, sent := range m.requestsSince(leader, began) {
			if n := len(sent.request.Entries); n > 0 {
				with += (n + MaxAppendEntries - 1) / MaxAppendEntries
			} else {
				without++
			}
		}
		if without > with {
			t.Errorf("got %d commit-only requests, want at most %d (the number of requests with "+
				"entries)", without, with)
		}
	})
}

// While one follower is unreachable, the other is still notified of every commit. The unreachable
// follower receives the latest commit index after it reconnects.
func TestCommitNotifierWithAnUnreachableFollower(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := openMemCluster(t, 3, longCommitTimeout)
		defer m.close()
		leader, others := m.leader()
		away, near := others[0], others[1]
		m.apply(leader, "before")
		time.Sleep(time.Second)
		m.setCut(true, away, leader, near)
		began := time.Now()
		for i := range 100 {
			m.apply(leader, fmt.Sprint(i))
			synctest.Wait()
			if got := near.entries(); len(got) != i+2 {
				t.Errorf("reachable follower applied %q, want %d entries", got, i+2)
			}
		}
		time.Sleep(time.Minute)
		toAway := 0
		for _, s := range m.requestsSince(leader, began) {
			if s.to == away.id {
				toAway++
			}
		}
		if toAway > 1 {
			t.Errorf("got %d requests to the unreachable follower, want at most 1", toAway)
		}
		m.setCut(false, away, leader, near)
		time.Sleep(2 * time.Second)
		m.apply(leader, "after")
		time.Sleep(time.Second)
		if got := away.entries(); len(got) != 102 {
			t.Errorf("reconnected follower applied %d entries, want 102: %q", len(got), got)
		}
	})
}

// A leader proposes an entry that is only committed by its successor. The old leader applies the
// entry too, but must not notify any followers.
func TestCommitNotifierEndsWithItsTerm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := openMemCluster(t, 3, longCommitTimeout)
		defer m.close()
		old, others := m.leader()
		m.apply(old, "before")
		synctest.Wait()
		m.setDropResponses(true, old, others...)
		outcome := old.Apply([]byte("bequeathed"), 0)
		time.Sleep(memTimeout)
		m.setCut(true, old, others...)
		leader, _ := m.leader(others[0].id, others[1].id)
		m.apply(leader, "after")
		if err := outcome.Error(); err == nil {
			t.Fatal("Apply() on the old leader succeeded, want an error")
		}
		m.setDropResponses(false, old, others...)
		began := time.Now()
		m.setCut(false, old, others...)
		time.Sleep(2 * time.Second)
		m.apply(leader, "at last")
		time.Sleep(5 * time.Second)
		want := []string{"before", "bequeathed", "after", "at last"}
		for _, r := range m.rafts {
			if got := r.entries(); !slices.Equal(got, want) {
				t.Errorf("%s has applied %q, want %q", r.id, got, want)
			}
		}
		for _, s := range m.requestsSince(old, began) {
			if s.request.Term < leader.CurrentTerm() && len(s.request.Entries) == 0 &&
				s.request.PrevLogEntry == s.request.LeaderCommitIndex {
				t.Errorf("deposed leader sent commit message %+v, want none", s.request)
			}
		}
	})
}

// TestCommitNotifierSkips verifies that no commit message is sent if it is redundant, or if the
// replica is no longer the leader of the entry's term.
func TestCommitNotifierSkips(t *testing.T) {
	for name, c := range map[string]struct {
		// older is subtracted from the current term, and before from the last index.
		older, before uint64
		end           func(m *memCluster, leader *memRaft)
		want          int // messages to each follower
	}{
		"the last entry":            {want: 1},
		"an entry of an older term": {older: 1},
		"not the last entry":        {before: 1},
		"lost leadership": {end: func(m *memCluster, leader *memRaft) {
			for _, other := range m.rafts {
				if other != leader {
					m.setCut(true, leader, other)
				}
			}
			time.Sleep(2 * testElectionTimeout)
		}},
		"closed": {end: func(_ *memCluster, leader *memRaft) {
			if err := leader.transport.notifier.Close(); err != nil {
				t.Error(err)
			}
		}},
		// A commit message is already in flight to an unresponsive follower.
		"already in flight": {want: 1, end: func(m *memCluster, leader *memRaft) {
			for _, other := range m.rafts {
				if other != leader {
					m.setCut(true, leader, other)
				}
			}
			leader.forgetSentCommits()
			leader.transport.notifier.onCommit(&raft.Log{
				Index: leader.LastIndex(), Term: leader.CurrentTerm(),
			})
			synctest.Wait()
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				m := openMemCluster(t, 3, longCommitTimeout)
				defer m.close()
				leader, others := m.leader()
				m.apply(leader, "an entry")
				time.Sleep(time.Second)
				entry, began := raft.Log{
					Index: leader.LastIndex() - c.before, Term: leader.CurrentTerm() - c.older,
				}, time.Now()
				if c.end != nil {
					c.end(m, leader)
				}
				leader.forgetSentCommits()
				leader.transport.notifier.onCommit(&entry)
				synctest.Wait()
				if sent := m.requestsSince(leader, began); len(sent) != c.want*len(others) {
					t.Errorf("got %d messages, want %d for each of %d followers: %+v",
						len(sent), c.want, len(others), sent)
				}
			})
		})
	}
}

// forgetSentCommits resets the commit indexes that the notifier has sent.
func (r *memRaft) forgetSentCommits() {
	r.transport.notifier.mu.Lock()
	defer r.transport.notifier.mu.Unlock()
	for _, f := range r.transport.notifier.followers {
		f.sentCommit = 0
	}
}

// passiveRaft is an isolated follower in a three-node cluster. The test acts as its leader.
type passiveRaft struct {
	*memRaft
	t *testing.T
	m *memCluster
}

func openFollower(t *testing.T) *passiveRaft {
	t.Helper()
	m := startMemCluster(t, 3, longCommitTimeout, true)
	for _, id := range []string{"n2", "n3"} {
		if err := m.rafts[id].Shutdown().Error(); err != nil {
			t.Fatal(err)
		}
		m.setCut(true, m.rafts["n1"], m.rafts[id])
	}
	return &passiveRaft{m.rafts["n1"], t, m}
}

// requestFrom returns the common fields of a leader's requests.
func requestFrom(id string, term uint64) raft.AppendEntriesRequest {
	header := raft.RPCHeader{
		ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(id), Addr: []byte(id),
	}
	return raft.AppendEntriesRequest{RPCHeader: header, Term: term}
}

// send returns the follower's response to a request.
func (f *passiveRaft) send(request raft.AppendEntriesRequest) *raft.AppendEntriesResponse {
	f.t.Helper()
	_, other := raft.NewInmemTransport("test")
	other.Connect(raft.ServerAddress(f.id), f.network.InmemTransport)
	response := &raft.AppendEntriesResponse{}
	if err := other.AppendEntries(
		raft.ServerID(f.id), raft.ServerAddress(f.id), &request, response,
	); err != nil {
		f.t.Fatal(err)
	}
	synctest.Wait()
	return response
}

// append sends the follower count entries that follow the given index and term. The data of each
// entry is "INDEX/TERM".
func (f *passiveRaft) append(leader raft.AppendEntriesRequest, index, term uint64, count int) {
	f.t.Helper()
	leader.PrevLogEntry, leader.PrevLogTerm = index, term
	for i := range uint64(count) {
		entry := &raft.Log{Index: index + 1 + i, Term: leader.Term, Type: raft.LogCommand}
		entry.Data = fmt.Appendf(nil, "%d/%d", entry.Index, entry.Term)
		leader.Entries = append(leader.Entries, entry)
	}
	if answer := f.send(leader); !answer.Success {
		f.t.Fatalf("AppendEntries(after %d/%d) = %+v, want success", index, term, answer)
	}
}

// wantApplied checks that the follower has applied exactly these entries.
func (f *passiveRaft) wantApplied(when string, want ...string) {
	f.t.Helper()
	if got := f.entries(); !slices.Equal(got, want) {
		f.t.Errorf("%s applied entries = %q, want %q", when, got, want)
	}
}

// TestCommitMessages sends duplicated, reordered and delayed commit messages to a follower. Entry 1
// is the configuration entry from term 1.
func TestCommitMessages(t *testing.T) {
	of := func(index, term uint64) raft.Log { return raft.Log{Index: index, Term: term} }
	for name, run := range map[string]func(*passiveRaft){
		"in order, and twice": func(f *passiveRaft) {
			second := requestFrom("n2", 2)
			f.append(second, 1, 1, 2)
			for range 2 {
				if !f.send(commitMessage(second, of(2, 2))).Success {
					f.t.Error("commit message for entry 2 was rejected, want success")
				}
				f.wantApplied("after a commit message for entry 2:", "2/2")
			}
		},
		"out of order": func(f *passiveRaft) {
			second := requestFrom("n2", 2)
			f.append(second, 1, 1, 3)
			f.send(commitMessage(second, of(4, 2)))
			f.send(commitMessage(second, of(3, 2)))
			f.wantApplied("after commit messages for entries 4 and 3:", "2/2", "3/2", "4/2")
		},
		"before the entry": func(f *passiveRaft) {
			second := requestFrom("n2", 2)
			f.append(second, 1, 1, 1)
			if f.send(commitMessage(second, of(3, 2))).Success {
				f.t.Error("commit message for a missing entry succeeded, want it rejected")
			}
			f.wantApplied("after a commit message for a missing entry:")
		},
		"conflicting entry": func(f *passiveRaft) {
			f.append(requestFrom("n2", 2), 1, 1, 2) // only on this replica
			if f.send(commitMessage(requestFrom("n3", 3), of(3, 3))).Success {
				f.t.Error("commit message for a conflicting entry succeeded, want it rejected")
			}
			f.wantApplied("after a commit message for a conflicting entry:")
		},
		"after another leader": func(f *passiveRaft) {
			second, third := requestFrom("n2", 2), requestFrom("n3", 3)
			f.append(second, 1, 1, 3)
			f.append(third, 2, 2, 1) // replaces entries 3 and 4
			if answer := f.send(commitMessage(second, of(3, 2))); answer.Success ||
				answer.Term != 3 {
				f.t.Errorf("send(commit message with a stale term) = %+v, want a rejection "+
					"with term 3", answer)
			}
			f.wantApplied("after a commit message for a replaced entry:")
			if _, id := f.LeaderWithID(); id != "n3" {
				f.t.Errorf("leader = %s, want n3", id)
			}
			f.send(commitMessage(third, of(3, 3)))
			f.wantApplied("after a commit message for the replacement:", "2/2", "3/3")
		},
		"later entries stay uncommitted": func(f *passiveRaft) {
			f.append(requestFrom("n2", 2), 1, 1, 3) // the next leader's log ends at index 2
			third := requestFrom("n3", 3)
			f.append(third, 2, 2, 0)
			f.send(commitMessage(third, of(2, 2)))
			f.wantApplied("after a commit message for entry 2 of 4:", "2/2")
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := openFollower(t)
				defer f.m.close()
				run(f)
			})
		})
	}
}
