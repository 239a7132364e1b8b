package client

import (
	"context"
	"encoding/binary"
	"iter"
	"slices"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/status"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

const (
	// optOutTimeBytes is the size of one subject's time in a response.
	optOutTimeBytes = 8
	// optOutChunksAhead replaces chunksAhead for opt-out times. A response takes up to ten bytes
	// per subject, so only one unread response fits in the flow-control window.
	optOutChunksAhead = 2
)

var errNoOptOutTimes = apierrors.WithText(consent.ErrUpgrade,
	"the server is too old to support opt-out times: upgrade the replicas and sidecars")

// OptOutChunk holds a consecutive run of the subjects of OptOutTimes, and their times.
type OptOutChunk struct {
	Subjects []string
	// Times holds the time of each subject's latest opt-out, in UTC, or the zero time if there is
	// none.
	Times []time.Time
	// Unusable holds the indexes of the subjects with an empty or invalid id. Their times are zero,
	// although the people may have opted out.
	Unusable      []int
	Revision      consent.Revision // the data includes at least this revision
	PolicyVersion int64
}

// OptOutTimes returns the time of each subject's latest opt-out from a permission, in chunks, in
// order. An erasure is an opt-out too. A later consent doesn't clear the time, so it tells you
// which data to keep out of training: whatever is older than an opt-out under any of the person's
// ids. It ignores restrictions, so use CheckDeletion to delete data. A time isn't a decision, and a
// subject without one may still be denied.
//
// Only the Permission and the Consistency of the Segment apply. Subjects are read and retried as in
// CheckSegment, and the in-process cache is never used. An error ends the sequence, and comes with
// an empty chunk. It is consent.ErrUpgrade if a replica or sidecar is too old for this call.
func (c *Client) OptOutTimes(
	ctx context.Context, s Segment, subjects iter.Seq[string],
) iter.Seq2[OptOutChunk, error] {
	segment := Segment{Permission: s.Permission, Consistency: s.Consistency}

	return func(yield func(OptOutChunk, error) bool) {
		job := &job{client: c, ctx: ctx, segment: segment, asksOptOutTimes: true}
		job.isCounted.Store(true) // a failure denies nobody, so Unanswered omits it

		job.checkSegment(subjects, func(chunk Chunk, err error) bool {
			if err != nil {
				return yield(OptOutChunk{}, err)
			}
			c.warnOfUnusable(len(chunk.optOuts.Unusable))
			return yield(*chunk.optOuts, nil)
		})
	}
}

// optOutsOf validates and decodes the opt-out times in a response.
func optOutsOf(
	reply *consentv1.CheckSegmentResponse, subjects []string, revision consent.Revision,
) (*OptOutChunk, error) {
	// A server that ignores the requested form responds with decisions.
	answers := reply.GetAnswers()
	if len(answers) != optOutTimeBytes*len(subjects) {
		return nil, errNoOptOutTimes
	}

	chunk := &OptOutChunk{
		Subjects:      subjects,
		Times:         make([]time.Time, len(subjects)),
		Revision:      revision,
		PolicyVersion: reply.GetPolicyVersion(),
	}
	for i := range subjects {
		if millis := binary.BigEndian.Uint64(answers[optOutTimeBytes*i:]); millis != 0 {
			chunk.Times[i] = time.UnixMilli(int64(millis)).UTC()
		}
	}

	for _, i := range reply.GetUnusable() {
		if uint64(i) >= uint64(len(subjects)) {
			return nil, errMismatch
		}
		chunk.Unusable = append(chunk.Unusable, int(i))
	}
	return chunk, nil
}

// isUnknownForm reports whether a server rejected the form of a segment.
func isUnknownForm(err error) bool {
	isForm := func(v *errdetails.BadRequest_FieldViolation) bool {
		return v.GetField() == "segment.form"
	}
	return slices.ContainsFunc(status.Convert(err).Details(), func(detail any) bool {
		bad, _ := detail.(*errdetails.BadRequest)
		return slices.ContainsFunc(bad.GetFieldViolations(), isForm)
	})
}
