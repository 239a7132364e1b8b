package store

import (
	"slices"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/testlong"
)

// TestCorrectedAttribute sets a person's attributes, corrects them from another source, and replays
// the old values without a date. The replay takes effect only if its source has sent a different
// value in between, or if it removes permissions.
func TestCorrectedAttribute(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	yes, no, germany, poland := true, false, "DE", "PL"
	adult, child := consent.Date{Year: 1993, Month: 5, Day: 2}, consent.Date{Year: 2023, Month: 5, Day: 2}
	set := func(source string, a consent.Attributes) consent.Event {
		return consent.Event{Kind: consent.AttributesSet, Attributes: a,
			Evidence: consent.Evidence{Source: source}}
	}
	german, polish := consent.Attributes{Country: &germany}, consent.Attributes{Country: &poland}
	dated := set("crm", german)
	dated.OccurredAt = firstStamp + minute
	for _, tt := range []struct {
		name    string
		events  []consent.Event
		returns bool
	}{
		{"a country", []consent.Event{set("crm", german), set("desk", polish), set("crm", german)}, false},
		{"its source said something else in between", []consent.Event{
			set("crm", german), set("desk", polish), set("crm", polish), set("crm", german)}, true},
		{"with a date", []consent.Event{set("crm", german), set("desk", polish), dated}, true},
		{"from another source", []consent.Event{
			set("crm", german), set("desk", polish), set("shop", german)}, true},
		{"an adult's birth date", []consent.Event{set("crm", consent.Attributes{BirthDate: &adult}),
			set("desk", consent.Attributes{BirthDate: &child}),
			set("crm", consent.Attributes{BirthDate: &adult})}, false},
		{"a child's birth date", []consent.Event{set("crm", consent.Attributes{BirthDate: &child}),
			set("desk", consent.Attributes{BirthDate: &adult}),
			set("crm", consent.Attributes{BirthDate: &child})}, true},
		{"a birth date without a source", []consent.Event{set("", consent.Attributes{BirthDate: &adult}),
			set("", consent.Attributes{BirthDate: &child}),
			set("", consent.Attributes{BirthDate: &adult})}, false},
		{"a running contract", []consent.Event{set("crm", consent.Attributes{ContractActive: &yes}),
			set("desk", consent.Attributes{ContractActive: &no}),
			set("crm", consent.Attributes{ContractActive: &yes, Business: &no})}, false},
		{"the end of a contract", []consent.Event{set("crm", consent.Attributes{ContractActive: &no}),
			set("desk", consent.Attributes{ContractActive: &yes}),
			set("crm", consent.Attributes{ContractActive: &no})}, true},
		{"an older sale from another source", []consent.Event{
			set("crm", consent.Attributes{Country: &germany, LastSale: &child}),
			set("till", consent.Attributes{LastSale: &adult})}, false},
		{"a retracted fact", []consent.Event{set("crm", german),
			{Kind: consent.Retracted}, set("crm", german)}, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			f := newFeeder(t, openStore(t, Options{}))
			f.apply(f.command(nthKey(1), granted(0, "games")))
			for i, e := range tt.events {
				if e.Kind == consent.Retracted {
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

// TestRetractedWithItsDate replays a retracted withdrawal. With its original date, the replay is
// the same event and stays retracted. Without a date, it is a new withdrawal.
func TestRetractedWithItsDate(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	write := func(e consent.Event) consent.State {
		f.apply(f.command(nthKey(1), e))
		return f.consent("games").State
	}
	no := event(consent.Withdrawn, firstStamp-hour, "games")
	no.Evidence.Reference = "clicks/9"
	write(granted(firstStamp-2*hour, "games"))
	write(no)
	if got := write(retractionOf(0, no)); got != consent.StateGiven {
		t.Fatalf("consent state after the retraction = %v, want StateGiven", got)
	}
	if got := write(no); got != consent.StateGiven {
		t.Errorf("consent state after a dated replay of the withdrawal = %v, want %v",
			got, consent.StateGiven)
	}
	no.OccurredAt = 0
	if got := write(no); got != consent.StateWithdrawn {
		t.Errorf("consent state after an undated replay of the withdrawal = %v, want %v",
			got, consent.StateWithdrawn)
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
	customer := consent.Event{Kind: consent.AttributesSet, Attributes: consent.Attributes{
		Relationship: consent.RelationshipCustomer, AddressFromSale: &yes, OptOutNoticeGiven: &yes}}
	from := func(source string, e consent.Event) consent.Event {
		e.Evidence.Source = source
		return e
	}
	for denied, lifted := range map[consent.EventKind]consent.EventKind{
		consent.Objected: consent.ObjectionLifted, consent.Withdrawn: consent.ObjectionLifted,
		consent.Suppressed: consent.Unsuppressed, consent.Undeliverable: consent.Deliverable,
		consent.Restricted: consent.Unrestricted,
	} {
		no, lift := event(denied, 0), event(lifted, 0)
		if lifted == consent.ObjectionLifted || lifted == consent.Deliverable {
			lift.Scope.Permissions = []string{permission}
		}
		form, dated := from("crm", lift), from("crm", lift)
		form.Evidence.Reference, dated.OccurredAt = "notes/2", firstStamp+minute
		for _, tt := range []struct {
			name   string
			events []consent.Event
			lifts  bool
		}{
			{"the old note", []consent.Event{from("crm", lift), from("desk", no), from("crm", lift)}, false},
			{"its source denied, too", []consent.Event{from("crm", lift), from("desk", no),
				from("crm", no), from("crm", lift)}, true},
			{"its source denied before", []consent.Event{from("crm", no), from("crm", lift),
				from("desk", no), from("crm", lift)}, false},
			{"with a date", []consent.Event{from("crm", lift), from("desk", no), dated}, true},
			{"with a new reference", []consent.Event{from("crm", lift), from("desk", no), form}, true},
			{"with an old reference", []consent.Event{form, from("desk", no), form}, false},
			{"from another source", []consent.Event{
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
				if d := consent.Decide(p, f.record(nthKey(1)), consent.Question{}, now); d.Allowed != tt.lifts {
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
	born, yes := consent.Date{Year: 2015, Month: 1, Day: 1}, true
	child := consent.Event{Kind: consent.AttributesSet, OccurredAt: firstStamp - 90*minute,
		Attributes: consent.Attributes{BirthDate: &born}}
	authorised := func(at consent.Time, reference string, permissions ...string) consent.Event {
		e := event(consent.AttributesSet, at, permissions...)
		e.Attributes.GuardianAuthorised = &yes
		e.Evidence.Reference = reference
		return e
	}
	letter, all := authorised(firstStamp-10*minute, "letter-1"), []string{known, late}
	first, form := granted(firstStamp-30*minute, known), granted(firstStamp-20*minute, late)
	form.Evidence.Reference = "form-2"
	for _, tt := range []struct {
		name    string
		entries [][]consent.Event
		imports []uint64 // import number of each entry
		allowed []string
	}{
		{"recorded later", [][]consent.Event{{first}, {letter}, {form}}, nil, []string{known}},
		{"recorded later, dated before the others", [][]consent.Event{{form}, {letter}, {first}}, nil,
			[]string{late}},
		{"in one call", [][]consent.Event{{letter, form, first}}, nil, all},
		{"in one call, the other way round", [][]consent.Event{{first, form, letter}}, nil, all},
		{"in one import", [][]consent.Event{{letter}, {first}, {form}}, []uint64{1, 1, 1}, all},
		{"in a later import", [][]consent.Event{{first}, {letter}, {form}},
			[]uint64{1, 1, uint64(firstStamp + 10*minute)}, []string{known}},
		{"authorised again", [][]consent.Event{{first}, {letter}, {form}, {authorised(0, "letter-2")}},
			nil, all},
		{"authorised again, with the old date", [][]consent.Event{{first}, {letter}, {form},
			{authorised(letter.OccurredAt, "letter-2")}}, nil, all},
		{"authorised by name", [][]consent.Event{{first}, {letter}, {form}, {authorised(0, "", late)}},
			nil, all},
		{"replayed", [][]consent.Event{{first, form}, {letter}, {form}}, nil, all},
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
					d := consent.Decide(&p, s.Record(key, &buf), consent.Question{}, f.stamp+minute)
					if d.Allowed != slices.Contains(tt.allowed, name) {
						t.Errorf("%s: Decide(%s) = %+v, want Allowed = %t",
							when, name, d, !d.Allowed)
					}
				}
			}
			check("after the write", f.store, nthKey(1))
			f.write(nthKey(1), event(consent.Withdrawn, firstStamp-80*minute, "ads/post"))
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
			to.write(nthKey(1), event(consent.Withdrawn, firstStamp-70*minute, "ads/post"))
			check("after a restore", to.store, nthKey(1))
		})
	}
}
