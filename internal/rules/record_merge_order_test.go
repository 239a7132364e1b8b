package rules

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

const aliasOrderPolicy = `purposes:
  callback: {bases: [consent], direct_marketing: true, channels: {phone: {once: true}}}
  newsletter: {bases: [consent], direct_marketing: true, channels: {email: }}
  analytics: {bases: [consent, legitimate_interest], assessment: LIA-1,
    notice_at_collection: true, direct_marketing: false}
  fraud: {bases: [legitimate_interest], assessment: LIA-2, notice_at_collection: true,
    direct_marketing: false}
`

// ordersOfThree lists the permutations of three aliases.
var ordersOfThree = [][3]int{{0, 1, 2}, {0, 2, 1}, {1, 0, 2}, {1, 2, 0}, {2, 0, 1}, {2, 1, 0}}

// TestAliasOrderIsIrrelevant merges three aliases in every order, on a replica and as an in-process
// cache does. The decisions must be equal. An ALLOW must also result from merging one alias at a
// time in some order, as replicas of 0.14.0 do during a rolling upgrade.
func TestAliasOrderIsIrrelevant(t *testing.T) {
	f := newFixture(t, aliasOrderPolicy)
	tenant := &policy.Tenant{Number: 1, Names: f.c.Names, Policy: f.policy}

	t.Run("interacting events", func(t *testing.T) {
		testrapid.Check(t, func(t *rapid.T) {
			random := rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 0))
			for range 100 {
				p := &f.policy.Permissions[random.IntN(len(f.policy.Permissions))]
				records := interactingRecords(random, p.Name, f.c)
				checkAliasOrders(t, scenario{p: p, now: onDay(26)}, records, tenant)
			}
		})
	})

	t.Run("all events", func(t *testing.T) {
		tenant := genTenant(true)
		testrapid.Check(t, func(t *rapid.T) {
			for range historiesPerCheck {
				s := drawScenario(t)
				s.now = max(s.now, s.last())
				records := []Record{FoldHistory(drawUndated(t, s.history), genContext)}
				for range 3 {
					records = append(records, FoldHistory(drawScenarioHistory(t, s.p), genContext))
				}
				checkAliasOrders(t, s, records, tenant)
			}
		})
	})
}

// checkAliasOrders compares the decisions about records[0] for all orders of the other three.
func checkAliasOrders(t *rapid.T, s scenario, records []Record, tenant *policy.Tenant) {
	own, others := records[0], records[1:]
	decide := func(r Record) consent.Decision { return Decide(s.p, r, s.q, s.now) }

	merged := own.WithAliases(others, tenant)
	if err := merged.Validate(); len(merged) > 0 && err != nil {
		t.Fatalf("WithAliases() = %x, want a valid record: %v\nrecords: %x", merged, err, records)
	}
	want := decide(merged)

	anyOrderAllows := false
	for _, order := range ordersOfThree {
		aliases := []Record{others[order[0]], others[order[1]].ForDecisions(nil), others[order[2]]}
		sent := slices.Clone(aliases)
		got := own.WithAliases(aliases, tenant)
		if decide(got) != want || !got.EqualForDecisions(merged) {
			t.Fatalf("WithAliases() in order %v = %x, want %x\nrecords: %x",
				order, got, merged, records)
		}
		if !slices.EqualFunc(aliases, sent, slices.Equal) {
			t.Fatalf("WithAliases() changed its argument to %x, want %x", aliases, sent)
		}
		anyOrderAllows = anyOrderAllows || decide(own.withAliasesInOrder(aliases, tenant)).Allowed
	}

	if want.Allowed && !anyOrderAllows {
		t.Fatalf("Decide() = %+v, want DENY as in every fixed order\nrecords: %x", want, records)
	}
}

// withAliasesInOrder is the WithAliases of 0.14.0.
func (r Record) withAliasesInOrder(others []Record, t *policy.Tenant) Record {
	for _, word := range r.revocations() {
		if _, id, arrived := factOf(word); isOfBareRevocation(id) {
			r = r.withBareRevocationDated(id, consent.Time(arrived), others, t)
		}
	}
	for _, other := range others {
		r = r.WithDenialsOf(other, t)
	}
	return r
}

// interactingRecords returns the records of four ids. Their events share a permission and two
// references, so that the steps of a merge affect each other.
func interactingRecords(random *rand.Rand, permission string, c FoldContext) (records []Record) {
	var histories [4][]event.Event
	for day := range 4 + random.IntN(12) {
		id := random.IntN(len(histories))
		histories[id] = append(histories[id], interactingEvent(random, day, permission))
	}
	histories[0] = append(histories[0], interactingEvent(random, 20, permission))

	for _, history := range histories {
		records = append(records, FoldHistory(history, c))
	}
	return records
}

func interactingEvent(random *rand.Rand, day int, permission string) event.Event {
	kinds := []event.Kind{
		event.Granted, event.Granted, event.Granted, event.Granted, event.Granted, event.Used,
		event.Invalidated, event.Withdrawn, event.Withdrawn, event.Objected, event.ObjectionLifted,
		event.ObjectionLifted, event.ObjectionLifted, event.AttributesSet, event.AttributesSet,
		event.AttributesSet, event.Restricted, event.Unrestricted, event.Unrestricted,
	}
	e := eventOn(kinds[random.IntN(len(kinds))], day, permission)
	if random.IntN(5) == 0 {
		e.Scope.Permissions = []string{email}
	}
	if !e.IsDenial() && random.IntN(4) > 0 {
		e.Evidence = proof
		e.Evidence.Reference = fmt.Sprint("forms/", random.IntN(2))
	}

	isBirthDate := e.Kind == event.AttributesSet && random.IntN(2) == 0
	switch {
	case isBirthDate:
		e.Scope = event.Scope{}
		e.Attributes = born([]uint16{1980, 2008, 2012}[random.IntN(3)], 3, 11)
	case e.Kind == event.AttributesSet:
		e.Attributes.GuardianAuthorised = new(random.IntN(2) == 0)
		e.Scope.Permissions = e.Scope.Permissions[:random.IntN(2)]
	case e.Kind == event.Restricted, e.Kind == event.Unrestricted:
		e.Scope = event.Scope{}
	case e.Kind == event.Granted && random.IntN(8) == 0:
		e.Terms.ExpiresAt = onDay(day + 9)
	}

	e.Stamped = !e.IsDenial() && random.IntN(2) == 0
	return e
}

// TestSortSources compares the sort by indexes with a plain one.
func TestSortSources(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		var sources []mergeSource
		for _, day := range rapid.SliceOfN(rapid.IntRange(0, 25), 0, 100).Draw(t, "days") {
			history := []event.Event{eventOn(event.Withdrawn, day, email)}
			sources = append(sources, mergeSource{record: FoldHistory(history, genContext)})
		}
		compare := func(a, b mergeSource) int { return a.record.Compare(b.record) }
		want := slices.SortedFunc(slices.Values(sources), compare)

		Record(nil).sortSources(sources, genTenant(true))
		if slices.CompareFunc(sources, want, compare) != 0 {
			t.Fatalf("sortSources() = %v, want %v", sources, want)
		}
	})
}

// TestAliasesAllocateNothing checks that sorting aliases doesn't allocate, if they deny nothing.
func TestAliasesAllocateNothing(t *testing.T) {
	tenant := genTenant(true)
	own := FoldHistory([]event.Event{grantOn(0, email)}, genContext)

	var aliases []Record
	for day := range usualSources {
		history := []event.Event{eventOn(event.Undeliverable, usualSources-day, email)}
		aliases = append(aliases, FoldHistory(history, genContext))
		if got := testing.AllocsPerRun(10, func() { own.WithAliases(aliases, tenant) }); got > 0 {
			t.Errorf("WithAliases(%d aliases) made %v allocations, want 0", len(aliases), got)
		}
	}
}

// BenchmarkWithAliases measures the merge for a check whose aliases have consents, but no opt-outs.
func BenchmarkWithAliases(b *testing.B) {
	tenant := genTenant(true)
	var records []Record
	for day := range 8 {
		history := []event.Event{grantOn(day, email), grantOn(day, phone)}
		records = append(records, FoldHistory(history, genContext))
	}

	for _, aliases := range []int{0, 1, 2, 7} {
		b.Run(fmt.Sprint(aliases), func(b *testing.B) {
			b.ReportAllocs()
			for b.Loop() {
				records[0].WithAliases(records[1:1+aliases], tenant)
			}
		})
	}
}
