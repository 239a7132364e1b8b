package server

import (
	"context"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/comparison"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// A preview may have to read more records than fit into the deadline of its call. It then stops in
// time, and scales up the counts of the sample that it has read. Only a caller that asks for it
// gets such an estimate, because a client that doesn't know the label would show it as exact.

// RecordSampler is a Records that can read a random sample. A replica's node is one.
type RecordSampler interface {
	// SampleRecords is EachRecord for a random sample, which grows until shouldStop reports true.
	// It returns the sample's fraction of the tenant's records: above 0, and 1 for all.
	SampleRecords(
		ctx context.Context, t *consent.Tenant, shouldStop func() bool,
		f func(consent.Record) error,
	) (fraction float64, err error)
}

// UndoSampler is an ImportLister that can preview the undo for a random sample. A replica's node is
// one.
type UndoSampler interface {
	// SampleUndo is PreviewUndo for a random sample of the import's subjects, which grows until
	// shouldStop reports true. It returns the sample's size, and its fraction as SampleRecords
	// does.
	SampleUndo(
		ctx context.Context, tenant string, number uint64, shouldStop func() bool,
		visit func(consent.RecordChange),
	) (sampled int, fraction float64, err error)
}

// sampleEnd is the time at which a sample has to end. With the zero value, all records are read.
type sampleEnd struct{ at time.Time }

// sampleEndOf returns the end for a sample in a call. It leaves a quarter of the remaining time for
// the last step of the sample, and for the response.
func sampleEndOf(ctx context.Context, allowsEstimate bool) sampleEnd {
	deadline, isLimited := ctx.Deadline()
	if !allowsEstimate || !isLimited {
		return sampleEnd{}
	}
	return sampleEnd{deadline.Add(-time.Until(deadline) / 4)}
}

func (e sampleEnd) isReached() bool { return !e.at.IsZero() && !time.Now().Before(e.at) }

// protoEstimate returns the label for the counts of a sample, or nil if they are exact.
func protoEstimate(sampled int64, fraction comparison.Fraction) *consentv1.Estimate {
	if !fraction.IsPartial() {
		return nil
	}
	return &consentv1.Estimate{
		SampledSubjects: sampled, SampledFraction: float64(fraction), MayMiss: fraction.MayMiss(),
	}
}

// acceptedCounts returns counts if they are exact or estimates are allowed, and else no counts.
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

// withSpareTime returns a context for an optional part of a response. It has half
// of the time that is left, or maxSpareTime if there is no deadline.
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
