package nearcache

import (
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/freshness"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/test/watchtest"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
)

var sentAt = time.Now()

// newReader returns a reader at the start of a stream, with pings 1 to 3 outstanding.
func newReader(t *testing.T, cache publisher, wanted ...string) *reader {
	t.Helper()
	r := &reader{
		cache: cache, tenants: wanted, bounds: &bounds{own: time.Second},
		pings: newPings(new(atomic.Uint64)), loss: &lossState{log: slog.New(slog.DiscardHandler)},
		now: func() time.Time { return sentAt }, publishedAt: new(time.Time),
		entryID: new(uint64), resets: new(atomic.Uint64), caughtUp: make(chan struct{}),
	}
	for range 3 {
		r.pings.add(&ping{sentAt: sentAt}, time.Hour, func() {})
	}
	t.Cleanup(func() { r.pings.end(nil) })
	return r
}

// mustApply assigns consecutive sequence numbers to the messages and applies them. It fails the
// test on any error.
func (r *reader) mustApply(t *testing.T, messages ...*consentv1.WatchResponse) {
	t.Helper()
	for _, m := range messages {
		m.Sequence = r.sequence + 1
		if err := r.apply(m); err != nil {
			t.Fatalf("apply(message %d): %v", m.GetSequence(), err)
		}
	}
}

func pongOf(id, position uint64, age, bound time.Duration) *consentv1.WatchResponse {
	pong := &consentv1.WatchPong{
		Id: id, Position: position, Age: durationpb.New(age), Bound: durationpb.New(bound),
	}
	return &consentv1.WatchResponse{Message: &consentv1.WatchResponse_Pong{Pong: pong}}
}

func TestReaderPublishes(t *testing.T) {
	rec := &recordingPublisher{}
	r := newReader(t, rec)
	r.mustApply(t, watchtest.Reset(7, 10, watchtest.Tenant("a", 1, 1), watchtest.Tenant("b", 2, 0)),
		watchtest.CaughtUp())
	if want := (consent.Revision{Epoch: 7, Index: 10}); rec.at != want || len(rec.tenants) != 2 ||
		!r.hasCaughtUp() {
		t.Fatalf("after a reset: got revision %v and %d tenants, want %v, 2 tenants and a "+
			"caught-up reader", rec.at, len(rec.tenants), want)
	}
	a, b := rec.tenants["a"], rec.tenants["b"]
	if a.Number != 1 || a.Epoch != 7 || a.Policy.Version != 1 || b.Number != 2 || b.Policy != nil {
		t.Errorf("got tenants %+v and %+v, want tenant 1 in epoch 7 with policy version 1 and "+
			"tenant 2 without a policy", a, b)
	}
	if p := a.Policy.Permission("newsletter"); p == nil || p.ID != 1 || p.PurposeID != 2 ||
		p.ChannelID != 0 {
		t.Errorf("Permission(newsletter) = %+v, want ID 1, PurposeID 2, ChannelID 0", p)
	}
	r.mustApply(t, watchtest.Changes(12, []uint32{0, 5, event.Buckets - 1}),
		watchtest.Changes(15, nil, watchtest.Tenant("b", 2, 1)))
	if want := []uint32{0, 5, event.Buckets - 1}; rec.at.Index != 15 ||
		!slices.Equal(rec.changedBuckets, want) || rec.tenants["b"].Policy == nil {
		t.Errorf("got index %d, changed buckets %v, policy %v, want 15, %v, non-nil",
			rec.at.Index, rec.changedBuckets, rec.tenants["b"].Policy, want)
	}
	r.mustApply(t, pongOf(1, 15, 100*time.Millisecond, 2*time.Second))
	if want := sentAt.Add(-100 * time.Millisecond); !rec.asOf.Equal(want) ||
		rec.bound != time.Second {
		t.Errorf("got proof time %v and staleness bound %v, want %v and the client's lower "+
			"bound of 1s", rec.asOf, rec.bound, want)
	}
	r.mustApply(t, pongOf(2, 15, 0, 500*time.Millisecond))
	if rec.bound != 500*time.Millisecond {
		t.Errorf("staleness bound = %v, want the cluster's 500ms", rec.bound)
	}
}

// A replica that lags behind the previous replica sends a freshness proof for an earlier position.
// The proof also holds for the published state, which includes that position.
func TestReaderAcceptsLaggingReplica(t *testing.T) {
	rec := &recordingPublisher{at: consent.Revision{Epoch: 7, Index: 100}}
	r := newReader(t, rec)
	r.mustApply(t, pongOf(1, 90, 0, time.Second))
	if !rec.asOf.Equal(sentAt) {
		t.Errorf("proof time after a lagging replica's pong = %v, want %v", rec.asOf, sentAt)
	}
	r.mustApply(t, watchtest.Changes(101, []uint32{3}))
	if rec.at.Index != 101 {
		t.Errorf("published index = %d, want 101", rec.at.Index)
	}
}

func TestReaderAppliesResetInParts(t *testing.T) {
	rec := &recordingPublisher{at: consent.Revision{Epoch: 7, Index: 100}}
	r := newReader(t, rec)
	r.mustApply(
		t, incomplete(watchtest.Reset(7, 105, watchtest.Tenant("a", 1, 1))),
		incomplete(watchtest.Reset(7, 105)),
	)
	if rec.at.Index != 100 || len(rec.tenants) > 0 {
		t.Error("reader published an incomplete reset")
	}
	r.mustApply(t, watchtest.Reset(7, 105, watchtest.Tenant("b", 2, 1)))
	if rec.at != (consent.Revision{Epoch: 7, Index: 105}) || len(rec.tenants) != 2 {
		t.Errorf("got revision %v and %d tenants, want index 105 and 2 tenants",
			rec.at, len(rec.tenants))
	}
	// Apply a second reset immediately after the first.
	r.mustApply(t, incomplete(watchtest.Reset(7, 106)), watchtest.Reset(7, 106))
	if rec.at.Index != 106 || len(rec.tenants) != 0 || r.resets.Load() != 2 {
		t.Errorf("got revision %v, %d tenants, %d resets, want index 106, 0 tenants, 2 resets",
			rec.at, len(rec.tenants), r.resets.Load())
	}
}

// TestReaderDelaysOtherEpoch checks that a reset to a different epoch is published only after a
// freshness proof shows that the epoch is newer than the published state.
func TestReaderDelaysOtherEpoch(t *testing.T) {
	was := consent.Revision{Epoch: 7, Index: 100}
	for name, tt := range map[string]struct {
		news time.Duration // last publish time, relative to the ping
		age  time.Duration
		want consent.Revision
	}{
		"proven since": {
			-time.Second, 999 * time.Millisecond, consent.Revision{Epoch: 8, Index: 7},
		},
		"proven before":                       {-time.Second, time.Second, was},
		"ping sent before the update":         {time.Millisecond, 0, was},
		"no proof of the replica's own state": {-time.Second, -1, was},
	} {
		t.Run(name, func(t *testing.T) {
			rec := &recordingPublisher{at: was}
			r := newReader(t, rec)
			*r.publishedAt = sentAt.Add(tt.news)
			r.mustApply(t, watchtest.Reset(8, 5, watchtest.Tenant("a", 1, 1)),
				watchtest.Changes(6, []uint32{3}),
				watchtest.Changes(7, nil, watchtest.Tenant("b", 2, 1)))
			if rec.at != was {
				t.Fatalf("revision before a freshness proof = %v, want %v", rec.at, was)
			}
			r.mustApply(t, watchtest.Pong(&consentv1.WatchPing{Id: 1}, 7, tt.age))
			if rec.at != tt.want {
				t.Errorf("revision after the pong = %v, want %v", rec.at, tt.want)
			}
			if rec.at != was && (len(rec.tenants) != 2 || !rec.asOf.Equal(sentAt.Add(-tt.age))) {
				t.Errorf("got %d tenants and proof time %v, want 2 and %v",
					len(rec.tenants), rec.asOf, sentAt.Add(-tt.age))
			}
		})
	}
}

// TestReaderEpochNeverRegresses simulates two restores and every combination of lag on four
// successive streams. The published state must never regress to an earlier epoch, and an up-to-date
// replica must always advance it to the latest epoch.
func TestReaderEpochNeverRegresses(t *testing.T) {
	epochs := []uint64{7, 9, 8} // a new epoch starts every two seconds
	newest := func(second int) int { return min(second/2, len(epochs)-1) }
	opened := []int{1, 3, 5, 7}                               // stream start times, in seconds
	for lags := range (1 + 1) * (3 + 1) * (5 + 1) * (7 + 1) { // encodes each stream's lag in seconds
		var publishedAt time.Time
		rec, rank, history := &recordingPublisher{}, 0, ""
		for _, now := range opened {
			lag := lags % (now + 1)
			lags /= now + 1
			history += fmt.Sprintf(" %d s late at %d s,", lag, now)
			r := newReader(t, rec)
			at := sentAt.Add(time.Duration(now) * time.Second)
			r.now, r.publishedAt = func() time.Time { return at }, &publishedAt
			sent := &ping{sentAt: at}
			r.pings.add(sent, 0, nil)
			position := uint64(10 + now - lag)
			for i, m := range messages(
				watchtest.Reset(epochs[newest(now-lag)], position), watchtest.CaughtUp(),
				pongOf(sent.id, position, time.Duration(lag)*time.Second, time.Minute),
			) {
				if m.Sequence = uint64(i + 1); r.apply(m) != nil {
					break // rejected: older position in the same epoch
				}
			}
			was := rank
			if rank = slices.Index(epochs, rec.at.Epoch); rank < was {
				t.Fatalf("with streams%s the published epoch regressed from %d to %d",
					history, epochs[was], epochs[rank])
			}
			if lag == 0 && rank != newest(now) {
				t.Fatalf("with streams%s published epoch = %d, want %d",
					history, rec.at.Epoch, epochs[newest(now)])
			}
		}
	}
}

func TestReaderProvesNothingWithoutAnAge(t *testing.T) {
	rec := &recordingPublisher{at: consent.Revision{Epoch: 7, Index: 100}}
	r := newReader(t, rec)
	round := freshness.NewRounds().Begin()
	r.pings.add(&ping{sentAt: sentAt, round: round}, time.Hour, func() {})
	r.mustApply(t, watchtest.Pong(&consentv1.WatchPing{Id: 4}, 100, -1))
	<-round.Done
	if !errors.Is(round.Err, errNotProven) || !rec.asOf.IsZero() ||
		r.bounds.clusterBound() != watchtest.Bound {
		t.Errorf("pong without an age: got error %v, proof time %v, bound %v, want errNotProven, "+
			"zero, %v", round.Err, rec.asOf, r.bounds.clusterBound(), watchtest.Bound)
	}
}

// TestReaderRejectsInvalidMessages checks that an invalid message returns an error and publishes
// nothing.
func TestReaderRejectsInvalidMessages(t *testing.T) {
	numbered := func(sequence uint64, m *consentv1.WatchResponse) *consentv1.WatchResponse {
		m.Sequence = sequence
		return m
	}
	change := func(f func(*consentv1.WatchTenant)) *consentv1.WatchTenant {
		m := watchtest.Tenant("a", 1, 1)
		f(m)
		return m
	}
	raw := func(buckets ...byte) *consentv1.WatchResponse {
		m := watchtest.Changes(11, nil)
		m.GetChanges().Buckets = buckets
		return m
	}
	tests := []struct {
		name string
		at   consent.Revision // zero if nothing was published before
		good []*consentv1.WatchResponse
		bad  *consentv1.WatchResponse
		want error
	}{
		{name: "the first is missing", bad: numbered(2, watchtest.Reset(7, 10)), want: errSequence},
		{
			name: "one is missing", good: messages(watchtest.Reset(7, 10)),
			bad: numbered(3, watchtest.Changes(11, nil)), want: errSequence,
		},
		{
			name: "doubled", good: messages(watchtest.Reset(7, 10), watchtest.Changes(11, nil)),
			bad: numbered(2, watchtest.Changes(11, nil)), want: errSequence,
		},
		{
			name: "without a number", good: messages(watchtest.Reset(7, 10)),
			bad: numbered(0, watchtest.Changes(11, nil)), want: errSequence,
		},
		{name: "changes before reset", bad: watchtest.Changes(11, nil), want: errSequence},
		{name: "pong before reset", bad: pongOf(1, 0, 0, time.Second), want: errSequence},
		{name: "caught up before reset", bad: watchtest.CaughtUp(), want: errSequence},
		{
			name: "duplicate CaughtUp", good: messages(watchtest.Reset(7, 10),
				watchtest.CaughtUp()),
			bad: watchtest.CaughtUp(), want: errSequence,
		},
		{
			name: "an unknown kind", good: messages(watchtest.Reset(7, 10)),
			bad: &consentv1.WatchResponse{}, want: errSequence,
		},

		{
			name: "back", good: messages(watchtest.Reset(7, 10)), bad: watchtest.Changes(9, nil),
			want: errSequence,
		},
		{
			name: "position doesn't advance", good: messages(watchtest.Reset(7, 10)),
			bad: watchtest.Changes(10, []uint32{1}), want: errSequence,
		},
		{
			name: "a number cut off", good: messages(watchtest.Reset(7, 10)), bad: raw(5, 0x80),
			want: errBuckets,
		},
		{
			name: "a number without an end", good: messages(watchtest.Reset(7, 10)),
			bad: raw(slices.Repeat([]byte{0xff}, 12)...), want: errBuckets,
		},
		{
			name: "a bucket twice", good: messages(watchtest.Reset(7, 10)), bad: raw(5, 0),
			want: errBuckets,
		},
		{
			name: "bucket out of range", good: messages(watchtest.Reset(7, 10)),
			bad: watchtest.Changes(11, []uint32{1, event.Buckets}), want: errBuckets,
		},
		{
			name: "buckets that wrap around", good: messages(watchtest.Reset(7, 10)),
			want: errBuckets, bad: raw(append([]byte{5}, binary.AppendUvarint(nil, 1<<64-1)...)...),
		},

		{
			name: "reset back", at: consent.Revision{Epoch: 7, Index: 10},
			bad: watchtest.Reset(7, 9), want: errSequence,
		},
		{name: "reset to epoch 0", bad: watchtest.Reset(0, 9), want: errSequence},
		{name: "reset to position 0", bad: watchtest.Reset(7, 0), want: errSequence},
		{
			name: "parts of two epochs",
			good: messages(incomplete(watchtest.Reset(7, 10))),
			bad:  watchtest.Reset(8, 10), want: errSequence,
		},
		{
			name: "parts of two positions",
			good: messages(incomplete(watchtest.Reset(7, 10))),
			bad:  watchtest.Reset(7, 11), want: errSequence,
		},
		{
			name: "a tenant in two parts", want: errSequence,
			good: messages(
				incomplete(watchtest.Reset(7, 10, watchtest.Tenant("a", 1, 1))),
			),
			bad: watchtest.Reset(7, 10, watchtest.Tenant("a", 1, 1)),
		},
		{
			name: "changes amid a reset", at: consent.Revision{Epoch: 7, Index: 10},
			good: messages(incomplete(watchtest.Reset(8, 20))),
			bad:  watchtest.Changes(11, nil), want: errSequence,
		},
		{
			name: "a pong amid a reset", at: consent.Revision{Epoch: 7, Index: 10},
			good: messages(incomplete(watchtest.Reset(8, 20))),
			bad:  pongOf(1, 10, 0, 1), want: errSequence,
		},

		{
			name: "a tenant not asked for", good: messages(watchtest.Reset(7, 10)),
			bad: watchtest.Changes(11, nil, watchtest.Tenant("c", 3, 1)), want: errSequence,
		},
		{
			name: "a tenant without a name",
			bad:  watchtest.Reset(7, 10, change(func(m *consentv1.WatchTenant) { m.Name = "" })),
			want: errSequence,
		},
		{
			name: "a number too large", want: errTenant,
			bad: watchtest.Reset(7, 10,
				change(func(m *consentv1.WatchTenant) { m.Number = rules.MaxTenant + 1 })),
		},
		{
			name: "a policy without a version", want: errTenant,
			bad: watchtest.Reset(7, 10,
				change(func(m *consentv1.WatchTenant) { m.PolicyVersion = 0 })),
		},
		{
			name: "a version without a policy", want: errTenant,
			bad: watchtest.Reset(7, 10,
				change(func(m *consentv1.WatchTenant) { m.PolicyDocument = nil })),
		},
		{
			name: "a version below zero", want: errTenant,
			bad: watchtest.Reset(7, 10,
				change(func(m *consentv1.WatchTenant) { m.PolicyVersion = -1 })),
		},
		{
			name: "a policy of a later version of consentd", good: messages(watchtest.Reset(7, 10)),
			want: errTenant,
			bad: watchtest.Changes(11, nil,
				change(func(m *consentv1.WatchTenant) {
					m.PolicyDocument = []byte("moods: {}\n" +
						watchtest.Policy)
				})),
		},
		{
			name: "a permission without a number", want: errTenant,
			bad: watchtest.Reset(7, 10,
				change(func(m *consentv1.WatchTenant) { m.Permissions = nil })),
		},
		{
			name: "a number of 17 bits", want: errTenant,
			bad: watchtest.Reset(7, 10,
				change(func(m *consentv1.WatchTenant) { m.Permissions[0].Id += 1 << 16 })),
		},

		{
			name: "unsolicited pong", good: messages(watchtest.Reset(7, 10)),
			bad: pongOf(4, 10, 0, 1), want: errSequence,
		},
		{
			name: "a pong twice", good: messages(watchtest.Reset(7, 10), pongOf(1, 10, 0, 1)),
			bad: pongOf(1, 10, 0, 1), want: errSequence,
		},
		{
			name: "a pong of changes that haven't come", good: messages(watchtest.Reset(7, 10)),
			bad: pongOf(1, 11, 0, 1), want: errSequence,
		},
		{
			name: "a pong of the future", good: messages(watchtest.Reset(7, 10)),
			bad: pongOf(1, 10, -1, 1), want: errSequence,
		},
		{
			name: "a proof without a bound", good: messages(watchtest.Reset(7, 10)),
			bad: pongOf(1, 10, 0, 0), want: errSequence,
		},
		{
			name: "a bound below zero", good: messages(watchtest.Reset(7, 10)),
			bad: pongOf(1, 10, 0, -1), want: errSequence,
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			rec := &recordingPublisher{at: tt.at}
			r := newReader(t, rec, "a", "b")
			r.mustApply(t, tt.good...)
			before := *rec
			if tt.bad.GetSequence() == 0 && tt.name != "without a number" {
				tt.bad.Sequence = r.sequence + 1
			}
			if err := r.apply(tt.bad); !errors.Is(err, tt.want) {
				t.Errorf("apply() = %v, want %v", err, tt.want)
			}
			same := cmp.Comparer(func(a, b *policy.Tenant) bool { return a == b })
			if diff := cmp.Diff(before, *rec, cmp.AllowUnexported(recordingPublisher{}),
				same); diff != "" {
				t.Errorf("invalid message changed the published state (-before +after):\n%s", diff)
			}
		})
	}
}

func messages(messages ...*consentv1.WatchResponse) []*consentv1.WatchResponse { return messages }

func FuzzBuckets(f *testing.F) {
	f.Add([]byte{})
	f.Add([]byte{0, 1, 0x80, 1})
	f.Add(watchtest.EncodeBuckets([]uint32{0, 1, 300, event.Buckets - 1}))
	f.Add(binary.AppendUvarint([]byte{5}, 1<<64-1))
	f.Fuzz(func(t *testing.T, text []byte) {
		buckets, err := appendBuckets(nil, text)
		if err != nil {
			return
		}
		for i, b := range buckets {
			if b >= event.Buckets || i > 0 && b <= buckets[i-1] {
				t.Fatalf("appendBuckets(%x) = %v, want strictly increasing buckets in range",
					text, buckets)
			}
		}
		again, err := appendBuckets(nil, watchtest.EncodeBuckets(buckets))
		if err != nil || !slices.Equal(again, buckets) {
			t.Errorf("round trip of buckets %v = %v, %v, want them unchanged", buckets, again, err)
		}
	})
}

// recordingPublisher records the published state.
type recordingPublisher struct {
	at             consent.Revision
	tenants        map[string]*policy.Tenant
	changedBuckets []uint32 // changed since the last reset
	asOf           time.Time
	bound          time.Duration
	times          rules.Interval
}

func (r *recordingPublisher) Reached() consent.Revision { return r.at }

func (r *recordingPublisher) Reset(at consent.Revision, tenants map[string]*policy.Tenant) {
	*r = recordingPublisher{at: at, tenants: tenants}
}

func (r *recordingPublisher) Advance(position uint64, buckets []uint32, tenants []*policy.Tenant) {
	r.at.Index = position
	r.changedBuckets = append(r.changedBuckets, slices.Clone(buckets)...)
	for _, t := range tenants {
		r.tenants[t.Name] = t
	}
}

func (r *recordingPublisher) SyncClock(_ time.Time, then rules.Interval) { r.times = then }

func (r *recordingPublisher) Prove(asOf time.Time, bound time.Duration) {
	r.asOf, r.bound = asOf, bound
}

// TestPongsSyncClocks checks that a near cache takes the cluster's time from pongs. It keeps the
// previous value if a pong omits the time, as a different server version may.
func TestPongsSyncClocks(t *testing.T) {
	published := &recordingPublisher{}
	r := newReader(t, published)
	r.mustApply(t, watchtest.Reset(7, 10))
	earliest, latest := time.UnixMilli(1_800_000_000_000), time.UnixMilli(1_800_000_000_005)
	pong := pongOf(1, 10, 0, time.Second)
	pong.GetPong().EarliestTime = timestamppb.New(earliest)
	pong.GetPong().LatestTime = timestamppb.New(latest)
	r.mustApply(t, pong, pongOf(2, 10, 0, time.Second))
	want := rules.Interval{Earliest: consent.TimeOf(earliest), Latest: consent.TimeOf(latest)}
	if published.times != want {
		t.Errorf("SyncClock interval = %+v, want %+v", published.times, want)
	}
}

// TestReaderStopsDecisionsAfterALoss checks that after the cluster loses writes, the state keeps
// its proof, which opt-outs need, but is never fresh enough for decisions.
func TestReaderStopsDecisionsAfterALoss(t *testing.T) {
	rec := &recordingPublisher{at: consent.Revision{Epoch: 7, Index: 100}}
	r := newReader(t, rec)
	lost := pongOf(1, 100, 0, time.Second)
	lost.GetPong().Age = nil
	lost.GetPong().LostWrites = &consentv1.WatchLostWrites{Error: "restore", Age: durationpb.New(0)}

	r.mustApply(t, lost)
	loss := r.loss.err()
	if !errors.Is(loss, consent.ErrLostWrites) || loss.Error() != "restore" {
		t.Errorf("recorded loss = %v, want ErrLostWrites with the message \"restore\"", loss)
	}
	if rec.asOf.IsZero() || rec.bound != 0 {
		t.Errorf("got proof time %v and staleness bound %s, want a nonzero time and a zero bound",
			rec.asOf, rec.bound)
	}

	r.mustApply(t, pongOf(2, 100, 0, time.Second))
	if r.loss.err() != nil || rec.bound != time.Second {
		t.Errorf("after recovery: got loss %v and staleness bound %s, want nil and 1s",
			r.loss.err(), rec.bound)
	}
}

// TestReaderStopsDecisionsDuringAMigration checks that a migration stops decisions as lost writes
// do, but with a retryable error.
func TestReaderStopsDecisionsDuringAMigration(t *testing.T) {
	rec := &recordingPublisher{at: consent.Revision{Epoch: 7, Index: 100}}
	r := newReader(t, rec)
	paused := pongOf(1, 100, 0, time.Second)
	paused.GetPong().Age = nil
	paused.GetPong().Migration = &consentv1.WatchMigration{Error: "wait", Age: durationpb.New(0)}

	r.mustApply(t, paused)
	if rec.asOf.IsZero() || rec.bound != 0 {
		t.Errorf("got proof time %v and staleness bound %s, want a nonzero time and a zero bound",
			rec.asOf, rec.bound)
	}
	if r.loss.err() != nil {
		t.Error("migration was incorrectly recorded as lost writes")
	}
	cause := r.bounds.migration.Load()
	if cause == nil || !errors.Is(*cause, consent.ErrStale) || (*cause).Error() != "wait" {
		t.Errorf("migration error = %v, want ErrStale with the message \"wait\"", cause)
	}

	r.mustApply(t, pongOf(2, 100, 0, time.Second))
	if cause := r.bounds.migration.Load(); cause != nil || rec.bound != time.Second {
		t.Errorf("after the migration: got error %v and staleness bound %s, want nil and 1s",
			cause, rec.bound)
	}
}
