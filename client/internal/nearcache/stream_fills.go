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

	// The first pass queues the request. A nil channel never accepts, so the second only waits.
	queue := s.fills
	for {
		select {
		case queue <- own:
			queue = nil
		case reply := <-own.reply:
			if reply.GetEpoch() == 0 {
				return nil // an empty reply: the replica couldn't provide the record
			}
			return reply
		case <-silence.C:
			// Other callers skip the stream until the replica sends something.
			w.filling.CompareAndSwap(s, nil)
			return nil
		case <-s.stream.Context().Done():
			return nil
		case <-ctx.Done():
			return nil
		}
	}
}

// sendFills sends a request and the requests that wait behind it. Their ping has no time limit: a
// silent replica doesn't answer the periodic pings either, and those end the stream.
func (s *changeStream) sendFills(first streamFill) error {
	// Callers that the last reply has woken get a chance to add their next requests.
	runtime.Gosched()
	sent := &ping{fills: []streamFill{first}}
	for n := min(len(s.fills), maxStreamFills-1); n > 0; n-- {
		sent.fills = append(sent.fills, <-s.fills)
	}

	message := new(consentv1.WatchFills)
	for _, fill := range sent.fills {
		message.Requests = append(message.Requests, fill.request)
	}
	s.reader.pings.add(sent, 0, nil)
	message.Id = sent.id
	return s.stream.Send(&consentv1.WatchRequest{
		Message: &consentv1.WatchRequest_Fills{Fills: message},
	})
}
