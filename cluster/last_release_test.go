package cluster

import (
	"testing"
	"testing/synctest"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/store"
)

// TestDroppedConsentIsReported commits a consent as a replica does that hasn't yet applied the
// policy with forget_after.
func TestDroppedConsentIsReported(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 0, func(o *Options) {
			if o.NodeID == "n3" {
				o.tuning.rules = consent.KnownRules()
				o.tuning.rules.Newest = consent.OldestRules
			}
		})
		c.handOver(t, "n1")
		n := c.node("n2")
		if err := putAdsPolicy(t, n, forgettingAds+"  news: {bases: [consent]}\n"); err != nil {
			t.Fatal(err)
		}
		mustWrite(t, n, withdrawal(t, "bert"))

		commit := func(subject, permission string) error {
			w := grant(t, subject)
			w.Events[0].Event.Scope.Permissions = []string{permission}
			w.Events[0].Event.Undated = true
			write := n.spellings.Command(w)

			result, err := n.commit(t.Context(), store.Command{Write: write})
			if err != nil || result.Effects[0] != consent.Superseded {
				t.Fatalf("commit(%s) = %v, %v, want Superseded", subject, result.Effects, err)
			}
			return n.checkNoneDropped(t.Context(), write, &result)
		}

		wantError(t, commit("anna", "ads"), consent.ErrUpgrade, "forget_after")
		if err := commit("bert", "news"); err != nil {
			t.Errorf("a consent that an opt-out supersedes got %v, want nil", err)
		}

		// A write that is rejected beforehand keeps its blocking attributes.
		mixed := grant(t, "carl")
		mixed.Events[0].Event.Scope.Permissions = []string{"ads"}
		mixed.Events[0].Event.Undated = true
		mixed.Events = append(mixed.Events, consent.SubjectEvent{Subject: "carl", Event: consent.Event{
			Kind: consent.AttributesSet, Attributes: consent.Attributes{ContractActive: new(false)},
		}})
		_, err := n.Write(t.Context(), mixed)
		wantError(t, err, consent.ErrUpgrade, "forget_after")
		c.waitEqual()

		events, _, err := n.History(t.Context(), n.store.Head().Tenants[mixed.Tenant], "carl",
			consent.HistoryPage{Limit: 10})
		if err != nil || len(events) != 1 || events[0].Event.Kind != consent.AttributesSet {
			t.Errorf("History(carl) = %+v, %v, want only the attribute", events, err)
		}
	})
}
