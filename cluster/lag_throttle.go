package cluster

import (
	"context"
	"sync"
	"time"

	"github.com/consentd/consentd/internal/lib/ctxsleep"
)

const (
	// lagCheckInterval is how often the leader pauses for followers to catch up. It bounds their
	// lag without a round trip for each entry.
	lagCheckInterval = 200 * time.Millisecond

	// maxLagWait is the timeout for each pause. A follower that makes no progress in that time is
	// ignored for lagExemption, so it can stall the leader for at most a sixth of the time.
	maxLagWait   = 2 * time.Second
	lagExemption = 10 * time.Second

	lagPollInterval = 5 * time.Millisecond
)

// followerSet is the leader's view of its followers, which are identified by values of type F.
type followerSet[F comparable] interface {
	// Followers returns the members other than the leader.
	Followers() []F
	// Applied returns the index up to which a follower has applied the log.
	Applied(ctx context.Context, of F) (uint64, error)
}

// lagThrottle slows bulk work on the leader to the pace of the slowest follower. Commits don't wait
// for followers to apply entries, so a slow follower would otherwise fall behind and answer checks
// with STALE. It isn't safe for concurrent use.
type lagThrottle[F comparable] struct {
	cluster     followerSet[F]
	waitedAt    time.Time // the end of the last wait
	exemptUntil map[F]time.Time
}

// newLagThrottle returns a lagThrottle whose first interval starts now.
func newLagThrottle[F comparable](cluster followerSet[F]) *lagThrottle[F] {
	return &lagThrottle[F]{cluster: cluster, waitedAt: time.Now(), exemptUntil: map[F]time.Time{}}
}

// Wait is called after each entry. Once per lagCheckInterval, it waits until the followers have
// applied index. It skips unreachable followers.
func (t *lagThrottle[F]) Wait(ctx context.Context, index uint64) {
	if time.Since(t.waitedAt) < lagCheckInterval {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, maxLagWait)
	defer cancel()

	followers := t.cluster.Followers()
	isStalled := make([]bool, len(followers))
	var waiting sync.WaitGroup
	for i, follower := range followers {
		if time.Now().After(t.exemptUntil[follower]) {
			waiting.Go(func() { isStalled[i] = t.waitFor(ctx, follower, index) })
		}
	}
	waiting.Wait()

	t.waitedAt = time.Now()
	for i, follower := range followers {
		if isStalled[i] {
			t.exemptUntil[follower] = t.waitedAt.Add(lagExemption)
		}
	}
}

// waitFor waits for one follower, and reports whether it timed out without any progress.
func (t *lagThrottle[F]) waitFor(ctx context.Context, follower F, index uint64) (isStalled bool) {
	first, err := t.cluster.Applied(ctx, follower)

	hasAdvanced := false
	for applied := first; err == nil && applied < index; {
		hasAdvanced = applied > first
		if ctxsleep.For(ctx, lagPollInterval) != nil {
			break
		}
		applied, err = t.cluster.Applied(ctx, follower)
	}
	return ctx.Err() != nil && !hasAdvanced
}
