package rules

import (
	"maps"
	"slices"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

// TestNoOperationAllowsAgain checks that replays, links, country changes, cleared attributes and
// erasures never turn a DENY into an ALLOW. Only new information, a deliberate correction, reaching
// a date or a new policy may do that.
func TestNoOperationAllowsAgain(t *testing.T) { testrapid.Check(t, checkOpening) }

func FuzzNoOperationAllowsAgain(f *testing.F) { f.Fuzz(rapid.MakeFuzz(checkOpening)) }

// openPerson models a person with several ids. Checks use the first id and any ids linked to it.
type openPerson struct {
	ids    [3]testLedger
	linked [3]bool
	sent   [3][]event.Event // includes erased events
	now    consent.Time     // later than every event
	dated  *openPerson      // state if the last operation had been dated; nil if the same
}

// isNamed reports whether a check includes the id with index i.
func (o *openPerson) isNamed(i int) bool { return i == 0 || o.linked[i] }

func (o *openPerson) clone() *openPerson {
	c := *o
	c.dated = nil
	for i := range c.ids {
		c.ids[i].history = slices.Clone(c.ids[i].history)
		c.ids[i].erased = maps.Clone(c.ids[i].erased)
		c.ids[i].forgotten = maps.Clone(c.ids[i].forgotten)
	}
	return &c
}

// drawPerson generates a history for each of a person's ids. The first id uses the scenario's
// history.
func drawPerson(t *rapid.T, s scenario) *openPerson {
	o := &openPerson{now: onDay(26)}
	for i := range o.ids {
		o.ids[i].c = genContext
		history := s.history
		if i > 0 {
			history = drawScenarioHistory(t, s.p)
			o.linked[i] = rapid.Bool().Draw(t, "linked")
		}
		for _, e := range history {
			o.ids[i].write(e)
		}
		o.sent[i] = history
	}
	return o
}

func (o *openPerson) record() Record {
	r, tenant := o.ids[0].record, genTenant(true)
	for i, linked := range o.linked {
		if linked {
			r = r.WithDenialsOf(o.ids[i].record, tenant)
		}
	}
	return r
}

// TestLimitsApplyToOtherIDs checks that recording a restrictive event under a linked id never
// allows more than recording it under the id being checked.
func TestLimitsApplyToOtherIDs(t *testing.T) { testrapid.Check(t, checkElsewhere) }

func FuzzLimitsApplyToOtherIDs(f *testing.F) { f.Fuzz(rapid.MakeFuzz(checkElsewhere)) }

func checkElsewhere(t *rapid.T) {
	for range historiesPerCheck {
		s := drawScenario(t)
		s.q.Signal = Signal{}
		here := drawPerson(t, s)
		here.linked[1] = true
		other, country := here.ids[1].record, "DE"
		e := event.Event{Kind: event.AttributesSet, OccurredAt: here.now}
		switch rapid.IntRange(0, 3).Draw(t, "limit") {
		case 0:
			if other.guardianAuthorised() || slices.ContainsFunc(other.facts(), isAuthorisation) {
				continue // the authorisation would be merged with the birth date
			}
			if here.ids[0].record.residences() == nil && here.record().residences() != nil {
				continue // with no country, the default age applies only to this id's birth date
			}
			e.Attributes = born(2010, 3, 10)
		case 1:
			if other.residences() != nil { // may reveal an earlier country of residence
				continue
			}
			e.Attributes.Country = &country
		case 2:
			if other.subjectTime(contractEnded) != 0 || slices.ContainsFunc(here.ids[:],
				func(l testLedger) bool { return l.record.ContractActive() }) {
				continue // the contract already ended, or is active under another id
			}
			e.Attributes.ContractActive = new(bool)
		default:
			e = drawDenial(t, s)
			if e.OccurredAt = here.now; e.Kind == event.Erased || !e.CountsForLinked() {
				continue
			}
		}
		there := here.clone()
		here.ids[0].write(e)
		there.ids[1].write(e)
		now := here.now + consent.Time(rapid.Int64Range(1, 15).Draw(t, "days later"))*genDay
		was, is := Decide(s.p, here.record(), s.q, now), Decide(s.p, there.record(), s.q, now)
		// A stricter country may rule out the basis whose denial stopped the evaluation.
		isDuty := e.Attributes.Country != nil && !policy.IsSubjectToOptOut(is.Basis)
		if !was.Allowed && is.Allowed && !isDuty {
			t.Fatalf("Decide() with %+v under a linked id = %+v, want DENY as under the same id "+
				"(%+v)\nsame id: %v\nlinked id: %v", e, is, was, here.record(), there.record())
		}
	}
}

// openings lists the operations under test. Each returns the events that it applied, or nil if it
// isn't applicable.
var openings = map[string]func(*rapid.T, scenario, *openPerson) any{
	"link": func(t *rapid.T, s scenario, o *openPerson) any {
		i := rapid.IntRange(1, 2).Draw(t, "with")
		// The person's consents stay valid if the other id has an active contract that began before
		// the first contract ended.
		if began := o.ids[i].record.subjectTime(contractBegan); s.p.EndsWithContract &&
			o.ids[i].record.ContractActive() && began < o.record().subjectTime(endedElsewhere) {
			return nil
		}
		o.linked[i] = true
		return o.ids[i].history
	},
	"replay": func(t *rapid.T, s scenario, o *openPerson) any {
		i, under := rapid.IntRange(0, 2).Draw(t, "of"), rapid.IntRange(0, 2).Draw(t, "under")
		l := &o.ids[under]
		events := o.ids[i].history
		if i != under {
			events = o.sent[i]
		}
		if len(events) == 0 || i != under && (!o.isNamed(i) || !o.isNamed(under)) {
			return nil
		}
		e := rapid.SampledFrom(events).Draw(t, "replayed")
		isUnnamed := e.Kind == event.Granted && e.Evidence.Reference == "" // new to other ids
		if !canBeKnown(e, l.record) || i != under && isUnnamed {
			return nil
		}
		first := e
		if proofFlags(&e.Evidence) == grantProof { // another system sends different evidence
			e.Evidence.Method = rapid.SampledFrom([]event.Method{
				event.MethodWebForm, event.MethodApp, event.MethodPaper,
			}).Draw(t, "method")
			e.Evidence.Source = rapid.SampledFrom([]string{"shop", "crm"}).Draw(t, "source")
			e.Evidence.NoticeVersion = rapid.Uint32Range(0, 6).Draw(t, "notice again")
			e.Terms.ValidFrom, e.Terms.ExpiresAt = 0, 0
		}
		if i != under { // the replay is treated as having the form's original dates
			o.dated = o.clone()
			for _, known := range events {
				if known.ID() == first.ID() || IsReplayOf(&first, &known) {
					known.Evidence.Method, known.Evidence.Source = e.Evidence.Method, e.Evidence.Source
					o.dated.ids[under].write(known)
				}
			}
		}
		e.Stamped, e.OccurredAt = true, o.now
		l.write(e)
		return e
	},
	"move": func(t *rapid.T, s scenario, o *openPerson) any {
		if !slices.Equal(s.p.Bases, []consent.Basis{consent.BasisConsent}) {
			return nil // another country may allow another basis
		}
		l := &o.ids[rapid.IntRange(0, 2).Draw(t, "under")]
		if l.record.residences() == nil {
			return nil // the first recorded country also applies to earlier consents
		}
		country := rapid.SampledFrom([]string{"AT", "DE", "FR", ""}).Draw(t, "to")
		e := event.Event{
			Kind: event.AttributesSet, OccurredAt: o.now,
			Attributes: event.Attributes{Country: &country},
		}
		l.write(e)
		return e
	},
	"clear": func(t *rapid.T, s scenario, o *openPerson) any {
		none := ""
		e := event.Event{Kind: event.AttributesSet, OccurredAt: o.now,
			Attributes: event.Attributes{Country: &none, BirthDate: &event.Date{}}}
		o.ids[rapid.IntRange(0, 2).Draw(t, "under")].write(e)
		return e
	},
	"erase": func(t *rapid.T, s scenario, o *openPerson) any {
		e := event.Event{Kind: event.Erased, OccurredAt: o.now}
		under := rapid.IntRange(0, 2).Draw(t, "under")
		born := o.ids[under].record.BirthDate()
		for _, other := range o.ids {
			if date := other.record.BirthDate(); date != born && date != (event.Date{}) &&
				born != (event.Date{}) {
				return nil // the other id's birth date would apply after the erasure
			}
		}
		o.ids[under].write(e)
		return e
	},
}

func checkOpening(t *rapid.T) {
	for range historiesPerCheck {
		s := drawScenario(t)
		s.q.Signal = Signal{}
		before := drawPerson(t, s)
		for range 3 {
			after := before.clone()
			name := rapid.SampledFrom(slices.Sorted(maps.Keys(openings))).Draw(t, "operation")
			did := openings[name](t, s, after)
			after.now += genDay
			now := after.now + consent.Time(rapid.Int64Range(0, 15).Draw(t, "days later"))*genDay
			was, is := Decide(s.p, before.record(), s.q, now), Decide(s.p, after.record(), s.q, now)
			if after.dated != nil && !was.Allowed {
				was = Decide(s.p, after.dated.record(), s.q, now)
			}
			own := s
			own.history = after.ids[0].history
			isEvicted := after.dated != nil && mayComeFromEvictedGrant(own, is)
			if did != nil && !was.Allowed && is.Allowed && !isEvicted {
				t.Fatalf("operation %s(%+v) changed the decision from %+v to %+v, want "+
					"DENY\nbefore: %v\nafter: %v",
					name, did, was, is, before.record(), after.record())
			}
			before = after
		}
	}
}
