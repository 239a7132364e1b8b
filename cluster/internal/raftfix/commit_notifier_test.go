package raftfix

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// longCommitTimeout is a CommitTimeout that no test waits for: a follower that learns of a commit
// before has it from a commitNotifier, or from the next entries.
const longCommitTimeout = time.Hour

// TestCommitNotifier: followers apply an entry as soon as the leader has, and get no more messages
// than that takes.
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
					t.Errorf("%s has applied %q", r.id, got)
				}
			}
			if sent := m.requestsSince(leader, began); len(sent) > 4 {
				t.Errorf("%d requests for an entry and two followers, want one with it and at "+
					"most one about its commit to each", len(sent))
			}
		}
	})
}

// TestCommitNotifierUnderLoad: while a leader has uncommitted entries, these carry the commit index
// of earlier ones.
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
				t.Errorf("%s has applied %d of %d entries", r.id, len(got), entries)
			}
		}

		// An extended request counts as the requests that it replaces. Raft may still send some of
		// those, without entries.
		with, without := 0, 0
		for _, sent := range m.requestsSince(leader, began) {
			if n := len(sent.request.Entries); n > 0 {
				with += (n + MaxAppendEntries - 1) / MaxAppendEntries
			} else {
				without++
			}
		}
		if without > with {
			t.Errorf("%d messages about commits beside %d with entries", without, with)
		}
	})
}

// TestCommitNotifierWithAnUnreachableFollower: one follower answers nothing, and the other is still
// notified of every commit. When the first one is back, it gets the newest commit index.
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
				t.Errorf("the follower that is there has applied %q", got)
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
			t.Errorf("%d requests to a follower that is away, want one that waits for it", toAway)
		}
		m.setCut(false, away, leader, near)
		time.Sleep(2 * time.Second)
		m.apply(leader, "after")
		time.Sleep(time.Second)
		if got := away.entries(); len(got) != 102 {
			t.Errorf("the follower that is back has applied %d entries: %q", len(got), got)
		}
	})
}

// TestCommitNotifierEndsWithItsTerm has a leader propose an entry that only its successor commits.
// The old leader applies it too, but notifies no follower.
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
			t.Fatal("the old leader has committed it itself")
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
				t.Errorf("who leads no more tells of a commit: %+v", s.request)
			}
		}
	})
}

// TestCommitNotifierSkips reports entries to a commitNotifier that needn't be sent, or that this
// replica can't send as the leader.
func TestCommitNotifierSkips(t *testing.T) {
	for name, c := range map[string]struct {
		// how much older the term is, and how far the index is before the last one
		older, before uint64
		end           func(m *memCluster, leader *memRaft)
		want          int // messages to each follower
	}{
		"the last entry":            {want: 1},
		"an entry of an older term": {older: 1},
		"one with others behind it": {before: 1},
		"lost leadership": {end: func(m *memCluster, leader *memRaft) {
			for _, other := range m.rafts {
				if other != leader {
					m.setCut(true, leader, other)
				}
			}
			time.Sleep(2 * testElectionTimeout)
		}},
		"closed": {end: func(_ *memCluster, leader *memRaft) {
			if err := leader.notifier.Close(); err != nil {
				t.Error(err)
			}
		}},
		// and the follower doesn't answer
		"already on its way": {want: 1, end: func(m *memCluster, leader *memRaft) {
			for _, other := range m.rafts {
				if other != leader {
					m.setCut(true, leader, other)
				}
			}
			leader.forgetSentCommits()
			leader.notifier.onCommit(&raft.Log{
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
				leader.notifier.onCommit(&entry)
				synctest.Wait()
				if sent := m.requestsSince(leader, began); len(sent) != c.want*len(others) {
					t.Errorf("%d messages, want %d to each of %d followers: %+v",
						len(sent), c.want, len(others), sent)
				}
			})
		})
	}
}

// forgetSentCommits resets the commit indexes that the notifier has sent.
func (r *memRaft) forgetSentCommits() {
	r.notifier.mu.Lock()
	defer r.notifier.mu.Unlock()
	for _, f := range r.notifier.followers {
		f.sentCommit = 0
	}
}

// passiveRaft is one Raft of three that elects no leader, because a test leads it.
type passiveRaft struct {
	*memRaft
	t *testing.T
	m *memCluster
}

func openFollower(t *testing.T) *passiveRaft {
	t.Helper()
	m := openMemCluster(t, 3, longCommitTimeout)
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
	other.Connect(raft.ServerAddress(f.id), f.notifier.Network.(*memTransport).InmemTransport)
	response := &raft.AppendEntriesResponse{}
	if err := other.AppendEntries(
		raft.ServerID(f.id), raft.ServerAddress(f.id), &request, response,
	); err != nil {
		f.t.Fatal(err)
	}
	synctest.Wait()
	return response
}

// append has the follower append entries "INDEX/TERM" after another one.
func (f *passiveRaft) append(leader raft.AppendEntriesRequest, index, term uint64, count int) {
	f.t.Helper()
	leader.PrevLogEntry, leader.PrevLogTerm = index, term
	for i := range uint64(count) {
		entry := &raft.Log{Index: index + 1 + i, Term: leader.Term, Type: raft.LogCommand}
		entry.Data = fmt.Appendf(nil, "%d/%d", entry.Index, entry.Term)
		leader.Entries = append(leader.Entries, entry)
	}
	if answer := f.send(leader); !answer.Success {
		f.t.Fatalf("entries behind %d/%d were refused: %+v", index, term, answer)
	}
}

// wantApplied checks that the follower has applied exactly these entries.
func (f *passiveRaft) wantApplied(when string, want ...string) {
	f.t.Helper()
	if got := f.entries(); !slices.Equal(got, want) {
		f.t.Errorf("%s the follower has applied %q, want %q", when, got, want)
	}
}

// TestCommitMessages sends a follower the notifier's messages as a network may deliver them. Entry
// 1 is the configuration, of term 1.
func TestCommitMessages(t *testing.T) {
	of := func(index, term uint64) raft.Log { return raft.Log{Index: index, Term: term} }
	for name, run := range map[string]func(*passiveRaft){
		"in order, and twice": func(f *passiveRaft) {
			second := requestFrom("n2", 2)
			f.append(second, 1, 1, 2)
			for range 2 {
				if !f.send(commitMessage(second, of(2, 2))).Success {
					f.t.Error("refused")
				}
				f.wantApplied("told of 2,", "2/2")
			}
		},
		"out of order": func(f *passiveRaft) {
			second := requestFrom("n2", 2)
			f.append(second, 1, 1, 3)
			f.send(commitMessage(second, of(4, 2)))
			f.send(commitMessage(second, of(3, 2)))
			f.wantApplied("told of 4 and then of 3,", "2/2", "3/2", "4/2")
		},
		"before the entry": func(f *passiveRaft) {
			second := requestFrom("n2", 2)
			f.append(second, 1, 1, 1)
			if f.send(commitMessage(second, of(3, 2))).Success {
				f.t.Error("a follower took note of an entry that it lacks")
			}
			f.wantApplied("told of 3 that it lacks,")
		},
		"where it has another entry": func(f *passiveRaft) {
			f.append(requestFrom("n2", 2), 1, 1, 2) // which no other replica has
			if f.send(commitMessage(requestFrom("n3", 3), of(3, 3))).Success {
				f.t.Error("a follower took note of another entry than its own")
			}
			f.wantApplied("told of 3 in another term,")
		},
		"after another leader": func(f *passiveRaft) {
			second, third := requestFrom("n2", 2), requestFrom("n3", 3)
			f.append(second, 1, 1, 3)
			f.append(third, 2, 2, 1) // in place of 3 and 4
			if answer := f.send(commitMessage(second, of(3, 2))); answer.Success ||
				answer.Term != 3 {
				f.t.Errorf("of a message of an older term it was said %+v", answer)
			}
			f.wantApplied("told of an entry that was taken back,")
			if _, id := f.LeaderWithID(); id != "n3" {
				f.t.Errorf("%s leads", id)
			}
			f.send(commitMessage(third, of(3, 3)))
			f.wantApplied("told of the one in its place,", "2/2", "3/3")
		},
		"and nothing behind it": func(f *passiveRaft) {
			f.append(requestFrom("n2", 2), 1, 1, 3) // the next leader has only 2 of these
			third := requestFrom("n3", 3)
			f.append(third, 2, 2, 0)
			f.send(commitMessage(third, of(2, 2)))
			f.wantApplied("told of 2 with others behind it,", "2/2")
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
