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
	"github.com/consentd/consentd/internal/logs"
	"github.com/consentd/consentd/internal/test/raftnet"
	"github.com/consentd/consentd/internal/test/testcrash"
	"github.com/hashicorp/raft"
)

// diskVoter is the voter a, with its log in the real database. It never starts an election.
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

// accepts reports whether the voter takes an entry of a leader's term after a log, which is given
// as the terms of its entries.
func (v *diskVoter) accepts(leader string, term uint64, log []uint64) bool {
	v.t.Helper()
	last := uint64(len(log))
	return v.deliver(&raft.AppendEntriesRequest{
		RPCHeader: rpcHeader(leader), Term: term, PrevLogEntry: last, PrevLogTerm: log[last-1],
		Entries: []*raft.Log{{Index: last + 1, Term: term}},
	}, nil).(*raft.AppendEntriesResponse).Success
}

// elects reports whether the voter votes for a candidate with a log. The request is one after a
// transfer of leadership, so that a known leader is no reason to refuse it.
func (v *diskVoter) elects(candidate string, term uint64, log []uint64) bool {
	v.t.Helper()
	return v.deliver(&raft.RequestVoteRequest{
		RPCHeader: rpcHeader(candidate), Term: term, LeadershipTransfer: true,
		LastLogIndex: uint64(len(log)), LastLogTerm: log[len(log)-1],
	}, nil).(*raft.RequestVoteResponse).Granted
}

// TestCrashWithinAVote cuts the power after Raft has stored the term of a vote, and before it has
// stored the candidate. The candidate of an earlier vote must not get that vote.
func TestCrashWithinAVote(t *testing.T) {
	disk := testcrash.NewDisk()
	var beforeLastWrite *testcrash.Disk
	a := openDiskVoter(t, testcrash.BeforeCommits(disk, "log", func() {
		beforeLastWrite = disk.CrashClone(vfs.CrashCloneCfg{})
	}))
	short, withWithdrawal := []uint64{1}, []uint64{1, 3}
	if !a.elects("b", 2, short) || !a.accepts("c", 3, short) || !a.elects("c", 4, withWithdrawal) {
		t.Fatal("a refuses a correct request")
	}
	torn := beforeLastWrite
	a.close()

	a = openDiskVoter(t, torn)
	defer a.close()
	if term, err := a.log.GetUint64([]byte("LastVoteTerm")); err != nil || term != 4 {
		t.Fatalf("the power wasn't cut within the vote: its term is %d, %v", term, err)
	}
	if a.elects("b", 4, short) {
		t.Error("b gets the vote, although it lacks an entry that a has acknowledged")
	}
}

// promises are what a voter has told the other replicas.
type promises struct {
	term      uint64
	votes     map[uint64]string // the candidates, by term
	committed []uint64          // the terms of the entries that a leader has committed with it
	asking    string            // the candidate whose request may be on disk, but isn't answered
}

// TestVoterSurvivesPowerLoss takes a voter through random elections, and cuts its power between any
// two writes to the log's database. After each loss, the voter has to keep its promises.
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
				t.Fatalf("%s isn't elected in term %d", leader, term)
			}
			promised.term, promised.votes[term], promised.asking = term, leader, ""
		}

		if !a.accepts(leader, term, log) {
			t.Fatalf("the entry of term %d is refused", term)
		}
		promised.term = term
		if commits := random.IntN(3) > 0; commits { // otherwise the next leader replaces the entry
			promised.committed = append(slices.Clone(log), term)
		}
	}
	a.close()

	if len(losses) < 2*terms {
		t.Fatalf("%d terms took only %d writes", terms, len(losses))
	}
	for i, loss := range losses {
		restarted := openDiskVoter(t, loss.disk)
		if err := loss.verify(restarted); err != nil {
			t.Errorf("after a power loss before write %d of %d: %v", i+1, len(losses), err)
		}
		restarted.close()
	}
}

// verify returns the first promise that a restarted voter breaks.
func (p promises) verify(v *diskVoter) error {
	term := v.CurrentTerm()
	if term < p.term {
		return fmt.Errorf("the term went back from %d to %d", p.term, term)
	}

	for i, want := range p.committed {
		var entry raft.Log
		if err := v.log.GetLog(uint64(i+1), &entry); err != nil || entry.Term != want {
			return fmt.Errorf("entry %d of term %d has term %d, %w", i+1, want, entry.Term, err)
		}
	}

	outdated := p.committed[:len(p.committed)-1]
	newest := append(slices.Clone(p.committed), term, term)
	for _, candidate := range []string{"b", "c"} {
		elected, hasVoted := p.votes[term]
		switch {
		case candidate == p.asking: // its log was compared
		case !hasVoted && len(outdated) > 0 && v.elects(candidate, term, outdated):
			return fmt.Errorf("%s is elected in term %d without a committed entry", candidate, term)
		case hasVoted && candidate != elected && v.elects(candidate, term, newest):
			return fmt.Errorf("%s and %s both have the vote of term %d", elected, candidate, term)
		}
	}
	return nil
}
