package freshness

import (
	"context"
	"time"
)

// An operation ends before its caller's deadline, so that the response arrives in time: by
// 1/replyFraction of the remaining time, and at most by maxReplyMargin.
const replyFraction, maxReplyMargin = 10, 20 * time.Millisecond

// WithReplyMargin returns a context that ends early enough before the caller's deadline for a
// response, or after limit if there is no deadline.
func WithReplyMargin(
	ctx context.Context, limit time.Duration,
) (context.Context, context.CancelFunc) {
	deadline, limited := ctx.Deadline()
	if !limited {
		return context.WithTimeout(ctx, limit)
	}

	left := time.Until(deadline)
	return context.WithDeadline(ctx, deadline.Add(-min(left/replyFraction, maxReplyMargin)))
}
