// Package backlog decides what happens to a check that finds the shared stream full.
//
// A full stream doesn't prove overload. Its checks may be in transit to a distant replica, or be
// cache misses that wait for a slow one. So the client normally retires the stream, which finishes
// its checks, and opens another. Two rules keep that from feeding an overload:
//
//   - A check is rejected if it is unlikely to be answered before its deadline. Otherwise the queue
//     would grow until the server answers only checks whose callers have given up.
//   - Retired streams have a limited capacity. Beyond it, checks wait in order, and cost nothing
//     while they wait.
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
	// minStreamChecks is the least that a retired stream counts, which limits the number of streams
	// if checks are large.
	minStreamChecks = 64
	// maxWaiting limits the waiting checks, and so their memory and the time to recover.
	maxWaiting = 1 << 15
	// maxLatency caps the latency that HasTime expects. A longer one comes from a pause of the
	// server, after which the backlog clears quickly.
	maxLatency = time.Second / 2
)

// ErrFull is returned if too many checks are waiting.
var ErrFull = errors.New("too many checks are waiting")

// Backlog is the state of one client's backlog. It is safe for concurrent use.
type Backlog struct {
	latency atomic.Int64 // of the most recent check that was answered in time, in nanoseconds
	retired atomic.Int64 // checks that retired streams had when they became full

	waiting atomic.Int64  // callers in Wait
	turn    chan struct{} // full while a caller is first in line
	room    chan struct{} // signaled when the first caller should try again
}

// New returns an empty backlog.
func New() *Backlog {
	return &Backlog{turn: make(chan struct{}, 1), room: make(chan struct{}, 1)}
}

// NoteLatency records how long a check took from its sending to its answer.
func (b *Backlog) NoteLatency(latency time.Duration) { b.latency.Store(int64(latency)) }

// HasTime reports whether a check with the given time left can afford to join the backlog. It must
// allow for twice the current queueing delay, because that delay is still growing. rtt is the
// network's part of the latency, which doesn't grow.
func (b *Backlog) HasTime(left, rtt time.Duration) bool {
	latency := min(time.Duration(b.latency.Load()), maxLatency)
	return left >= latency+max(latency-rtt, 0)
}

// TryRetire reserves capacity for a full stream with a number of checks. If it succeeds, the caller
// must pass the weight to Release when the stream has ended.
func (b *Backlog) TryRetire(checks int) (weight int64, ok bool) {
	weight = int64(max(checks, minStreamChecks))
	if b.retired.Add(weight) > maxRetiredChecks {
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
