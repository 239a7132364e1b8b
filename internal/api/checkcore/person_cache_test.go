package checkcore

import (
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/version"
)

// movingCache is a fake cache with two IDs. After a given number of reads, a simulated write moves
// a suppression from the first ID to the second.
type movingCache struct {
	mu     sync.Mutex
	reads  int // reads remaining before the write
	holds  bool
	views  [2]backend.View // before and after the write
	states [2][2]rules.Record
}

func (c *movingCache) Cached(t *policy.Tenant, id string) (backend.View, rules.Record, bool) {
	if !c.holds {
		return backend.View{}, nil, false
	}
	v, r, err := c.Lookup(context.Background(), t, id)
	return v, r, err == nil
}

func (c *movingCache) Lookup(
	_ context.Context, _ *policy.Tenant, id string,
) (backend.View, rules.Record, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	state := 0
	if c.reads--; c.reads < 0 {
		state = 1
	}
	return c.views[state], c.states[state][id[0]-'a'], nil
}

// TestLookupAllReadsOneRevision checks that LookupAll returns records from a single revision.
// Mixing one ID's old record with the other ID's new record could miss the suppression.
func TestLookupAllReadsOneRevision(t *testing.T) {
	tenant := &policy.Tenant{Name: "shop"}
	fold := func(r rules.Record, kind event.Kind, index uint64) rules.Record {
		r, _ = rules.Fold(r, event.Event{Kind: kind, OccurredAt: consent.Time(index)},
			rules.FoldContext{Index: index, Rules: version.NewestRules})
		return r
	}
	denied := fold(nil, event.Suppressed, 1)
	states := [2][2]rules.Record{
		{denied, nil}, {fold(denied, event.Unsuppressed, 2), fold(nil, event.Suppressed, 2)},
	}
	var views [2]backend.View
	for i := range views {
		views[i].Head = &backend.Head{
			Revision: consent.Revision{Epoch: 1, Index: uint64(i + 1)},
			Tenants:  map[string]*policy.Tenant{"shop": tenant},
		}
	}
	for _, holds := range []bool{true, false} {
		for reads := range 4 {
			t.Run(fmt.Sprintf("cached %t, %d reads before", holds, reads), func(t *testing.T) {
				c := &movingCache{reads: reads, holds: holds, views: views, states: states}
				records := make([]rules.Record, 2)
				v, err := LookupAll(t.Context(), c, tenant, []string{"a", "b"}, records)
				if err != nil {
					t.Fatal(err)
				}
				for i, want := range states[v.Revision.Index-1] {
					if records[i].Index() != want.Index() {
						t.Errorf("LookupAll() records[%d].Index() = %d, want %d at revision %d",
							i, records[i].Index(), want.Index(), v.Revision.Index)
					}
				}
			})
		}
	}
}

// TestCachedAllStopsAtPolicyChange checks that CachedAll stops and returns the new view if the
// policy that normalized the IDs is replaced during the read.
func TestCachedAllStopsAtPolicyChange(t *testing.T) {
	old, replaced := &policy.Tenant{Name: "shop"}, &policy.Tenant{Name: "shop"}
	c := &movingCache{reads: 1, holds: true}
	for i, tenant := range []*policy.Tenant{old, replaced} {
		c.views[i].Head = &backend.Head{Tenants: map[string]*policy.Tenant{"shop": tenant}}
	}
	v, here := CachedAll(c, old, []string{"a", "b"}, make([]rules.Record, 2))
	if !here || v.Tenants["shop"] != replaced {
		t.Errorf("CachedAll() = %+v, %t, want the view with the new policy and true", v, here)
	}
}
