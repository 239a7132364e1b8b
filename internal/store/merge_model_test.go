package store

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testrapid"
	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"
)

// forkedSubjects is the number of ids in a fork. Few ids make the histories interact.
const forkedSubjects = 3

// fork is a cluster and the source of a merge, which share a clock and the start of their logs.
type fork struct {
	cluster, source *feeder
	writes          []forkedWrite
}

// forkedWrite is a write that one side of a fork, or both, have received.
type forkedWrite struct {
	stamp               consent.Time
	events              []KeyedEvent
	inCluster, inSource bool
	target              int // for a retraction, the index of the retracted write
}

func newFork(t *testing.T, rt *rapid.T) *fork {
	t.Helper()
	f := &fork{cluster: newFeederFor(t, rt), source: newFeederFor(t, rt)}
	f.cluster.putRestored(0)
	f.source.putRestored(0)
	return f
}

// write sends a write to its sides, at the fork's next timestamp.
func (f *fork) write(w forkedWrite) {
	w.stamp = max(f.cluster.stamp, f.source.stamp)
	if w.inCluster {
		w.applyTo(f.cluster)
	}
	if w.inSource {
		w.applyTo(f.source)
	}

	f.writes = append(f.writes, w)
	f.cluster.stamp, f.source.stamp = w.stamp+second, w.stamp+second
}

func (w *forkedWrite) applyTo(f *feeder) {
	f.stamp = w.stamp
	f.apply(Command{Write: &WriteCommand{
		Tenant: testTenant, RequestID: f.id(), Events: slices.Clone(w.events),
	}})
}

// grow adds common writes, and then writes that only one side receives.
func (f *fork) grow(rt *rapid.T, draw func(*rapid.T, *forkedWrite)) {
	common := rapid.IntRange(0, 8).Draw(rt, "common writes")
	for i := range common + rapid.IntRange(1, 14).Draw(rt, "separate writes") {
		w := forkedWrite{inCluster: true, inSource: true}
		if i >= common {
			w.inSource = rapid.Bool().Draw(rt, "to the source")
			w.inCluster = !w.inSource
		}
		draw(rt, &w)
		f.write(w)
	}
}

func drawForkedKey(rt *rapid.T) Key {
	return nthKey(rapid.Uint64Range(1, forkedSubjects).Draw(rt, "subject"))
}

// drawRetraction makes w retract an event that all of its sides have, and that accept selects. It
// returns false if there is none.
func (f *fork) drawRetraction(rt *rapid.T, w *forkedWrite, accept func(*event.Event) bool) bool {
	side := f.cluster
	if w.inSource {
		side = f.source
	}
	key := drawForkedKey(rt)
	events := history(side.tb, side.store, key)
	events = slices.DeleteFunc(events, func(e backend.RecordedEvent) bool {
		return !accept(&e.Event) || e.RetainedUntil != 0
	})
	if len(events) == 0 {
		return false
	}

	of := rapid.SampledFrom(events).Draw(rt, "retracted event")
	w.target = slices.IndexFunc(f.writes, func(w forkedWrite) bool {
		return w.stamp+second == of.Stamp
	})
	w.events = []KeyedEvent{{key, event.Event{
		Kind: event.Retracted, Retraction: event.Retraction{Of: of.Event.ID()},
	}}}
	return true
}

// drawModeled draws one of the writes that the model knows. Every consent has its own proof.
func (f *fork) drawModeled(rt *rapid.T, w *forkedWrite) {
	key := drawForkedKey(rt)
	permission := rapid.SampledFrom([]string{"news/email", "catalogue/post"}).Draw(rt, "permission")
	kind := rapid.SampledFrom([]event.Kind{
		event.Granted, event.Granted, event.Granted, event.Withdrawn, event.Withdrawn,
		event.Objected, event.ObjectionLifted, event.Suppressed, event.Unsuppressed,
		event.Erased, event.AttributesSet, event.Linked, event.Retracted,
	}).Draw(rt, "kind")

	e := eventAt(kind, 0, permission)
	switch kind {
	case event.Granted:
		e = granted(0, "news/email")
		e.Evidence.Reference = fmt.Sprint("form-", len(f.writes))
		if rapid.Bool().Draw(rt, "an end date") {
			e.Terms.ExpiresAt = firstStamp + rapid.SampledFrom([]consent.Time{30 * second, hour}).
				Draw(rt, "end")
		}
	case event.Suppressed, event.Unsuppressed, event.Erased:
		e.Scope = event.Scope{}
	case event.AttributesSet:
		year := rapid.SampledFrom([]uint16{1980, 2020}).Draw(rt, "born")
		e = event.Event{Kind: kind}
		e.Attributes.BirthDate = &event.Date{Year: year, Month: 1, Day: 1}
	case event.Linked:
		w.events = linkEvents(0, nthKey(1), nthKey(2))
		return
	case event.Retracted:
		isAnswer := func(e *event.Event) bool {
			return e.Kind == event.Granted || e.Kind == event.Withdrawn
		}
		if f.drawRetraction(rt, w, isAnswer) {
			return
		}
		e.Kind = event.Refused
	default:
	}
	w.events = []KeyedEvent{{key, e}}
}

// isMerged is the model: it reports whether the merged state must reflect the write at index i.
func (f *fork) isMerged(i int) bool {
	w := f.writes[i]
	if w.inCluster {
		return true
	}

	isRetracted := slices.ContainsFunc(f.writes, func(other forkedWrite) bool {
		return other.events[0].Event.Kind == event.Retracted && other.target == i
	})
	switch e := w.events[0].Event; e.Kind {
	case event.ObjectionLifted, event.Unsuppressed:
		return false
	case event.Retracted:
		return f.writes[w.target].events[0].Event.Kind == event.Granted
	case event.Granted:
		return e.Terms.ExpiresAt != 0 && !isRetracted && !f.isErasedInSource(i)
	case event.AttributesSet:
		return !f.isErasedInSource(i)
	default:
		return !isRetracted
	}
}

// isErasedInSource reports whether the source has erased the subject of a write after it.
func (f *fork) isErasedInSource(i int) bool {
	key := f.writes[i].events[0].Key
	return slices.ContainsFunc(f.writes[i:], func(w forkedWrite) bool {
		return w.inSource && w.events[0].Key == key && w.events[0].Event.Kind == event.Erased
	})
}

// openStream returns a feeder whose store has the state of a snapshot stream.
func openStream(t *testing.T, rt *rapid.T, stream []byte) *feeder {
	t.Helper()
	f := newFeederFor(t, rt)
	if err := f.store.Restore(bytes.NewReader(stream)); err != nil {
		rt.Fatal(err)
	}
	return f
}

// forkedHistories returns the events of each id of a fork.
func (f *feeder) forkedHistories() map[Key][]event.Event {
	histories := map[Key][]event.Event{}
	for n := range uint64(forkedSubjects) {
		for _, recorded := range history(f.tb, f.store, nthKey(n+1)) {
			histories[nthKey(n+1)] = append(histories[nthKey(n+1)], recorded.Event)
		}
	}
	return histories
}

// TestMergerAgainstModel compares a Merger's result with a store that has received the cluster's
// writes and the source's restrictions as ordinary writes, in their original order.
func TestMergerAgainstModel(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	testrapid.Check(t, func(rt *rapid.T) {
		f := newFork(t, rt)
		f.grow(rt, f.drawModeled)

		stream, _ := mergeStreams(t, snapshotOf(t, f.cluster.store), snapshotOf(t, f.source.store))
		now := f.cluster.stamp + minute
		got := openStream(t, rt, stream).answers(forkedSubjects, now)
		if diff := cmp.Diff(f.model(t, rt).answers(forkedSubjects, now), got); diff != "" {
			rt.Fatalf("allowed permissions (-model +merged):\n%s", diff)
		}
	})
}

// model returns a single store that has received the writes that a merge must reflect.
func (f *fork) model(t *testing.T, rt *rapid.T) *feeder {
	t.Helper()
	model := newFeederFor(t, rt)
	model.putRestored(0)
	for i := range f.writes {
		if f.isMerged(i) {
			f.writes[i].applyTo(model)
		}
	}
	return model
}

// drawTimedAnswer lets seconds or minutes pass, and draws a link, or an answer with its own time.
// An opt-out may come from a slow clock. Every consent has an end date, so that a merge adds it.
func (f *fork) drawTimedAnswer(rt *rapid.T, w *forkedWrite) {
	pauses := []consent.Time{0, 20 * second, 2 * minute, 6 * minute}
	f.cluster.stamp += rapid.SampledFrom(pauses).Draw(rt, "pause")
	sentAt := f.cluster.stamp + second/2

	permissions := rapid.SampledFrom([][]string{
		{"news/email"}, {"stock/email"}, {"news/email", "stock/email"},
	}).Draw(rt, "permissions")
	kind := rapid.SampledFrom([]event.Kind{
		event.Granted, event.Granted, event.Withdrawn, event.Refused, event.Linked,
	}).Draw(rt, "kind")

	e := granted(sentAt, permissions...)
	switch kind {
	case event.Linked:
		w.events = linkEvents(0, nthKey(1), nthKey(rapid.Uint64Range(2, 3).Draw(rt, "alias")))
		return
	case event.Granted:
		e.Terms.ExpiresAt = firstStamp + 24*hour
	default:
		lag := rapid.SampledFrom([]consent.Time{0, minute, 4 * minute}).Draw(rt, "clock lag")
		e = eventAt(kind, sentAt-lag, permissions...)
	}

	// Two opt-outs that are moved to the same consent would otherwise be equal, and their side
	// would store only the first.
	e.Evidence.Reference = fmt.Sprint("form-", len(f.writes))
	w.events = []KeyedEvent{{drawForkedKey(rt), e}}
}

// TestMergeKeepsOrderOfAnswers covers answers that are so close that their order of arrival
// matters. The cluster must agree with the model after a merge, after further writes, and after a
// second merge.
func TestMergeKeepsOrderOfAnswers(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	testrapid.Check(t, func(rt *rapid.T) {
		f := newFork(t, rt)
		f.write(forkedWrite{
			inCluster: true, inSource: true, events: linkEvents(0, nthKey(1), nthKey(2)),
		})
		f.grow(rt, f.drawTimedAnswer)
		source := snapshotOf(t, f.source.store)

		compare := func(when string) {
			now := f.cluster.stamp + minute
			want := f.model(t, rt).answers(forkedSubjects, now)
			if diff := cmp.Diff(want, f.cluster.answers(forkedSubjects, now)); diff != "" {
				for _, w := range f.writes {
					rt.Logf("cluster=%t source=%t:", w.inCluster, w.inSource)
					logWrite(rt, w.stamp+second, &WriteCommand{Events: w.events})
				}
				rt.Fatalf("allowed permissions %s (-model +merged):\n%s", when, diff)
			}
		}

		f.cluster.merge(source)
		compare("after the merge")

		for range rapid.IntRange(0, 3).Draw(rt, "later writes") {
			w := forkedWrite{inCluster: true}
			f.drawTimedAnswer(rt, &w)
			f.write(w)
		}
		compare("after further writes")

		if report := f.cluster.merge(source); report.Added != 0 {
			rt.Fatalf("second merge added %d events, want 0", report.Added)
		}
		compare("after the second merge")
	})
}

// readFault fails one of the reads of a merge, whether from a stream or from a file.
type readFault struct{ readsLeft atomic.Int64 }

// next returns an error for the read that fails.
func (f *readFault) next() error {
	if f.readsLeft.Add(-1) == 0 {
		return errorfs.ErrInjected
	}
	return nil
}

// faultyStream is a stream that stays broken after a failed read, as a connection does.
type faultyStream struct {
	from  io.Reader
	fault *readFault
	err   error
}

func (s *faultyStream) Read(p []byte) (int, error) {
	if s.err == nil {
		s.err = s.fault.next()
	}
	if s.err != nil {
		return 0, s.err
	}
	return s.from.Read(p[:min(len(p), 512)])
}

// mergeWithFault merges two streams while the n-th read fails, or none if n is 0. It also returns
// the number of reads.
func mergeWithFault(
	ctx context.Context, cluster, source []byte, n int64,
) (merged []byte, reads int64, err error) {
	fault := &readFault{}
	fault.readsLeft.Store(n)
	fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind != errorfs.OpFileRead && op.Kind != errorfs.OpFileReadAt {
			return nil
		}
		return fault.next()
	}))
	open := func(stream []byte) io.Reader {
		return &faultyStream{from: bytes.NewReader(stream), fault: fault}
	}

	merged, _, err = tryMerge(ctx, fs, open(cluster), open(source))
	return merged, n - fault.readsLeft.Load(), err
}

// TestMergeWithFailedRead fails one read of either side. Only a Merger's result reaches the
// cluster, so there must be none, unless it is complete. Pebble retries some reads, and needs no
// result from others.
func TestMergeWithFailedRead(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	testrapid.Check(t, func(rt *rapid.T) {
		f := newFork(t, rt)
		f.grow(rt, f.drawModeled)
		cluster, source := snapshotOf(t, f.cluster.store), snapshotOf(t, f.source.store)
		want, reads, err := mergeWithFault(t.Context(), cluster, source, 0)
		if err != nil {
			rt.Fatal(err)
		}

		// Rapid prefers small numbers, which would rarely get beyond unpacking the source.
		n := reads - int64(mix(rapid.Uint64().Draw(rt, "failing read"))%uint64(reads))
		got, _, err := mergeWithFault(t.Context(), cluster, source, n)
		if err == nil && !bytes.Equal(got, want) {
			rt.Fatalf("merge whose read %d of %d fails has another result, want an error", n, reads)
		}
	})
}

// drawAny draws a write of any kind, including replays. It retracts no erasure, because a merge
// then rightly brings the erased restrictions back.
func (f *fork) drawAny(rt *rapid.T, w *forkedWrite) {
	isRetractable := func(e *event.Event) bool { return e.Kind != event.Erased }

	switch what := rapid.IntRange(0, 9).Draw(rt, "what"); {
	case what == 0:
		w.events = linkEvents(0, nthKey(1), nthKey(rapid.Uint64Range(2, 3).Draw(rt, "alias")))
	case what == 1 && f.drawRetraction(rt, w, isRetractable):
	default:
		// A guardian's answer is sent alone. An erasure keeps it but strips its other attributes,
		// and a merge would count the unstripped event as new.
		e := drawAnyFact(rt)
		if answer := e.Attributes.GuardianAuthorised; answer != nil {
			e.Attributes = event.Attributes{GuardianAuthorised: answer}
		}
		w.events = []KeyedEvent{{drawForkedKey(rt), e}}
	}
}

// TestMergeOfOwnBackupChangesNothing merges an older backup, which has nothing to add.
func TestMergeOfOwnBackupChangesNothing(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	testrapid.Check(t, func(rt *rapid.T) {
		f := newFork(t, rt)
		f.grow(rt, func(rt *rapid.T, w *forkedWrite) {
			w.inSource = w.inCluster && w.inSource
			w.inCluster = true
			f.drawAny(rt, w)
		})

		now := f.cluster.stamp + minute
		histories, answers := f.cluster.forkedHistories(), f.cluster.answers(forkedSubjects, now)
		report := f.cluster.merge(snapshotOf(t, f.source.store))
		if diff := cmp.Diff(answers, f.cluster.answers(forkedSubjects, now)); diff != "" {
			rt.Fatalf("allowed permissions (-before +after):\n%s", diff)
		}
		if diff := cmp.Diff(histories, f.cluster.forkedHistories()); diff != "" {
			rt.Fatalf("histories (-before +after):\n%s", diff)
		}
		if report.Added != 0 || report.MissingConsents != 0 {
			rt.Fatalf("report = %+v, want no added event and no missing consent", report)
		}
	})
}

// TestMergeIsIdempotent checks that the restore of a Merger's result installs exactly that result,
// and that a second merge changes nothing.
func TestMergeIsIdempotent(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	testrapid.Check(t, func(rt *rapid.T) {
		f := newFork(t, rt)
		f.grow(rt, f.drawAny)
		source := snapshotOf(t, f.source.store)
		stream, _ := mergeStreams(t, snapshotOf(t, f.cluster.store), source)
		want := openStream(t, rt, stream)
		now := f.cluster.stamp + minute

		for _, merge := range []string{"first", "second"} {
			report := f.cluster.merge(source)
			answers := f.cluster.answers(forkedSubjects, now)
			if diff := cmp.Diff(want.answers(forkedSubjects, now), answers); diff != "" {
				rt.Fatalf("allowed permissions after the %s merge (-want +got):\n%s", merge, diff)
			}
			if diff := cmp.Diff(want.forkedHistories(), f.cluster.forkedHistories()); diff != "" {
				rt.Fatalf("histories after the %s merge (-want +got):\n%s", merge, diff)
			}
			if merge == "second" && report.Added != 0 {
				rt.Fatalf("second merge added %d events, want 0", report.Added)
			}
		}
	})
}
