package client

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/internal/lib/logs"
)

// unansweredInterval is the minimum time between two warnings about failed checks.
const unansweredInterval = time.Minute

// recoveryDelay is the time without a failure after which a success ends an outage. An earlier
// success proves little, because cache hits succeed during an outage too.
const recoveryDelay = 5 * time.Second

// unanswered counts failed checks, which callers may silently treat as denials.
type unanswered struct {
	count   atomic.Uint64
	logged  atomic.Uint64 // the count in the last log line
	limiter *logs.Limiter

	inOutage atomic.Bool  // a failure was logged, but no recovery yet
	failedAt atomic.Int64 // time of the last failure, in Unix nanoseconds
}

// Unanswered returns the number of failed calls to Allowed, Check, CheckAll, Filter, BatchCheck,
// CheckSegment and CheckPeople. Each call counts once, however many ids it has. Canceled calls and
// checks without a subject aren't counted. A rising count means that people are being denied even
// if they consented. The client logs the first failure, then at most one a minute, and the
// recovery: see WithLogger.
func (c *Client) Unanswered() uint64 { return c.unanswered.count.Load() }

// errNoSubject is returned for a check without a subject, such as for an anonymous visitor.
var errNoSubject = invalid("subject", "is empty: pass the person's id")

// noteUnanswered counts a failed check. It doesn't log usage errors, which are no outage, and which
// every check repeats.
func (c *Client) noteUnanswered(err error) {
	if isAny(err, context.Canceled, ErrClosed, errNoSubject) {
		return
	}

	u := &c.unanswered
	u.count.Add(1)
	if isUsageError(err) {
		return
	}

	u.failedAt.Store(c.o.now().UnixNano())
	if u.limiter.Allow("") {
		count := u.count.Load()
		count -= u.logged.Swap(count)
		c.warnLog().Warn("checks failed, denying", "count", count, "error", err)
		u.inOutage.Store(true)
	}
}

// noteResult counts a failed check, or logs the end of an outage after a successful one.
func (c *Client) noteResult(err error) {
	if err != nil {
		c.noteUnanswered(err)
		return
	}

	u := &c.unanswered
	if !u.inOutage.Load() {
		return
	}
	hasRecovered := c.o.now().Sub(time.Unix(0, u.failedAt.Load())) >= recoveryDelay
	if hasRecovered && u.inOutage.Swap(false) {
		c.warnLog().Info("checks are succeeding again")
	}
}
