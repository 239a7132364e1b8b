package cache

import (
	"runtime"
	"sync/atomic"

	"github.com/consentd/consentd/internal/lib/stripes"
)

// stripedRefs is a reference count that lets close wait for a resource's readers. It also counts
// lookups. The counters are sharded into stripes, so that readers on different CPUs don't write to
// the same cache line.
type stripedRefs struct {
	// closed is read by every acquire, so it is padded to avoid false sharing with the counters.
	closed  atomic.Bool
	_       [128 - 4]byte
	stripes [stripeCount]stripe
}

const (
	stripeBits  = 6
	stripeCount = 1 << stripeBits
)

// stripe is one shard of the counters, padded to avoid false sharing.
type stripe struct {
	lookups, missed    atomic.Uint64
	acquired, released atomic.Uint64
	_                  [128 - 4*8]byte
}

// own returns the stripe of the calling goroutine.
func (r *stripedRefs) own() *stripe { return &r.stripes[stripes.Own(stripeBits)] }

// acquire adds a reference, to be released on the same stripe. It returns false after close.
func (r *stripedRefs) acquire(s *stripe) bool {
	// Increment the count before checking closed. A concurrent close then either waits for this
	// reference, or is detected here.
	s.acquired.Add(1)
	if r.closed.Load() {
		s.released.Add(1)
		return false
	}
	return true
}

// close refuses new references and waits until all are released. It spins, because a reference
// lasts for one lookup only.
func (r *stripedRefs) close() {
	r.closed.Store(true)

	for i := range r.stripes {
		s := &r.stripes[i]
		for s.released.Load() != s.acquired.Load() {
			runtime.Gosched()
		}
	}
}
