package raftfix

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/cluster/internal/raftlog"
	"github.com/consentd/consentd/internal/lib/logs"
	"github.com/consentd/consentd/internal/test/raftnet"
	"github.com/consentd/consentd/internal/test/testcrash"
	"github.com/hashicorp/raft"
)

// diskVoter is voter "a", backed by the real log store. It never starts an election.
type diskVoter struct {
	*scriptedRaft
	log *raftlog.Store
}

func openDiskVoter(t *testing.T, disk vfs.FS) *diskVoter {
	t.Helper()
	log, err := raftlog.Open(raftlog.Options{
		FS: disk, Dir: "log", OnDamage: func(err error) { t.Error(err) },
		Logger: logs.Pebble{Log: slog.New(slog.DiscardHandler)},
	})
	if err != nil {
		t.Fatal(err)
	}

	v := &diskVoter{scriptedRaft: newScripted(t, nil), log: log}
	config, snapshots := testConfig("a"), raftnet.NewSnapshots()
	config.HeartbeatTimeout, config.ElectionTimeout = time.Hour, time.Hour
	transport := New(v.transport, log, snapshots, Ledger{Applied: func() uint64 { return 0 }})

	err = raft.BootstrapCluster(config, log, log, snapshots, transport, testMembers)
	if err != nil && !errors.Is(err, raft.ErrCantBootstrap) {
		t.Fatal(err)
	}
	if v.Raft, err = transport.NewRaft(config, raftnet.BatchingFSM{MockFSM: v.fsm}); err != nil {
		t.Fatal(err)
	}
	return v
}

func (v *diskVoter) close() {
	v.t.Helper()
	if err := errors.Join(v.Shutdown().Error(), v.log.Close()); err != nil {
		v.t.Error(err)
	}
	v.net.Close()
}

// accepts reports whether the voter accepts a new entry from the leader. log lists the terms of the
// preceding entries.
func (v *diskVoter) accepts(leader string, term uint64, log []uint64) bool {
	v.t.Helper()
	last := uint64(len(log))
	return v.deliver(&raft.AppendEntriesRequest{
		RPCHeader: rpcHeader(leader), Term: term, PrevLogEntry: last, PrevLogTerm: log[last-1],
		Entries: []*raft.Log{{Index: last + 1, Term: term}},
	}, nil).(*raft.AppendEntriesResponse).Success
}

// elects reports whether the voter grants its vote to a candidate with the given log. The request
// sets LeadershipTransfer, so that it isn't rejected just because the voter has a leader.
func (v *diskVoter) elects(candidate string, term uint64, log []uint64) bool {
	v.t.Helper()
	return v.deliver(&raft.RequestVoteRequest{
		RPCHeader: rpcHeader(candidate), Term: term, LeadershipTransfer: true,
		LastLogIndex: uint64(len(log)), LastLogTerm: log[len(log)-1],
	}, nil).(*raft.RequestVoteResponse).Granted
}

// TestCrashWithinAVote simulates a power loss after Raft has persisted the term of a vote, but
// before it has persisted the candidate. The vote must not be attributed to the previous candidate.
func TestCrashWithinAVote(t *testing.T) {
	disk := testcrash.NewDisk()
	var beforeLastWrite *testcrash.Disk
	a := openDiskVoter(t, testcrash.BeforeCommits(disk, "log", func() {
		beforeLastWrite = disk.CrashClone(vfs.CrashCloneCfg{})
	}))
	short, withWithdrawal := []uint64{1}, []uint64{1, 3}
	if !a.elects("b", 2, short) || !a.accepts("c", 3, short) || !a.elects("c", 4, withWithdrawal) {
		t.Fatal("test setup: voter rejected a valid request")
	}
	torn := beforeLastWrite
	a.close()

	a = openDiskVoter(t, torn)
	defer a.close()
	if term, err := a.log.GetUint64([]byte("LastVoteTerm")); err != nil || term != 4 {
		t.Fatalf("LastVoteTerm after the power loss = %d, %v, want 4", term, err)
	}
	if a.elects("b", 4, short) {
		t.Error("elects(candidate missing an acknowledged entry) = true, want false")
	}
}

// promises is the state that a voter has acknowledged to other replicas.
type promises struct {
	term      uint64
	votes     map[uint64]string // candidate voted for, by term
	committed []uint64          // terms of the acknowledged, committed entries
	asking    string            // candidate of the in-flight vote, which may be on disk
}

// TestVoterSurvivesPowerLoss runs a voter through random elections and simulates a power loss
// before every write to the log store. The voter must recover every term, vote and committed entry
// that it acknowledged.
func TestVoterSurvivesPowerLoss(t *testing.T) {
	type powerLoss struct {
		disk *testcrash.Disk
		promises
	}
	var losses []powerLoss
	random := rand.New(rand.NewPCG(testcrash.Seed(t), 1))
	disk, survives := testcrash.NewDisk(), rand.New(rand.NewPCG(random.Uint64(), 2))
	openDiskVoter(t, disk).close()

	promised := promises{term: 1, votes: map[uint64]string{}, committed: []uint64{1}}
	a := openDiskVoter(t, testcrash.BeforeCommits(disk, "log", func() {
		kept := promised
		kept.votes = maps.Clone(promised.votes)
		losses = append(losses, powerLoss{disk.CrashClone(testcrash.Config(survives)), kept})
	}))
	const terms = 24
	for term := uint64(2); term < 2+terms; term++ {
		leader, log := []string{"b", "c"}[random.IntN(2)], promised.committed
		if needsVote := random.IntN(4) > 0; needsVote {
			promised.asking = leader
			if !a.elects(leader, term, append(slices.Clone(log), term-1)) {
				t.Fatalf("elects(%s, term %d) = false, want true", leader, term)
			}
			promised.term, promised.votes[term], promised.asking = term, leader, ""
		}

		if !a.accepts(leader, term, log) {
			t.Fatalf("accepts(entry in term %d) = false, want true", term)
		}
		promised.term = term
		if commits := random.IntN(3) > 0; commits { // or the next leader overwrites the entry
			promised.committed = append(slices.Clone(log), term)
		}
	}
	a.close()

	if len(losses) < 2*terms {
		t.Fatalf("%d terms caused %d writes, want at least 2 per term", terms, len(losses))
	}
	for i, loss := range losses {
		restarted := openDiskVoter(t, loss.disk)
		if err := loss.verify(restarted); err != nil {
			t.Errorf("verify() after a power loss before write %d of %d = %v, want nil",
				i+1, len(losses), err)
		}
		restarted.close()
	}
}

// verify returns an error if the restarted voter has lost any acknowledged state.
func (p promises) verify(v *diskVoter) error {
	term := v.CurrentTerm()
	if term < p.term {
		return fmt.Errorf("term decreased from %d to %d", p.term, term)
	}

	for i, want := range p.committed {
		var entry raft.Log
		if err := v.log.GetLog(uint64(i+1), &entry); err != nil || entry.Term != want {
			return fmt.Errorf("GetLog(%d) = term %d, %w, want term %d", i+1, entry.Term, err, want)
		}
	}

	outdated := p.committed[:len(p.committed)-1]
	newest := append(slices.Clone(p.committed), term, term)
	for _, candidate := range []string{"b", "c"} {
		elected, hasVoted := p.votes[term]
		switch {
		case candidate == p.asking: // This candidate already passed the log check.
		case !hasVoted && len(outdated) > 0 && v.elects(candidate, term, outdated):
			return fmt.Errorf("%s was granted a vote in term %d despite missing a committed entry",
				candidate, term)
		case hasVoted && candidate != elected && v.elects(candidate, term, newest):
			return fmt.Errorf("both %s and %s were granted a vote in term %d",
				elected, candidate, term)
		}
	}
	return nil
}
