package rules

import (
	"fmt"
	"slices"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// TestUsedForms checks that using a one-time consent under one id also consumes the same form under
// the person's other ids.
func TestUsedForms(t *testing.T) {
	form := func(day int, reference string) event.Event {
		e := grantOn(day, email)
		e.Evidence.Reference = reference
		return e
	}
	sent := func(day int, reference string) event.Event {
		e := form(day, reference)
		e.Stamped = true
		return e
	}
	use := func(day int, reference string) event.Event {
		e := eventOn(event.Used, day, email)
		e.Evidence.Reference = reference
		return e
	}
	confirmed := eventOn(event.Confirmed, 2, email)
	evicted := []event.Event{form(1, "form-1"), use(2, "")}
	for i := range maxGrants {
		evicted = append(evicted, form(3+i, fmt.Sprint("later-", i)))
	}
	tests := []struct {
		name        string
		there, here []event.Event
		want        consent.Reason
	}{
		{"a replay", []event.Event{form(1, "form-1"), use(2, "")},
			[]event.Event{sent(10, "form-1")}, consent.ReasonExpired},
		{"a replay that was there before the use",
			[]event.Event{form(1, "form-1"), use(12, "form-1")}, []event.Event{sent(10, "form-1")},
			consent.ReasonExpired},
		{"a confirmed replay", []event.Event{form(1, "form-1"), confirmed, use(3, "")},
			[]event.Event{sent(1, "form-1"), confirmed}, consent.ReasonExpired},
		{"the replay was used", []event.Event{sent(10, "form-1"), use(12, "")},
			[]event.Event{form(1, "form-1")}, consent.ReasonExpired},
		{"one request for both ids", []event.Event{sent(1, "form-1"), use(2, "")},
			[]event.Event{sent(1, "form-1")}, consent.ReasonExpired},
		{"one date under both ids", []event.Event{form(1, "form-1"), use(2, "")},
			[]event.Event{form(1, "form-1")}, consent.ReasonExpired},
		{"a replay of a dropped form", evicted, []event.Event{sent(10, "form-1")},
			consent.ReasonExpired},
		{"one of several, by its reference",
			[]event.Event{form(1, "form-1"), form(2, "form-2"), use(3, "form-2")},
			[]event.Event{sent(10, "form-2")}, consent.ReasonExpired},
		{"two replays of used forms",
			[]event.Event{form(1, "form-1"), form(2, "form-2"), use(3, ""), use(4, "")},
			[]event.Event{sent(10, "form-1"), sent(10, "form-2")}, consent.ReasonExpired},
		{"another one, by its reference",
			[]event.Event{form(1, "form-1"), form(2, "form-2"), use(3, "form-2")},
			[]event.Event{sent(10, "form-1")}, consent.ReasonConsent},
		{"a new form here", []event.Event{form(1, "form-1"), use(2, "")},
			[]event.Event{sent(10, "form-1"), form(11, "form-2")}, consent.ReasonConsent},
		{"a new date here", []event.Event{form(1, "form-1"), use(2, "")},
			[]event.Event{form(10, "form-1")}, consent.ReasonConsent},
		{"no consent there", []event.Event{use(2, "")}, []event.Event{form(1, "form-1")},
			consent.ReasonExpired},
		{"no consent there, and no reference", []event.Event{use(2, "")},
			[]event.Event{form(1, "")}, consent.ReasonExpired},
		{"a use that names it", []event.Event{use(2, "form-1")}, []event.Event{form(1, "form-1")},
			consent.ReasonExpired},
		{"a use that names it, beside another consent",
			[]event.Event{form(1, "form-2"), use(2, "form-1")}, []event.Event{form(1, "form-1")},
			consent.ReasonExpired},
		{"a use that names another one", []event.Event{use(2, "form-2")},
			[]event.Event{form(1, "form-1")}, consent.ReasonConsent},
		{"a use before the consent", []event.Event{use(1, "")}, []event.Event{form(2, "form-1")},
			consent.ReasonConsent},
		{"no use", []event.Event{form(1, "form-1")}, []event.Event{sent(10, "form-1")},
			consent.ReasonConsent},
	}
	p := genBound(email)
	p.Bases, p.Once = []consent.Basis{consent.BasisConsent}, true
	tenant := genTenant(true)
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			there, here := FoldHistory(tt.there, genContext), FoldHistory(tt.here, genContext)
			served := here.linkedWith([]Record{there}, tenant)
			third := Record(nil).linkedWith([]Record{there}, tenant)
			for name, r := range map[string]Record{
				"linked": served, "named together": here.WithDenialsOf(there, tenant),
				"again": served.WithDenialsOf(there, tenant), "after a third id": served.WithDenialsOf(third, tenant),
			} {
				var batch BatchDecider
				batch.Reset(p, Question{})
				batch.Decide(FoldHistory([]event.Event{form(1, "form-1")}, genContext), onDay(20))
				d := Decide(p, r, Question{}, onDay(20))
				if d.Reason != tt.want || r.Validate() != nil || batch.Decide(r, onDay(20)) != d {
					t.Errorf("%s: Decide() = %+v for record %v, want %v, a valid record and the "+
						"same result from BatchDecider", name, d, r, tt.want)
				}
			}
			unused := FoldHistory(slices.DeleteFunc(slices.Clone(tt.there),
				func(e event.Event) bool { return e.Kind == event.Used }), genContext)
			if tt.want == consent.ReasonExpired && unused.HasSameDenials(there, tenant) {
				t.Error("HasSameDenials() for records with and without the Used event = true, " +
					"want false")
			}
		})
	}
}

// linkedWith merges the records of linked ids into the record that checks read. The result includes
// when their consents were submitted. If a check passes an alias under which one of them was
// replayed, the replay can then be dated back to that time.
func (r Record) linkedWith(others []Record, t *policy.Tenant) Record {
	for _, other := range others {
		r = r.WithDenialsOf(other, t)
	}

	// Add the linked ids' reference hashes only after merging, because the list is bounded, and
	// they may evict r's own hashes.
	return r.withSubmissionsOf(others...)
}
