package rules

import (
	"slices"
	"testing"

	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

// TestRestoreNeverAllows restores a backup that contains a prefix of the history, and checks that
// no DENY becomes an ALLOW. The test never loses consents, confirmations or evidence. A consent
// that fails its checks can block other legal bases, so losing it can cause an ALLOW. The store
// reports the affected people instead.
func TestRestoreNeverAllows(t *testing.T) {
	kinds := []event.Kind{
		event.AttributesSet, event.AttributesSet, event.AttributesSet, event.Used, event.Requested,
		event.Withdrawn, event.Objected, event.ObjectionLifted,
	}
	testrapid.Check(t, func(t *rapid.T) {
		for range 5 * historiesPerCheck {
			s := drawScenario(t)
			cut := rapid.IntRange(0, len(s.history)).Draw(t, "events in the backup")
			for i, e := range s.history[cut:] {
				if e.Kind == event.Granted || e.Kind == event.Confirmed ||
					e.Kind == event.EvidenceAdded {
					s.history[cut+i] = drawScenarioEvent(t, s.p, kinds, e.OccurredAt)
				}
			}
			s.now = max(s.now, s.last())
			backup := s.history[:cut]
			restored := slices.Clone(backup)
			for _, kept := range Survivors(s.history, FoldHistory(backup, genContext)) {
				if kept.Of >= cut {
					restored = append(restored, kept.Event)
				}
			}
			before, after := s.decide(), Decide(s.p, FoldHistory(restored, genContext), s.q, s.now)
			// Only check bases that are subject to opt-outs. An expired consent blocks the contract
			// basis only through an earlier basis that would allow, and the restore may lose that
			// basis.
			if !before.Allowed && after.Allowed && policy.IsSubjectToOptOut(after.Basis) {
				t.Fatalf("the restore changed the decision from %+v to %+v, want DENY; history: "+
					"%+v, events in backup: %d, restored: %+v",
					before, after, s.history, cut, restored)
			}
		}
	})
}
