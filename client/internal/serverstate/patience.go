package serverstate

import (
	"sync"
	"sync/atomic"
	"time"
)

const (
	// patienceTime is how long the servers count as slow after the last slow read.
	patienceTime = 5 * time.Second
	// recoveryTime replaces patienceTime while reads are fast. One fast read proves nothing,
	// because it may be a cache hit.
	recoveryTime = time.Second
)

// Patience remembers that all servers of a client need more than half of a read's timeout. A first
// attempt normally gets only that half, to leave time for a fallback. But two halves are useless
// if no server answers within one, and the second attempt doubles the load.
//
// Patience is safe for concurrent use.
type Patience struct {
	isOn atomic.Bool // lets reads skip the lock while the servers are fast

	mu      sync.Mutex
	slowAt  time.Time     // the end of the last slow read
	timeout time.Duration // of that read
}

// Covers reports whether the first attempt of a read should get its whole timeout. Half of a much
// longer timeout than the slow read's may still be enough.
func (p *Patience) Covers(now time.Time, timeout time.Duration) bool {
	if !p.isOn.Load() {
		return false
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	return p.isOnAt(now) && timeout < 2*p.timeout
}

// NoteSlow records a read for which half of its timeout wasn't enough.
func (p *Patience) NoteSlow(now time.Time, timeout time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()

	// A much shorter timeout says nothing about the reads that are covered now.
	if p.isOnAt(now) && 2*timeout <= p.timeout {
		return
	}
	p.slowAt, p.timeout = now, timeout
	p.isOn.Store(true)
}

// NoteFast records a covered read that needed only half of its timeout.
func (p *Patience) NoteFast(began time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()

	// Slow reads that began after the last one take up to a timeout to show.
	if began.Sub(p.slowAt) > max(recoveryTime, p.timeout) {
		p.isOn.Store(false)
	}
}

// isOnAt lets the patience expire, and reports whether it is still on. The caller holds the lock.
func (p *Patience) isOnAt(now time.Time) bool {
	if now.Sub(p.slowAt) > patienceTime {
		p.isOn.Store(false)
	}
	return p.isOn.Load()
}
