package client

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/logs"
	"google.golang.org/grpc/connectivity"
)

// While no replica can answer, questions wait for one: for a connection, or between retries. An
// outage mostly lasts about as long again as it has lasted already. So a question doesn't wait if
// less than a part of that time is left until its deadline. Otherwise each call of a program with
// short deadlines would use up its deadline, although hardly any of them would get an answer.
const outagePart = 10

// outage describes since when no replica can answer. The policy's lock guards it.
type outage struct {
	since time.Time // zero while a replica is ready
	// staleAt is when a replica last answered STALE. provenAt is the latest time at which its data
	// can have been fresh.
	staleAt, provenAt time.Time
}

// observe begins or ends the outage, by the state of the connection.
func (o *outage) observe(state connectivity.State) {
	switch {
	case state == connectivity.Ready, state == connectivity.Idle:
		o.since = time.Time{}
	case o.since.IsZero():
		o.since = time.Now()
		// A replica that has just answered STALE has been cut off since its last proof.
		if o.since.Sub(o.staleAt) < unreadyTimeout {
			o.since = o.provenAt
		}
	}
}

// noteStale notes that a replica's data is older than the bound. The replica reports that it isn't
// ready a moment later or earlier. Either way, the outage began with its last proof.
func (p *lbPolicy) noteStale(bound time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()

	o := &p.outage
	o.staleAt = time.Now()
	o.provenAt = o.staleAt.Add(-bound)
	if o.provenAt.Before(o.since) {
		o.since = o.provenAt
	}
}

// outageDuration returns for how long no replica could answer, 0 if one is ready.
func (p *lbPolicy) outageDuration() time.Duration {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.outage.since.IsZero() {
		return 0
	}
	return time.Since(p.outage.since)
}

// timeLeft returns the time until a question ends, and whether it has a deadline.
func timeLeft(ctx context.Context, deadline time.Time) (left time.Duration, limited bool) {
	if d, hasDeadline := ctx.Deadline(); hasDeadline {
		deadline = d
	}
	return time.Until(deadline), !deadline.IsZero()
}

// checkConnecting returns ErrUnreachable if a question would wait for a connection in vain.
func (c *Client) checkConnecting(ctx context.Context, deadline time.Time) error {
	p := c.lbPolicy.Load()
	if p == nil || !p.isUnready.Load() || !p.isConnecting() {
		return nil
	}
	if left, limited := timeLeft(ctx, deadline); limited && left*outagePart < p.outageDuration() {
		return ErrUnreachable
	}
	return nil
}

// isRetryUseless reports whether a question that failed has too little time left for a retry after
// the pause.
func (c *Client) isRetryUseless(
	ctx context.Context, deadline time.Time, err error, pause time.Duration,
) bool {
	left, limited := timeLeft(ctx, deadline)
	p := c.lbPolicy.Load()
	// Callers that fail at once would ask overloaded replicas all the more often.
	if !limited || p == nil || errors.Is(err, consent.ErrOverloaded) {
		return false
	}

	lasted := p.outageDuration()
	if isOldData(err) {
		bound := c.maxAge()
		p.noteStale(bound)
		// With a single server, such as a sidecar, the outage has lasted for the bound already.
		if p.replicas.Load() == 1 {
			lasted = max(lasted, bound)
		}
	}
	return left <= pause || left*outagePart < lasted
}

// isOldData reports whether a replica had no fresh data. The other causes of an ErrStale are a
// revision that the replica hasn't reached yet, and a slow answer.
func isOldData(err error) bool {
	_, isUnreached := errors.AsType[*consent.StaleError](err)
	return errors.Is(err, consent.ErrStale) && !isUnreached && !errors.Is(err, errAged)
}

// unansweredInterval is the minimum time between two log lines about unanswered questions.
const unansweredInterval = time.Minute

// unanswered counts questions without an answer, whose callers deny and may say nothing.
type unanswered struct {
	count   atomic.Uint64
	logged  atomic.Uint64 // the count in the last log line
	limiter *logs.Limiter
}

// Unanswered returns how many calls of Allowed, Check and CheckAll got no answer, apart from those
// that were cancelled or had no subject. While the number rises, people with a consent are denied.
// The log has a line at the first, and then at most one a minute, see WithLogger.
func (c *Client) Unanswered() uint64 { return c.unanswered.count.Load() }

// errNobody is returned for a question without a subject, such as a visitor who isn't logged in.
var errNobody = invalid("subject", "is empty: there is nobody to ask about")

// noteUnanswered counts the error of a question. It doesn't log mistakes, because their text may
// have a subject's id in place of a permission, and each question repeats them.
func (c *Client) noteUnanswered(err error) {
	if isAny(err, context.Canceled, ErrClosed, errNobody) {
		return
	}

	u := &c.unanswered
	u.count.Add(1)
	if !isMistake(err) && u.limiter.Allow("") {
		count := u.count.Load()
		count -= u.logged.Swap(count)
		c.mistakeLog().Warn("checks got no answer, denying", "count", count, "error", err)
	}
}
