package tcf

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/consentd/consentd/internal/test/testrapid"
)

// bitWriter builds a segment as a string of binary digits.
type bitWriter struct{ strings.Builder }

func (w *bitWriter) number(value, bits int) { fmt.Fprintf(w, "%0*b", bits, value) }

const lastDrawn = 200 // largest vendor id in generated strings

func drawPurposes(t *rapid.T, label string) int {
	const all = 1<<purposeCount - 1
	return rapid.SampledFrom([]int{all, all, 0, 0x555555}).Draw(t, label)
}

// ranges writes random ranges, which may be unordered and may overlap.
func (w *bitWriter) ranges(t *rapid.T, label string) {
	count := rapid.IntRange(0, 6).Draw(t, label)
	w.number(count, countBits)
	for range count {
		first := rapid.IntRange(1, lastDrawn).Draw(t, "first")
		last := rapid.IntRange(first, lastDrawn).Draw(t, "last")
		if first == last {
			w.number(0, 1)
			w.number(first, idBits)
			continue
		}
		w.number(1, 1)
		w.number(first, idBits)
		w.number(last, idBits)
	}
}

func (w *bitWriter) vendors(t *rapid.T, label string) {
	w.number(lastDrawn, idBits)
	if rapid.Bool().Draw(t, label+" as ranges") {
		w.number(1, 1)
		w.ranges(t, label)
		return
	}
	w.number(0, 1)
	for range lastDrawn {
		w.number(min(rapid.IntRange(0, 3).Draw(t, label), 1), 1)
	}
}

// drawConsent returns a random TC string with publisher restrictions and vendor ids up to 200.
func drawConsent(t *rapid.T) string {
	var core, disclosed bitWriter
	core.number(2, charBits)
	core.number(0, consentsAt-charBits)
	core.number(drawPurposes(t, "consents"), purposeCount)
	core.number(drawPurposes(t, "interests"), purposeCount)
	core.number(0, vendorConsentsAt-oneTreatmentAt)
	core.vendors(t, "vendors with consent")
	core.vendors(t, "vendors with interest")
	restrictions := rapid.IntRange(0, 4).Draw(t, "restrictions")
	core.number(restrictions, countBits)
	for range restrictions {
		core.number(rapid.IntRange(1, 11).Draw(t, "restricted purpose"), purposeBits)
		core.number(rapid.IntRange(0, 3).Draw(t, "restriction"), restrictionBits)
		core.ranges(t, "restricted vendors")
	}
	if rapid.Bool().Draw(t, "nothing disclosed") {
		return encode(core.String())
	}
	disclosed.number(typeDisclosed, segmentTypeBits)
	disclosed.vendors(t, "disclosed vendors")
	return encode(core.String()) + "." + encode(disclosed.String())
}

func drawVendors(t *rapid.T) []uint32 {
	ids := rapid.SliceOfNDistinct(rapid.Uint32Range(1, lastDrawn+20), 1, 150,
		rapid.ID[uint32]).Draw(t, "vendors")
	slices.Sort(ids)
	return ids
}

// TestAllowedVendorsAgreesWithVendorBasis checks that AllowedVendors agrees with VendorBasis for
// every vendor and purpose, under each legal basis that the vendor could have registered.
func TestAllowedVendorsAgreesWithVendorBasis(t *testing.T) {
	allowed, denied := 0, 0
	testrapid.Check(t, func(t *rapid.T) {
		text, ids := drawConsent(t), drawVendors(t)
		purposes := Purposes(rapid.Uint32Range(1, 1<<11-1).Draw(t, "purposes") << 1)
		if rapid.Bool().Draw(t, "one purpose") {
			purposes = PurposesOf(rapid.IntRange(1, 11).Draw(t, "purpose"))
		}
		c, err := Parse(text)
		if err != nil {
			t.Fatal(err)
		}
		list := c.Vendors(ids)
		got := c.AllowedVendors(&list, purposes)
		for i, id := range ids {
			want := true
			for _, vendor := range StrictestVendor(int(id)) {
				for purpose := range purposes.All {
					want = want && c.VendorBasis(&vendor, purpose).Allows()
				}
			}
			if got.Has(i) != want {
				t.Fatalf("AllowedVendors(vendor %d, purposes %b) = %t, want %t",
					id, purposes, !want, want)
			}
			if want {
				allowed++
			} else {
				denied++
			}
		}
	})
	if allowed == 0 || denied == 0 {
		t.Errorf("generated %d allowed and %d denied vendors, want at least one of each",
			allowed, denied)
	}
}

// TestRegistryAgreesWithVendorBasis checks that AllowedByRegistry agrees with VendorBasis for every
// vendor and purpose. The registrations are random and need not be valid under the TCF.
func TestRegistryAgreesWithVendorBasis(t *testing.T) {
	now := time.Date(2026, time.June, 1, 0, 0, 0, 0, time.UTC)
	deletions := []time.Time{{}, {}, {}, now.Add(-time.Hour), now, now.Add(time.Millisecond)}
	somePurposes := rapid.Map(rapid.Uint32(), func(n uint32) Purposes { return ^Purposes(n) })

	allowed := 0
	testrapid.Check(t, func(t *rapid.T) {
		text, ids := drawConsent(t), drawVendors(t)
		purposes := PurposesOf(rapid.SliceOfN(rapid.IntRange(1, 11), 1, 3).Draw(t, "purposes")...)
		dates := deletions[:rapid.IntRange(1, len(deletions)).Draw(t, "dates")]

		listed := map[uint32]Registration{}
		for _, id := range ids {
			if rapid.IntRange(0, 5).Draw(t, "listed") < 5 {
				listed[id] = Registration{Vendor: Vendor{
					int(id), somePurposes.Draw(t, "consent"), somePurposes.Draw(t, "interest"),
					somePurposes.Draw(t, "flexible"),
				}, Deleted: rapid.SampledFrom(dates).Draw(t, "deleted")}
			}
		}

		c, err := Parse(text)
		if err != nil {
			t.Fatal(err)
		}
		list := c.Vendors(ids)
		registry := NewRegistry(slices.Collect(maps.Values(listed)))
		got := c.AllowedByRegistry(&list, registry, purposes, now)
		for i, id := range ids {
			entry, want := listed[id]
			want = want && !entry.IsDeleted(now)
			for purpose := range purposes.All {
				want = want && c.VendorBasis(&entry.Vendor, purpose).Allows()
			}
			if got.Has(i) != want {
				t.Fatalf("AllowedByRegistry(%+v, purposes %b) = %t, want %t",
					entry, purposes, !want, want)
			}
		}
		allowed += got.Len()
	})
	if allowed == 0 {
		t.Error("generated 0 allowed vendors, want at least one")
	}
}
