package server

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// manyStreams is the stream count at which the fan-out interval is 15 ms.
const manyStreams = 200

// watchMany opens manyStreams streams, and returns them once the server is idle.
func (r *rig) watchMany(t *testing.T) []*watchClient {
	t.Helper()
	streams := make([]*watchClient, manyStreams)
	for i := range streams {
		streams[i] = r.watchFrom(t, &consentv1.WatchStart{})
		streams[i].reset(t, consentv1.WatchResetReason_WATCH_RESET_REASON_START)
		streams[i].caughtUp(t)
	}

	time.Sleep(time.Second)
	return streams
}

// writeSubject writes an entry that changes one subject and waits until the streams are idle. It
// returns the subject's bucket.
func (r *rig) writeSubject(t *testing.T, subject string) uint32 {
	t.Helper()
	r.write(t, grant(subject, "newsletter/email"))
	synctest.Wait()
	return bucketOf(memoryKey{defaultTenant, subject})
}

// TestManyStreamsGetCoalescedChanges writes once a millisecond, while each stream pings once.
func TestManyStreamsGetCoalescedChanges(t *testing.T) {
	const writes = 50
	const maxMessages = 6 // the first write, four more rounds, and the ping

	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		streams := r.watchMany(t)

		var written []uint32
		for n := range writes {
			written = append(written, r.writeSubject(t, fmt.Sprint("person-", n)))
			for i := n; i < len(streams); i += writes {
				streams[i].send(t, pingMessage(1, i%2 == 0))
			}
			time.Sleep(time.Millisecond)
		}

		for i, w := range streams {
			received := map[uint32]bool{}
			wantReceived := func(what string, buckets []uint32) {
				for n, bucket := range buckets {
					if !received[bucket] {
						t.Fatalf("stream %d: received %s before write %d, want the write first",
							i, what, n)
					}
				}
			}

			messages := 0
			hasPong := false
			for position := uint64(1); position <= writes || !hasPong; {
				m := w.next(t)
				if m.GetPong() != nil {
					hasPong = true
					wantReceived("the pong", written[:i%writes+1])
					continue
				}

				messages++
				for _, bucket := range decodeBuckets(t, m.GetChanges()) {
					received[bucket] = true
				}
				position = m.GetChanges().GetPosition()
				wantReceived("a position", written[:position-1])
			}

			if messages > maxMessages {
				t.Fatalf("stream %d: got %d messages, want at most %d", i, messages, maxMessages)
			}
		}
	})
}

// TestRequestsFlushHeldChanges checks that a ping or fill request flushes pending changes
// immediately. The synctest clock would advance only if the stream waited for a timer.
func TestRequestsFlushHeldChanges(t *testing.T) {
	fills := &consentv1.WatchRequest{
		Message: &consentv1.WatchRequest_Fills{Fills: new(consentv1.WatchFills)},
	}

	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		streams := r.watchMany(t)
		began := time.Now()
		r.writeSubject(t, "anna")
		r.writeSubject(t, "bert")

		for i, request := range []*consentv1.WatchRequest{pingMessage(1, false), fills} {
			w := streams[i]
			w.changes(t)
			w.send(t, request)
			if position := w.changes(t).GetPosition(); position != 3 || time.Since(began) != 0 {
				t.Errorf("after sending %v: got position %d in %s, want position 3 immediately",
					request, position, time.Since(began))
			}
		}
	})
}

// TestSidecarWithLowBoundReadsItsWrite checks that a write reaches a sidecar within one ping
// period, which is how long older sidecars wait for their own writes. It tests the worst case: a
// write just after a fan-out round and a ping.
func TestSidecarWithLowBoundReadsItsWrite(t *testing.T) {
	const period = 10 * time.Millisecond

	synctest.Test(t, func(t *testing.T) {
		r := newRig(t)
		w := r.watchMany(t)[0]
		for id := range uint64(2) {
			time.Sleep(period)
			w.send(t, pingMessage(id, false))
			w.pong(t, id)
		}
		r.writeSubject(t, "anna")
		w.changes(t)

		began := time.Now()
		r.writeSubject(t, "bert")
		w.changes(t)
		if took := time.Since(began); took > period/2 {
			t.Errorf("the write arrived after %s, want at most %s", took, period/2)
		}
	})
}

// writingFills wraps Watching to perform a write just before each Fill.
type writingFills struct {
	Watching
	write func()
}

func (w writingFills) Fill(
	ctx context.Context, tenant, subject string, atLeast consent.Revision,
) (backend.FillResult, error) {
	w.write()
	return w.Watching.Fill(ctx, tenant, subject, atLeast)
}

// TestRecordsFollowTheirChanges checks that changes are sent before a filled record, because a near
// cache can use a record only once it has reached the record's position.
func TestRecordsFollowTheirChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r *rig
		r = newRig(t, func(o *Options) {
			o.Watching = writingFills{o.Watching, func() { r.writeSubject(t, "bert") }}
		})
		w := r.watchMany(t)[0]
		r.writeSubject(t, "anna")
		w.changes(t)

		request := &consentv1.FillRequest{
			Tenant: defaultTenant, Subject: "anna", Epoch: r.memory.epoch, Position: 2,
			Rules: newestRules,
		}
		w.send(t, &consentv1.WatchRequest{Message: &consentv1.WatchRequest_Fills{
			Fills: &consentv1.WatchFills{Requests: []*consentv1.FillRequest{request}},
		}})
		if m := w.next(t); m.GetChanges().GetPosition() != 3 {
			t.Errorf("first message after the fill request = %v, want changes up to position 3", m)
		}
	})
}
