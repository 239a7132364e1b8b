package pacer

import (
	"context"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/semaphore"
)

// Small lists (see checkcore.MaxListIDs) are as latency-sensitive as checks, so they don't queue
// behind bulk jobs. A client may send many at once, however, so their concurrency is limited
// separately, leaving one CPU for single checks.
//
// A small list normally doesn't yield, because on a busy machine each yield costs a whole time
// slice. If many lists are queued, they are paced like bulk work.

// listSlots limits the number of small lists evaluated concurrently.
type listSlots struct {
	// free has more capacity than needed. resize sets the limit by holding the excess.
	free    *semaphore.Weighted
	waiting atomic.Int64

	resizing sync.Mutex
	usable   int64 // the current limit; guarded by the mutex above
}

// resize sets the number of slots. When shrinking, it blocks until the excess slots are released.
func (s *listSlots) resize(usable int64) {
	s.resizing.Lock()
	defer s.resizing.Unlock()

	if added := usable - s.usable; added >= 0 {
		s.free.Release(added)
	} else {
		_ = s.free.Acquire(context.Background(), -added) // the context never ends
	}
	s.usable = usable
}

// BeginList is like Begin, but for a small list, which queues only behind other small lists. The
// call counts as check traffic.
func (p *Pacer) BeginList(ctx context.Context) (Loop, error) {
	p.NoteCheck()
	if p.lists.free.TryAcquire(1) {
		return Loop{listOf: p}, nil
	}

	isBulk := p.lists.waiting.Add(1) > shortQueue*p.processors.Load()
	defer p.lists.waiting.Add(-1)
	if err := p.lists.free.Acquire(ctx, 1); err != nil {
		return Loop{}, err
	}

	var loop Loop
	if isBulk {
		loop = p.Loop()
	}
	loop.listOf = p
	return loop, nil
}

// IsPaced reports whether the loop has lower priority than checks.
func (l *Loop) IsPaced() bool { return l.pacer != nil }

// endList releases a list's slot. If other lists are queued, it yields to checks first, because
// back-to-back lists would keep this CPU from polling the network.
func (p *Pacer) endList() {
	if p.lists.waiting.Load() > 0 {
		p.polledAt.Store(int64(p.now()))
		p.scheduler.yieldToNetwork()
	}
	p.lists.free.Release(1)
}
