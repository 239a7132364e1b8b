package serverstate

import (
	"math"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// patienceTime is how long the servers count as slow after the last slow read.
	patienceTime = 5 * time.Second
	// fastReads in a row suggest that the servers have recovered, and end the patience earlier.
	fastReads = 8
)

// Patience remembers that all servers of a client need more than half of a read's timeout. A first
// attempt normally gets only that half, to leave time for a fallback. But two halves are useless
// if no server answers within one, and the second attempt doubles the load.
//
// Patience is safe for concurrent use.
type Patience struct {
	fastReadsLeft atomic.Int64 // while it is 0 or less, reads skip the lock

	mu      sync.Mutex
	slowAt  time.Time     // the end of the last slow read
	timeout time.Duration // of that read
	// isMixed is set if a slow read has followed a run of fast ones, as a sidecar's misses follow
	// its hits. Then only time ends the patience.
	isMixed bool
}

// Covers reports whether the first attempt of a read should get its whole timeout. Half of a much
// longer timeout than the slow read's may still be enough.
func (p *Patience) Covers(now time.Time, timeout time.Duration) bool {
	if p.fastReadsLeft.Load() <= 0 {
		return false
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	return p.isOnAt(now) && timeout < 2*p.timeout
}

// Timeout returns the timeout of the last slow read, or 0 if the client isn't patient. A shorter
// silence doesn't indicate a hung server.
func (p *Patience) Timeout(now time.Time) time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.isOnAt(now) {
		return 0
	}
	return p.timeout
}

// NoteSlow records a read for which half of its timeout wasn't enough.
func (p *Patience) NoteSlow(now time.Time, timeout time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()

	// A much shorter timeout says nothing about the reads that are covered now.
	isOn := p.isOnAt(now)
	if isOn && 2*timeout <= p.timeout {
		return
	}

	p.isMixed = now.Sub(p.slowAt) <= patienceTime && (p.isMixed || !isOn)
	p.slowAt, p.timeout = now, timeout
	p.fastReadsLeft.Store(fastReads)
	if p.isMixed {
		p.fastReadsLeft.Store(math.MaxInt64)
	}
}

// NoteFast records a covered read that needed only half of its timeout.
func (p *Patience) NoteFast() { p.fastReadsLeft.Add(-1) }

// isOnAt lets the patience expire, and reports whether it is still on. The caller holds the lock.
func (p *Patience) isOnAt(now time.Time) bool {
	if now.Sub(p.slowAt) > patienceTime {
		p.fastReadsLeft.Store(0)
	}
	return p.fastReadsLeft.Load() > 0
}
