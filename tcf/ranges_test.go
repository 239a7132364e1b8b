package tcf

import (
	"errors"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/consentd/consentd/internal/test/testrapid"
)

// anyID generates vendor ids near zero, near the end of an indexedSet's bitmap, or near the
// maximum.
var anyID = rapid.OneOf(
	rapid.Uint32Range(0, 130), rapid.Uint32Range(indexedIDs-70, indexedIDs+70),
	rapid.Uint32Range(1<<idBits-70, 1<<idBits-1),
)

// writtenRanges is an unordered list of ranges, which may overlap or be empty.
type writtenRanges []idRange

// drawRanges writes up to three batches of ranges, and returns them.
func (w *bitWriter) drawRanges(t *rapid.T) (ranges writtenRanges) {
	count := rapid.IntRange(0, 3*len(rangeReader{}.batch)).Draw(t, "ranges")
	w.number(count, countBits)
	for range count {
		first := anyID.Draw(t, "first")
		last := first
		if rapid.IntRange(0, 5).Draw(t, "group") > 0 {
			w.number(int(first), 1+idBits)
		} else {
			last = anyID.Draw(t, "last")
			w.number(1<<idBits|int(first), 1+idBits)
			w.number(int(last), idBits)
		}
		ranges = append(ranges, idRange{first, last})
	}
	return ranges
}

func (w writtenRanges) has(id uint32) bool {
	contains := func(r idRange) bool { return r.first <= id && id <= r.last }
	return id > 0 && slices.ContainsFunc(w, contains)
}

// TestRangesAsWritten checks single and bulk vendor lookups against the ranges that the string was
// built from.
func TestRangesAsWritten(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		var w bitWriter
		w.number(2, charBits)
		w.number(0, vendorConsentsAt-charBits)
		w.number(1, idBits+1)
		consents := w.drawRanges(t)
		w.number(0, idBits+1) // no legitimate interests

		// All invalid purpose numbers share one slot.
		purposes := []int{0, 1, 2, purposeCount, purposeCount + 1, 63}
		restricted := map[int]writtenRanges{}
		count := rapid.IntRange(0, 5).Draw(t, "restrictions")
		w.number(count, countBits)
		for range count {
			purpose := rapid.SampledFrom(purposes).Draw(t, "purpose")
			w.number(purpose<<restrictionBits, purposeBits+restrictionBits)
			restricted[purpose] = append(restricted[purpose], w.drawRanges(t)...)
		}

		text := encode(w.String())
		c, err := Parse(text)
		if err != nil {
			t.Fatal(err)
		}
		cut := rapid.IntRange(1, (w.Len()-1)/charBits).Draw(t, "characters")
		if _, err := Parse(text[:cut]); !errors.Is(err, ErrTruncated) {
			t.Fatalf("Parse(first %d characters) = %v, want ErrTruncated", cut, err)
		}

		ids := rapid.SliceOfN(anyID, 1, 80).Draw(t, "vendors")
		if rapid.Bool().Draw(t, "only indexed vendors") {
			ids = slices.DeleteFunc(ids, func(id uint32) bool { return id >= indexedIDs })
		}
		ids = slices.Compact(slices.Sorted(slices.Values(append(ids, 0))))[1:]
		list := c.Vendors(ids)
		for i, id := range ids {
			want := consents.has(id)
			if c.VendorConsent(int(id)) != want || list.consents.Has(i) != want {
				t.Fatalf("VendorConsent(%d) = %t, bulk lookup = %t, want both %t",
					id, c.VendorConsent(int(id)), list.consents.Has(i), want)
			}
		}
		for _, purpose := range purposes {
			rules := c.restrictions.among(purpose, ids)
			for i, id := range ids {
				want := restricted[purpose].has(id)
				isRestricted := c.Restriction(purpose, int(id)) == NotAllowed
				if isRestricted != want || rules.notAllowed.Has(i) != want {
					t.Fatalf("vendor %d, purpose %d: restricted = %t, bulk lookup = %t, want "+
						"both %t", id, purpose, isRestricted, rules.notAllowed.Has(i), want)
				}
			}
		}
	})
}

// TestFibonacciRangesContinueAcrossBatches decodes a list of even vendor ids, each encoded as a
// delta from the previous id.
func TestFibonacciRangesContinueAcrossBatches(t *testing.T) {
	const vendors = 50
	var w bitWriter
	w.number(2*vendors<<1|1, idBits+1)
	w.number(vendors, countBits)
	for range vendors {
		w.WriteString("0" + "011")
	}

	var set vendorSet
	in := cursor{segment: segment(encode(w.String()))}
	if !in.takeVendorSet(&set, true) || in.at != w.Len() {
		t.Fatalf("takeVendorSet() stopped at bit %d, want success at bit %d", in.at, w.Len())
	}
	for id := range 2*vendors + 3 {
		if want := id%2 == 0 && id >= 2 && id <= 2*vendors; set.has(id) != want {
			t.Errorf("has(%d) = %t, want %t", id, !want, want)
		}
	}
}
