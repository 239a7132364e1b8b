package decoding

import (
	"context"

	"github.com/consentd/consentd/internal/api/checkcore"
	"github.com/consentd/consentd/internal/lib/pacer"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/encoding/protowire"
)

// maxUnpacedBytes is the size up to which requests are decoded without pacing.
const maxUnpacedBytes = 8 << 10

// mayNeedPacing reports whether a gRPC request is decoded with lower priority than checks.
func mayNeedPacing(method string, size int) bool {
	if size <= maxUnpacedBytes {
		return false
	}
	return method == consentv1.PermissionService_BatchCheck_FullMethodName ||
		method == consentv1.PermissionService_CheckSegment_FullMethodName ||
		method == consentv1.RecordService_ImportEvents_FullMethodName
}

// Field numbers in BatchCheckRequest, CheckSegmentRequest and SubjectList.
const (
	questionsField         protowire.Number = 2
	subjectsField          protowire.Number = 2
	idsField, lengthsField protowire.Number = 1, 3
)

// maxListBytes is the maximum size of a request that counts as a small list. It bounds the decoding
// time while leaving room for maximum-length ids.
const maxListBytes = 1 << 20

// isSmallList reports whether an encoded request is a batch or a chunk with few ids.
func isSmallList(method string, request []byte) bool {
	if len(request) > maxListBytes {
		return false
	}

	switch method {
	case consentv1.PermissionService_BatchCheck_FullMethodName:
		return fitsSmallList(request, questionsField)
	case consentv1.PermissionService_CheckSegment_FullMethodName:
		list, _ := lastContent(request, subjectsField)
		if !fitsSmallList(list, idsField) {
			return false
		}
		lengths, _ := lastContent(list, lengthsField)
		return len(lengths) <= 2*checkcore.MaxListIDs // an id's length takes one or two bytes
	default:
		return false
	}
}

// fitsSmallList reports whether a repeated field has at most checkcore.MaxListIDs elements.
func fitsSmallList(message []byte, field protowire.Number) bool {
	elements := 0
	for range contentsOf(message, field) {
		elements++
		if elements > checkcore.MaxListIDs {
			return false
		}
	}
	return true
}

// decodingJob paces the decoding of a request. It needs a pacer slot, because it would otherwise
// occupy the CPU reserved for checks for about 0.3 ms.
type decodingJob struct {
	ctx       context.Context
	pacer     *pacer.Pacer
	loop      pacer.Loop
	needsSlot bool // the next call of Pace waits for a slot
}

// begin chooses the decoding priority once the request has been copied. The job holds no pacer slot
// before this call.
func (j *decodingJob) begin(method string, request []byte) {
	switch {
	case isSmallList(method, request):
		j.loop = j.pacer.BeginListDecoding(j.ctx)
	case method == consentv1.RecordService_ImportEvents_FullMethodName:
		// An import doesn't wait for a pacer slot, because its opt-outs mustn't queue behind bulk
		// CheckSegment calls.
	case method == consentv1.PermissionService_BatchCheck_FullMethodName:
		// A large request may be just a few checks with long consent strings, which shouldn't wait.
		// Take a slot only once the decoder has found many items and calls Pace.
		j.needsSlot = true
	default:
		j.loop = j.pacer.BeginUnlessBusy(j.ctx)
	}
}

// Pace implements wire.Pacer.
func (j *decodingJob) Pace() {
	if j.needsSlot {
		j.loop = j.pacer.BeginUnlessBusy(j.ctx)
		j.needsSlot = false
	}
	j.loop.Pace()
}
