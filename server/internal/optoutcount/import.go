package optoutcount

import (
	"slices"
	"sync"

	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/api/protoevent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const importMethod = consentv1.RecordService_ImportEvents_FullMethodName

// Import is an ImportEvents stream whose failed opt-outs are counted. A rejected row doesn't fail
// the call, so each response is compared with the rows that it acknowledges.
type Import struct {
	grpc.ServerStream
	counter *Counter

	mu        sync.Mutex // a handler receives and sends in different goroutines
	isDryRun  bool
	isCounted bool // the error that ends the stream has been counted
	// pending has the rows of each unacknowledged message, oldest first. The server sends one
	// response for each, in the same order.
	pending [][]*consentv1.ImportRow
}

// Import wraps the stream of an ImportEvents call. Call End when the handler has returned.
func (c *Counter) Import(stream grpc.ServerStream) *Import {
	return &Import{ServerStream: stream, counter: c}
}

// RecvMsg implements grpc.ServerStream.
func (s *Import) RecvMsg(message any) error {
	err := s.ServerStream.RecvMsg(message)

	s.mu.Lock()
	defer s.mu.Unlock()

	switch request, _ := message.(*consentv1.ImportEventsRequest); {
	case isUnreadable(err):
		// gRPC has already canceled the stream, so End may see only that cancellation.
		s.countEnd(rpcerror.UnreadableLabel(err))
	case err != nil:
	case request.GetImport() != nil:
		s.isDryRun = request.GetImport().GetValidateOnly()
	case !s.isDryRun:
		s.pending = append(s.pending, request.GetRows().GetRows())
	}
	return err
}

// isUnreadable reports whether gRPC has rejected a message as undecodable or too large.
func isUnreadable(err error) bool {
	code := status.Code(err)
	return code == codes.Internal || code == codes.ResourceExhausted
}

// SendMsg implements grpc.ServerStream.
func (s *Import) SendMsg(message any) error {
	response, _ := message.(*consentv1.ImportEventsResponse)
	results := response.GetResults()
	rows := s.popRows()

	for i := range min(len(rows), len(results)) {
		events := rows[i].GetEvents()
		switch failure := results[i].GetStatus(); {
		case apierrors.HasOptOutsRecorded(failure):
			kind := uncoveredIn(events, response.GetUncovered())
			s.counter.addUncovered(s.Context(), importMethod, kind)
		case slices.ContainsFunc(events, protoevent.LosesOptOut):
			s.counter.add(s.Context(), importMethod, rpcerror.Label(status.FromProto(failure)), "")
		}
	}
	return s.ServerStream.SendMsg(message)
}

// popRows removes and returns the rows of the oldest pending message. A dry run has none.
func (s *Import) popRows() []*consentv1.ImportRow {
	s.mu.Lock()
	defer s.mu.Unlock()

	if len(s.pending) == 0 {
		return nil
	}
	rows := s.pending[0]
	s.pending[0] = nil
	s.pending = s.pending[1:]
	return rows
}

// End counts an import that has failed, because its remaining rows may contain opt-outs.
func (s *Import) End(err error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	if err != nil && !s.isCounted {
		s.countEnd(rpcerror.Label(rpcerror.Status(err)))
	}
}

// countEnd counts the error that ends the stream. s.mu must be held.
func (s *Import) countEnd(reason string) {
	s.isCounted = true
	if !s.isDryRun {
		s.counter.add(s.Context(), importMethod, reason, "")
	}
}
