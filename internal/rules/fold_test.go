package rules

import (
	"slices"
	"strconv"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/google/go-cmp/cmp"
)

func TestConsentAfterEvents(t *testing.T) {
	bare := func(c *Consent) { c.Proven, c.NoticeVersion = false, 0 }
	tests := []struct {
		name    string
		events  []event.Event
		effects []event.Effect // expected effect of each event
		want    Consent
	}{
		{"nothing", []event.Event{globalEvent(5, event.Deliverable)},
			[]event.Effect{event.Applied}, Consent{}},
		{"given", []event.Event{granted(10)}, []event.Effect{event.Applied}, given(10)},
		{"given, unproven", []event.Event{granted(10, unproven)}, []event.Effect{event.Applied},
			given(10, bare)},
		{"given until", []event.Event{granted(10, until(90))}, []event.Effect{event.Applied},
			given(10, func(c *Consent) { c.ExpiresAt = 90 })},
		{"requested",
			[]event.Event{
				emailEvent(10, event.Requested), emailEvent(20, event.Requested),
			}, []event.Effect{event.Applied, event.Applied},
			Consent{State: StateRequested, Since: 20}},
		{"requested after the grant", []event.Event{granted(10), emailEvent(20, event.Requested)},
			[]event.Effect{event.Applied, event.Superseded}, given(10)},
		{"requested after a withdrawal", []event.Event{emailEvent(10, event.Withdrawn),
			emailEvent(20, event.Requested)}, []event.Effect{event.Applied, event.Superseded},
			Consent{State: StateWithdrawn, Since: 10}},
		{"withdrawn", []event.Event{granted(10), emailEvent(20, event.Withdrawn)},
			[]event.Effect{event.Applied, event.Applied},
			Consent{State: StateWithdrawn, Since: 20}},
		{"withdrawn at the same time", []event.Event{emailEvent(10, event.Withdrawn), granted(10)},
			[]event.Effect{event.Applied, event.Superseded},
			Consent{State: StateWithdrawn, Since: 10}},
		{"withdrawn twice at the same time",
			[]event.Event{granted(10), emailEvent(20, event.Withdrawn),
				withEvidence(emailEvent(20, event.Withdrawn), event.Evidence{Source: "hotline"})},
			[]event.Effect{event.Applied, event.Applied, event.Unchanged},
			Consent{State: StateWithdrawn, Since: 20}},
		{"withdrawn before", []event.Event{emailEvent(5, event.Withdrawn), granted(10)},
			[]event.Effect{event.Applied, event.Applied}, given(10)},
		{"a grant from before the withdrawal",
			[]event.Event{emailEvent(20, event.Withdrawn), granted(10)},
			[]event.Effect{event.Applied, event.Superseded},
			Consent{State: StateWithdrawn, Since: 20}},
		{"everything withdrawn", []event.Event{granted(10), globalEvent(20, event.Withdrawn)},
			[]event.Effect{event.Applied, event.Applied},
			Consent{State: StateWithdrawn, Since: 20}},
		{"the purpose refused", []event.Event{granted(10),
			withScope(globalEvent(20, event.Refused),
				event.Scope{Purposes: []string{"newsletter"}})},
			[]event.Effect{event.Applied, event.Applied}, Consent{State: StateRefused, Since: 20}},
		{"the channel withdrawn", []event.Event{granted(10),
			withScope(globalEvent(20, event.Withdrawn), event.Scope{Channels: []string{"email"}})},
			[]event.Effect{event.Applied, event.Applied},
			Consent{State: StateWithdrawn, Since: 20}},
		{"another channel withdrawn", []event.Event{granted(10),
			withScope(globalEvent(20, event.Withdrawn), event.Scope{Channels: []string{"phone"}})},
			[]event.Effect{event.Applied, event.Applied}, given(10)},
		{"withdrawn before refused at the same time",
			[]event.Event{emailEvent(20, event.Refused), emailEvent(20, event.Withdrawn)},
			[]event.Effect{event.Applied, event.Applied},
			Consent{State: StateWithdrawn, Since: 20}},
		{"objected", []event.Event{granted(10), emailEvent(20, event.Objected)},
			[]event.Effect{event.Applied, event.Applied}, given(10)},
		{"pre-ticked", []event.Event{granted(10, preTicked)}, []event.Effect{event.Applied},
			Consent{State: StateInvalidated, Since: 10}},
		{"pre-ticked after a grant without proof",
			[]event.Event{granted(10, unproven), granted(20, preTicked)},
			[]event.Effect{event.Applied, event.Applied},
			Consent{State: StateInvalidated, Since: 20}},
		{"pre-ticked after a proven grant", []event.Event{granted(10), granted(20, preTicked)},
			[]event.Effect{event.Applied, event.Applied}, given(10)},
		{"proven after pre-ticked", []event.Event{granted(10, preTicked), granted(20)},
			[]event.Effect{event.Applied, event.Applied}, given(20)},
		{"confirmed", []event.Event{
			granted(10), emailEvent(20, event.Confirmed), emailEvent(30, event.Confirmed),
		}, []event.Effect{event.Applied, event.Applied, event.Unchanged}, given(10, confirmed(20))},
		{"confirmed at once", []event.Event{granted(10), emailEvent(10, event.Confirmed)},
			[]event.Effect{event.Applied, event.Applied}, given(10, confirmed(10))},
		{"the confirmation arrives first",
			[]event.Event{emailEvent(20, event.Confirmed), granted(10)},
			[]event.Effect{event.Unchanged, event.Applied}, given(10, confirmed(20))},
		{"confirmed before the grant", []event.Event{emailEvent(5, event.Confirmed), granted(10)},
			[]event.Effect{event.Unchanged, event.Applied}, given(10)},
		{"a withdrawal between", []event.Event{granted(10), emailEvent(15, event.Withdrawn),
			emailEvent(20, event.Confirmed)},
			[]event.Effect{event.Applied, event.Applied, event.Superseded},
			Consent{State: StateWithdrawn, Since: 15}},
		{"a withdrawal before grant and confirmation of another",
			[]event.Event{
				granted(10), emailEvent(12, event.Confirmed), emailEvent(15, event.Withdrawn),
				granted(20),
			},
			[]event.Effect{event.Applied, event.Applied, event.Applied, event.Applied}, given(20)},
		{"evidence for the last", []event.Event{granted(10, unproven), evidence(20, 0, proof)},
			[]event.Effect{event.Applied, event.Applied}, given(10)},
		{"evidence in parts", []event.Event{granted(10, unproven),
			evidence(20, 10, event.Evidence{Method: event.MethodPaper}),
			evidence(30, 10, event.Evidence{Source: "archive",
				NoticeHash: "12345678901234567890123456789012"})},
			[]event.Effect{event.Applied, event.Applied, event.Applied}, given(10,
				func(c *Consent) { c.NoticeVersion = 0 })},
		{"evidence changes no known notice", []event.Event{granted(10),
			evidence(20, 10, event.Evidence{NoticeVersion: 9})},
			[]event.Effect{event.Applied, event.Unchanged}, given(10)},
		{"evidence for another grant", []event.Event{granted(10, unproven), evidence(20, 9, proof)},
			[]event.Effect{event.Applied, event.Superseded}, given(10, bare)},
		{"evidence for nothing", []event.Event{evidence(20, 9, proof)},
			[]event.Effect{event.Unchanged}, Consent{}},
		{"evidence after a withdrawal",
			[]event.Event{granted(5, unproven), emailEvent(10, event.Withdrawn),
				evidence(20, 5, proof)},
			[]event.Effect{event.Applied, event.Applied, event.Superseded},
			Consent{State: StateWithdrawn, Since: 10}},
		{"used", []event.Event{granted(10), emailEvent(40, event.Used), emailEvent(30, event.Used)},
			[]event.Effect{event.Applied, event.Applied, event.Superseded},
			given(10, func(c *Consent) { c.LastUsedAt = 40 })},
		{"the same again", []event.Event{granted(10), granted(10)},
			[]event.Effect{event.Applied, event.Unchanged}, given(10)},
		{"a weaker one at the same time", []event.Event{granted(10), granted(10, unproven)},
			[]event.Effect{event.Applied, event.Unchanged}, given(10)},
		{"a stronger one at the same time", []event.Event{granted(10, unproven), granted(10)},
			[]event.Effect{event.Applied, event.Applied}, given(10)},
		{"one until March at the same time", []event.Event{granted(10), granted(10, until(90))},
			[]event.Effect{event.Applied, event.Applied},
			given(10, func(c *Consent) { c.ExpiresAt = 90 })},
		{"one until March at the same time, written first",
			[]event.Event{granted(10, until(90)), granted(10, anotherForm, explicit)},
			[]event.Effect{event.Applied, event.Applied},
			given(10, func(c *Consent) { c.ExpiresAt, c.Explicit = 90, true })},
		{"one until later at the same time", []event.Event{granted(10, until(50)),
			granted(10, until(90))}, []event.Effect{event.Applied, event.Unchanged},
			given(10, func(c *Consent) { c.ExpiresAt = 50 })},
		{"one until earlier at the same time",
			[]event.Event{granted(10, until(90)), granted(10, until(50))},
			[]event.Effect{event.Applied, event.Applied},
			given(10, func(c *Consent) { c.ExpiresAt = 50 })},
		{"erased", []event.Event{granted(10), globalEvent(20, event.Erased)},
			[]event.Effect{event.Applied, event.Applied}, Consent{}},
		{"a grant from before the erasure",
			[]event.Event{globalEvent(20, event.Erased), granted(10)},
			[]event.Effect{event.Applied, event.Superseded}, Consent{}},
		{"a withdrawal from before the erasure",
			[]event.Event{globalEvent(20, event.Erased), emailEvent(10, event.Withdrawn)},
			[]event.Effect{event.Applied, event.Applied},
			Consent{State: StateWithdrawn, Since: 10}},
		{"an erasure that comes late", []event.Event{granted(10), granted(30, unproven),
			globalEvent(20, event.Erased)},
			[]event.Effect{event.Applied, event.Applied, event.Applied}, given(30, bare)},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			l := testLedger{c: foldContext(t)}
			for i, e := range tt.events {
				if err := event.Validate(e); err != nil {
					t.Fatal(err)
				}
				if got := l.write(e); got != tt.effects[i] {
					t.Errorf("write(%v at %d) effect = %d, want %d",
						e.Kind, e.OccurredAt, got, tt.effects[i])
				}
			}
			got := l.record.Consent(boundPermission(l.c.Names, email))
			if diff := cmp.Diff(tt.want, got); diff != "" {
				t.Errorf("Consent() mismatch (-want +got):\n%s", diff)
			}
		})
	}
}

func TestMarks(t *testing.T) {
	c := foldContext(t)
	marketing := func(e event.Event) event.Event {
		e.Objection = event.ObjectionMarketing
		return e
	}
	processing := func(e event.Event) event.Event {
		e.Objection = event.ObjectionProcessing
		return e
	}
	p := boundPermission(c.Names, email)
	tests := []struct {
		name   string
		events []event.Event
		want   map[MarkKind]consent.Time
	}{
		{"unclear", []event.Event{globalEvent(10, event.Objected)},
			map[MarkKind]consent.Time{MarkObjectedMarketing: 10, MarkObjectedProcessing: 10}},
		{"to marketing", []event.Event{marketing(globalEvent(10, event.Objected))},
			map[MarkKind]consent.Time{MarkObjectedMarketing: 10}},
		{"to processing", []event.Event{processing(emailEvent(10, event.Objected))},
			map[MarkKind]consent.Time{MarkObjectedProcessing: 10}},
		{"lifted", []event.Event{
			globalEvent(10, event.Objected), processing(globalEvent(20, event.ObjectionLifted)),
		},
			map[MarkKind]consent.Time{MarkObjectedMarketing: 10, MarkObjectedProcessing: 10,
				MarkLiftedProcessing: 20}},
		{"the latest of all that cover", []event.Event{globalEvent(10, event.Withdrawn),
			withScope(globalEvent(30, event.Withdrawn), event.Scope{Channels: []string{"email"}}),
			withScope(globalEvent(20, event.Withdrawn),
				event.Scope{Purposes: []string{"newsletter"}})},
			map[MarkKind]consent.Time{MarkWithdrawn: 30}},
		{"a scope is a union", []event.Event{withScope(globalEvent(10, event.Withdrawn),
			event.Scope{Permissions: []string{phone}, Channels: []string{"email"}})},
			map[MarkKind]consent.Time{MarkWithdrawn: 10}},
		{"bounces", []event.Event{withScope(globalEvent(10, event.Undeliverable),
			event.Scope{Channels: []string{"email"}}), globalEvent(20, event.Deliverable)},
			map[MarkKind]consent.Time{MarkUndeliverable: 10, MarkDeliverable: 20}},
		{"grounds", []event.Event{emailEvent(10, event.GroundsRecorded)},
			map[MarkKind]consent.Time{MarkGrounds: 10}},
		{"erasure keeps a no and what lifted it",
			[]event.Event{globalEvent(10, event.Objected), globalEvent(12, event.ObjectionLifted),
				emailEvent(15, event.GroundsRecorded), emailEvent(16, event.Undeliverable),
				globalEvent(20, event.Erased)},
			map[MarkKind]consent.Time{MarkObjectedMarketing: 10, MarkObjectedProcessing: 10,
				MarkLiftedMarketing: 12, MarkLiftedProcessing: 12, MarkUndeliverable: 16}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			r := FoldHistory(tt.events, c)
			for kind := range markKinds {
				if got := r.Mark(kind, p); got != tt.want[kind] {
					t.Errorf("Mark(%d) = %d, want %d", kind, got, tt.want[kind])
				}
			}
		})
	}
}

func TestSubjectWideEvents(t *testing.T) {
	type times struct{ erased, suppressed, restricted consent.Time }
	tests := []struct {
		name   string
		events []event.Event
		want   times
	}{
		{"suppressed", []event.Event{globalEvent(10, event.Suppressed)}, times{suppressed: 10}},
		{"taken off the list",
			[]event.Event{globalEvent(10, event.Suppressed), globalEvent(20, event.Unsuppressed)},
			times{}},
		{"at the same time",
			[]event.Event{globalEvent(10, event.Suppressed), globalEvent(10, event.Unsuppressed)},
			times{suppressed: 10}},
		{"taken off before",
			[]event.Event{globalEvent(20, event.Suppressed), globalEvent(10, event.Unsuppressed)},
			times{suppressed: 20}},
		{"an erasure suppresses", []event.Event{globalEvent(10, event.Erased)},
			times{erased: 10, suppressed: 10}},
		{"taken off before the erasure", []event.Event{globalEvent(10, event.Erased),
			globalEvent(5, event.Unsuppressed)}, times{erased: 10, suppressed: 10}},
		{"taken off at the same time as the erasure",
			[]event.Event{globalEvent(10, event.Erased), globalEvent(10, event.Unsuppressed)},
			times{erased: 10, suppressed: 10}},
		{"taken off after it",
			[]event.Event{globalEvent(10, event.Erased), globalEvent(15, event.Unsuppressed)},
			times{erased: 10}},
		{"suppressed after it",
			[]event.Event{globalEvent(10, event.Erased), globalEvent(15, event.Suppressed)},
			times{erased: 10, suppressed: 15}},
		{"restricted", []event.Event{globalEvent(10, event.Restricted)}, times{restricted: 10}},
		{"unrestricted",
			[]event.Event{globalEvent(10, event.Restricted), globalEvent(20, event.Unrestricted)},
			times{}},
		{"a restriction outlives the erasure",
			[]event.Event{globalEvent(10, event.Restricted), globalEvent(20, event.Erased)},
			times{20, 20, 10}},
		{"one that was lifted doesn't come back",
			[]event.Event{globalEvent(10, event.Restricted), globalEvent(12, event.Unrestricted),
				globalEvent(20, event.Erased)}, times{20, 20, 0}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			l := testLedger{c: foldContext(t)}
			for _, e := range tt.events {
				l.write(e)
			}
			got := times{l.record.ErasedAt(), l.record.SuppressedAt(), l.record.RestrictedAt()}
			if got != tt.want {
				t.Errorf("{ErasedAt, SuppressedAt, RestrictedAt} = %v, want %v", got, tt.want)
			}
		})
	}
}

// TestAnswersAtTheSameTime checks that false wins when an attribute is set to both true and false
// at the same timestamp, in either order.
func TestAnswersAtTheSameTime(t *testing.T) {
	c := foldContext(t)
	yes, no := true, false
	says := func(answer *bool) event.Event {
		e := globalEvent(10, event.AttributesSet)
		e.Attributes = event.Attributes{ContractActive: answer}
		return e
	}
	for _, history := range [][]event.Event{{says(&yes), says(&no)}, {says(&no), says(&yes)}} {
		if FoldHistory(history, c).ContractActive() {
			t.Error("ContractActive() after conflicting values at the same timestamp = true, " +
				"want false")
		}
	}
}

// TestFullRecord checks that a record at its size limit fails closed.
func TestFullRecord(t *testing.T) {
	names := make([]string, maxScopedWords+10)
	for i := range names {
		names[i] = "p" + strconv.Itoa(i)
	}
	c := FoldContext{Names: namesOf(t, append([]string{email, phone}, names...), nil, nil)}
	r := FoldHistory([]event.Event{granted(1)}, c)
	fill := func(names []string) {
		for batch := range slices.Chunk(names, namesPerScope) {
			used := withScope(emailEvent(r.Newest()+1, event.Used), event.Scope{Permissions: batch})
			r, _ = Fold(r, used, c)
		}
	}
	const left = grantWords + 1
	most := maxScopedWords - left - len(r)
	if fill(names[:most]); len(r) != maxScopedWords-left {
		t.Fatalf("len(record) = %d words, want %d less than maxScopedWords", len(r), left)
	}
	ownTerms := withScope(granted(10_000, startingAt(10_000), until(20_000)),
		event.Scope{Permissions: []string{phone}})
	if next, effect := Fold(r, ownTerms, c); effect != event.Superseded ||
		!next.EqualForDecisions(r) {
		t.Errorf("Fold(grant whose terms don't fit) = effect %d, %d words, want Superseded and an "+
			"unchanged record", effect, len(next))
	}
	if fill(names[most:]); len(r) > maxScopedWords {
		t.Fatalf("len(record) = %d words, want at most %d", len(r), maxScopedWords)
	}
	_, effect := Fold(r, withScope(granted(10_000), event.Scope{Permissions: []string{phone}}), c)
	if effect != event.Superseded {
		t.Errorf("Fold(full record, grant) effect = %d, want Superseded", effect)
	}
	limited, effect := Fold(r, granted(10_000, until(20_000)), c)
	if got := limited.Consent(boundPermission(c.Names, email)); effect != event.Applied ||
		got.State != StateWithdrawn || limited.Validate() != nil {
		t.Errorf("Fold(full record, grant with an expiry) = effect %d, consent %+v, want Applied "+
			"and a valid record with StateWithdrawn", effect, got)
	}
	proof := emailEvent(10_000, event.EvidenceAdded)
	proof.Evidence = event.Evidence{NoticeVersion: 9, Method: event.MethodWebForm, Source: "shop",
		Reference: "form"}
	proven, effect := Fold(r, withScope(proof, event.Scope{Permissions: []string{email}}), c)
	p := boundPermission(c.Names, email)
	if effect != event.Superseded || proven.Consent(p) != r.Consent(p) {
		t.Errorf("Fold(full record, evidence) effect = %d, want Superseded and an unchanged "+
			"consent, since the latest grant may have been dropped", effect)
	}
	linked, _ := Fold(r, globalEvent(10_000, event.Linked), c)
	if linked.LinkedAt() != 10_000 || linked.Validate() != nil {
		t.Errorf("Fold(full record, Linked): LinkedAt() = %d, Validate() = %v, want 10000, nil",
			linked.LinkedAt(), linked.Validate())
	}
	r, effect = Fold(r, withScope(emailEvent(10_001, event.Withdrawn),
		event.Scope{Permissions: []string{phone}}), c)
	if effect != event.Applied ||
		r.Consent(boundPermission(c.Names, phone)).State != StateWithdrawn {
		t.Errorf("Fold(full record, withdrawal) effect = %d, want Applied and StateWithdrawn",
			effect)
	}
	if err := r.Validate(); err != nil {
		t.Error(err)
	}
}

func TestFoldUninternedNames(t *testing.T) {
	c := foldContext(t)
	r := FoldHistory([]event.Event{granted(10)}, c)
	unnumbered := event.Scope{Permissions: []string{"unheard/of"}}
	for _, kind := range []event.Kind{
		event.Granted, event.Used, event.ObjectionLifted, event.GroundsRecorded,
	} {
		_, effect := Fold(r, withScope(emailEvent(20, kind), unnumbered), c)
		if effect != event.Superseded {
			t.Errorf("Fold(%v for a name without an ID) effect = %d, want Superseded", kind, effect)
		}
	}
	r, _ = Fold(r, withScope(emailEvent(20, event.Withdrawn), unnumbered), c)
	if got := r.Consent(boundPermission(c.Names, email)).State; got != StateWithdrawn {
		t.Errorf("Consent().State after a withdrawal for a name without an ID = %d, want "+
			"StateWithdrawn", got)
	}
}

func TestFoldAllocatesOnlyTheRecord(t *testing.T) {
	c := foldContext(t)
	r := FoldHistory([]event.Event{
		granted(10), granted(12, unprovenUnder(2)), granted(14, unprovenUnder(1)),
		withScope(granted(10), event.Scope{Permissions: foldPermissions[1:]}),
		globalEvent(20, event.Objected),
	}, c)
	for _, e := range []event.Event{
		granted(30, until(90)), granted(30, unprovenUnder(0), until(90), startingAt(40)),
		emailEvent(30, event.Confirmed), evidence(30, 0, proof), emailEvent(30, event.Used),
		emailEvent(30, event.Requested), globalEvent(30, event.Withdrawn),
		globalEvent(30, event.Objected), globalEvent(30, event.Erased),
		globalEvent(30, event.Suppressed), globalEvent(30, event.Unsuppressed),
		{Kind: event.AttributesSet, OccurredAt: 30, Attributes: event.Attributes{
			Relationship: event.RelationshipCustomer}},
	} {
		if n := testing.AllocsPerRun(100, func() { Fold(r, e, c) }); n > 1 {
			t.Errorf("Fold(%v) allocated %v times, want at most 1", e.Kind, n)
		}
	}
}

func BenchmarkFold(b *testing.B) {
	c := foldContext(b)
	r := FoldHistory([]event.Event{
		withScope(granted(10), event.Scope{Permissions: foldPermissions}),
	}, c)
	e := emailEvent(20, event.Used)
	b.ReportAllocs()
	for b.Loop() {
		Fold(r, e, c)
	}
}

// TestUndatedGrants imports a list of consents without timestamps on day 10.
func TestUndatedGrants(t *testing.T) {
	checkUndated(t, func(e *event.Event) { e.Undated = true })
}

// TestGrantsFromConsentStrings checks that consents dated with the day of a consent string, as
// release 0.2.0 stores them, are treated as undated.
func TestGrantsFromConsentStrings(t *testing.T) {
	checkUndated(t, func(e *event.Event) {
		e.Evidence.Method, e.Evidence.Source = event.MethodBanner, "tcf/300"
		e.OccurredAt -= e.OccurredAt % genDay
	})
}

func checkUndated(t *testing.T, undated func(*event.Event)) {
	t.Helper()
	const name = "newsletter/email"
	suppressed := event.Event{Kind: event.Suppressed, OccurredAt: onDay(2)}
	erased := event.Event{Kind: event.Erased, OccurredAt: onDay(2)}
	tests := []struct {
		name    string
		history []event.Event
		want    consent.Reason
	}{
		{"nothing else is known", nil, consent.ReasonConsent},
		{"withdrawn before", []event.Event{eventOn(event.Withdrawn, 2, name)},
			consent.ReasonWithdrawn},
		{"withdrawn after", []event.Event{eventOn(event.Withdrawn, 12, name)},
			consent.ReasonWithdrawn},
		{"refused before", []event.Event{eventOn(event.Refused, 2)}, consent.ReasonRefused},
		{"void before", []event.Event{eventOn(event.Invalidated, 2, name)},
			consent.ReasonInvalidated},
		{"objected before", []event.Event{objectionOn(2, event.ObjectionMarketing, name)},
			consent.ReasonObjectedMarketing},
		{"objected before, and lifted",
			[]event.Event{objectionOn(2, event.ObjectionMarketing, name),
				liftOn(3)}, consent.ReasonConsent},
		{"suppressed before", []event.Event{suppressed}, consent.ReasonSuppressed},
		{"erased before", []event.Event{erased}, consent.ReasonErased},
		{"withdrawn before, and a consent with its own time",
			[]event.Event{eventOn(event.Withdrawn, 2, name), grantOn(5, name)},
			consent.ReasonConsent},
	}
	w := newFixture(t, "purposes: {newsletter: {direct_marketing: true, bases: [consent], "+
		"channels: {email: {}}}}")
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			grant := grantOn(10, name, undated)
			for arrival, events := range map[string][]event.Event{
				"the list last":  append(append([]event.Event{}, tt.history...), grant),
				"the list first": append([]event.Event{grant}, tt.history...),
			} {
				l := testLedger{c: w.c}
				for _, e := range events {
					l.write(e)
				}
				if d := Decide(w.permission(t, name), l.record,
					Question{}, onDay(30)); d.Reason != tt.want {
					t.Errorf("%s: Decide().Reason = %v, want %v", arrival, d.Reason, tt.want)
				}
			}
		})
	}
}

// TestUndatedListsRenewNothing checks that reimporting an undated opt-out doesn't override a
// consent given since the first import.
func TestUndatedListsRenewNothing(t *testing.T) {
	const name = "newsletter/email"
	w := newFixture(t, "purposes: {newsletter: {direct_marketing: true, bases: [consent], "+
		"channels: {email: {}}}}")
	no := eventOn(event.Withdrawn, 2, name)
	no.Undated = true
	again := no
	again.OccurredAt = onDay(20)
	l := testLedger{c: w.c}
	if effect := l.write(no); effect != event.Applied {
		t.Errorf("write(undated withdrawal) effect = %d, want Applied", effect)
	}
	l.write(grantOn(10, name))
	if effect := l.write(again); effect != event.Unchanged {
		t.Errorf("write(reimported withdrawal) effect = %d, want Unchanged", effect)
	}
	if d := Decide(w.permission(t, name), l.record, Question{}, onDay(30)); !d.Allowed {
		t.Errorf("Decide() after reimporting an old withdrawal = DENY %v, want ALLOW", d.Reason)
	}
}

// TestUndatedFacts imports a customer list each month, with changes to one subject.
func TestUndatedFacts(t *testing.T) {
	const name = "newsletter/email"
	yes, no := true, false
	w := newFixture(t, "purposes: {newsletter: {direct_marketing: true, bases: [consent], "+
		"channels: {email: {}}}}")
	l := testLedger{c: w.c}
	month := func(n int, a event.Attributes) {
		l.write(event.Event{
			Kind: event.AttributesSet, OccurredAt: onDay(30 * n), Undated: true, Attributes: a,
		})
	}
	month(1, event.Attributes{AddressFromSale: &yes, GuardianAuthorised: &yes, Business: &no})
	month(2, event.Attributes{AddressFromSale: &yes, GuardianAuthorised: &yes, Business: &yes})
	month(3, event.Attributes{AddressFromSale: &yes, GuardianAuthorised: &yes, Business: &no})
	r := l.record
	if got := consent.Time(r.fact(factLastSale, 0)); got != onDay(30)-3 { // see saleDayBits
		t.Errorf("last sale time = %v, want %v (from the first import)", got, onDay(30)-3)
	}
	if got := r.authorised(w.permission(t, name).ID); got != onDay(30) {
		t.Errorf("authorised() = %v, want %v (the time of the first import)", got, onDay(30))
	}
	if r.business() {
		t.Error("business() after the third import = true, want false")
	}
	l.write(event.Event{Kind: event.AttributesSet, OccurredAt: onDay(100),
		Attributes: event.Attributes{GuardianAuthorised: &no}})
	month(4, event.Attributes{GuardianAuthorised: &yes})
	l.write(event.Event{Kind: event.AttributesSet, OccurredAt: onDay(101),
		Scope:      event.Scope{Permissions: []string{name}},
		Attributes: event.Attributes{GuardianAuthorised: &no}})
	l.write(event.Event{Kind: event.AttributesSet, OccurredAt: onDay(102),
		Scope: event.Scope{Permissions: []string{name}}, Undated: true,
		Attributes: event.Attributes{GuardianAuthorised: &yes}})
	if names := l.record.Expand(l.c.Names).Authorised; len(names) > 0 {
		t.Errorf("Expand().Authorised after a guardian's refusal = %q, want none", names)
	}
	if r = l.record; r.guardianAuthorised() ||
		r.authorised(w.permission(t, name).ID) > notAuthorised {
		t.Error("an undated import overrode the guardian's refusal, want the refusal to stay " +
			"in effect")
	}
}
