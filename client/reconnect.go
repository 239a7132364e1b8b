package client

import (
	"context"
	"time"

	"google.golang.org/grpc/connectivity"
)

// While connecting to each replica fails, calls fail at once. gRPC dials again at growing intervals
// of up to a second, so a recovered replica would stay unused for that long. Therefore the first
// question without a replica dials all of them at once and waits for the result. A running machine
// without a listener refuses the connection immediately. A dead machine doesn't respond, so one
// question per second waits for it.
const (
	reconnectTimeout  = time.Second // how long questions wait for attempts that get no response
	reconnectInterval = time.Second // minimum time between a failed round and the next

	// unreadyTimeout is how long questions are retried while replicas are connected but none is
	// ready, for example after a start.
	unreadyTimeout = time.Second
)

// reconnectRound is a round of attempts to connect to all replicas, regardless of their backoff.
type reconnectRound struct {
	startedAt time.Time
	pending   map[*replica]bool // attempts that haven't failed yet
	done      chan struct{}     // closed at the end of the round
	reached   bool              // whether the round reached a replica; valid once done is closed
}

// startRound returns the running round or a new one. It returns nil if a round has just failed, or
// there is no replica to dial.
func (p *lbPolicy) startRound() (r *reconnectRound, isNew bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {

	case p.failingSince.IsZero(): // a replica was reached meanwhile
		r = &reconnectRound{startedAt: time.Now(), done: make(chan struct{}), reached: true}
		close(r.done)
		return r, false
	case p.round != nil:
		return p.round, false
	case !p.failedRoundAt.IsZero() && time.Since(p.failedRoundAt) < reconnectInterval:
		return nil, false
	}

	pending := map[*replica]bool{}
	for r, s := range p.states {
		if s != connectivity.Ready {
			pending[r] = true
		}
	}
	if len(pending) == 0 {
		return nil, false
	}

	p.round = &reconnectRound{startedAt: time.Now(), pending: pending, done: make(chan struct{})}
	return p.round, true
}

// endRound ends a round if it is the running one. The caller holds the lock.
func (p *lbPolicy) endRound(r *reconnectRound, reached bool) {
	if r == nil || p.round != r {
		return
	}

	p.round = nil
	r.reached = reached
	if reached {
		p.failedRoundAt = time.Time{}
	} else {
		p.failedRoundAt = time.Now()
	}
	close(r.done)
}

// isUnreachable reports whether waiting for an answer is useless: connecting to each replica has
// failed, or the connected ones haven't been ready for unreadyTimeout.
func (c *Client) isUnreachable() bool {
	p := c.lbPolicy.Load()
	if p == nil {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return !p.failingSince.IsZero() &&
		(p.replicas.Load() == 0 || time.Since(p.failingSince) >= unreadyTimeout)
}

// tryReconnect reports whether a question that reached no replica should be retried. If none can be
// reached, it ends the backoff of all replicas. Concurrent callers share a round. A machine that
// runs responds at once, so a caller doesn't join a round that has already taken longer than the
// caller has time.
func (c *Client) tryReconnect(ctx context.Context, deadline time.Time) bool {
	if !c.isUnreachable() {
		return true
	}

	p := c.lbPolicy.Load()
	r, isNew := p.startRound()
	if r == nil {
		return false
	}

	left, limited := timeLeft(ctx, deadline)
	if isNew {
		time.AfterFunc(reconnectTimeout, func() {
			p.mu.Lock()
			defer p.mu.Unlock()
			p.endRound(r, false)
		})
		c.conn.ResetConnectBackoff()
	} else if limited && left < time.Since(r.startedAt) {
		return false
	}

	ctx, cancel := withDeadline(ctx, deadline)
	defer cancel()
	select {
	case <-r.done:
		return r.reached
	case <-ctx.Done():
		return false
	}
}
