package rules

import (
	"slices"
	"sync"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testrapid"
	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"
)

// drawEvent draws a valid event.
func drawEvent(t *rapid.T, at consent.Time) event.Event {
	kind := rapid.IntRange(int(event.Granted), int(event.Erased)).Draw(t, "kind")
	e := event.Event{Kind: event.Kind(kind), OccurredAt: at}
	if rapid.IntRange(0, 2).Draw(t, "grant more often") == 0 {
		e.Kind = rapid.SampledFrom([]event.Kind{
			event.Granted, event.Confirmed, event.EvidenceAdded,
		}).Draw(t, "kind")
	}
	switch {
	case needsPermissions(e.Kind):
		e.Scope.Permissions = drawNames(t, 1, foldPermissions)
	case !coversWholePerson(e.Kind):
		e.Scope.Permissions = drawNames(t, 0, foldPermissions)
		e.Scope.Purposes = drawNames(t, 0, foldPurposes)
		e.Scope.Channels = drawNames(t, 0, foldChannels)
	}
	switch e.Kind {
	case event.Granted:
		e.Evidence, e.Terms = drawEvidence(t), drawTerms(t, at)
		if rapid.IntRange(0, 9).Draw(t, "void") == 0 {
			e.Evidence.Method = event.MethodPreTicked
		}
	case event.Used:
		if rapid.Bool().Draw(t, "dormant") {
			e.Dormant = e.Scope.Permissions[:1]
		}
	case event.Confirmed:
		e.Evidence.Method = rapid.SampledFrom([]event.Method{
			event.MethodUnknown, event.MethodEmail,
		}).Draw(t, "method")
	case event.EvidenceAdded:
		e.Evidence = drawEvidence(t)
		e.Evidence.Source = "audit"
		if rapid.Bool().Draw(t, "names its grant") {
			e.GrantAt = consent.Time(rapid.Int64Range(1, int64(at)).Draw(t, "grant at"))
		}
	case event.Objected, event.ObjectionLifted:
		e.Objection = event.ObjectionKind(rapid.IntRange(0, 2).Draw(t, "objection"))
	case event.AttributesSet:
		e.Attributes = drawAttributes(t)
	}
	return e
}

// needsPermissions reports whether the scope of an event kind must list permissions.
func needsPermissions(kind event.Kind) bool {
	return slices.Contains([]event.Kind{
		event.Granted, event.Requested, event.Confirmed, event.EvidenceAdded, event.Used,
	}, kind)
}

// coversWholePerson reports whether the scope of an event kind must be empty.
func coversWholePerson(kind event.Kind) bool {
	return slices.Contains([]event.Kind{
		event.Suppressed, event.Unsuppressed, event.Restricted, event.Unrestricted,
		event.AttributesSet, event.Erased, event.Retracted, event.Linked, event.Unlinked,
	}, kind)
}

// sampleEvents returns a fixed list of events: an empty one of each kind, and some generated ones.
var sampleEvents = sync.OnceValue(func() (events []event.Event) {
	for kind := event.Granted; kind <= event.Unlinked; kind++ {
		events = append(events, event.Event{Kind: kind})
	}

	generated := rapid.Custom(func(t *rapid.T) event.Event { return drawEvent(t, genStart) })
	for seed := range 50 {
		events = append(events, generated.Example(seed))
	}
	return events
})

func drawNames(t *rapid.T, least int, names []string) []string {
	drawn := rapid.SliceOfNDistinct(rapid.SampledFrom(names), least,
		max(least, 2), rapid.ID[string]).Draw(t, "names")
	if len(drawn) == 0 {
		return nil
	}
	return drawn
}

func drawEvidence(t *rapid.T) event.Evidence {
	return event.Evidence{
		NoticeVersion: rapid.SampledFrom([]uint32{0, 1, 2, 3, 2024050101}).Draw(t, "notice"),
		Method: rapid.SampledFrom([]event.Method{event.MethodUnknown, event.MethodWebForm}).
			Draw(t, "method"),
		Source:    rapid.SampledFrom([]string{"", "checkout"}).Draw(t, "source"),
		Reference: rapid.SampledFrom([]string{"", "forms/8812"}).Draw(t, "reference"),
	}
}

func drawTerms(t *rapid.T, at consent.Time) event.Terms {
	terms := event.Terms{
		Explicit:             rapid.Bool().Draw(t, "explicit"),
		OverridesRestriction: rapid.Bool().Draw(t, "overrides"),
	}
	if rapid.IntRange(0, 3).Draw(t, "terms") == 0 {
		terms.ExpiresAt = at + consent.Time(rapid.Int64Range(1, 50).Draw(t, "expires"))
	}
	if rapid.IntRange(0, 9).Draw(t, "starts") == 0 {
		terms.ValidFrom = at
	}
	return terms
}

func drawAttributes(t *rapid.T) event.Attributes {
	answer := func(label string) *bool {
		return rapid.Ptr(rapid.Bool(), true).Draw(t, label)
	}
	return event.Attributes{
		BirthDate: rapid.Ptr(rapid.SampledFrom([]event.Date{
			{}, dateOf(1960, 2, 29), dateOf(1965, 12, 31),
		}), true).Draw(t, "birth date"),
		Country: rapid.Ptr(rapid.SampledFrom([]string{"", "DE", "AT", "ZZ"}), true).
			Draw(t, "country"),
		Relationship:       event.Relationship(rapid.IntRange(0, 3).Draw(t, "relationship")),
		GuardianAuthorised: answer("guardian"),
		AddressFromSale:    answer("sale"),
		OptOutNoticeGiven:  answer("opt-out"),
		ContractActive:     answer("contract"),
		Business:           rapid.Ptr(rapid.Bool(), false).Draw(t, "business"),
	}
}

// drawHistory generates events with distinct timestamps, in chronological order.
func drawHistory(t *rapid.T) []event.Event {
	n := rapid.IntRange(1, 25).Draw(t, "events")
	events, at := make([]event.Event, n), consent.Time(0)
	for i := range events {
		at += consent.Time(rapid.Int64Range(1, 20).Draw(t, "gap"))
		events[i] = drawEvent(t, at)
	}
	return events
}

// TestArrivalOrderNeverMatters checks property 8: for events with distinct timestamps, the folded
// record doesn't depend on arrival order. The only exception is that an erasure removes a
// guardian's authorisation, so an older refusal that arrives afterwards takes effect.
func TestArrivalOrderNeverMatters(t *testing.T) {
	c := foldContext(t)
	testrapid.Check(t, func(t *rapid.T) {
		events := drawHistory(t)
		want := FoldHistory(events, c)
		if err := want.Validate(); err != nil {
			t.Fatal(err)
		}
		l := testLedger{c: c}
		for _, e := range rapid.Permutation(events).Draw(t, "arrival") {
			before := slices.Clone(l.record)
			effect := l.write(e)
			changed := !before.EqualForDecisions(l.record)
			grantedAgain := effect == event.Superseded && isGrantedLater(&e, l.record, c.Names)
			if changed != (effect == event.Applied) && !grantedAgain {
				t.Fatalf("write(%v at %d) = effect %d, record changed = %v, want Applied if and "+
					"only if it changed", e.Kind, e.OccurredAt, effect, changed)
			}
			if err := l.record.Validate(); err != nil {
				t.Fatal(err)
			}
		}
		if len(l.forgotten) > 0 {
			want = FoldHistory(l.remembered(events), c)
			want.setHeader(l.record.Newest(), want.Index(), want.Tenant())
		}
		if !l.record.EqualFacts(want) || l.record.Newest() != want.Newest() {
			t.Fatalf("record mismatch after out-of-order writes (-want +got):\n%s",
				cmp.Diff(want.Expand(c.Names), l.record.Expand(c.Names)))
		}
		if again := FoldHistory(l.history, l.c); !again.EqualFacts(want) {
			t.Fatalf("FoldHistory(retained events) mismatch (-want +got):\n%s",
				cmp.Diff(want.Expand(c.Names), again.Expand(c.Names)))
		}
	})
}

func TestFoldInOrderMatchesFoldHistory(t *testing.T) {
	c := foldContext(t)
	testrapid.Check(t, func(t *rapid.T) {
		events := drawHistory(t)
		var r Record
		for i, e := range events {
			if DependsOnHistory(&e, r) {
				r, _, _ = FoldLate(r, events[:i], e, c)
				continue
			}
			before := slices.Clone(r)
			next, _ := Fold(r, e, c)
			if !slices.Equal(before, r) {
				t.Fatalf("Fold(%v) modified its input record, want it unchanged", e.Kind)
			}
			r = next
		}
		want := FoldHistory(rapid.Permutation(events).Draw(t, "order"), c)
		if !r.EqualFacts(want) || r.Newest() != want.Newest() {
			t.Fatalf("record mismatch (-FoldHistory +Fold):\n%s",
				cmp.Diff(want.Expand(c.Names), r.Expand(c.Names)))
		}
	})
}

// TestReplaysChangeNothing checks that writes are idempotent, regardless of their original effect.
// Erased guardian authorisations are excluded: they are stored again if a later refusal exists,
// although no decision changes.
func TestReplaysChangeNothing(t *testing.T) {
	c := foldContext(t)
	testrapid.Check(t, func(t *rapid.T) {
		events := drawHistory(t)
		l := testLedger{c: c}
		for _, e := range events {
			l.write(e)
		}
		record, history := slices.Clone(l.record), len(l.history)
		for _, e := range rapid.Permutation(l.remembered(events)).Draw(t, "again") {
			if effect := l.write(e); effect == event.Applied {
				t.Fatalf("write(replay of %v at %d) = Applied, want no effect",
					e.Kind, e.OccurredAt)
			}
		}
		if !slices.Equal(record, l.record) || len(l.history) != history {
			t.Fatal("replaying events changed the record or the history, want both unchanged")
		}
	})
}

// TestTiesDeny writes events with equal timestamps. The record must still match the result of
// FoldHistory, and a blocking event must win over a grant with the same timestamp.
func TestTiesDeny(t *testing.T) {
	c := foldContext(t)
	testrapid.Check(t, func(t *rapid.T) {
		l := testLedger{c: c}
		for range rapid.IntRange(1, 20).Draw(t, "events") {
			l.write(drawEvent(t, consent.Time(rapid.Int64Range(1, 4).Draw(t, "at"))))
			if again := FoldHistory(l.history, l.c); !again.EqualFacts(l.record) {
				t.Fatalf("FoldHistory(%+v) mismatch (-want +got):\n%s",
					l.history, cmp.Diff(l.record.Expand(c.Names), again.Expand(c.Names)))
			}
		}
		for i := range l.record.grantCount() {
			g := l.record.grant(i)
			purpose, channel := c.Names.Parts(g.permission)
			if denied := l.record.refusedAt(g.permission, purpose, channel); denied >= g.at {
				t.Fatalf("record has a grant at time %d despite an opt-out at time %d, want the "+
					"grant removed", g.at, denied)
			}
		}
	})
}

// isGrantedLater reports whether e is a withdrawal or refusal and r holds a later consent within
// its scope.
func isGrantedLater(e *event.Event, r Record, n *event.Names) bool {
	return (e.Kind == event.Withdrawn || e.Kind == event.Refused) && len(r.LaterConsents(*e, n)) > 0
}

func TestDrawnEventsAreValid(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		if err := event.Validate(drawEvent(t, consent.Time(rapid.Int64Range(1, 1000).
			Draw(t, "at")))); err != nil {
			t.Error(err)
		}
	})
}

func TestDrawnEventsSurviveEncoding(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		e := drawEvent(t, consent.Time(rapid.Int64().Draw(t, "at")&int64(event.MaxTime)|1))
		id := e.ID()

		e.SaleDayAssumed = rapid.Bool().Draw(t, "sale day assumed")
		e.Verbatim = rapid.Bool().Draw(t, "verbatim")
		e.Timed = rapid.Bool().Draw(t, "timed")
		e.Prompt = rapid.Bool().Draw(t, "prompt")
		e.Anew = rapid.Bool().Draw(t, "anew")
		e.Replaces = consent.Time(rapid.Int64Range(0, int64(event.MaxTime)).Draw(t, "replaces"))
		e.Live = rapid.Bool().Draw(t, "live")
		e.MovedBy = consent.Time(rapid.Int64Range(0, int64(event.MaxClockSkew)).Draw(t, "moved by"))
		if e.ID() != id {
			t.Error("ID() changed after setting the event's ingestion metadata, want it unchanged")
		}

		got, err := event.DecodeEvent(event.AppendEvent(nil, e))
		if diff := cmp.Diff(e, got); diff != "" || err != nil {
			t.Errorf("DecodeEvent() error = %v, want nil; round trip diff (-want +got):\n%s",
				err, diff)
		}
	})
}

// FuzzFoldEvent checks that any valid event folds into a valid record.
func FuzzFoldEvent(f *testing.F) {
	for _, e := range sampleEvents() {
		f.Add(event.AppendEvent(nil, e))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		e, err := event.DecodeEvent(data)
		if err != nil || event.Validate(e) != nil {
			return
		}

		names, err := (*event.Names)(nil).AddScope(e.Scope)
		if err != nil {
			t.Fatal(err)
		}
		e = e.Clamped(event.MaxTime)
		c := FoldContext{Names: names, Index: 1}
		r, _ := Fold(nil, e, c)
		if err := r.Validate(); err != nil {
			t.Fatalf("Fold(%+v).Validate() = %v, want nil", e, err)
		}
		if again := FoldHistory([]event.Event{e}, c); !slices.Equal(r, again) {
			t.Fatalf("Fold(%+v) = %x, want %x (from FoldHistory)", e, []uint64(r), []uint64(again))
		}
	})
}
