package client

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/internal/apierrors"
)

// A server may answer health checks, and still hang in each question. After breakerCount questions
// in a row have timed out, over breakerSilence at least, only one question in each breakerPause is
// sent. The other questions fail at once, so that a hanging server doesn't hang a site.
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
	timeouts atomic.Int64 // number of questions in a row that timed out
	// answered is when the newest question with an answer began, in nanoseconds of Unix time. It
	// lags by up to 10 ms, so that most answers write nothing.
	answered atomic.Int64

	mu            sync.Mutex
	since         time.Time     // when the first question that timed out began
	opened, until time.Time     // zero while the breaker is closed
	limit         time.Duration // the time that the last question had
}

// admit reports whether to send a question that has the given time. A question with much more time
// than the unanswered questions may still get an answer.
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
	b.until = now.Add(breakerPause) // this question tests the server
	return true
}

// note takes the result of a question. An error of a replica, such as STALE, is a reply too.
func (b *breaker) note(err error, began time.Time, limit time.Duration) {
	timedOut := isTimeout(err)
	sinceAnswer := time.Duration(began.UnixNano() - b.answered.Load())

	switch {
	case errors.Is(err, context.Canceled):
		// The caller gave up, which shows nothing about the server.
	case timedOut && sinceAnswer < 0:
		// A later question got an answer, so the server doesn't hang.
	case timedOut:
		b.noteTimeout(began, limit)
	default:
		// Both fields are written rarely, because all callers share them.
		if sinceAnswer > 10*time.Millisecond {
			b.answered.Store(began.UnixNano())
		}
		if b.timeouts.Load() > 0 {
			b.timeouts.Store(0)
		}
	}
}

// isTimeout reports whether a question got no reply in time.
func isTimeout(err error) bool {
	switch {
	case err == nil:
		return false
	case errors.Is(err, errAged):
		return true
	case !errors.Is(err, context.DeadlineExceeded):
		return false
	default:
		// A replica may have replied to an earlier attempt, see withPrevious. ErrUnreachable is an
		// ErrNotReady too, but no reply.
		return !isReplicaError(err) || errors.Is(err, ErrUnreachable)
	}
}

// noteTimeout counts a question that timed out, and opens the breaker after too many.
func (b *breaker) noteTimeout(began time.Time, limit time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()

	now := time.Now()
	count := b.timeouts.Add(1)
	if count == 1 {
		b.since = began
		b.opened = time.Time{}
	}

	if b.opened.IsZero() && count >= breakerCount && now.Sub(b.since) >= breakerSilence {
		b.opened = now
		b.until = now.Add(breakerPause)
	} else if began.After(b.opened) {
		// Only a question that began after the breaker opened prolongs the pause.
		b.until = now.Add(breakerPause)
	}
	b.limit = limit
}
