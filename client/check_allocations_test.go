//go:build !race

package client

import (
	"runtime"
	"sync"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/subjectid"
	"github.com/consentd/consentd/internal/test/testads"
	"github.com/consentd/consentd/internal/test/testlong"
)

// fewestAllocations returns the allocations and bytes for each of the calls that a function makes,
// in the best of several rounds. In the others, background work may have allocated, or a garbage
// collection may have emptied the pools.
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

// TestNearHitAllocatesNothing allows for ristretto's own allocations, fewer than one in a hundred
// hits.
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
						t.Fatalf("%+v, %v", answer, err)
					}
				}
			})
			if allocations > 0 || bytes > 16 {
				t.Errorf("%d allocations, %d bytes a hit", allocations, bytes)
			}
		})
	}
}

// TestAdRequestAllocatesNothingButResults allows the results, and for each permission the list of
// allowed vendors and the pointer to it.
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
					t.Fatalf("%+v, %v", results, err)
				}
			}
		})
		if want := uint64(1 + 2*len(testads.Permissions)); allocations > want {
			t.Errorf("%s: %d allocations, want %d", shape.Name, allocations, want)
		}
	}
}

// TestSharedStreamAllocatesNothing counts the allocations of both ends. Those of a message are
// divided among the callers that share it.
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
						t.Error("denied")
					}
				}
			})
		}
		all.Wait()
	})
	if allocations > 0 {
		t.Errorf("%d allocations a check", allocations)
	}
}
