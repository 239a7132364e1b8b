package nearcache

import (
	"time"

	"github.com/consentd/consentd/internal/ctxsleep"
)

// Placement ranks a stream's replica relative to the other healthy replicas.
type Placement uint8

const (
	// Best means that no other replica is as good.
	Best Placement = iota
	// Tied means that another replica is as good.
	Tied
	// Misplaced means that another replica is nearer, or that the stream's connection is draining.
	Misplaced
)

// Each duration gets up to 100% jitter, so that the clients of a fleet don't move at the same time.
const (
	// streamLifetime is the age at which a Tied stream moves to a random replica among the best.
	// This rebalances streams onto a restarted replica.
	streamLifetime = time.Minute
	// moveDelay is how long a stream must stay Misplaced before it moves. It exceeds the brief
	// unavailability caused by a connection renewal.
	moveDelay = time.Second
	// moveRetryDelay replaces moveDelay after a failed move, because a partitioned replica looks
	// healthy for a while. There is no exponential backoff, because cache misses stay slow until
	// the stream moves.
	moveRetryDelay = 4 * time.Second
)

// rebalancer decides when a working change stream is replaced. The next stream resumes at the
// cache's position, so a move loses no record. A rebalancer has no clock, and isn't safe for
// concurrent use.
type rebalancer struct {
	isMoved   bool      // whether the current stream began with a move
	failedAt  time.Time // when such a stream last failed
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

// isDue reports whether the stream should move now.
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
