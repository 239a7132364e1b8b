package nearcache

import (
	"context"
	"runtime"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

const (
	maxStreamFills = 64 // records that a replica accepts in one message
	// maxFillSilence is how long a replica may hang before others are asked for records.
	maxFillSilence = 50 * time.Millisecond
)

// streamFill is the request of one caller for a record.
type streamFill struct {
	request *consentv1.FillRequest
	reply   chan *consentv1.FillResponse // buffered
}

// requestRecord requests a record on the change stream. It returns nil if the stream can't provide
// the record before the context ends.
//
// With a unary call for each record, the first question about a person took several times the
// processor time of the same question without a near cache. One message has the requests of all
// callers that wait.
func (w *watcher) requestRecord(
	ctx context.Context, request *consentv1.FillRequest,
) *consentv1.FillResponse {
	s := w.filling.Load()
	if s == nil {
		return nil
	}
	own := streamFill{request, make(chan *consentv1.FillResponse, 1)}
	silence := time.NewTimer(maxFillSilence)
	defer silence.Stop()
	for queue := s.fills; ; queue = nil {
		select {
		case queue <- own:
			continue
		case reply := <-own.reply:
			if reply.GetEpoch() != 0 {
				return reply
			}
		case <-silence.C:
			w.filling.CompareAndSwap(s, nil) // until the replica sends something
		case <-s.stream.Context().Done():
		case <-ctx.Done():
		}
		return nil
	}
}

// sendFills sends a request and those that wait behind it. Their ping has no time limit, because a
// silent replica doesn't answer the others either.
func (s *changeStream) sendFills(first streamFill) error {
	runtime.Gosched() // callers that one reply woke add their next requests
	sent, message := &ping{fills: []streamFill{first}}, new(consentv1.WatchFills)
	for n := min(len(s.fills), maxStreamFills-1); n > 0; n-- {
		sent.fills = append(sent.fills, <-s.fills)
	}
	for _, fill := range sent.fills {
		message.Requests = append(message.Requests, fill.request)
	}
	s.reader.pings.add(sent, 0, nil)
	message.Id = sent.id
	return s.stream.Send(&consentv1.WatchRequest{
		Message: &consentv1.WatchRequest_Fills{Fills: message},
	})
}
