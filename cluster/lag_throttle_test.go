package cluster

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// oneFollower is a fake cluster with one follower, whose applied index is a function of the elapsed
// time.
type oneFollower struct {
	began   time.Time
	applied func(ctx context.Context, elapsed time.Duration) (uint64, error)
}

func (oneFollower) Followers() []string { return []string{"n2"} }

func (c oneFollower) Applied(ctx context.Context, _ string) (uint64, error) {
	return c.applied(ctx, time.Since(c.began))
}

// TestThrottle commits entries that take 20ms each on the leader, or 4s in total without
// throttling.
func TestThrottle(t *testing.T) {
	t.Parallel()
	const entries, entryTime = 200, 20 * time.Millisecond
	const alone = entries * entryTime
	appliesEvery := func(each time.Duration) func(context.Context, time.Duration) (uint64, error) {
		return func(_ context.Context, elapsed time.Duration) (uint64, error) {
			return uint64(elapsed / each), nil
		}
	}

	for _, tt := range []struct {
		name        string
		applied     func(context.Context, time.Duration) (uint64, error)
		least, most time.Duration
	}{
		{"as fast", appliesEvery(entryTime), alone, alone},
		{"three times as slow", appliesEvery(3 * entryTime), 3*alone - time.Second, 3 * alone},
		{"too slow for one wait", appliesEvery(time.Second), 9 * alone, 11 * alone},
		{"applies nothing", appliesEvery(time.Hour), alone + maxLagWait, alone + maxLagWait},
		{"refuses connections", func(context.Context, time.Duration) (uint64, error) {
			return 0, errors.New("refused")
		}, alone, alone},
		{"silent", func(ctx context.Context, _ time.Duration) (uint64, error) {
			<-ctx.Done()
			return 0, ctx.Err()
		}, alone + maxLagWait, alone + maxLagWait},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				throttle := newLagThrottle(oneFollower{began, tt.applied})
				for index := range uint64(entries) {
					time.Sleep(entryTime)
					throttle.Wait(t.Context(), index)
				}

				if took := time.Since(began); took < tt.least || took > tt.most {
					t.Errorf("committing the entries took %s, want between %s and %s",
						took, tt.least, tt.most)
				}
			})
		})
	}
}
