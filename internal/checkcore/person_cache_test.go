package checkcore

import (
	"context"
	"fmt"
	"sync"
	"testing"

	"github.com/consentd/consentd/consent"
)

// movingCache is a fake cache with two IDs. After a given number of reads, a simulated write moves
// a suppression from the first ID to the second.
type movingCache struct {
	mu     sync.Mutex
	reads  int // reads remaining before the write
	holds  bool
	views  [2]consent.View // before and after the write
	states [2][2]consent.Record
}

func (c *movingCache) Held(t *consent.Tenant, id string) (consent.View, consent.Record, bool) {
	if !c.holds {
		return consent.View{}, nil, false
	}
	v, r, err := c.Look(context.Background(), t, id)
	return v, r, err == nil
}

func (c *movingCache) Look(
	_ context.Context, _ *consent.Tenant, id string,
) (consent.View, consent.Record, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	state := 0
	if c.reads--; c.reads < 0 {
		state = 1
	}
	return c.views[state], c.states[state][id[0]-'a'], nil
}

// TestLookAllReadsOneRevision checks that LookAll returns records from a single revision. Mixing
// one ID's old record with the other ID's new record could miss the suppression.
func TestLookAllReadsOneRevision(t *testing.T) {
	tenant := &consent.Tenant{Name: "shop"}
	fold := func(r consent.Record, kind consent.EventKind, index uint64) consent.Record {
		r, _ = consent.Fold(r, consent.Event{Kind: kind, OccurredAt: consent.Time(index)},
			consent.FoldContext{Index: index, Rules: consent.NewestRules})
		return r
	}
	denied := fold(nil, consent.Suppressed, 1)
	states := [2][2]consent.Record{
		{denied, nil}, {fold(denied, consent.Unsuppressed, 2), fold(nil, consent.Suppressed, 2)},
	}
	var views [2]consent.View
	for i := range views {
		views[i].Head = &consent.Head{
			Revision: consent.Revision{Epoch: 1, Index: uint64(i + 1)},
			Tenants:  map[string]*consent.Tenant{"shop": tenant},
		}
	}
	for _, holds := range []bool{true, false} {
		for reads := range 4 {
			t.Run(fmt.Sprintf("cached %t, %d reads before", holds, reads), func(t *testing.T) {
				c := &movingCache{reads: reads, holds: holds, views: views, states: states}
				records := make([]consent.Record, 2)
				v, err := LookAll(t.Context(), c, tenant, []string{"a", "b"}, records)
				if err != nil {
					t.Fatal(err)
				}
				for i, want := range states[v.Revision.Index-1] {
					if records[i].Index() != want.Index() {
						t.Errorf("LookAll() records[%d].Index() = %d, want %d at revision %d",
							i, records[i].Index(), want.Index(), v.Revision.Index)
					}
				}
			})
		}
	}
}

// TestHeldAllStopsAtPolicyChange checks that HeldAll stops and returns the new view if the policy
// that normalized the IDs is replaced during the read.
func TestHeldAllStopsAtPolicyChange(t *testing.T) {
	old, replaced := &consent.Tenant{Name: "shop"}, &consent.Tenant{Name: "shop"}
	c := &movingCache{reads: 1, holds: true}
	for i, tenant := range []*consent.Tenant{old, replaced} {
		c.views[i].Head = &consent.Head{Tenants: map[string]*consent.Tenant{"shop": tenant}}
	}
	v, here := HeldAll(c, old, []string{"a", "b"}, make([]consent.Record, 2))
	if !here || v.Tenants["shop"] != replaced {
		t.Errorf("HeldAll() = %+v, %t, want the view with the new policy and true", v, here)
	}
}
