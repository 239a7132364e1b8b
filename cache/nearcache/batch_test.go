package nearcache

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/internal/api/checkcore"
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
			r.t.Fatalf("Add(%q) = false, want true", subject)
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
			r.t.Fatalf("got %d fill requests in the message, want %d", n, len(subjects))
		}
		r.stream.Send(filled(r.t, fills))
		<-fetched

		synctest.Wait()
		for i, subject := range subjects {
			for _, cache := range []checkcore.Cache{b, r.Cache} {
				_, record, isHeld := cache.Cached(r.shop(), subject)
				if !isHeld || record.Index() != uint64(i+1) {
					r.t.Fatalf("%T.Cached(%q) = %v, want a cached record with index %d",
						cache, subject, record, i+1)
				}
			}
		}
		if stats := r.Stats(); stats.Misses != maxStreamFills+1 {
			r.t.Errorf("Stats().Misses = %d, want %d (one per check)",
				stats.Misses, maxStreamFills+1)
		}
	})
}

// TestBatchDropsOutdatedRecords checks that a fetched record is discarded if it is invalidated
// before the check reads it.
func TestBatchDropsOutdatedRecords(t *testing.T) {
	const bucket = 5 // the bucket that filled() uses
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
				view, _, isHeld := b.Cached(tenant, "4")
				if isHeld != tt.isHeld || (isHeld && view.Revision.Index != 1001) {
					r.t.Errorf("Cached() = %t at %+v, want %t (at index 1001 if true)",
						isHeld, view.Head, tt.isHeld)
				}
			})
		})
	}
}

// TestLateRecordIsRequestedOnce checks that after a batch times out, a lookup reuses the batch's
// in-flight request.
func TestLateRecordIsRequestedOnce(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		r.beginWithFills(1000)
		began := time.Now()
		batchTimeout := r.cache.View().Bound / batchWaitPart
		b, fills, fetched := r.startBatch("4")
		<-fetched
		if _, _, isHeld := b.Cached(r.shop(), "4"); isHeld || time.Since(began) != batchTimeout {
			r.t.Fatalf("Cached() = %t after %s, want false after %s",
				isHeld, time.Since(began), batchTimeout)
		}

		reply := filled(r.t, fills)
		time.AfterFunc(time.Millisecond, func() { r.stream.Send(reply) })
		_, record, err := b.Lookup(r.t.Context(), r.shop(), "4")
		if err != nil || record.Index() != 4 || len(r.stream.Fills) > 0 {
			r.t.Errorf("Lookup() = %v, %v with %d extra requests, want record 4 and no extra "+
				"requests", record, err, len(r.stream.Fills))
		}
	})
}

func TestBatchLeavesChangedIDsToReplicas(t *testing.T) {
	inBubble(t, nil, func(r *fixture) {
		r.beginWithFills(1000)
		if r.NewBatch().Add(r.shop(), []string{"anna", "16.0"}) {
			r.t.Error("Add(id that depends on two records) = true, want false")
		}
	})
}

// TestBacklogStopsOnlyLists checks that a full backlog of pending fills blocks further list
// fetches, but not single checks.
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
			r.t.Errorf("got %d pending fills after a second list, want %d", got, maxBacklog)
		}
		if got := request("check", 1); got != maxBacklog+1 {
			r.t.Errorf("got %d pending fills after a single check, want %d", got, maxBacklog+1)
		}

		for _, want := range []int{maxStreamFills, 100} { // during and after the backoff
			if got := len(add("later", 100).misses); got != want {
				r.t.Errorf("batch accepted %d of 100 misses, want %d", got, want)
			}
			time.Sleep(listBackoff)
		}
	})
}
