package pacer

import (
	"context"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/semaphore"
)

// A small list has the deadline of a check, so it must not queue behind jobs, and jobs yield to
// it. But a bulk client may send any number of small lists at once. So lists have slots of their
// own, which leave one CPU to single checks.
//
// A list isn't paced, because it is short, and on a busy machine each yield would cost it a whole
// time slice. But a long queue of lists is bulk work: its lists yield and obey the CPU budget.

// listSlots limits the number of small lists that are decided at the same time.
type listSlots struct {
	free    *semaphore.Weighted // the pacer itself holds the slots that lists may not use
	waiting atomic.Int64

	resizing sync.Mutex
	usable   int64 // guarded by resizing
}

// resize sets the number of slots. It waits for the lists that hold surplus slots.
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

// BeginList is Begin for a small list, which waits only for other small lists. It counts as a
// check.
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

// endList releases a list's slot. If other lists wait, checks run first: a queue of lists would
// otherwise keep a CPU from ever polling the network.
func (p *Pacer) endList() {
	if p.lists.waiting.Load() > 0 {
		p.polledAt.Store(int64(p.now()))
		p.scheduler.yieldToNetwork()
	}
	p.lists.free.Release(1)
}
