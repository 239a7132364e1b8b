package server

import (
	"context"
	"time"

	"github.com/consentd/consentd/internal/rules/impact"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// A preview may be unable to read all records before its deadline. It then stops early, and
// extrapolates from the sample. Estimates are opt-in, because a client that doesn't know the
// estimate field would present the counts as exact.

// sampleEnd is a sampling deadline. The zero value means that all records are read.
type sampleEnd struct{ at time.Time }

// sampleEndOf returns the sampling deadline for a call. It reserves a quarter of the remaining time
// for the last sampling step and the response.
func sampleEndOf(ctx context.Context, allowsEstimate bool) sampleEnd {
	deadline, isLimited := ctx.Deadline()
	if !allowsEstimate || !isLimited {
		return sampleEnd{}
	}
	return sampleEnd{deadline.Add(-time.Until(deadline) / 4)}
}

func (e sampleEnd) isReached() bool { return !e.at.IsZero() && !time.Now().Before(e.at) }

// protoEstimate describes the sample behind estimated counts. It returns nil if the counts are
// exact.
func protoEstimate(sampled int64, fraction impact.Fraction) *consentv1.Estimate {
	if !fraction.IsPartial() {
		return nil
	}
	return &consentv1.Estimate{
		SampledSubjects: sampled,
		SampledFraction: float64(fraction),
		MayMiss:         fraction.MayMiss(),
	}
}

// acceptedCounts discards estimated counts unless the caller allows estimates.
func acceptedCounts(
	counts *consentv1.PutPolicyResponse, allowsEstimate bool,
) *consentv1.PutPolicyResponse {
	if counts.GetEstimate() != nil && !allowsEstimate {
		return &consentv1.PutPolicyResponse{}
	}
	return counts
}

// maxSpareTime limits optional work in a call without a deadline.
const maxSpareTime = 10 * time.Second

// withSpareTime returns a context for optional work. It times out after half of the call's
// remaining time, or after maxSpareTime if there is no deadline.
func withSpareTime(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, spareTime(ctx))
}

// spareTime returns the time that a call can spend on optional work.
func spareTime(ctx context.Context) time.Duration {
	deadline, limited := ctx.Deadline()
	if !limited {
		return maxSpareTime
	}
	return time.Until(deadline) / 2
}
