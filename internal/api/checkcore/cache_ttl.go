package checkcore

import (
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/types/known/durationpb"
)

// Remaining returns the remaining TTL of an answer from another process: the original TTL minus the
// elapsed time, capped at the time left until the data is stale locally.
func Remaining(cacheFor, elapsed, left time.Duration) time.Duration {
	return max(min(cacheFor-elapsed, left), 0)
}

// Elapsed returns now minus since, using the larger of the monotonic and wall clock differences.
// Either clock may stop while the machine is suspended.
func Elapsed(since, now time.Time) time.Duration {
	return max(now.Sub(since), time.Duration(now.UnixNano()-since.UnixNano()), 0)
}

// Receive adjusts an answer from another process. It makes CacheFor relative to now.
func Receive(a *consentv1.Answer, elapsed, left time.Duration) {
	a.CacheFor = ReceiveCacheFor(a.GetCacheFor(), elapsed, left)
}

// ReceiveCacheFor is like Remaining for a protobuf duration. It returns nil instead of zero.
func ReceiveCacheFor(
	cacheFor *durationpb.Duration, elapsed, left time.Duration,
) *durationpb.Duration {
	if kept := Remaining(cacheFor.AsDuration(), elapsed, left); kept > 0 {
		return durationpb.New(kept)
	}
	return nil
}
