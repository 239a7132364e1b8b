package client

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/apierrors"
	"github.com/consentd/consentd/internal/logs"
)

// While no replica can answer, questions wait for one: for a connection, or between retries. An
// outage mostly lasts about as long again as it has lasted already. So a question doesn't wait if
// less than a part of that time is left until its deadline. Otherwise each call of a program with
// short deadlines would use up its deadline, although hardly any of them would get an answer.
const outagePart = 10

// outage describes since when no replica can answer. The policy's lock guards it.
type outage struct {
	since time.Time // zero while a replica is ready
	// When a replica last answered STALE, and when its data can have been the newest at the latest.
	staleAt, provenAt time.Time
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
	// Other causes of an ErrStale are a revision that the replica hasn't reached yet, and a slow
	// answer.
	var unreached *consent.StaleError
	isOldData := errors.Is(err, consent.ErrStale) && !errors.As(err, &unreached) &&
		!errors.Is(err, errAged)
	if isOldData {
		// The stale replica reports that it isn't ready a moment later or earlier, and the outage
		// began with its last proof.
		bound := c.maxAge()
		p.mu.Lock()
		o := &p.outage
		o.staleAt = time.Now()
		o.provenAt = o.staleAt.Add(-bound)
		if o.provenAt.Before(o.since) {
			o.since = o.provenAt
		}
		p.mu.Unlock()
		if p.replicas.Load() == 1 { // a sidecar, say: there is no other to ask
			lasted = max(lasted, bound)
		}
	}
	return left <= pause || left*outagePart < lasted
}

// A server may answer health checks, and still hang in each question. After breakerCount questions
// in a row have timed out, over breakerSilence at least, only one question in each breakerPause is
// sent. The others fail at once, so that a hanging server doesn't hang a site.
const (
	breakerCount   = 3
	breakerSilence = 500 * time.Millisecond // a shorter pause of a server denies nobody afterwards
	breakerPause   = time.Second
)

var errBreakerOpen = asError(apierrors.WithText(ErrUnreachable, "the last questions got no "+
	"answer in time, so only one a second is sent: check the server and its load"))

// breaker is a circuit breaker for questions. An answer resets it, and so does each change of a
// connection or its health: the next question may reach another server.
type breaker struct {
	timeouts atomic.Int64 // in a row
	// When the newest question with an answer began, in nanoseconds of Unix time. It lags by up to
	// 10 ms, so that most answers write nothing.
	answered atomic.Int64

	mu            sync.Mutex
	since         time.Time     // when the first question that timed out began
	opened, until time.Time     // zero while the breaker is closed
	limit         time.Duration // the time that the last question had
}

// admit reports whether to send a question that has the given time. One with much more time than
// the unanswered ones may still get an answer.
func (b *breaker) admit(now time.Time, limit time.Duration) bool {
	if b.timeouts.Load() < breakerCount {
		return true
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.opened.IsZero() || limit > 2*b.limit {
		return true
	}
	if now.Before(b.until) {
		return false
	}
	b.until = now.Add(breakerPause)
	return true
}

// note takes the result of a question. An error of a replica, such as STALE, is a reply too.
func (b *breaker) note(err error, began time.Time, limit time.Duration) {
	timedOut := err != nil && (errors.Is(err, errAged) || errors.Is(err, context.DeadlineExceeded) &&
		(!isReplicaError(err) || errors.Is(err, ErrUnreachable)))
	sinceAnswer := time.Duration(began.UnixNano() - b.answered.Load())
	switch {
	case timedOut && sinceAnswer < 0, errors.Is(err, context.Canceled):
		return // a later question got an answer, or nobody waited for this one
	case !timedOut:
		if sinceAnswer > 10*time.Millisecond {
			b.answered.Store(began.UnixNano())
		}
		if b.timeouts.Load() > 0 {
			b.timeouts.Store(0)
		}
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	now, count := time.Now(), b.timeouts.Add(1)
	if count == 1 {
		b.since, b.opened = began, time.Time{}
	}
	if b.opened.IsZero() && count >= breakerCount && now.Sub(b.since) >= breakerSilence {
		b.opened, b.until = now, now.Add(breakerPause)
	} else if began.After(b.opened) { // questions from before don't prolong the pause
		b.until = now.Add(breakerPause)
	}
	b.limit = limit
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
