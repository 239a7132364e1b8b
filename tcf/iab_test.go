package tcf

import (
	"bytes"
	"encoding/json"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"testing"

	"github.com/consentd/consentd/internal/test/testcrash"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/google/go-cmp/cmp"
)

// randomStrings runs a Node program that generates random strings with the IAB reference library.
// It returns the output lines and the seed.
func randomStrings(t *testing.T, program string, count int) (lines []byte, seed int64) {
	t.Helper()
	const library = "testdata/iab"
	missing := t.Skipf
	if os.Getenv("CI") == "true" {
		missing = t.Fatalf
	}
	node, err := exec.LookPath("node")
	if err != nil {
		missing("the comparison needs Node: %v", err)
	}
	if _, err := os.Stat(library + "/node_modules"); err != nil {
		missing("run npm ci in tcf/%s", library)
	}
	seed = int64(testcrash.Seed(t) % 1_000_000)
	command := testexec.CommandContext(t.Context(), node, program, strconv.Itoa(count),
		strconv.FormatInt(seed, 10))
	command.Dir, command.Stderr = library, os.Stderr
	out, err := command.Output()
	if err != nil {
		t.Fatal(err)
	}
	if lines := bytes.Count(out, []byte("\n")); lines != count {
		t.Fatalf("%s printed %d strings, want %d", program, lines, count)
	}
	return out, seed
}

// TestAgreesWithIAB compares Parse with the IAB reference library on random TC strings.
func TestAgreesWithIAB(t *testing.T) {
	testlong.Skip(t)
	out, seed := randomStrings(t, "random.js", 60)
	for line := range bytes.Lines(out) {
		var v vector
		if err := json.Unmarshal(line, &v); err != nil {
			t.Fatal(err)
		}
		c, err := Parse(v.String)
		if err != nil {
			t.Fatalf("seed %d, string %s: Parse(%q): %v", seed, v.Name, v.String, err)
		}
		want := v.Want
		want.Restricted = nil
		if diff := cmp.Diff(want, contentOf(&c), ignoreEmpty()); diff != "" {
			t.Fatalf("seed %d, string %s: Parse(%q) mismatch (-want +got):\n%s",
				seed, v.Name, v.String, diff)
		}
		checkRestrictions(t, &c, v.Want.Restricted)
	}
}

// usSection is a US section as decoded by the IAB library.
type usSection struct {
	SharingNotice, ProcessingNotice, SaleOptOutNotice, SharingOptOutNotice int
	TargetedAdvertisingOptOutNotice, SensitiveDataProcessingOptOutNotice   int
	SensitiveDataLimitUseNotice, SensitiveDataOptOutNotice                 int
	SaleOptOut, SharingOptOut, TargetedAdvertisingOptOut                   int
	PersonalDataConsents, AdditionalDataProcessingConsent, MspaMode        int
	MspaServiceProviderMode                                                int
	SensitiveDataProcessing                                                []int
	KnownChildSensitiveDataConsents                                        any
	Gpc                                                                    bool
	OptOutSale                                                             string
}

func (s *usSection) optOuts(id Section) OptOuts {
	child := s.KnownChildSensitiveDataConsents
	if list, ok := child.([]any); ok {
		child = 0.0
		for _, one := range list {
			child = max(child.(float64), one.(float64))
		}
	}
	untold := s.SaleOptOut == 2 && s.SaleOptOutNotice == 0 ||
		s.SharingOptOut == 2 && (s.SharingOptOutNotice == 0 || id == SectionUS && s.SharingNotice == 0) ||
		s.TargetedAdvertisingOptOut == 2 && s.TargetedAdvertisingOptOutNotice == 0
	return OptOuts{
		Sale: s.SaleOptOut == 1 || s.OptOutSale == "Y", Sharing: s.SharingOptOut == 1,
		TargetedAds:   s.TargetedAdvertisingOptOut == 1,
		SensitiveData: slices.Contains(s.SensitiveDataProcessing, 1), GPC: s.Gpc,
		Doubtful: untold || child != nil && child != 0.0 || s.MspaServiceProviderMode == 1 ||
			s.MspaMode == 2 || s.PersonalDataConsents == 1 || s.AdditionalDataProcessingConsent == 1 ||
			slices.Contains([]int{
				s.SharingNotice, s.ProcessingNotice, s.SaleOptOutNotice, s.SharingOptOutNotice,
				s.TargetedAdvertisingOptOutNotice, s.SensitiveDataProcessingOptOutNotice,
				s.SensitiveDataLimitUseNotice, s.SensitiveDataOptOutNotice,
			}, 2),
	}
}

// canadaSection is the Canadian section as decoded by the IAB library.
type canadaSection struct {
	PurposesExpressConsent, PurposesImpliedConsent []bool
	VendorExpressConsent, VendorImpliedConsent     []int
	PubRestrictions                                []struct {
		Key, Type int
		IDs       []int
	}
}

func (s *canadaSection) allows(vendor, purpose int) bool {
	express := s.PurposesExpressConsent[purpose-1] && slices.Contains(s.VendorExpressConsent, vendor)
	implied := s.PurposesImpliedConsent[purpose-1] && slices.Contains(s.VendorImpliedConsent, vendor)
	for _, r := range s.PubRestrictions {
		if r.Key == purpose && slices.Contains(r.IDs, vendor) {
			express, implied = express && r.Type == 1, implied && r.Type == 2
		}
	}
	return express || implied
}

// TestSectionsAgreeWithIAB checks that the Canadian and US sections of random GPP strings decode
// the same way as in the IAB reference library.
func TestSectionsAgreeWithIAB(t *testing.T) {
	testlong.Skip(t)
	out, seed := randomStrings(t, "gpp.js", 3000)
	silent := 0
	for line := range bytes.Lines(out) {
		var v struct {
			String   string
			IDs      []Section
			Sections []json.RawMessage
		}
		if err := json.Unmarshal(line, &v); err != nil {
			t.Fatal(err)
		}
		g, err := ParseGPP(v.String)
		if err != nil {
			t.Fatalf("seed %d: ParseGPP(%q): %v", seed, v.String, err)
		}
		for i, id := range v.IDs {
			if id == SectionCanada {
				compareCanada(t, &g, v.Sections[i])
				continue
			}
			var section usSection
			if err := json.Unmarshal(v.Sections[i], &section); err != nil {
				t.Fatal(err)
			}
			got, found, err := g.OptOuts(id)
			if want := section.optOuts(id); !found || err != nil || got != want {
				t.Fatalf("seed %d: OptOuts(%d) on %q = %+v, %t, %v, want %+v, true, nil",
					seed, id, v.String, got, found, err, want)
			}
			if !got.Any() {
				silent++
			}
		}
	}
	if silent == 0 {
		t.Error("every generated section has an opt-out, want at least one without")
	}
}

func compareCanada(t *testing.T, g *GPP, text []byte) {
	t.Helper()
	var want canadaSection
	if err := json.Unmarshal(text, &want); err != nil {
		t.Fatal(err)
	}
	got, found, err := g.Canada()
	if err != nil || !found {
		t.Fatalf("Canada() = found %t, error %v, want true, nil (sections: %s)",
			found, err, g.sections)
	}
	vendors := append([]int{1, 755}, want.VendorExpressConsent...)
	vendors = append(vendors, want.VendorImpliedConsent...)
	slices.Sort(vendors)
	vendors = slices.Compact(vendors)
	ids := make([]uint32, len(vendors))
	for i, vendor := range vendors {
		ids[i] = uint32(vendor)
	}
	for purpose := 1; purpose <= purposeCount; purpose++ {
		allowed := got.AllowedVendors(ids, PurposesOf(purpose))
		for i, vendor := range vendors {
			want := want.allows(vendor, purpose)
			if got.Allows(vendor, purpose) != want || allowed.Has(i) != want {
				t.Fatalf("Allows(%d, %d) = %t, AllowedVendors().Has() = %t, want both %t "+
					"(sections: %s)",
					vendor, purpose, got.Allows(vendor, purpose), allowed.Has(i), want, g.sections)
			}
		}
	}
}

// ignoreEmpty treats empty and nil int slices as equal.
func ignoreEmpty() cmp.Option {
	return cmp.FilterValues(func(a, b []int) bool { return len(a)+len(b) == 0 },
		cmp.Comparer(func(_, _ []int) bool { return true }))
}
