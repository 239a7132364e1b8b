package store

import (
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

func TestRestoreDatesReplaysInBackup(t *testing.T) {
	t.Parallel()
	anna := nthKey(1)
	f := newFeeder(t, openStore(t, Options{Changes: fewChanges}))
	f.write(anna, eventAt(event.Restricted, firstStamp-hour))
	f.write(anna, event.Event{Kind: event.Unrestricted, Evidence: event.Evidence{Source: "crm"}})
	backup := snapshotOf(t, f.store)

	first := eventAt(event.Unrestricted, firstStamp-2*hour)
	first.Evidence.Source = "crm"
	f.write(anna, first)
	f.replace(t, 1, backup)

	if f.record(anna).RestrictedAt() == 0 {
		t.Error("RestrictedAt() after the restore = 0, want the restriction to survive a replayed " +
			"revocation")
	}
}

// TestSummaryIsNotEnough covers histories whose last event can't be folded from the summary alone.
// Random tests rarely generate them.
func TestSummaryIsNotEnough(t *testing.T) {
	t.Parallel()
	const stock = "stock/email"
	day := func(n consent.Time) consent.Time { return firstStamp + (n-10)*24*hour }

	use := eventAt(event.Used, 0, stock)
	use.Evidence.Reference = "form-1"
	unproven := granted(day(2), stock)
	unproven.Evidence.Source = ""
	preTicked := granted(day(3), stock)
	preTicked.Evidence = event.Evidence{Method: event.MethodPreTicked, Reference: "form-2"}
	fromOtherSource := granted(0, stock)
	fromOtherSource.Evidence.Source = "crm"
	authorised := factsFrom("desk", day(3), event.Attributes{GuardianAuthorised: new(true)})
	link := eventAt(event.Linked, day(1))
	link.Linked = linkEvents(0, nthKey(1), nthKey(2))[0].Event.Linked
	revocation := eventAt(event.ObjectionLifted, 0, stock)

	for name, entries := range map[string][][]event.Event{
		"a use names the earlier time of a form": {{granted(day(1), stock), unproven, preTicked}, {use}},
		"a late invalidation reassigns an id": {
			{link}, {eventAt(event.Unlinked, day(2))}, {eventAt(event.Invalidated, day(2)-second)},
		},
		"a form of the former owner is replayed": {
			{link}, {granted(day(2), stock), eventAt(event.Invalidated, day(3))},
			{eventAt(event.Unlinked, day(3)+second)}, {fromOtherSource},
		},
		"a late withdrawal precedes an authorisation": {
			{authorised}, {granted(day(1), stock)},
			{eventAt(event.Withdrawn, day(2), "news/email")},
			{eventAt(event.Withdrawn, day(2)+hour, stock)},
		},
		"an objection in the same write makes a revocation new": {
			{eventAt(event.ObjectionLifted, day(1))},
			{revocation, eventAt(event.Objected, day(2), stock)},
		},
		"a revocation has the time of the last of equal suppressions": {
			{eventAt(event.Suppressed, day(1)), eventAt(event.Suppressed, day(2))},
			{eventAt(event.Suppressed, day(3))}, {eventAt(event.Unsuppressed, day(3))},
			{granted(day(1)-hour, stock)},
		},
		"only the middle of equal objections has arrived before a revocation": {
			{eventAt(event.ObjectionLifted, day(1), stock)},
			{eventAt(event.Objected, day(3), stock)},
			{revocation}, {eventAt(event.Objected, day(2), stock)},
			{eventAt(event.Objected, day(4), stock)},
			{granted(day(5), stock)},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := openStore(t, Options{Changes: fewChanges, minSummarized: 1})
			f := newFeeder(t, s)
			f.mustPutPolicy([]byte(restoredPolicies[0]), "")

			for _, events := range entries {
				f.mustApply(f.command(nthKey(1), events...))
				if err := s.buildSummary(t.Context(), s.state.Load(), nthKey(1)); err != nil {
					t.Fatal(err)
				}
			}
			if !f.replaysAlike() {
				t.Error("replaying the log with full histories produced a different state")
			}
		})
	}
}
