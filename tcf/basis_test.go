package tcf

import (
	"errors"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
)

var june2026 = time.Date(2026, time.June, 15, 12, 0, 0, 0, time.UTC)

// Vendor registrations from version 7 of the Global Vendor List.
var (
	googleAds = Vendor{
		755, PurposesOf(1, 3, 4), PurposesOf(2, 7, 9, 10), PurposesOf(2, 7, 9, 10),
	}
	index = Vendor{32, PurposesOf(1, 3, 4), PurposesOf(2, 7, 10), PurposesOf(2, 7, 10)}
)

// TestVendorBasis checks the legal bases of vendors 755 and 32 in test vectors N1 to N5.
func TestVendorBasis(t *testing.T) {
	type bases struct{ Consent, Interest []int }
	tests := map[string][2]bases{
		"N1": {{[]int{1, 3, 4}, []int{2, 7, 9, 10}}, {[]int{1, 3, 4}, []int{2, 7, 10}}},
		"N2": {},
		"N3": {{}, {[]int{1}, nil}},
		"N4": {},
		"N5": {{[]int{1, 2, 3}, []int{7}}, {[]int{1, 3, 4}, []int{2, 7}}},
	}
	for name, want := range tests {
		c, err := Parse(vectorNamed(t, name))
		if err != nil {
			t.Fatal(err)
		}
		for i, vendor := range []*Vendor{&googleAds, &index} {
			got := bases{
				listed(25, func(p int) bool { return c.VendorBasis(vendor, p) == ByConsent }),
				listed(25, func(p int) bool { return c.VendorBasis(vendor, p) == ByInterest }),
			}
			if diff := cmp.Diff(want[i], got); diff != "" {
				t.Errorf("%s: VendorBasis(vendor %d) mismatch (-want +got):\n%s",
					name, vendor.ID, diff)
			}
		}
	}
}

func TestReasonsOfVendors(t *testing.T) {
	inflexible := googleAds
	inflexible.Flexible = 0
	profiling := googleAds
	profiling.Interest |= PurposesOf(5)
	for _, tt := range []struct {
		name, text string
		vendor     Vendor
		purpose    int
		want       Basis
	}{
		{"not agreed", "N2", googleAds, 1, Refused},
		{"vendor not agreed", "N3", googleAds, 1, VendorRefused},
		{"not disclosed", "N4", googleAds, 1, Undisclosed},
		{"forbidden by the publisher", "N5", googleAds, 4, Restricted},
		{"another basis, not flexible", "N5", inflexible, 2, Restricted},
		{"not registered", "N1", googleAds, 8, Unregistered},
		{"no purpose", "N1", googleAds, 0, Unregistered},
		{"profiles by interest", "N1", profiling, 5, Restricted},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c, err := Parse(vectorNamed(t, tt.text))
			if err != nil {
				t.Fatal(err)
			}
			if got := c.VendorBasis(&tt.vendor, tt.purpose); got != tt.want || got.Allows() {
				t.Errorf("VendorBasis() = %d, want %d with Allows() = false", got, tt.want)
			}
		})
	}
}

func TestPublisherBasis(t *testing.T) {
	c, err := Parse(vectorNamed(t, "N6"))
	if err != nil {
		t.Fatal(err)
	}
	for purpose, want := range []Basis{
		Refused, ByConsent, ByInterest, Refused, Refused, ByConsent, ByConsent, Refused, ByInterest,
	} {
		if got := c.PublisherBasis(purpose); got != want {
			t.Errorf("PublisherBasis(%d) = %d, want %d", purpose, got, want)
		}
	}
}

func TestValid(t *testing.T) {
	for _, tt := range []struct {
		name, text string
		now        time.Time
		want       error
	}{
		{"now", "N1", june2026, nil},
		{"on the day", "N1", time.Date(2026, time.June, 1, 0, 0, 0, 0, time.UTC), nil},
		{"after 13 months", "N1", time.Date(2027, time.July, 2, 0, 0, 0, 0, time.UTC), ErrTooOld},
		{"in the last month", "N1", time.Date(2027, time.June, 30, 0, 0, 0, 0, time.UTC), nil},
		{"before it was made", "N1", june2026.AddDate(0, -1, 0), ErrFuture},
		{"for several sites", "T2", june2026, errGlobal},
		{"of an old policy", "T1", june2026, errPolicy},
	} {
		t.Run(tt.name, func(t *testing.T) {
			c, err := Parse(vectorNamed(t, tt.text))
			if err != nil {
				t.Fatal(err)
			}
			if err := c.Valid(tt.now); !errors.Is(err, tt.want) || (err == nil) != (tt.want == nil) {
				t.Errorf("Valid(%v) = %v, want %v", tt.now, err, tt.want)
			}
		})
	}
}

// TestDisclosureIsRequired checks that a string must have the disclosed vendors segment, which has
// been mandatory since March 2026.
func TestDisclosureIsRequired(t *testing.T) {
	core := vectorNamed(t, "N1")[:len("CQlH_MAQlH_MAEsACBENAHEsAP_gAEPgAAYgF5wBAABAAgABoAvMC84AgAAgAQAA0AXmAAAA")]
	c, err := Parse(core)
	if err != nil {
		t.Fatal(err)
	}
	if err := c.Valid(june2026); !errors.Is(err, errUndisclosed) {
		t.Errorf("Valid() without disclosed vendors = %v, want errUndisclosed", err)
	}
}
