package freshness

import (
	"context"
	"time"
)

// The reply margin is the time reserved for sending the response before the caller's deadline. It
// is 1/replyFraction of the remaining time, capped at maxReplyMargin.
const replyFraction, maxReplyMargin = 10, 20 * time.Millisecond

// WithReplyMargin shortens ctx's deadline to leave time for sending the response. If ctx has no
// deadline, the returned context times out after limit.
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
