package changefeed

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/api/backend"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/tasks"
)

// provingReplica renews its freshness proof only on request. Like a real replica, it first applies
// all committed entries. Tests change its fields only while the stream is idle.
type provingReplica struct {
	fakeReplica
	epoch     uint64
	committed uint64
	provenAt  time.Time
	hasQuorum bool
	loss      error
	compacted uint64 // the newest index whose entry is unknown
}

// entryAt returns the id of a provingReplica's entry.
func entryAt(index uint64) uint64 { return 5000 + index }

func (r *provingReplica) EntryID(index uint64) uint64 {
	if index <= r.compacted || index > r.revision().Index {
		return 0
	}
	return entryAt(index)
}

func (r *provingReplica) head() consent.Revision {
	return consent.Revision{Epoch: r.epoch, Index: r.revision().Index}
}

func (r *provingReplica) LostWrites() error { return r.loss }

func (r *provingReplica) Changes(
	after consent.Revision, _ int, _ []backend.ChangedSubject,
) (backend.Changes, error) {
	head := r.head()
	if after.Epoch != 0 && after.Epoch != head.Epoch {
		return backend.Changes{}, consent.ErrEpoch
	}
	head.Index = max(head.Index, after.Index)
	return backend.Changes{To: head}, nil
}

func (r *provingReplica) View(ctx context.Context, c consent.Consistency) (backend.View, error) {
	if c.Full {
		if !r.hasQuorum {
			<-ctx.Done()
			return backend.View{}, consent.ErrStale
		}

		time.Sleep(time.Millisecond) // virtual time
		r.provenAt = time.Now()
		for r.revision().Index < r.committed {
			r.advance()
		}
	}
	head := &backend.Head{Revision: r.head()}
	return backend.View{Head: head, FreshAsOf: r.provenAt, Bound: testBound}, nil
}

// resumeAt opens a stream for a near cache at a position, and returns a function that pings.
func resumeAt(t *testing.T, replica *provingReplica, position uint64) func() *consentv1.WatchPong {
	t.Helper()
	ping, _ := resumeAtEntry(t, replica, position, 0)
	return ping
}

// resumeAtEntry is like resumeAt for a near cache that knows its entry's id. It also returns the
// first message of the stream.
func resumeAtEntry(
	t *testing.T, replica *provingReplica, position, entryID uint64,
) (ping func() *consentv1.WatchPong, first *consentv1.WatchResponse) {
	t.Helper()
	service := New(Options{
		Log: replica, State: replica, Tasks: tasks.NewGroup(slog.New(slog.DiscardHandler)),
		Now: time.Now,
	})

	pongs := make(chan *consentv1.WatchPong)
	stream := &memoryStream{ctx: t.Context(), asked: make(chan *consentv1.WatchRequest)}
	stream.send = func(m *consentv1.WatchResponse) error {
		if m.GetSequence() == 1 {
			first = m
		}
		if pong := m.GetPong(); pong != nil {
			pongs <- pong
		}
		return nil
	}
	go func() { _ = service.Watch(stream) }()
	stream.asked <- &consentv1.WatchRequest{Message: &consentv1.WatchRequest_Start{
		Start: &consentv1.WatchStart{
			Epoch:    testEpoch,
			Position: position,
			EntryId:  entryID,
			Rules:    newestRules,
		},
	}}
	synctest.Wait()

	return func() *consentv1.WatchPong {
		defer synctest.Wait()
		stream.asked <- &consentv1.WatchRequest{
			Message: &consentv1.WatchRequest_Ping{Ping: &consentv1.WatchPing{Id: 1}},
		}
		return <-pongs
	}, first
}

func newProvingReplica(applied, committed uint64) *provingReplica {
	return &provingReplica{
		fakeReplica: fakeReplica{index: applied}, epoch: testEpoch, committed: committed,
		provenAt: time.Now().Add(-time.Second), hasQuorum: true,
	}
}

func wantAnswers(t *testing.T, when string, pong *consentv1.WatchPong) {
	t.Helper()
	if pong.GetCacheAhead() || pong.GetLostWrites() != nil || pong.GetAge() == nil {
		t.Errorf("pong %s = %v, want an age and no loss", when, pong)
	}
}

func wantCacheAhead(t *testing.T, when string, pong *consentv1.WatchPong, cause error) {
	t.Helper()
	lost := pong.GetLostWrites()
	isComplete := pong.GetCacheAhead() && lost.GetError() == cause.Error() && lost.GetAge() != nil
	if !isComplete || pong.GetAge() != nil {
		t.Errorf("pong %s = %v, want cache_ahead, and lost_writes with %q instead of an age",
			when, pong, cause)
	}
}

func TestCacheAheadOfTheCluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		replica := newProvingReplica(99, 99)
		ping := resumeAt(t, replica, 100)
		wantCacheAhead(t, "at the start", ping(), apierrors.ErrCacheAhead)

		for range 50 {
			replica.advance()
		}
		wantCacheAhead(t, "after the log has grown", ping(), apierrors.ErrCacheAhead)

		replica.loss = errors.New("merge n1")
		wantCacheAhead(t, "while the cluster reports a loss", ping(), replica.loss)

		replica.loss = nil
		replica.epoch++
		wantAnswers(t, "in a new epoch", ping())
	})
}

func TestLaggingReplicaRaisesNoAlarm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		replica := newProvingReplica(10, 100)
		replica.hasQuorum = false
		ping := resumeAt(t, replica, 100)

		began := time.Now()
		wantAnswers(t, "during an election", ping())
		if took := time.Since(began); took > maxProofWait {
			t.Errorf("pong during an election took %v, want at most %v", took, maxProofWait)
		}

		time.Sleep(24 * time.Hour) // virtual time
		wantAnswers(t, "after a long pause", ping())

		replica.hasQuorum = true
		wantAnswers(t, "after catching up", ping())
	})
}

// The replica's proof is new, but its position belongs to another epoch than the near cache's.
func TestOtherEpochRaisesNoAlarm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		replica := newProvingReplica(10, 10)
		replica.epoch++
		replica.provenAt = time.Now().Add(time.Millisecond)
		wantAnswers(t, "after a restore", resumeAt(t, replica, 100)())
	})
}

func TestRegrownLog(t *testing.T) {
	const position, lostEntry = 100, 4711
	for name, applied := range map[string]uint64{
		"replica behind the cache": position - 10,
		"replica at the cache":     position,
		"replica past the cache":   position + 10,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				replica := newProvingReplica(applied, max(applied, position))
				ping, first := resumeAtEntry(t, replica, position, lostEntry)
				wantCacheAhead(t, "for another entry", ping(), apierrors.ErrCacheAhead)
				changes := first.GetChanges()
				if changes != nil && changes.GetEntryId() != lostEntry {
					t.Errorf("first message = %v, want the cache's own entry id", first)
				}

				replica.epoch++
				wantAnswers(t, "in a new epoch", ping())
			})
		})
	}
}

func TestEntryIDRaisesNoFalseAlarm(t *testing.T) {
	const position = 100
	for _, tt := range []struct {
		name                                 string
		applied, compacted, restores, cached uint64
		wantReset                            bool
	}{
		{name: "same entry", applied: 110, cached: entryAt(position)},
		{name: "lagging replica", applied: 90, cached: entryAt(position)},
		{name: "older cache", applied: 110, compacted: 105},
		{name: "compacted entry", applied: 110, compacted: 105, cached: 1, wantReset: true},
		{name: "other epoch", applied: 110, restores: 1, cached: 1, wantReset: true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				replica := newProvingReplica(tt.applied, 110)
				replica.compacted = tt.compacted
				replica.epoch += tt.restores
				ping, first := resumeAtEntry(t, replica, position, tt.cached)
				wantAnswers(t, "after resuming", ping())

				if isReset := first.GetReset_() != nil; isReset != tt.wantReset {
					t.Errorf("first message = %v, want a reset: %t", first, tt.wantReset)
				}
				sent := max(first.GetReset_().GetEntryId(), first.GetChanges().GetEntryId())
				if tt.applied > position && sent != entryAt(tt.applied) {
					t.Errorf("first message = %v, want entry id %d", first, entryAt(tt.applied))
				}
			})
		})
	}
}
