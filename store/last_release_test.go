package store

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/consent"

	"github.com/google/go-cmp/cmp"
)

const refoldedPolicy = `
purposes:
  tips: {bases: [consent, legitimate_interest], assessment: LIA-1, notice_at_collection: true}
  games: {bases: [legitimate_interest], assessment: LIA-1, notice_at_collection: true}
  profiles: {profiling_for_marketing: true, bases: [consent]}
  stock: {bases: [consent], once: true}
  bills: {bases: [contract], necessary_for_contract: true}
`

// writeByLastRelease writes each event in an entry of its own. A link joins the first two ids.
func (f *feeder) writeByLastRelease(key Key, events ...consent.Event) {
	f.tb.Helper()
	for _, e := range events {
		c := f.command(key, e)
		if e.Kind == consent.Linked {
			c.Write.Events = linkEvents(e.OccurredAt, nthKey(1), nthKey(2))
		}
		c.Rules = consent.OldestRules
		f.mustApply(c)
	}
}

// addOldUses lengthens a history by the rules of the last release.
func (f *feeder) addOldUses(key Key, count int) {
	f.tb.Helper()
	uses := make([]consent.Event, count)
	for i := range uses {
		uses[i] = event(consent.Used, f.stamp+1+consent.Time(i), "bills")
	}
	f.stamp += consent.Time(count)

	for batch := range slices.Chunk(uses, 1000) {
		c := f.command(key, batch...)
		c.Rules = consent.OldestRules
		f.mustApply(c)
	}
}

// refoldAll folds all records by today's rules, one in each entry.
func (f *feeder) refoldAll() {
	f.tb.Helper()
	subjects, _, err := f.store.SubjectsToRefold(nil, 100)
	if err != nil || len(subjects) == 0 {
		f.tb.Fatalf("%d records to fold again: %v", len(subjects), err)
	}

	for _, key := range subjects {
		f.mustApply(Command{Refold: &RefoldCommand{Subjects: []Key{key}}})
	}
	if f.store.HasOlderFolds() {
		f.tb.Error("a record still has older rules")
	}
}

// wrongAllow is a history for which the last release allows a permission, and shouldn't.
type wrongAllow struct {
	name, permission string
	own, ofOtherID   []consent.Event
}

func wrongAllows() []wrongAllow {
	daysAgo := func(n consent.Time) consent.Time { return firstStamp - n*24*hour }
	withForm := func(kind consent.EventKind, permission string) consent.Event {
		e := granted(0, permission)
		e.Kind = kind
		return e
	}
	contract := func(source string, at consent.Time, isActive bool) consent.Event {
		return factsFrom(source, at, consent.Attributes{ContractActive: &isActive})
	}

	bare := granted(0, "profiles")
	bare.Evidence.Reference = ""
	bare.Evidence.NoticeHash = strings.Repeat("h", 32)
	scan := withForm(consent.EvidenceAdded, "stock")
	lifting := withForm(consent.ObjectionLifted, "tips")

	return []wrongAllow{
		{name: "an unlink long after an audit", permission: "games", own: []consent.Event{
			event(consent.Linked, daysAgo(9)), event(consent.Objected, daysAgo(8), "games"),
			event(consent.Invalidated, daysAgo(7)), event(consent.Unlinked, 0),
		}},
		{name: "an old consent after an objection", permission: "profiles", own: []consent.Event{
			{Kind: consent.Objected, Objection: consent.ObjectionProfiling}, bare,
		}},
		{name: "a repeated proof", permission: "stock", own: []consent.Event{
			event(consent.Granted, daysAgo(9), "stock"), scan, event(consent.Withdrawn, 0, "stock"),
			event(consent.Granted, firstStamp+4500, "stock"), scan,
		}},
		{
			name: "a lifting that is copied to another id", permission: "tips",
			ofOtherID: []consent.Event{lifting, event(consent.Objected, 0, "tips")},
			own:       []consent.Event{lifting, event(consent.Linked, 0)},
		},
		{name: "a request after a consent without proof", permission: "tips", own: []consent.Event{
			event(consent.Granted, daysAgo(9), "tips"), event(consent.Requested, 0, "tips"),
		}},
		{name: "a late cancellation", permission: "bills", own: []consent.Event{
			contract("crm", daysAgo(9), true), contract("crm", 0, true),
			contract("desk", daysAgo(8), false),
		}},
		{name: "one form with two times", permission: "stock", own: []consent.Event{
			granted(daysAgo(9), "stock"), granted(daysAgo(8), "stock"), withForm(consent.Used, "stock"),
		}},
	}
}

func TestRefoldCorrectsAnswers(t *testing.T) {
	t.Parallel()
	for _, c := range wrongAllows() {
		lengths := []int{0, 5 * minSummarized}
		if c.permission == "bills" && !testing.Short() { // one case is enough: it takes a second
			lengths = append(lengths, maxLateHistory)
		}

		for _, uses := range lengths {
			t.Run(fmt.Sprintf("%s, %d uses", c.name, uses), func(t *testing.T) {
				f := newFeeder(t, openStore(t, Options{Changes: fewChanges}))
				f.mustPutPolicy([]byte(refoldedPolicy), "")
				decide := func() consent.Decision {
					tenant := f.store.Head().Tenants[testTenant]
					return decideAll(tenant, f.record(nthKey(1)), f.stamp)[c.permission]
				}

				f.writeByLastRelease(nthKey(2), c.ofOtherID...)
				f.writeByLastRelease(nthKey(1), c.own...)
				f.addOldUses(nthKey(1), uses)
				if d := decide(); !d.Allowed {
					t.Fatalf("the last release denies with %s", d.Reason)
				}

				f.refoldAll()
				if d := decide(); d.Allowed {
					t.Errorf("the new record allows with %s", d.Reason)
				}
				if !f.replaysAlike() {
					t.Error("another state than with whole histories")
				}
			})
		}
	}
}

// Earlier releases have decided on arrival that these facts are news.
func TestRefoldKeepsStoredFacts(t *testing.T) {
	t.Parallel()
	anna := nthKey(1)
	f := newFeeder(t, openStore(t, Options{Changes: fewChanges}))
	want := consent.Attributes{Country: new("PL"), LastSale: &consent.Date{Year: 2016, Month: 5, Day: 1}}
	late := consent.Attributes{Country: new("DE"), LastSale: &consent.Date{Year: 2026, Month: 5, Day: 1}}

	f.writeByLastRelease(anna, factsFrom("crm", firstStamp-2*hour, want), factsFrom("crm", 0, want),
		factsFrom("desk", firstStamp-hour, late))
	f.refoldAll()

	if diff := cmp.Diff(want, f.attributes(anna)); diff != "" {
		t.Errorf("(-before +after):\n%s", diff)
	}
}
