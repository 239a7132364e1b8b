package nearcache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/consentd/consentd/cache"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/lib/ctxsleep"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/version"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// Divisors of the staleness bound that set the timeouts for unary fills. An attempt times out after
// half the bound, and is retried on another replica. Retries stop with 1/8 of the bound left.
// Callers wait another 1/16, so that they see the replica's error instead of a timeout.
const fillAttemptPart, fillMarginPart = 2, 8

// maxSilentWaiters limits how many callers may block on cache misses while replicas are
// unresponsive. Each may tie up one of a connection's few streams, which cache hits also need.
const maxSilentWaiters = 128

// maxFillBackoff limits the delay between two unary calls for a record.
const maxFillBackoff = 250 * time.Millisecond

// errRecord is returned for an invalid record.
var errRecord = errors.New("invalid record from a replica")

// fill returns a subject's record from a replica. If the context ends first, the record is cached
// when it arrives.
func (n *Cache) fill(ctx context.Context, wanted cache.FillRequest) (cache.FillResult, error) {
	if err := cmp.Or(ctx.Err(), n.admitFill()); err != nil {
		return cache.FillResult{}, err
	}

	for {
		f, err := n.fills.join(wanted)
		if err != nil {
			return cache.FillResult{}, err
		}
		reply, err := n.fills.wait(ctx, f, n.watcher.bounds.fillTimeout())
		if failure := n.watcher.failure.Load(); errors.Is(err, errNoReply) && failure != nil {
			return cache.FillResult{}, fillError(*failure)
		}
		if err != nil {
			return cache.FillResult{}, err
		}

		// Retry if this call joined another caller's fill, and its record is older than required.
		if f.wanted.AtLeast != wanted.AtLeast && reply.GetPosition() < wanted.AtLeast.Index {
			continue
		}

		result, err := n.resultOf(reply, wanted)
		if err == nil {
			// A record that is newer than the change stream can't be used until the stream catches
			// up. Ignore a failed wait: the cache still stores the record, and reports the error
			// itself.
			_ = n.replicated().Wait(ctx, result.Revision)
		}
		return result, err
	}
}

// admitFill rejects a fill early if it is bound to fail.
func (n *Cache) admitFill() error {
	w := &n.watcher
	if failure := w.failure.Load(); failure != nil && w.calls.IsUnreachable() {
		return fillError(*failure)
	}

	// After lost writes, a replica may wait in vain for the cache's position, and no check could use
	// the record anyway.
	if w.loss.err() != nil {
		return consent.ErrStale
	}

	// Shed load if many callers are waiting and the replica has gone silent. A healthy replica
	// sends at least one pong per renewal interval.
	if n.fills.waiting.Load() >= maxSilentWaiters && w.silence() > 2*w.bounds.renewInterval() {
		return fmt.Errorf("%w: no replica is responding, and %d cache misses are waiting",
			consent.ErrNotReady, maxSilentWaiters)
	}
	return nil
}

// keep caches a record that arrived after all callers stopped waiting. It silently drops an invalid
// record, since the next caller will refetch it and see the error.
func (n *Cache) keep(wanted cache.FillRequest, reply *consentv1.FillResponse) {
	if result, err := n.resultOf(reply, wanted); err == nil {
		_ = n.cache.Add(wanted, result)
	}
}

// startUnary runs fillUnary in the background.
func (n *Cache) startUnary(f *fill, isDetour bool) {
	w := &n.watcher
	route := w.calls.Route(n.ctx)
	if isDetour {
		route = w.calls.Detour(*w.route.Load())
	}

	n.unaryFills.Go(func() {
		reply, err := n.fillUnary(route, f)
		n.fills.finish(f, reply, err)
	})
}

// fillUnary fetches a record with unary calls. Fetches are idempotent, so it retries on other
// replicas as long as a caller is waiting, the retry budget allows, and the staleness bound isn't
// about to expire.
func (n *Cache) fillUnary(route context.Context, f *fill) (*consentv1.FillResponse, error) {
	w := &n.watcher
	bound := w.bounds.effective()
	ctx, cancel := context.WithTimeout(route, bound-bound/fillMarginPart)
	defer cancel()

	var lastErr error // a timeout doesn't overwrite an earlier, more informative error
	backoff := retryDelay / 2
	for attempt := 1; ; attempt++ {
		attemptCtx, cancel := context.WithTimeout(ctx, bound/fillAttemptPart)
		reply, err := w.rpc.Fill(attemptCtx, f.request())
		cancel()
		if err == nil {
			w.onReceive()
			n.retries.Succeeded()
			return reply, nil
		}
		if n.ctx.Err() != nil {
			return nil, consent.ErrNotReady
		}

		err = w.calls.Convert(err)
		if lastErr == nil || !errors.Is(err, context.DeadlineExceeded) {
			lastErr = err
		}

		isRetryable := errors.Is(err, consent.ErrStale) || errors.Is(err, consent.ErrNotReady) ||
			errors.Is(err, context.DeadlineExceeded)
		isWorthwhile := isRetryable && n.fills.isAwaited(f) && !w.calls.IsUnreachable()
		if !isWorthwhile || !n.retries.Failed(attempt) ||
			ctxsleep.For(ctx, ctxsleep.Jittered(backoff)) != nil {
			return nil, fillError(lastErr)
		}
		backoff = min(2*backoff, maxFillBackoff/2)
	}
}

// fillError converts a fetch error into the error returned to waiting callers.
func fillError(err error) error {
	// Epoch, deadline and authentication errors concern the cache's request, not the caller's.
	// Don't wrap them, or callers would blame their own request.
	isOwn := errors.Is(err, consent.ErrEpoch) || errors.Is(err, context.DeadlineExceeded)
	if isOwn || isAuthError(err) {
		return fmt.Errorf("%w (%s)", consent.ErrNotReady, err.Error())
	}
	return err
}

// isAuthError reports whether a replica rejected the cache's credentials.
func isAuthError(err error) bool {
	code := status.Code(err)
	return code == codes.Unauthenticated || code == codes.PermissionDenied
}

// resultOf extracts the record from a fill response. It returns errRecord if validation fails.
func (n *Cache) resultOf(
	reply *consentv1.FillResponse, wanted cache.FillRequest,
) (cache.FillResult, error) {
	if reply.GetFormat() != rules.RecordFormat {
		return cache.FillResult{},
			fmt.Errorf("%w: format %d, but this version supports %d: run the same version as the "+
				"replicas", errRecord, reply.GetFormat(), rules.RecordFormat)
	}

	result := cache.FillResult{
		Revision: consent.Revision{Epoch: reply.GetEpoch(), Index: reply.GetPosition()},
		Bucket:   reply.GetBucket(),
	}
	record := rules.Record(reply.GetRecord())
	if len(record) == 0 {
		return result, nil // the subject is unknown
	}

	if err := record.Validate(); err != nil {
		return cache.FillResult{}, fmt.Errorf("%w: %w", errRecord, err)
	}
	if record.NeedsRefold(version.OldestRules) {
		return cache.FillResult{}, fmt.Errorf("%w: the replica is too old: upgrade it", errRecord)
	}
	if record.Index() > result.Revision.Index {
		return cache.FillResult{},
			fmt.Errorf("%w: record index %d is ahead of the response's position %d", errRecord,
				record.Index(), result.Revision.Index)
	}

	// Tenant numbers are comparable only within an epoch.
	if v := n.cache.View(); v.Head != nil && v.Revision.Epoch == result.Revision.Epoch {
		if t := v.Tenants[wanted.Tenant]; t == nil || t.Number != record.Tenant() {
			return cache.FillResult{},
				fmt.Errorf("%w: unexpected tenant %d", errRecord, record.Tenant())
		}
	}

	result.Record = record
	return result, nil
}
