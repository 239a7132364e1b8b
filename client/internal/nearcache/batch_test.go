package nearcache

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/internal/checkcore"
	"github.com/consentd/consentd/internal/test/watchtest"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// startBatch fetches the records of some subjects in a goroutine. It returns the batch, the request
// that the replica gets, and a channel that is closed when Fetch has returned.
func (r *fixture) startBatch(
	subjects ...string,
) (checkcore.Batch, *consentv1.WatchFills, <-chan struct{}) {
	r.t.Helper()
	b := r.NewBatch()
	for _, subject := range subjects {
		if !b.Add(r.shop(), []string{subject}) {
			r.t.Fatalf("the batch rejects %q", subject)
		}
	}

	fetched := make(chan struct{})
	go func() {
		defer close(fetched)
		b.Fetch(r.t.Context())
	}()
	return b, <-r.stream.Fills, fetched
}

func TestBatchSharesOneMessage(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		r.beginWithFills(1000)
		var subjects []string
		for i := range maxStreamFills {
			subjects = append(subjects, strconv.Itoa(i+1))
		}

		b, fills, fetched := r.startBatch(append(subjects, "1")...)
		if n := len(fills.GetRequests()); n != len(subjects) {
			r.t.Fatalf("%d requests in the message, want %d", n, len(subjects))
		}
		r.stream.Send(filled(r.t, fills))
		<-fetched

		synctest.Wait()
		for i, subject := range subjects {
			for _, cache := range []checkcore.Cache{b, r.Cache} {
				_, record, isHeld := cache.Held(r.shop(), subject)
				if !isHeld || record.Index() != uint64(i+1) {
					r.t.Fatalf("%T holds %v for subject %s", cache, record, subject)
				}
			}
		}
		if stats := r.Stats(); stats.Misses != maxStreamFills+1 {
			r.t.Errorf("%d misses, want one for each check", stats.Misses)
		}
	})
}

// TestBatchDropsOutdatedRecords changes the state between the arrival of a record and its check.
func TestBatchDropsOutdatedRecords(t *testing.T) {
	const bucket = 5 // as in filled
	shop := watchtest.Tenant("shop", 1, 1)
	for name, tt := range map[string]struct {
		change *consentv1.WatchResponse
		isHeld bool
	}{
		"another bucket changes": {watchtest.Changes(1001, []uint32{bucket + 1}), true},
		"its bucket changes":     {watchtest.Changes(1001, []uint32{bucket}), false},
		"the stream has a gap":   {watchtest.Reset(7, 1001, shop), false},
	} {
		t.Run(name, func(t *testing.T) {
			inBubble(t, nil, func(r *fixture) {
				r.beginWithFills(1000)
				tenant := r.shop()
				b, fills, fetched := r.startBatch("4")
				r.stream.Send(filled(r.t, fills))
				<-fetched

				r.stream.Send(tt.change)
				synctest.Wait()
				view, _, isHeld := b.Held(tenant, "4")
				if isHeld != tt.isHeld || (isHeld && view.Revision.Index != 1001) {
					r.t.Errorf("held: %t, at %+v", isHeld, view.Head)
				}
			})
		})
	}
}

// TestLateRecordIsRequestedOnce lets a batch time out. The check's own lookup gets the record from
// the request of the batch.
func TestLateRecordIsRequestedOnce(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		r.beginWithFills(1000)
		began := time.Now()
		batchTimeout := r.cache.View().Bound / batchWaitPart
		b, fills, fetched := r.startBatch("4")
		<-fetched
		if _, _, isHeld := b.Held(r.shop(), "4"); isHeld || time.Since(began) != batchTimeout {
			r.t.Fatalf("held: %t, after %s", isHeld, time.Since(began))
		}

		reply := filled(r.t, fills)
		time.AfterFunc(time.Millisecond, func() { r.stream.Send(reply) })
		_, record, err := b.Look(r.t.Context(), r.shop(), "4")
		if err != nil || record.Index() != 4 || len(r.stream.Fills) > 0 {
			r.t.Errorf("record %v, %v, %d more requests", record, err, len(r.stream.Fills))
		}
	})
}

func TestBatchLeavesChangedIDsToReplicas(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		r.beginWithFills(1000)
		if r.NewBatch().Add(r.shop(), []string{"anna", "16.0"}) {
			r.t.Error("the batch accepts an id whose answer depends on two records")
		}
	})
}

// TestBacklogStopsOnlyLists adds fills while the replica owes the records of a whole list.
func TestBacklogStopsOnlyLists(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		r.beginWithFills(1000)
		add := func(prefix string, n int) *batch {
			b := r.NewBatch().(*batch)
			for i := range n {
				b.Add(r.shop(), []string{prefix + strconv.Itoa(i)})
			}
			return b
		}
		request := func(prefix string, n int) (pending int) {
			b := add(prefix, n)
			b.request(r.cache.View().Revision)

			r.fills.mu.Lock()
			defer r.fills.mu.Unlock()
			return len(r.fills.pending)
		}

		request("first", maxBacklog)
		if got := request("list", maxStreamFills+1); got != maxBacklog {
			r.t.Errorf("%d pending fills after a further list, want %d", got, maxBacklog)
		}
		if got := request("check", 1); got != maxBacklog+1 {
			r.t.Errorf("%d pending fills after a check, want %d", got, maxBacklog+1)
		}

		for _, want := range []int{maxStreamFills, 100} { // during the backoff, and after it
			if got := len(add("later", 100).misses); got != want {
				r.t.Errorf("a batch accepts %d of 100 misses, want %d", got, want)
			}
			time.Sleep(listBackoff)
		}
	})
}
