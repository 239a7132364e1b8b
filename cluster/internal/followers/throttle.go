// Package followers keeps a leader's series of expensive entries at the pace of its slowest
// follower. An entry is committed once it is stored, not once it is applied. So a slower follower
// would otherwise lag more and more, and answer checks with STALE.
package followers

import (
	"context"
	"sync"
	"time"

	"github.com/consentd/consentd/internal/pause"
)

const (
	// interval is how long the leader works between waits. It bounds follower lag without a round
	// trip for each entry.
	interval = 200 * time.Millisecond

	// maxWait limits one wait. A follower that applies nothing in that time is skipped for the
	// duration exemption, so it costs at most a sixth of the leader's time.
	maxWait   = 2 * time.Second
	exemption = 10 * time.Second

	pollInterval = 5 * time.Millisecond
)

// Cluster is the leader's view of its followers, which are identified by values of type F.
type Cluster[F comparable] interface {
	// Followers returns the members other than the leader.
	Followers() []F
	// Applied returns the index up to which a follower has applied the log.
	Applied(ctx context.Context, of F) (uint64, error)
}

// Throttle paces one series of entries. It isn't safe for concurrent use.
type Throttle[F comparable] struct {
	cluster     Cluster[F]
	waitedAt    time.Time // the end of the last wait
	exemptUntil map[F]time.Time
}

// NewThrottle returns a throttle for a series that begins now.
func NewThrottle[F comparable](cluster Cluster[F]) *Throttle[F] {
	return &Throttle[F]{cluster: cluster, waitedAt: time.Now(), exemptUntil: map[F]time.Time{}}
}

// Wait is called after each entry. Once per interval, it waits until the followers have applied
// index. It skips unreachable followers.
func (t *Throttle[F]) Wait(ctx context.Context, index uint64) {
	if time.Since(t.waitedAt) < interval {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, maxWait)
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
			t.exemptUntil[follower] = t.waitedAt.Add(exemption)
		}
	}
}

// waitFor waits for one follower, and reports whether it timed out without any progress.
func (t *Throttle[F]) waitFor(ctx context.Context, follower F, index uint64) (isStalled bool) {
	first, err := t.cluster.Applied(ctx, follower)

	hasAdvanced := false
	for applied := first; err == nil && applied < index; {
		hasAdvanced = applied > first
		if pause.For(ctx, pollInterval) != nil {
			break
		}
		applied, err = t.cluster.Applied(ctx, follower)
	}
	return ctx.Err() != nil && !hasAdvanced
}
