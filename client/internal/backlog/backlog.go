// Package backlog decides what happens to a check that finds the shared stream full.
//
// A full stream doesn't prove overload. Its checks may be in transit to a distant replica, or be
// cache misses that wait for a slow one. So the client normally retires the stream, which finishes
// its checks, and opens another. Two rules keep that from feeding an overload:
//
//   - A check is rejected if it is unlikely to be answered before its deadline. Otherwise the queue
//     would grow until the server answers only checks whose callers have given up.
//   - Retired streams have a limited capacity. Beyond it, checks wait in order, if their deadline
//     allows for all the checks ahead of them.
//
// Unary calls are no alternative. They take three times the CPU time, so each one would lengthen
// the backlog.
package backlog

import (
	"context"
	"errors"
	"sync/atomic"
	"time"
)

const (
	// maxRetiredChecks limits the checks on retired streams. Together with the current stream, they
	// stay below the number of concurrent calls that a server admits from one caller by default.
	maxRetiredChecks = 3072
	// checkTime is what a check may cost a busy server. A short deadline lowers the limit to the
	// checks that fit into it, because a burst fills the streams before any answer can warn of that.
	checkTime = 50 * time.Microsecond
	// minStreamChecks is the least that a retired stream counts, which limits the number of streams
	// if checks are large.
	minStreamChecks = 16
	// maxWaiting limits the waiting checks, and so their memory and the time to recover.
	maxWaiting = 1 << 15
	// maxLatency caps the latency that HasTime expects. A longer one comes from a pause of the
	// server, after which the backlog clears quickly.
	maxLatency = time.Second / 2
	// maxGrowth is the most that the latency is expected to grow: the time for two full streams.
	// Without it, a sidecar's round trip to a distant replica would count as a growing queue.
	maxGrowth = 1200 * checkTime
	// A peak of the latency shrinks by a millisecond in every decayTime milliseconds.
	decayTime = 8
)

// ErrFull is returned if too many checks are waiting.
var ErrFull = errors.New("too many checks are waiting")

// Backlog is the state of one client's backlog. It is safe for concurrent use.
type Backlog struct {
	// calmAt is when the highest recent latency will have decayed to zero, in nanoseconds since
	// epoch. The last latency alone is often far too low, because it may belong to a cache hit.
	calmAt atomic.Int64
	epoch  time.Time

	retired atomic.Int64 // checks that retired streams had when they became full

	waiting atomic.Int64  // callers in Wait
	turn    chan struct{} // full while a caller is first in line
	room    chan struct{} // signaled when the first caller should try again
}

// New returns an empty backlog.
func New(now time.Time) *Backlog {
	return &Backlog{epoch: now, turn: make(chan struct{}, 1), room: make(chan struct{}, 1)}
}

// NoteAnswer records the latency of a check that was answered in time. Late answers don't count,
// because cache hits must pass the misses of a replica that is too slow for all of them.
// Concurrent calls may overwrite each other's results, which the next answer corrects.
func (b *Backlog) NoteAnswer(sentAt, now time.Time) {
	latency := min(now.Sub(sentAt), maxLatency)
	if calmAt := int64(now.Sub(b.epoch) + decayTime*latency); calmAt > b.calmAt.Load() {
		b.calmAt.Store(calmAt)
	}
}

// HasTime reports whether a check with the given time left can afford to join the backlog. It must
// allow for the recent queueing delay to double. rtt is the network's part of the latency, which
// doesn't grow.
func (b *Backlog) HasTime(now time.Time, left, rtt time.Duration) bool {
	latency := (time.Duration(b.calmAt.Load()) - now.Sub(b.epoch)) / decayTime
	growth := min(max(latency-rtt, 0), maxGrowth)
	return left >= latency+growth
}

// TryRetire reserves capacity for a full stream with a number of awaited checks, to make room for a
// check with the given time left. If it succeeds, the caller must pass the weight to Release when
// the stream has ended.
func (b *Backlog) TryRetire(checks int, left time.Duration) (weight int64, ok bool) {
	weight = int64(max(checks, minStreamChecks))
	if b.retired.Add(weight) > min(maxRetiredChecks, int64(left/checkTime)) {
		b.retired.Add(-weight)
		return 0, false
	}
	return weight, true
}

// Release frees the capacity of a stream that has ended. weight is 0 unless it was retired.
func (b *Backlog) Release(weight int64) {
	b.retired.Add(-weight)
	b.NoteRoom()
}

// NoteRoom tells the first waiting caller that a stream may accept its check now.
func (b *Backlog) NoteRoom() {
	if b.IsEmpty() {
		return
	}
	select {
	case b.room <- struct{}{}:
	default:
	}
}

// IsEmpty reports whether no check is waiting. Otherwise, a new check must call Wait, so that it
// doesn't starve the earlier ones.
func (b *Backlog) IsEmpty() bool { return b.waiting.Load() == 0 }

// IsWorthWaiting reports whether the checks ahead are likely to be answered in the time left.
// Waiting takes more CPU time than a rejection, which a saturated client can't spare.
func (b *Backlog) IsWorthWaiting(left time.Duration) bool {
	return time.Duration(maxRetiredChecks+b.waiting.Load())*checkTime <= left
}

// Wait waits for the caller's turn. It then calls try, and again after each NoteRoom, until try
// returns true. It returns ErrFull or the context's error if that doesn't happen.
//
// Only the first caller is woken, so an answer costs the same however many checks are waiting.
func (b *Backlog) Wait(ctx context.Context, try func() bool) error {
	defer b.waiting.Add(-1)
	if b.waiting.Add(1) > maxWaiting {
		return ErrFull
	}

	select {
	case b.turn <- struct{}{}:
		defer func() { <-b.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}

	for !try() {
		select {
		case <-b.room:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}
