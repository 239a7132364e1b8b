package rules

import (
	"fmt"
	"slices"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/version"
)

// fixture holds a bound policy and the context for folding events.
type fixture struct {
	policy *policy.Policy
	c      FoldContext
}

func parsed(tb testing.TB, document string) *policy.Policy {
	tb.Helper()
	p, err := ParsePolicy([]byte(document))
	if err != nil {
		tb.Fatal(err)
	}
	return p
}

func newFixture(tb testing.TB, document string) fixture {
	tb.Helper()
	bound, names, err := parsed(tb, document).Bind(7, nil)
	if err != nil {
		tb.Fatal(err)
	}
	c := FoldContext{Tenant: 1, Names: names, Index: 9, Rules: version.NewestRules}
	return fixture{bound, c}
}

func (f fixture) permission(tb testing.TB, name string) *policy.Permission {
	tb.Helper()
	p := f.policy.Permission(name)
	if p == nil {
		tb.Fatalf("the policy doesn't declare %s", name)
	}
	return p
}

// onDay returns the time n days after genStart.
func onDay(n int) consent.Time { return genStart + consent.Time(n)*genDay }

func eventOn(kind event.Kind, n int, permissions ...string) event.Event {
	return event.Event{
		Kind: kind, OccurredAt: onDay(n), Scope: event.Scope{Permissions: permissions},
	}
}

// grantOn returns a grant with proof.
func grantOn(n int, permission string, change ...func(*event.Event)) event.Event {
	e := eventOn(event.Granted, n, permission)
	e.Evidence = proofOf(e.OccurredAt)
	for _, c := range change {
		c(&e)
	}
	return e
}

func noProof(e *event.Event) { e.Evidence = event.Evidence{NoticeVersion: 3} }

func overriding(e *event.Event) { e.Terms.OverridesRestriction = true }

func attributesOn(n int, a event.Attributes) event.Event {
	return event.Event{Kind: event.AttributesSet, OccurredAt: onDay(n), Attributes: a}
}

// soldOn returns an event, dated on the reported day, that records a sale on the given day.
func soldOn(day, reported int) event.Event {
	at := onDay(day).Std()
	return attributesOn(reported, event.Attributes{
		LastSale: new(dateOf(uint16(at.Year()), uint8(at.Month()), uint8(at.Day()))),
	})
}

func dateOf(year uint16, month, day uint8) event.Date {
	return event.Date{Year: year, Month: month, Day: day}
}

func born(year uint16, month, dayOfMonth uint8) event.Attributes {
	return event.Attributes{BirthDate: new(dateOf(year, month, dayOfMonth))}
}

func objectionOn(n int, kind event.ObjectionKind, permissions ...string) event.Event {
	e := eventOn(event.Objected, n, permissions...)
	e.Objection = kind
	return e
}

// liftOn returns an event that lifts objections of both kinds.
func liftOn(n int) event.Event {
	return event.Event{Kind: event.ObjectionLifted, OccurredAt: onDay(n)}
}

var (
	isTrue   = true
	customer = event.Attributes{Relationship: event.RelationshipCustomer, AddressFromSale: &isTrue,
		OptOutNoticeGiven: &isTrue}
	contract = event.Attributes{ContractActive: &isTrue}
	similar  = Question{SimilarGoods: true}
	business = Question{SubjectType: consent.Business}
)

var proof = event.Evidence{NoticeVersion: 3, Method: event.MethodWebForm, Source: "checkout",
	Reference: "forms/8812"}

// proofOf returns evidence with a form reference that is unique to t.
func proofOf(t consent.Time) event.Evidence {
	e := proof
	e.Reference = fmt.Sprint("forms/", int64(t))
	return e
}

// namesPerScope is the most names that each list of a valid scope may have.
const namesPerScope = 64

const email, phone = "newsletter/email", "newsletter/phone"

// emailEvent returns an event scoped to newsletter/email.
func emailEvent(t consent.Time, kind event.Kind) event.Event {
	return event.Event{Kind: kind, OccurredAt: t, Scope: event.Scope{Permissions: []string{email}}}
}

// globalEvent returns an event that applies to all permissions.
func globalEvent(t consent.Time, kind event.Kind) event.Event {
	return event.Event{Kind: kind, OccurredAt: t}
}

func granted(t consent.Time, change ...func(*event.Event)) event.Event {
	e := emailEvent(t, event.Granted)
	e.Evidence = proofOf(t)
	for _, f := range change {
		f(&e)
	}
	return e
}

func unproven(e *event.Event) { e.Evidence = event.Evidence{} }

func anotherForm(e *event.Event) { e.Evidence.Reference = "forms/2" }

func preTicked(e *event.Event) { e.Evidence.Method = event.MethodPreTicked }

func explicit(e *event.Event) { e.Terms.Explicit = true }

func until(t consent.Time) func(*event.Event) {
	return func(e *event.Event) { e.Terms.ExpiresAt = t }
}

func startingAt(t consent.Time) func(*event.Event) {
	return func(e *event.Event) { e.Terms.ValidFrom = t }
}

func withScope(e event.Event, s event.Scope) event.Event {
	e.Scope = s
	return e
}

func withEvidence(e event.Event, v event.Evidence) event.Event {
	e.Evidence = v
	return e
}

func evidence(t, grantAt consent.Time, v event.Evidence) event.Event {
	e := emailEvent(t, event.EvidenceAdded)
	e.Evidence, e.GrantAt = v, grantAt
	return e
}

func given(t consent.Time, change ...func(*Consent)) Consent {
	c := Consent{State: StateGiven, Since: t, NoticeVersion: 3, Proven: true}
	for _, f := range change {
		f(&c)
	}
	return c
}

func confirmed(t consent.Time) func(*Consent) { return func(c *Consent) { c.ConfirmedAt = t } }

var (
	foldPermissions = []string{"newsletter/email", "newsletter/phone", "ads/email", "crm_storage"}
	foldPurposes    = []string{"newsletter", "ads", "crm_storage"}
	foldChannels    = []string{"email", "phone"}
)

// foldContext returns a context with the names that generated events use.
func foldContext(tb testing.TB) FoldContext {
	tb.Helper()
	return FoldContext{Tenant: 7, Names: namesOf(tb, foldPermissions, foldPurposes, foldChannels),
		Index: 100, Rules: version.NewestRules}
}

func namesOf(tb testing.TB, permissions, purposes, channels []string) *event.Names {
	tb.Helper()
	scope := event.Scope{Permissions: permissions, Purposes: purposes, Channels: channels}
	names, err := (*event.Names)(nil).AddScope(scope)
	if err != nil {
		tb.Fatal(err)
	}
	return names
}

// boundPermission returns a permission that has no requirements and is bound to its name IDs in n.
func boundPermission(n *event.Names, name string) *policy.Permission {
	p := &policy.Permission{Name: name, ID: n.ID(event.PermissionName, name)}
	p.PurposeID, p.ChannelID = n.Parts(p.ID)
	return p
}

// testLedger applies events in arrival order, like the store.
type testLedger struct {
	record  Record
	history []event.Event
	c       FoldContext
	erased  map[LookupKey]consent.Time // mirrors the store's erased evidence
	// forgotten holds the times of erased attribute events that contained a guardian's answer.
	forgotten         map[consent.Time]bool
	erasedSubmissions []ErasedSubmission
}

// erase retains the evidence keys of an event that an erasure removes.
func (l *testLedger) erase(e *event.Event) {
	if l.erased == nil {
		l.erased, l.forgotten = map[LookupKey]consent.Time{}, map[consent.Time]bool{}
	}
	if e.Attributes.GuardianAuthorised != nil {
		l.forgotten[e.OccurredAt] = true
	}

	keys := Traces(e, Removal{IsErasure: true})
	for _, form := range e.ReplayableParts() {
		keys = append(keys, evidenceKey(&form))
		if hash := SubmissionHash(&form); hash != 0 {
			l.erasedSubmissions = append(l.erasedSubmissions,
				ErasedSubmission{hash, form.OccurredAt})
		}
	}
	for _, key := range keys {
		if at, found := l.erased[key]; !found || e.OccurredAt < at {
			l.erased[key] = e.OccurredAt
		}
	}
}

func (l *testLedger) storedTime(key LookupKey) consent.Time { return l.erased[key.normalized()] }

// remembered returns a copy of events without the guardian authorisations that an erasure removed.
func (l *testLedger) remembered(events []event.Event) []event.Event {
	return slices.DeleteFunc(slices.Clone(events),
		func(e event.Event) bool { return l.forgotten[e.OccurredAt] })
}

func (l *testLedger) write(e event.Event) event.Effect {
	l.c.StoredTime = l.storedTime
	l.c.ErasedSubmissions = func() []ErasedSubmission { return l.erasedSubmissions }
	formsBefore := len(l.erasedSubmissions)
	var effect event.Effect
	keep := true
	if !DependsOnHistory(&e, l.record) {
		l.record, effect = Fold(l.record, e, l.c)
	} else {
		l.record, effect, keep = FoldLate(l.record, l.history, e, l.c)
	}
	if keep {
		l.history = append(l.history, e)
	} else if e.OccurredAt <= l.record.ErasedAt() {
		l.erase(&e)
	}

	erased := l.record.ErasedAt()
	changesErasure := e.Kind == event.Erased || e.Kind == event.Retracted ||
		e.Kind == event.AttributesSet && e.OccurredAt <= erased
	if keep && erased != 0 && changesErasure {
		kept := l.history[:0:0]
		for i, fate := range ErasureEffects(l.history,
			event.Event{Kind: event.Erased, OccurredAt: erased}, nil) {
			switch {
			case fate.Folded:
				kept = append(kept, l.history[i])
			case fate.Answer != nil:
				kept = append(kept, *fate.Answer)
			default:
				l.erase(&l.history[i])
			}
		}
		l.history = kept
	}
	if len(l.erasedSubmissions) != formsBefore {
		l.record = FoldHistory(l.history, l.c)
	}
	return effect
}
