package server

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/test/clocktest"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc/codes"
)

func TestReaderOverrun(t *testing.T) {
	r := newRig(t)
	w := r.watchFrom(t, &consentv1.WatchStart{})
	w.reset(t, consentv1.WatchResetReason_WATCH_RESET_REASON_START)
	w.caughtUp(t)
	r.memory.locked(func() { r.memory.overrunUpTo = 2 })
	r.write(t, grant("anna", "newsletter/email"))
	_, err := w.stream.Recv()
	wantError(t, err, codes.ResourceExhausted, "SLOW_READER")

	w = r.watchFrom(t, &consentv1.WatchStart{Epoch: memoryEpoch, Position: 1})
	if reset := w.reset(
		t, consentv1.WatchResetReason_WATCH_RESET_REASON_POSITION_GONE,
	); reset.GetPosition() != 2 {
		t.Errorf("reset after reconnecting = %v, want position 2", reset)
	}
	w.caughtUp(t)
}

func (m *memoryBackend) locked(f func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	f()
}

func TestWatchResumes(t *testing.T) {
	r := newRig(t)
	r.write(t, grant("anna", "newsletter/email"))
	r.write(t, grant("bert", "newsletter/email"))
	tests := []struct {
		name  string
		start *consentv1.WatchStart
		reset consentv1.WatchResetReason
	}{
		{"previous position", &consentv1.WatchStart{Epoch: memoryEpoch, Position: 2}, 0},
		{"at the end", &consentv1.WatchStart{Epoch: memoryEpoch, Position: 3}, 0},
		{"ahead", &consentv1.WatchStart{Epoch: memoryEpoch, Position: 9}, 0},
		{"too late", &consentv1.WatchStart{Epoch: memoryEpoch, Position: 1},
			consentv1.WatchResetReason_WATCH_RESET_REASON_POSITION_GONE},
		{"in another epoch", &consentv1.WatchStart{Epoch: 1, Position: 3},
			consentv1.WatchResetReason_WATCH_RESET_REASON_EPOCH},
		{"anew", &consentv1.WatchStart{}, consentv1.WatchResetReason_WATCH_RESET_REASON_START},
	}
	r.memory.locked(func() { r.memory.forgottenUpTo = 2 })
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			w := r.watchFrom(t, tt.start)
			switch {
			case tt.reset != 0:
				if reset := w.reset(t, tt.reset); reset.GetPosition() != 3 ||
					reset.GetEpoch() != memoryEpoch {
					t.Errorf("reset = %v, want position 3 in the current epoch", reset)
				}
			case tt.start.GetPosition() < 3:
				want := []uint32{bucketOf(memoryKey{defaultTenant, "bert"})}
				if changes := w.changes(t); changes.GetPosition() != 3 ||
					!slices.Equal(decodeBuckets(t, changes), want) {
					t.Errorf("changes = %v, want position 3 with buckets %v", changes, want)
				}
			}
			w.caughtUp(t)
		})
	}
}

// TestWatchAcrossARestore checks that a connected near cache gets a reset when a backup is restored
// or a snapshot is installed.
func TestWatchAcrossARestore(t *testing.T) {
	r := newRig(t)
	w := r.watchFrom(t, &consentv1.WatchStart{})
	w.reset(t, consentv1.WatchResetReason_WATCH_RESET_REASON_START)
	w.caughtUp(t)
	r.memory.locked(func() {
		r.memory.epoch++
		r.memory.policies[defaultTenant][0].Revision.Epoch++
		r.memory.advance()
	})
	if reset := w.reset(
		t, consentv1.WatchResetReason_WATCH_RESET_REASON_EPOCH,
	); reset.GetEpoch() != memoryEpoch+1 || reset.GetPosition() != 2 {
		t.Errorf("reset after a restore = %v, want position 2 in the next epoch", reset)
	}
	r.memory.locked(func() { r.memory.forgottenUpTo = 3; r.memory.advance() })
	if reset := w.reset(
		t, consentv1.WatchResetReason_WATCH_RESET_REASON_POSITION_GONE,
	); reset.GetPosition() != 3 {
		t.Errorf("reset after a snapshot = %v, want position 3", reset)
	}
	for _, reason := range []string{"start", "epoch", "position_gone"} {
		r.wantMetric(t, `consentd_change_resets_total{reason="`+reason+`"}`, 1)
	}
	w.send(t, pingMessage(1, false))
	if pong := w.pong(t, 1); pong.GetAge() == nil || pong.GetPosition() != 3 {
		t.Errorf("pong = %v, want position 3 and an age", pong)
	}
}

// hookedChanges calls a function between reading the changes and returning them.
type hookedChanges struct {
	*memoryBackend
	then func(*backend.Changes)
}

func (w *hookedChanges) Changes(
	after consent.Revision, most int, space []backend.ChangedSubject,
) (backend.Changes, error) {
	changes, err := w.memoryBackend.Changes(after, most, space)
	w.then(&changes)
	return changes, err
}

// TestRestoreDuringChanges restores a backup while changes are being read for a near cache that
// resumed ahead of the replica. A restore renumbers tenants, so changes from the old epoch must not
// be filtered by the new numbers.
func TestRestoreDuringChanges(t *testing.T) {
	r := newRig(t, func(o *Options) {
		memory := o.Watching.(*memoryBackend)
		o.Watching = &hookedChanges{memory, func(changes *backend.Changes) {
			if len(changes.Subjects) > 0 {
				memory.locked(func() {
					memory.epoch++
					memory.policies[defaultTenant][0].Revision.Epoch++
				})
			}
		}}
	})
	w := r.watchFrom(t, &consentv1.WatchStart{
		Epoch: memoryEpoch, Position: 2, Tenants: []string{defaultTenant},
	})
	w.caughtUp(t)
	r.memory.locked(r.memory.advance)

	// The restore may overtake the write's report, which then has an unknown outcome.
	_, err := r.records.WriteEvents(background(t), &consentv1.WriteEventsRequest{
		Events: []*consentv1.Event{grant("anna", "newsletter/email")},
	})
	if err != nil && errorReason(err) != "OUTCOME_UNKNOWN" {
		t.Fatal(err)
	}

	if reset := w.reset(
		t, consentv1.WatchResetReason_WATCH_RESET_REASON_EPOCH,
	); reset.GetEpoch() != memoryEpoch+1 {
		t.Errorf("reset = %v, want epoch %d", reset, memoryEpoch+1)
	}
}

// TestPolicyIsNeverNewerThanTheRecords stores a newer policy just before each policy is sent. The
// near cache must still get the version that matches its position.
func TestPolicyIsNeverNewerThanTheRecords(t *testing.T) {
	const versions = 4
	r := newRig(t)
	document := func(number int64) string {
		return testPolicy + strings.Repeat("#", int(number)-1)
	}
	newest := int64(1)
	r.memory.failWith(func(call string) error {
		if call != "Policy" || newest == versions {
			return nil
		}
		newest++
		_, _, err := r.memory.PutPolicy(context.Background(), backend.PolicyPut{
			Tenant: defaultTenant, Document: []byte(document(newest)),
		})
		return err
	})
	w := r.watchFrom(t, &consentv1.WatchStart{})
	told := w.reset(t, consentv1.WatchResetReason_WATCH_RESET_REASON_START).GetTenants()
	w.caughtUp(t)
	for number := int64(1); ; number++ {
		if len(told) != 1 || told[0].GetPolicyVersion() != number ||
			string(told[0].GetPolicyDocument()) != document(number) {
			t.Fatalf("tenants = %v, want one tenant with policy version %d and its document",
				told, number)
		}
		if number == versions {
			return
		}
		told = w.changes(t).GetTenants()
	}
}

// TestPolicyAfterRestore checks that Watch fails with NOT_READY if a restore removed or replaced
// the policy version that it was about to send.
func TestPolicyAfterRestore(t *testing.T) {
	r := newRig(t)
	for _, gone := range []error{consent.ErrUnknownTenant, consent.ErrUnknownVersion} {
		r.memory.failWith(func(call string) error {
			if call == "Policy" {
				return gone
			}
			return nil
		})
		_, err := r.watchFrom(t, &consentv1.WatchStart{}).stream.Recv()
		wantError(t, err, codes.Unavailable, "NOT_READY")
	}
	r.memory.failWith(func(string) error { return nil })
	r.memory.locked(func() { r.memory.policies[defaultTenant][0].Revision.Epoch++ })
	_, err := r.watchFrom(t, &consentv1.WatchStart{}).stream.Recv()
	wantError(t, err, codes.Unavailable, "NOT_READY")
}

func TestResetInParts(t *testing.T) {
	r := newRig(t)
	const resetPartBytes = 256 << 10
	filler := "#" + strings.Repeat("x", resetPartBytes/2)
	for i := range 3 {
		r.memory.put(t, fmt.Sprint("brand", i), testPolicy+filler)
	}
	w := r.watchFrom(t, &consentv1.WatchStart{})
	seen, parts := map[string]bool{}, 0
	for more := true; more; parts++ {
		reset := w.reset(t, consentv1.WatchResetReason_WATCH_RESET_REASON_START)
		if reset.GetPosition() != 4 || reset.GetEpoch() != memoryEpoch {
			t.Errorf("reset part %d: position = %d, want 4 in the current epoch",
				parts, reset.GetPosition())
		}
		for _, tenant := range reset.GetTenants() {
			seen[tenant.GetName()] = true
		}
		more = reset.GetMore()
	}
	if len(seen) != 4 || parts != 2 {
		t.Errorf("got %d reset parts with tenants %v, want 2 parts with 4 tenants", parts, seen)
	}
	w.caughtUp(t)
}

// writingState performs a write at the start of each View call. It skips the server's periodic
// background calls, whose context can't be canceled.
type writingState struct {
	*memoryBackend
	write func()
}

func (s *writingState) View(ctx context.Context, c consent.Consistency) (backend.View, error) {
	if ctx.Done() != nil {
		s.write()
	}
	return s.memoryBackend.View(ctx, c)
}

// TestPongFollowsChanges checks that all changes up to a pong's position are sent before the pong.
func TestPongFollowsChanges(t *testing.T) {
	var state *writingState
	r := newRig(t, func(o *Options) {
		memory := o.Watching.(*memoryBackend)
		state = &writingState{memory, func() { memory.locked(memory.advance) }}
		o.State = state
	})
	w := r.watchFrom(t, &consentv1.WatchStart{})
	w.reset(t, consentv1.WatchResetReason_WATCH_RESET_REASON_START)
	w.caughtUp(t)
	for id := range uint64(50) {
		w.send(t, pingMessage(id, id%2 == 0))
		if changes := w.changes(t); changes.GetPosition() != id+2 {
			t.Errorf("changes after ping %d = %v, want position %d", id, changes, id+2)
		}
		if pong := w.pong(t, id); pong.GetPosition() != id+2 {
			t.Errorf("pong = %v, want position %d", pong, id+2)
		}
	}
}

// TestPongCoversAcknowledgedWrites pings during writes. After a pong, a near cache has all writes
// acknowledged before its ping.
func TestPongCoversAcknowledgedWrites(t *testing.T) {
	r := newRig(t)
	ctx, stop := context.WithCancel(t.Context())
	written := make(chan struct{})
	go func() {
		defer close(written)
		for ctx.Err() == nil {
			r.memory.locked(r.memory.advance)
		}
	}()
	w := r.watchFrom(t, &consentv1.WatchStart{})
	position := w.reset(t, consentv1.WatchResetReason_WATCH_RESET_REASON_START).GetPosition()
	for id := range uint64(50) {
		var acknowledged uint64
		r.memory.locked(func() { acknowledged = r.memory.index })
		w.send(t, pingMessage(id, id%3 == 0))
		for ponged := false; !ponged; {
			switch m := w.next(t); {
			case m.GetChanges() != nil:
				position = m.GetChanges().GetPosition()
			case m.GetPong() != nil:
				ponged = true
				if position != m.GetPong().GetPosition() || position < acknowledged {
					t.Fatalf("stream position = %d, pong position = %d, want them equal and at "+
						"least %d", position, m.GetPong().GetPosition(), acknowledged)
				}
			}
		}
	}
	stop()
	<-written
}

// unprovenState blocks fully consistent views until a value is sent on proven.
type unprovenState struct {
	*memoryBackend
	proven chan struct{}
}

func (s *unprovenState) View(ctx context.Context, c consent.Consistency) (backend.View, error) {
	if c.Full {
		select {
		case <-s.proven:
		case <-ctx.Done():
			return backend.View{}, ctx.Err()
		}
	}
	return s.memoryBackend.View(ctx, c)
}

// TestFullPings checks that fully consistent pings wait for a new freshness proof without delaying
// other messages, and that the number of pending pings is limited.
func TestFullPings(t *testing.T) {
	state := &unprovenState{proven: make(chan struct{})}
	r := newRig(t, func(o *Options) {
		state.memoryBackend = o.Watching.(*memoryBackend)
		o.State = state
	})
	w := r.watchFrom(t, &consentv1.WatchStart{})
	w.reset(t, consentv1.WatchResetReason_WATCH_RESET_REASON_START)
	w.caughtUp(t)
	w.send(t, pingMessage(1, true))
	w.send(t, pingMessage(2, false))
	w.pong(t, 2)
	r.memory.locked(r.memory.advance)
	w.changes(t)
	state.proven <- struct{}{}
	if pong := w.pong(t, 1); pong.GetAge() == nil || pong.GetAge().AsDuration() != 0 ||
		pong.GetPosition() != 2 {
		t.Errorf("pong = %v, want age 0 at position 2", pong)
	}
	const maxPings = 16
	for id := range uint64(maxPings + 1) {
		w.send(t, pingMessage(id, true))
	}
	_, err := w.stream.Recv()
	wantViolation(t, err, "ping")
}

func TestPongWithoutAProof(t *testing.T) {
	r := newRig(t)
	w := r.watchFrom(t, &consentv1.WatchStart{})
	w.reset(t, consentv1.WatchResetReason_WATCH_RESET_REASON_START)
	w.caughtUp(t)
	r.memory.failWith(func(call string) error {
		if call == "View" {
			return consent.ErrNotReady
		}
		return nil
	})
	for _, full := range []bool{false, true} {
		w.send(t, pingMessage(1, full))
		if pong := w.pong(t, 1); pong.Age != nil || pong.GetPosition() != 1 {
			t.Errorf("pong without a freshness proof = %v, want position 1 and no age", pong)
		}
	}
}

// TestPongAge checks that a pong's age runs from the freshness proof to the ping's arrival, using
// the larger of the wall and monotonic durations. The age is 0 if the proof is newer than the ping.
func TestPongAge(t *testing.T) {
	proof := time.Now()
	for _, tt := range []struct {
		name string
		came time.Time
		want time.Duration
	}{
		{name: "as usual", came: proof.Add(50 * time.Millisecond), want: 50 * time.Millisecond},
		{name: "at once", came: proof, want: 0},
		{name: "younger", came: proof.Add(-50 * time.Millisecond), want: 0},
		{name: "the machine was suspended", came: clocktest.MonotonicStoodStill(proof, time.Hour),
			want: time.Hour},
		{name: "the wall clock was set back",
			came: clocktest.MonotonicStoodStill(proof.Add(time.Second), -time.Hour),
			want: time.Second},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := newRig(t, func(o *Options) {
				o.Watching.(*memoryBackend).freshAsOf = func() time.Time { return proof }
				o.Now = func() time.Time { return tt.came }
			})
			w := r.watchFrom(t, &consentv1.WatchStart{})
			w.reset(t, consentv1.WatchResetReason_WATCH_RESET_REASON_START)
			w.caughtUp(t)
			w.send(t, pingMessage(1, false))
			if got := w.pong(t, 1).GetAge(); got == nil || got.AsDuration() != tt.want {
				t.Errorf("pong age = %v, want %s", got, tt.want)
			}
		})
	}
}

func TestWatchRefusesInvalidMessages(t *testing.T) {
	r := newRig(t)
	for field, first := range map[string]*consentv1.WatchRequest{
		"start":       pingMessage(1, false),
		"start.epoch": startMessage(&consentv1.WatchStart{Position: 3}),
		"tenant":      startMessage(&consentv1.WatchStart{Tenants: []string{"Anna@x.de"}}),
	} {
		ctx, cancel := context.WithCancel(background(t))
		stream, err := r.watch.Watch(ctx)
		if err != nil {
			t.Fatal(err)
		}
		if err := stream.Send(first); err != nil {
			t.Fatal(err)
		}
		_, err = stream.Recv()
		wantViolation(t, err, field)
		cancel()
	}
	w := r.watchFrom(t, &consentv1.WatchStart{})
	w.reset(t, consentv1.WatchResetReason_WATCH_RESET_REASON_START)
	w.caughtUp(t)
	w.send(t, startMessage(&consentv1.WatchStart{}))
	_, err := w.stream.Recv()
	wantViolation(t, err, "ping")
}

func TestWatchEndsWithTheServer(t *testing.T) {
	r := newRig(t)
	w := r.watchFrom(t, &consentv1.WatchStart{})
	w.reset(t, consentv1.WatchResetReason_WATCH_RESET_REASON_START)
	w.caughtUp(t)
	r.wantMetric(t, "consentd_change_readers", 1)
	if err := r.server.Drain(background(t)); err != nil {
		t.Fatal(err)
	}
	_, err := w.stream.Recv()
	wantError(t, err, codes.Unavailable, "NOT_READY")
	r.wantMetric(t, "consentd_change_readers", 0)
}

// wantMetric fails the test unless the server exports the series with the given value.
func (r *rig) wantMetric(t *testing.T, series string, value int) {
	t.Helper()
	if text := r.metrics(t); !strings.Contains(text, fmt.Sprintf("\n%s %d\n", series, value)) {
		t.Errorf("want %s = %d, got metrics:\n%s", series, value, text)
	}
}
