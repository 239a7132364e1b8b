package cluster

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/store"
	"github.com/google/go-cmp/cmp"
)

// TestRepeatedEvents simulates a client that is stuck in a loop, resending the same withdrawal.
func TestRepeatedEvents(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 0, nil)
		leader := c.node(c.leader())
		for range 10 {
			wantWarning(t, leader)
			w := grant(t, "anna")
			w.Events[0].Event = event.Event{Kind: event.Withdrawn}
			w.Events = slices.Repeat(w.Events, store.MaxUntestedEvents/10)
			if _, err := leader.Write(backend.WithCaller(t.Context(), "shop-web"), w); err != nil {
				t.Fatal(err)
			}
		}
		wantWarning(t, leader, "shop-web has recorded 10000 events", "withdrawn", "pseudonym")
		want := fmt.Sprintf("events of the pseudonym %s from shop-web",
			leader.pseudonyms.Of("shop", "anna"))
		if diff := cmp.Diff([]string{want}, leader.Stats().Warnings); diff != "" {
			t.Errorf("Stats().Warnings mismatch (-want +got):\n%s", diff)
		}
	})
}
