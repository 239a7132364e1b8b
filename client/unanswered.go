package client

import (
	"context"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/internal/logs"
)

// unansweredInterval is the minimum time between two log lines about unanswered questions.
const unansweredInterval = time.Minute

// unanswered counts questions without an answer, whose callers deny and may say nothing.
type unanswered struct {
	count   atomic.Uint64
	logged  atomic.Uint64 // the count in the last log line
	limiter *logs.Limiter
}

// Unanswered returns how many calls of Allowed, Check, CheckAll, Filter, BatchCheck, CheckSegment
// and CheckPeople have failed. A call counts once, whatever its number of ids. Cancelled calls and
// checks without a subject don't count. While the number rises, people with a consent are denied.
// The log has a line at the first failure, and then at most one a minute, see WithLogger.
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
