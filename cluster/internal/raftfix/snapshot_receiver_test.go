package raftfix

import (
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// noEntries is the snapshot of an empty raft.MockFSM, followed by four bytes of padding.
const noEntries = "\x90    "

// frozenSender simulates a process that freezes while sending a snapshot, leaving its connection
// open. The response arrives once end closes the connection.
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

// If the leader freezes while sending a snapshot, the receiver can still vote for a new leader and
// install that leader's snapshot.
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
			t.Errorf("vote was granted after %s, want at most two election timeouts", took)
		}
		installed := p.deliver(installRequest(101, 2, term, len(noEntries)),
			strings.NewReader(noEntries))
		if !installed.(*raft.InstallSnapshotResponse).Success || p.LastIndex() != 101 {
			t.Errorf("InstallSnapshot from the new leader = %+v with last index %d, want success "+
				"and 101", installed, p.LastIndex())
		}
		if err := end(); err != nil {
			t.Fatal(err)
		}
		if err := <-answer; err == nil {
			t.Error("InstallSnapshot with a truncated stream succeeded, want an error")
		}
	})
}

// A partially received snapshot is discarded after a timeout, so that a frozen sender can't hold
// disk space indefinitely.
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
			t.Errorf("transfer error before the stall timeout = %v, want nil", err)
		}
		time.Sleep(2 * time.Second)
		if canceled() == nil {
			t.Error("transfer is still active after the stall timeout, want it canceled")
		}
		if err := end(); err != nil {
			t.Fatal(err)
		}
		<-answer
	})
}

// TestShortSnapshotIsRefused sends streams that are shorter or longer than their declared size.
func TestShortSnapshotIsRefused(t *testing.T) {
	for _, size := range []int{4, 6} {
		synctest.Test(t, func(t *testing.T) {
			p := openScripted(t, newMemLog(0))
			defer p.close()
			if _, err := p.transport.Handle(
				installRequest(100, 2, 2, size), strings.NewReader(noEntries), time.Minute,
			); err == nil {
				t.Errorf("InstallSnapshot(5-byte stream, declared size %d) succeeded, want "+
					"an error", size)
			}
			if got := p.deliver(
				installRequest(100, 2, 2, 5), strings.NewReader(noEntries),
			); !got.(*raft.InstallSnapshotResponse).Success {
				t.Errorf("InstallSnapshot(correct size) = %+v, want success", got)
			}
		})
	}
}
