package raftfix

import (
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// noEntries is the state of a raft.MockFSM that has applied nothing, and four bytes that it doesn't
// read.
const noEntries = "\x90    "

// frozenSender starts to send a snapshot and stops in the middle of it, as a frozen process does:
// its connection stays open. The response comes once end closes the connection.
func (s *scriptedRaft) frozenSender(term uint64) (answer <-chan error, end func() error) {
	s.t.Helper()
	stream, sender := io.Pipe()
	answers := make(chan error, 1)
	go func() {
		_, err := s.transport.Handle(installRequest(100, 2, term, 1<<20), stream, 24*time.Hour)
		answers <- err
	}()
	if _, err := sender.Write(make([]byte, 1000)); err != nil {
		s.t.Fatal(err)
	}
	return answers, sender.Close
}

// TestVoteDuringAFrozenSnapshot: a replica elects another leader while the old one is frozen in the
// middle of sending it a snapshot, and gets its snapshot from the new one.
func TestVoteDuringAFrozenSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := openScripted(t, newMemLog(0))
		defer p.close()
		p.deliver(&raft.AppendEntriesRequest{RPCHeader: rpcHeader("b"), Term: 2}, nil)
		answer, end := p.frozenSender(2)
		defer end()
		frozen, term := time.Now(), uint64(3)
		for !p.votesFor("c", term, 100, 2) {
			time.Sleep(testElectionTimeout / 10)
			term++
		}
		if took := time.Since(frozen); took > 2*testElectionTimeout {
			t.Errorf("the vote was given after %s", took)
		}
		installed := p.deliver(installRequest(101, 2, term, len(noEntries)),
			strings.NewReader(noEntries))
		if !installed.(*raft.InstallSnapshotResponse).Success || p.LastIndex() != 101 {
			t.Errorf("the new leader's snapshot was answered %+v, and the log ends at %d",
				installed, p.LastIndex())
		}
		if err := end(); err != nil {
			t.Fatal(err)
		}
		if err := <-answer; err == nil {
			t.Error("a snapshot that never came to its end was taken")
		}
	})
}

// TestFrozenSnapshotIsGivenUp: a partly received snapshot doesn't take disk space for as long as
// its sender is frozen.
func TestFrozenSnapshotIsGivenUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := openScripted(t, newMemLog(0))
		defer p.close()
		answer, end := p.frozenSender(2)
		defer end()
		synctest.Wait()
		receiving := p.snapshots.receiving.Load()
		canceled := func() error {
			receiving.mu.Lock()
			defer receiving.mu.Unlock()
			return receiving.err
		}
		time.Sleep(SnapshotStall - time.Second)
		if err := canceled(); err != nil {
			t.Errorf("given up before it has stalled: %v", err)
		}
		time.Sleep(2 * time.Second)
		if canceled() == nil {
			t.Error("it is still kept")
		}
		if err := end(); err != nil {
			t.Fatal(err)
		}
		<-answer
	})
}

// TestShortSnapshotIsRefused has a stream end early, and continue for too long.
func TestShortSnapshotIsRefused(t *testing.T) {
	for _, size := range []int{4, 6} {
		synctest.Test(t, func(t *testing.T) {
			p := openScripted(t, newMemLog(0))
			defer p.close()
			if _, err := p.transport.Handle(
				installRequest(100, 2, 2, size), strings.NewReader(noEntries), time.Minute,
			); err == nil {
				t.Errorf("a stream of 5 bytes is taken for one of %d", size)
			}
			if got := p.deliver(
				installRequest(100, 2, 2, 5), strings.NewReader(noEntries),
			); !got.(*raft.InstallSnapshotResponse).Success {
				t.Errorf("the whole one was answered %+v", got)
			}
		})
	}
}
