package store

import (
	"slices"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/test/testlong"
)

// TestCorrectedAttribute sets a person's attributes, corrects them from another source, and replays
// the old values without a date. The replay takes effect only if its source has sent a different
// value in between, or if it removes permissions.
func TestCorrectedAttribute(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	yes, no, germany, poland := true, false, "DE", "PL"
	adult := event.Date{Year: 1993, Month: 5, Day: 2}
	child := event.Date{Year: 2023, Month: 5, Day: 2}
	set := func(source string, a event.Attributes) event.Event {
		return event.Event{Kind: event.AttributesSet, Attributes: a,
			Evidence: event.Evidence{Source: source}}
	}
	german, polish := event.Attributes{Country: &germany}, event.Attributes{Country: &poland}
	dated := set("crm", german)
	dated.OccurredAt = firstStamp + minute
	for _, tt := range []struct {
		name    string
		events  []event.Event
		returns bool
	}{
		{"a country", []event.Event{
			set("crm", german), set("desk", polish), set("crm", german)}, false},
		{"its source said something else in between", []event.Event{
			set("crm", german), set("desk", polish), set("crm", polish), set("crm", german)}, true},
		{"with a date", []event.Event{set("crm", german), set("desk", polish), dated}, true},
		{"from another source", []event.Event{
			set("crm", german), set("desk", polish), set("shop", german)}, true},
		{"an adult's birth date", []event.Event{set("crm", event.Attributes{BirthDate: &adult}),
			set("desk", event.Attributes{BirthDate: &child}),
			set("crm", event.Attributes{BirthDate: &adult})}, false},
		{"a child's birth date", []event.Event{set("crm", event.Attributes{BirthDate: &child}),
			set("desk", event.Attributes{BirthDate: &adult}),
			set("crm", event.Attributes{BirthDate: &child})}, true},
		{"a birth date without a source", []event.Event{
			set("", event.Attributes{BirthDate: &adult}),
			set("", event.Attributes{BirthDate: &child}),
			set("", event.Attributes{BirthDate: &adult})}, false},
		{"a running contract", []event.Event{set("crm", event.Attributes{ContractActive: &yes}),
			set("desk", event.Attributes{ContractActive: &no}),
			set("crm", event.Attributes{ContractActive: &yes, Business: &no})}, false},
		{"the end of a contract", []event.Event{set("crm", event.Attributes{ContractActive: &no}),
			set("desk", event.Attributes{ContractActive: &yes}),
			set("crm", event.Attributes{ContractActive: &no})}, true},
		{"an older sale from another source", []event.Event{
			set("crm", event.Attributes{Country: &germany, LastSale: &child}),
			set("till", event.Attributes{LastSale: &adult})}, false},
		{"a retracted fact", []event.Event{set("crm", german),
			{Kind: event.Retracted}, set("crm", german)}, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			f := newFeeder(t, openStore(t, Options{}))
			f.apply(f.command(nthKey(1), granted(0, "games")))
			for i, e := range tt.events {
				if e.Kind == event.Retracted {
					e = retractionOf(0, history(t, f.store, nthKey(1))[i].Event)
				}
				f.apply(f.command(nthKey(1), e))
			}
			last := tt.events[len(tt.events)-1].Attributes
			is := f.record(nthKey(1)).Expand(f.store.Head().Tenants[testTenant].Names).Attributes
			returned := last.Country != nil && is.Country != nil && *is.Country == *last.Country ||
				last.LastSale != nil && is.LastSale != nil && *is.LastSale == *last.LastSale ||
				last.BirthDate != nil && is.BirthDate != nil && *is.BirthDate == *last.BirthDate ||
				last.ContractActive != nil && is.ContractActive != nil &&
					*is.ContractActive == *last.ContractActive
			if returned != tt.returns {
				t.Errorf("replayed attribute took effect = %t, want %t", returned, tt.returns)
			}
			if !f.replaysAlike() {
				t.Error("replaying the log produced a different state, want the same state")
			}
		})
	}
}

// TestUndatedReplayOfRevocation records a revocation from one source and a blocking event from
// another. The first source then replays its revocation without a date, as a nightly job would. The
// replay has no effect unless that source also sent a blocking event in between.
func TestUndatedReplayOfRevocation(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	const permission = "catalogue/post"
	yes := true
	customer := event.Event{Kind: event.AttributesSet, Attributes: event.Attributes{
		Relationship: event.RelationshipCustomer, AddressFromSale: &yes, OptOutNoticeGiven: &yes}}
	from := func(source string, e event.Event) event.Event {
		e.Evidence.Source = source
		return e
	}
	for denied, lifted := range map[event.Kind]event.Kind{
		event.Objected: event.ObjectionLifted, event.Withdrawn: event.ObjectionLifted,
		event.Suppressed: event.Unsuppressed, event.Undeliverable: event.Deliverable,
		event.Restricted: event.Unrestricted,
	} {
		no, lift := eventAt(denied, 0), eventAt(lifted, 0)
		if lifted == event.ObjectionLifted || lifted == event.Deliverable {
			lift.Scope.Permissions = []string{permission}
		}
		form, dated := from("crm", lift), from("crm", lift)
		form.Evidence.Reference, dated.OccurredAt = "notes/2", firstStamp+minute
		for _, tt := range []struct {
			name   string
			events []event.Event
			lifts  bool
		}{
			{"the old note", []event.Event{
				from("crm", lift), from("desk", no), from("crm", lift)}, false},
			{"its source denied, too", []event.Event{from("crm", lift), from("desk", no),
				from("crm", no), from("crm", lift)}, true},
			{"its source denied before", []event.Event{from("crm", no), from("crm", lift),
				from("desk", no), from("crm", lift)}, false},
			{"with a date", []event.Event{from("crm", lift), from("desk", no), dated}, true},
			{"with a new reference", []event.Event{
				from("crm", lift), from("desk", no), form}, true},
			{"with an old reference", []event.Event{form, from("desk", no), form}, false},
			{"from another source", []event.Event{
				from("crm", lift), from("desk", no), from("shop", lift)}, true},
		} {
			t.Run(denied.String()+", "+tt.name, func(t *testing.T) {
				f := newFeeder(t, openStore(t, Options{}))
				f.putRestored(0)
				f.newest(customer)
				for _, e := range tt.events {
					f.newest(e)
				}
				p := f.store.Head().Tenants[testTenant].Policy.Permission(permission)
				now := max(f.stamp, firstStamp+2*minute)
				d := rules.Decide(p, f.record(nthKey(1)), rules.Question{}, now)
				if d.Allowed != tt.lifts {
					t.Errorf("Decide() = %+v, want Allowed = %t", d, tt.lifts)
				}
				if !f.replaysAlike() {
					t.Error("replaying the log produced a different state, want the same state")
				}
			})
		}
	}
}

// TestAuthorisationCoversKnownConsents records a guardian's authorisation of all consents, and a
// consent with an earlier date. The authorisation covers the consent only if the consent had been
// recorded by then.
func TestAuthorisationCoversKnownConsents(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	const known, late = "newsletter/email", "newsletter/post"
	born, yes := event.Date{Year: 2015, Month: 1, Day: 1}, true
	child := event.Event{Kind: event.AttributesSet, OccurredAt: firstStamp - 90*minute,
		Attributes: event.Attributes{BirthDate: &born}}
	authorised := func(at consent.Time, reference string, permissions ...string) event.Event {
		e := eventAt(event.AttributesSet, at, permissions...)
		e.Attributes.GuardianAuthorised = &yes
		e.Evidence.Reference = reference
		return e
	}
	letter, all := authorised(firstStamp-10*minute, "letter-1"), []string{known, late}
	first, form := granted(firstStamp-30*minute, known), granted(firstStamp-20*minute, late)
	form.Evidence.Reference = "form-2"
	for _, tt := range []struct {
		name    string
		entries [][]event.Event
		imports []uint64 // import number of each entry
		allowed []string
	}{
		{"recorded later", [][]event.Event{{first}, {letter}, {form}}, nil, []string{known}},
		{"recorded later, dated before the others", [][]event.Event{{form}, {letter}, {first}}, nil,
			[]string{late}},
		{"in one call", [][]event.Event{{letter, form, first}}, nil, all},
		{"in one call, the other way round", [][]event.Event{{first, form, letter}}, nil, all},
		{"in one import", [][]event.Event{{letter}, {first}, {form}}, []uint64{1, 1, 1}, all},
		{"in a later import", [][]event.Event{{first}, {letter}, {form}},
			[]uint64{1, 1, uint64(firstStamp + 10*minute)}, []string{known}},
		{"authorised again", [][]event.Event{{first}, {letter}, {form},
			{authorised(0, "letter-2")}}, nil, all},
		{"authorised again, with the old date", [][]event.Event{{first}, {letter}, {form},
			{authorised(letter.OccurredAt, "letter-2")}}, nil, all},
		{"authorised by name", [][]event.Event{{first}, {letter}, {form},
			{authorised(0, "", late)}}, nil, all},
		{"replayed", [][]event.Event{{first, form}, {letter}, {form}}, nil, all},
	} {
		t.Run(tt.name, func(t *testing.T) {
			f := newFeeder(t, openStore(t, Options{}))
			f.mustPutPolicy(shopPolicy(t, 1), "")
			f.apply(f.command(nthKey(1), child))
			for i, events := range tt.entries {
				c := f.command(nthKey(1), events...)
				if tt.imports != nil {
					c.Write.Import, c.Write.ImportNumber = true, tt.imports[i]
					c.Write.Rows = make([]uint64, len(events))
				}
				f.apply(c)
			}
			check := func(when string, s *Store, key Key) {
				t.Helper()
				var buf Buffer
				for _, name := range all {
					p := *s.Head().Tenants[testTenant].Policy.Permission(name)
					p.Bases, p.DoubleOptIn, p.NoticeMin = []consent.Basis{consent.BasisConsent}, false, 0
					p.Prepared = policy.Prepared{}
					d := rules.Decide(&p, s.Record(key, &buf), rules.Question{}, f.stamp+minute)
					if d.Allowed != slices.Contains(tt.allowed, name) {
						t.Errorf("%s: Decide(%s) = %+v, want Allowed = %t",
							when, name, d, !d.Allowed)
					}
				}
			}
			check("after the write", f.store, nthKey(1))
			f.write(nthKey(1), eventAt(event.Withdrawn, firstStamp-80*minute, "ads/post"))
			check("after a refold", f.store, nthKey(1))
			if !f.replaysAlike() {
				t.Error("replaying the log produced a different state, want the same state")
			}
			to := restoreTarget(t, Options{})
			to.stamp = f.stamp
			to.sendStream(snapshotOf(t, f.store), 1)
			if err := to.restoreStep(RestoreCommand{Step: RestoreFinish}); err != nil {
				t.Fatal(err)
			}
			to.write(nthKey(1), eventAt(event.Withdrawn, firstStamp-70*minute, "ads/post"))
			check("after a restore", to.store, nthKey(1))
		})
	}
}
