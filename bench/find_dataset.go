package bench

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// datasetState describes what a tenant already stores under the benchmark's ids.
type datasetState int

const (
	// datasetMissing means that some or all subjects still have to be written.
	datasetMissing datasetState = iota
	datasetComplete
	// datasetErased means that at least one subject is erased.
	datasetErased
	// datasetConflicts means that the ids already belong to a data set with different expected
	// answers. Overwriting it would corrupt both, and later runs would report wrong answers.
	datasetConflicts
)

// findDataset returns the state of the load's data set.
func (l *load) findDataset(ctx context.Context) (datasetState, error) {
	marker, err := l.checkMarker(ctx)
	if err != nil {
		return 0, err
	}
	if marker.GetReason() == consentv1.Reason_REASON_ERASED {
		return datasetErased, nil
	}

	// Check every id, because an interrupted --remove may have erased any subset of them.
	hasConflict := false
	for from := uint64(0); from < l.data.subjects; from += segmentChunk {
		reasons, err := l.readReasons(ctx, from, min(from+segmentChunk, l.data.subjects))
		if status.Code(err) == codes.Unimplemented {
			break // the no-op server implements only Check
		}
		if err != nil {
			return 0, err
		}

		n := from
		for _, reason := range reasons {
			switch consentv1.Reason(reason) {
			case consentv1.Reason_REASON_ERASED:
				return datasetErased, nil
			case consentv1.Reason_REASON_CONSENT:
				hasConflict = hasConflict || !l.data.allows(n)
			case consentv1.Reason_REASON_WITHDRAWN:
				hasConflict = hasConflict || l.data.allows(n)
			}
			n++
		}
	}

	switch {
	case marker.GetDecision() == consentv1.Decision_DECISION_ALLOW:
		// The data set was fully written, so any mismatch is a wrong answer from the server. Let
		// the run report it.
		return datasetComplete, nil
	case hasConflict:
		return datasetConflicts, nil
	default:
		return datasetMissing, nil
	}
}

func fullyConsistent() *consentv1.Consistency {
	return &consentv1.Consistency{
		Requirement: &consentv1.Consistency_FullyConsistent{FullyConsistent: true},
	}
}

// checkMarker checks the marker subject, whose presence shows that the data set is complete. It
// returns nil if the response contains no answer.
func (l *load) checkMarker(ctx context.Context) (answer *consentv1.Answer, err error) {
	request := &consentv1.CheckRequest{
		Tenant:      l.o.Tenant,
		Subject:     l.data.marker(),
		Permissions: []string{permission},
		Consistency: fullyConsistent(),
	}

	permissions := consentv1.NewPermissionServiceClient(l.conns[0])
	err = l.retry(ctx, func(ctx context.Context) error {
		reply, err := permissions.Check(ctx, request)
		if results := reply.GetResults(); len(results) == 1 {
			answer = results[0].GetAnswer()
		}
		return err
	})
	return answer, err
}

// readReasons returns the decision reason for each subject in [from, to). It uses CheckSegment,
// because regular checks would warm a sidecar's cache before the run.
func (l *load) readReasons(ctx context.Context, from, to uint64) (reasons []byte, err error) {
	segment := &consentv1.CheckSegmentRequest_Segment{Segment: &consentv1.Segment{
		Tenant:      l.o.Tenant,
		Permission:  permission,
		Consistency: fullyConsistent(),
		Form:        consentv1.SegmentForm_SEGMENT_FORM_REASONS,
	}}
	chunk := &consentv1.CheckSegmentRequest_Subjects{Subjects: &consentv1.SubjectList{}}
	for n := from; n < to; n++ {
		chunk.Subjects.Ids = append(chunk.Subjects.Ids, l.data.subject(n))
	}

	permissions := consentv1.NewPermissionServiceClient(l.conns[0])
	err = l.retry(ctx, func(ctx context.Context) error {
		stream, err := permissions.CheckSegment(ctx)
		if err != nil {
			return err
		}

		// A failed Send ends the stream, and Recv returns the reason.
		_ = stream.Send(&consentv1.CheckSegmentRequest{Message: segment})
		_ = stream.Send(&consentv1.CheckSegmentRequest{Message: chunk})
		_ = stream.CloseSend()
		reply, err := stream.Recv()
		if err != nil {
			return err
		}
		reasons = reply.GetAnswers()

		// Read to EOF, or the server would count the stream as canceled.
		_, _ = stream.Recv()
		return nil
	})
	return reasons, err
}
