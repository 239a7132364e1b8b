//go:build !race

package client

import (
	"runtime"
	"sync"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/test/testads"
	"github.com/consentd/consentd/internal/test/testlong"
)

// fewestAllocations runs f several times and returns the lowest allocations and bytes per call.
// Taking the minimum filters out runs in which background work allocated or a garbage collection
// emptied the pools.
func fewestAllocations(calls uint64, f func()) (allocations, bytes uint64) {
	var before, after runtime.MemStats
	for round := range 10 {
		runtime.ReadMemStats(&before)
		f()
		runtime.ReadMemStats(&after)
		a, b := (after.Mallocs-before.Mallocs)/calls, (after.TotalAlloc-before.TotalAlloc)/calls
		if round == 0 || a < allocations || a == allocations && b < bytes {
			allocations, bytes = a, b
		}
	}
	return allocations, bytes
}

// TestNearHitAllocatesNothing tolerates ristretto's internal allocations, which are fewer than one
// per 100 hits.
func TestNearHitAllocatesNothing(t *testing.T) {
	r := newFixture(t, 1)
	r.putPolicy(t, "people", signalPolicy)
	near := r.dial(t, WithNearCache(nearBytes, defaultTenant, "people"))
	for name, tt := range map[string]struct {
		tenant string
		ask    Question
		want   consent.Reason
	}{
		"one id": {defaultTenant, Question{Subject: anna, Permission: newsletter},
			consent.ReasonConsent},
		"two aliases": {defaultTenant, Question{
			Subject: anna, Permission: newsletter, AlsoKnownAs: NewIDs("cookie-1", "customer-7"),
		}, consent.ReasonConsent},
		"a hidden advertising id": {defaultTenant, Question{
			Subject: anna, Permission: newsletter, AlsoKnownAs: NewIDs(subjectid.HiddenDevice),
		}, consent.ReasonConsent},
		"a TC string": {"people", Question{
			Subject: anna, Permission: "ads", Signals: &Signals{TCString: tcRefused},
		}, consent.ReasonSignalRefused},
		"a GPP string": {"people", Question{
			Subject: anna, Permission: "ads",
			Signals: &Signals{GPP: gppWithUSOptOut, GPPSID: []int32{7}},
		}, consent.ReasonSignalObjected},
	} {
		t.Run(name, func(t *testing.T) {
			const hits = 10_000
			c := near.ForTenant(tt.tenant)
			allocations, bytes := fewestAllocations(hits, func() {
				for range hits {
					answer, err := c.Check(t.Context(), tt.ask)
					if err != nil || answer.Reason != tt.want {
						t.Fatalf("Check() = %+v, %v, want reason %v", answer, err, tt.want)
					}
				}
			})
			if allocations > 0 || bytes > 16 {
				t.Errorf("got %d allocations and %d bytes per hit, want 0 and at most 16",
					allocations, bytes)
			}
		})
	}
}

// TestAdRequestAllocatesNothingButResults permits one allocation for the results and two per
// permission: the slice of allowed vendors and the pointer to it.
func TestAdRequestAllocatesNothingButResults(t *testing.T) {
	r := newFixture(t, 1)
	r.putPolicy(t, "ads", testads.Policy)
	c := r.dial(t, WithNearCache(nearBytes), WithTenant("ads"))
	for _, shape := range testads.Shapes {
		request := shape.Requests(1)[0]
		q := Question{
			Subject: request.Subject, AlsoKnownAs: NewIDs(request.Alias),
			Signals: &Signals{TCString: request.TCString, Vendors: request.Vendors},
		}

		const hits = 500
		allocations, _ := fewestAllocations(hits, func() {
			for range hits {
				results, err := c.CheckAll(t.Context(), q, testads.Permissions...)
				if err != nil || results[0].AllowedVendors == nil {
					t.Fatalf("CheckAll() = %+v, %v, want results with AllowedVendors", results, err)
				}
			}
		})
		if want := uint64(1 + 2*len(testads.Permissions)); allocations > want {
			t.Errorf("%s: got %d allocations, want at most %d", shape.Name, allocations, want)
		}
	}
}

// TestSharedStreamAllocatesNothing counts allocations in both client and server. Per-message
// allocations are amortized over the callers that share the message.
func TestSharedStreamAllocatesNothing(t *testing.T) {
	testlong.Skip(t)
	const callers, checks = 64, 200
	c := readOnlyFixture(t, 1).dial(t)
	allocations, _ := fewestAllocations(callers*checks, func() {
		var all sync.WaitGroup
		for range callers {
			all.Go(func() {
				for range checks {
					if !c.Allowed(t.Context(), anna, newsletter) {
						t.Error("Allowed() = false, want true")
					}
				}
			})
		}
		all.Wait()
	})
	if allocations > 0 {
		t.Errorf("got %d allocations per check, want 0", allocations)
	}
}
