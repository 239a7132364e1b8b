package decoding

import (
	"context"

	"github.com/consentd/consentd/internal/pacer"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// maxUnpacedBytes is the size up to which each request is decoded at once.
const maxUnpacedBytes = 8 << 10

// mayBeJob reports whether a gRPC request is decoded with lower priority than checks.
func mayBeJob(method string, size int) bool {
	if size <= maxUnpacedBytes {
		return false
	}
	return method == consentv1.PermissionService_BatchCheck_FullMethodName ||
		method == consentv1.PermissionService_CheckSegment_FullMethodName ||
		method == consentv1.RecordService_ImportEvents_FullMethodName
}

// decodingJob paces the decoding of a request. It needs a slot, because it would otherwise take the
// processor that is kept for checks, for some 0.3 ms.
type decodingJob struct {
	ctx      context.Context
	pacer    *pacer.Pacer
	loop     pacer.Loop
	hasBegun bool
}

// newDecodingJob returns the job for a request of a method for which mayBeJob is true.
func newDecodingJob(ctx context.Context, p *pacer.Pacer, method string) decodingJob {
	job := decodingJob{ctx: ctx, pacer: p}
	switch method {
	case consentv1.PermissionService_BatchCheck_FullMethodName:
		// A batch with long consent strings may still be a check. So it waits for a slot only once
		// its decoder has found many questions, and calls Pace.
	case consentv1.RecordService_ImportEvents_FullMethodName:
		// An import takes no slot, because its opt-outs mustn't wait behind segments.
		job.loop = p.Loop()
		job.hasBegun = true
	default:
		job.Pace()
	}
	return job
}

// Pace implements wire.Pacer.
func (j *decodingJob) Pace() {
	if !j.hasBegun {
		j.loop = j.pacer.BeginUnlessBusy(j.ctx)
		j.hasBegun = true
	}
	j.loop.Pace()
}
