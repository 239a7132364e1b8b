package proposal

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/cluster/internal/clock"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/store"
	"github.com/consentd/consentd/internal/test/testwait"
	"github.com/hashicorp/raft"
)

// entryFuture is a raft.ApplyFuture that the test resolves.
type entryFuture struct {
	entry    []byte
	answered chan struct{}
	response any
	err      error
}

func newEntryFuture(entry []byte) *entryFuture {
	return &entryFuture{entry: entry, answered: make(chan struct{})}
}

func (f *entryFuture) Error() error {
	<-f.answered
	return f.err
}

func (f *entryFuture) Response() any { return f.response }

func (f *entryFuture) Index() uint64 { return 1 }

func (f *entryFuture) answer(response any, err error) {
	f.response, f.err = response, err
	close(f.answered)
}

// startProposer starts a proposer and returns a channel of futures for the test to resolve.
func startProposer(t *testing.T, maxWaiting int) (*proposer, <-chan *entryFuture) {
	t.Helper()
	futures := make(chan *entryFuture, 100)
	apply := func(entry []byte) raft.ApplyFuture {
		f := newEntryFuture(entry)
		futures <- f
		return f
	}
	clock := newTestEntryClock()
	p := newProposer(apply, clock, maxWaiting)
	ended := make(chan struct{})
	go func() { p.run(); close(ended) }()
	t.Cleanup(func() { p.close(); <-ended })
	return p, futures
}

// policyCommand returns an encoded command of roughly the given size.
func policyCommand(bytes int) []byte {
	return store.EncodeCommand(store.Command{
		Policy: &store.PolicyCommand{Tenant: "shop", Document: make([]byte, bytes)},
	})
}

// waitIdle advances time past the proposer's clock wait, and then waits until all goroutines are
// blocked.
func waitIdle() {
	<-time.After(10 * time.Millisecond)
	synctest.Wait()
}

func TestQueuedCommandsShareTheNextEntry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, futures := startProposer(t, 1000)
		propose := func() { p.do(t.Context(), policyCommand(1), nil) }
		for range maxInflightEntries {
			go propose()
			waitIdle()
		}
		for range 100 { // queued behind the in-flight entries
			go propose()
		}
		waitIdle()
		if got := p.batches.Load(); got != maxInflightEntries {
			t.Fatalf("got %d entries in flight, want %d", got, maxInflightEntries)
		}
		for range maxInflightEntries {
			(<-futures).answer(make([]store.Result, 1), nil)
		}
		waitIdle()
		(<-futures).answer(make([]store.Result, 100), nil)
		waitIdle()
		entries, commands := p.batches.Load(), p.commands.Load()
		if entries != maxInflightEntries+1 || commands != maxInflightEntries+100 {
			t.Errorf("proposed %d commands in %d entries, want %d in %d",
				commands, entries, maxInflightEntries+100, maxInflightEntries+1)
		}
	})
}

func TestEntriesAreBounded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, futures := startProposer(t, 10_000)
		var waiting sync.WaitGroup
		done := make(chan struct{})
		defer close(done)
		go func() {
			for {
				select {
				case f := <-futures:
					f.answer(nil, raft.ErrLeadershipLost)
				case <-done:
					return
				}
			}
		}()
		for range 20 {
			waiting.Go(func() { p.do(t.Context(), policyCommand(300_000), nil) })
		}
		waiting.Wait()
		if entries := p.batches.Load(); entries < 20/4 {
			t.Errorf("got %d entries for 20 commands of 300 kB, want at least 5", entries)
		}
		if left := p.queuedBytes.Load(); left != 0 {
			t.Errorf("queuedBytes with an empty queue = %d, want 0", left)
		}
	})
}

func TestOverload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, futures := startProposer(t, 5)
		outcomes := make(chan error, 100)
		propose := func(bytes int) {
			_, err := p.do(t.Context(), policyCommand(bytes), nil)
			outcomes <- err
		}
		// The last command is dequeued and blocks waiting for an in-flight slot.
		for range maxInflightEntries + 1 {
			go propose(1)
			waitIdle()
		}
		for range 5 {
			go propose(1)
		}
		waitIdle()
		propose(1)
		if err := <-outcomes; !errors.Is(err, consent.ErrOverloaded) {
			t.Errorf("do() with a full queue = %v, want ErrOverloaded", err)
		}
		for range maxInflightEntries {
			(<-futures).answer(make([]store.Result, 1), nil)
		}
		waitIdle()
		propose(maxQueuedBytes)
		for range maxInflightEntries { // drain the completed writes
			<-outcomes
		}
		if err := <-outcomes; !errors.Is(err, consent.ErrOverloaded) {
			t.Errorf("do() exceeding maxQueuedBytes = %v, want ErrOverloaded", err)
		}
		(<-futures).answer(make([]store.Result, 6), nil)
	})
}

func TestContextOfAProposal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, futures := startProposer(t, 100)
		outcomes := make(chan error, 100)
		propose := func(ctx context.Context) {
			_, err := p.do(ctx, policyCommand(1), nil)
			outcomes <- err
		}
		want := func(when string, wanted, cause error) {
			t.Helper()
			if err := <-outcomes; !errors.Is(err, wanted) || !errors.Is(err, cause) {
				t.Errorf("%s: do() = %v, want %v wrapping %v", when, err, wanted, cause)
			}
		}
		gone, leave := context.WithCancel(t.Context())
		leave()
		propose(gone)
		want("before waiting", consent.ErrNotWritten, context.Canceled)

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		go propose(ctx)
		waitIdle()
		<-ctx.Done()
		want("in flight", consent.ErrOutcomeUnknown, context.DeadlineExceeded)

		for range maxInflightEntries - 1 {
			go propose(t.Context())
			waitIdle()
		}
		go propose(t.Context()) // dequeued, waiting for an in-flight slot
		waitIdle()
		ctx, cancel = context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		go propose(ctx)
		waitIdle()
		<-ctx.Done()
		want("in the queue", consent.ErrNotWritten, context.DeadlineExceeded)
		for range maxInflightEntries {
			(<-futures).answer(make([]store.Result, 1), nil)
		}
		waitIdle()
		if got := p.commands.Load(); got != maxInflightEntries+1 {
			t.Errorf("proposed %d commands, want %d (excluding the timed-out command)",
				got, maxInflightEntries+1)
		}
		(<-futures).answer(make([]store.Result, 1), nil)
	})
}

func TestOutcomes(t *testing.T) {
	disk := errors.New("disk")
	tests := []struct {
		name     string
		response any
		err      error
		want     error
	}{
		{"applied", []store.Result{{Stamp: 5}}, nil, nil},
		{"never was the leader", nil, raft.ErrNotLeader, consent.ErrNotWritten},
		{
			"leadership is being handed over", nil, raft.ErrLeadershipTransferInProgress,
			consent.ErrNotWritten,
		},
		{"never started", nil, raft.ErrEnqueueTimeout, consent.ErrNotWritten},
		{"leadership lost in flight", nil, raft.ErrLeadershipLost, consent.ErrOutcomeUnknown},
		{"shut down in flight", nil, raft.ErrRaftShutdown, consent.ErrOutcomeUnknown},
		{"aborted by a restore", nil, raft.ErrAbortedByRestore, consent.ErrOutcomeUnknown},
		{"the log failed", nil, disk, consent.ErrOutcomeUnknown},
		{"the state machine stopped", errors.New("stopped"), nil, consent.ErrOutcomeUnknown},
		{"skipped by the state machine", []store.Result(nil), nil, consent.ErrOutcomeUnknown},
		{"no answer at all", nil, nil, consent.ErrOutcomeUnknown},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			f := newEntryFuture(nil)
			f.answer(tt.response, tt.err)
			results, err := waitResults(f, 1)
			if !errors.Is(err, tt.want) {
				t.Errorf("waitResults() error = %v, want %v", err, tt.want)
			}
			if err == nil && results[0].Stamp != 5 {
				t.Errorf("waitResults() = %+v, want Stamp 5", results)
			}
			if errors.Is(err, consent.ErrNotWritten) && errors.Is(err, consent.ErrOutcomeUnknown) {
				t.Errorf("waitResults() error = %v, want at most one of ErrNotWritten and "+
					"ErrOutcomeUnknown", err)
			}
		})
	}
}

func TestProposerCloses(t *testing.T) {
	futures := make(chan *entryFuture, 10)
	clock := newTestEntryClock()
	p := newProposer(func(entry []byte) raft.ApplyFuture {
		f := newEntryFuture(entry)
		f.answer(make([]store.Result, 1), nil)
		futures <- f
		return f
	}, clock, 10)
	outcome := make(chan error, 1)
	go func() {
		_, err := p.do(context.Background(), policyCommand(1), nil)
		outcome <- err
	}()
	testwait.For(t, "the command to be queued", func() bool { return len(p.queue) == 1 })
	p.close()
	if _, err := p.do(t.Context(), policyCommand(1), nil); !errors.Is(err, consent.ErrNotWritten) {
		t.Errorf("do() after close = %v, want ErrNotWritten", err)
	}
	p.run() // drains the queue
	if err := <-outcome; err != nil {
		t.Errorf("do() queued before close = %v, want nil", err)
	}
}

// loneClock is the clock of a single-node cluster with no applied entries.
type loneClock struct{}

func (loneClock) Time() time.Time { return time.Now() }

func (loneClock) Agreed() bool { return false }

func (loneClock) Slowest() time.Time { return time.Now() }

func (loneClock) Head() *backend.Head { return new(backend.Head) }

func newTestEntryClock() *clock.EntryClock {
	return clock.NewEntryClock(loneClock{}, loneClock{}, "", slog.New(slog.DiscardHandler))
}
