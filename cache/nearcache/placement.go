package nearcache

import (
	"time"

	"github.com/consentd/consentd/internal/lib/ctxsleep"
)

// Placement ranks a stream's replica relative to the other healthy replicas.
type Placement uint8

const (
	// Best means that the current replica is better than all others.
	Best Placement = iota
	// Tied means that another replica is as good as the current one.
	Tied
	// Misplaced means that another replica is nearer, or that the stream's connection is draining.
	Misplaced
)

// Rebalancing delays. Each has up to 100% jitter, so that clients don't all switch at once.
const (
	// streamLifetime is how long a stream lasts before it moves to a random one of several equally
	// good replicas. This rebalances streams onto a restarted replica.
	streamLifetime = time.Minute
	// moveDelay is how long a stream must stay Misplaced before it moves. It exceeds the brief
	// unavailability caused by a connection renewal.
	moveDelay = time.Second
	// moveRetryDelay replaces moveDelay after a failed move, because a partitioned replica looks
	// healthy for a while. There is no exponential backoff, because cache misses stay slow until
	// the stream moves.
	moveRetryDelay = 4 * time.Second
)

// rebalancer decides when to move a healthy change stream to another replica. The new stream
// resumes at the cache's position, so cached records stay valid. Callers supply the current time.
// It isn't safe for concurrent use.
type rebalancer struct {
	isMoved   bool      // the current stream was opened by a rebalance
	failedAt  time.Time // when a rebalanced stream last failed
	expiresAt time.Time
	moveAt    time.Time // zero unless the stream is Misplaced
}

// begin records the start of a stream. afterMove is false if the previous stream has failed.
func (r *rebalancer) begin(now time.Time, afterMove bool) {
	if r.isMoved && !afterMove {
		r.failedAt = now
	}

	r.isMoved = afterMove
	r.expiresAt = now.Add(ctxsleep.Jittered(streamLifetime))
	r.moveAt = time.Time{}
}

// isDue reports whether it is time to move the stream to another replica.
func (r *rebalancer) isDue(now time.Time, p Placement) bool {
	if p != Misplaced {
		r.moveAt = time.Time{}
		return p == Tied && !now.Before(r.expiresAt)
	}

	if r.moveAt.IsZero() {
		delay := moveDelay
		if now.Sub(r.failedAt) < moveRetryDelay {
			delay = moveRetryDelay
		}
		r.moveAt = now.Add(ctxsleep.Jittered(delay))
	}
	return !now.Before(r.moveAt)
}
