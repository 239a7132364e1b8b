package store

import (
	"context"
	"errors"
	"sync"
	"testing"
)

func TestWaitAppliedReturnsWhenReached(t *testing.T) {
	t.Parallel()
	s := openStore(t, Options{})
	var group sync.WaitGroup
	for index := uint64(1); index <= 3; index++ {
		group.Go(func() {
			if err := s.WaitApplied(t.Context(), index); err != nil || s.Applied() < index {
				t.Errorf("WaitApplied(%d) = %v with Applied() = %d, want nil and at least the "+
					"requested index", index, err, s.Applied())
			}
		})
	}
	f := newFeeder(t, s)
	f.write(nthKey(1), granted(0, "newsletter/email"))
	s.Advance(2)
	s.Advance(3)
	group.Wait()
	if err := s.WaitApplied(t.Context(), 2); err != nil {
		t.Errorf("WaitApplied(already applied index) = %v, want nil", err)
	}
}

func TestWaitAppliedCancelled(t *testing.T) {
	t.Parallel()
	var p appliedIndex
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := p.wait(ctx, 1); !errors.Is(err, context.Canceled) {
		t.Errorf("wait(cancelled context) = %v, want context.Canceled", err)
	}
	if len(p.waiters) != 0 {
		t.Errorf("got %d waiters after cancellation, want 0", len(p.waiters))
	}
	waited := make(chan error)
	go func() { waited <- p.wait(t.Context(), 1) }()
	p.close()
	if err := <-waited; !errors.Is(err, ErrClosed) {
		t.Errorf("wait() after close = %v, want ErrClosed", err)
	}
}

func TestAdvanceMovesTheIndexAlone(t *testing.T) {
	t.Parallel()
	s := openStore(t, Options{})
	before := stateHash(t, s)
	s.Advance(5)
	s.Advance(3)
	if s.Applied() != 5 || stateHash(t, s) != before {
		t.Errorf("Applied() after Advance(5), Advance(3) = %d, want 5 and an unchanged state hash",
			s.Applied())
	}
}

func TestWaitAfter(t *testing.T) {
	t.Parallel()
	var p appliedIndex
	p.set(5)
	reached, leave := p.waitAfter(4)
	<-reached
	leave()
	reached, leave = p.waitAfter(5)
	_, other := p.waitAfter(5)
	other()
	select {
	case <-reached:
		t.Error("waitAfter(5) fired at index 5, want it to block")
	default:
	}
	if len(p.waiters) != 1 {
		t.Errorf("got %d waiters after cancelling one of two, want 1", len(p.waiters))
	}
	p.set(6)
	<-reached
	leave()
	reached, leave = p.waitAfter(6)
	p.close()
	<-reached
	leave()
	reached, _ = p.waitAfter(9)
	<-reached
}
