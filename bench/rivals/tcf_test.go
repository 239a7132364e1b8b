package rivals

import (
	"bufio"
	"encoding/json"
	"os"
	"testing"

	"github.com/prebid/go-gdpr/consentconstants"
	"github.com/prebid/go-gdpr/vendorconsent"

	"github.com/consentd/consentd/tcf"
)

// googleAds is the vendor ID that the tests look up in TC strings.
const googleAds = 755

// consentStrings returns the TCF 2 strings from package tcf's test data. It omits strings without a
// vendor list, which go-gdpr rejects.
func consentStrings(tb testing.TB) (all []string) {
	tb.Helper()
	file, err := os.Open("../../tcf/testdata/strings.ndjson")
	if err != nil {
		tb.Fatal(err)
	}
	defer file.Close()
	for lines := bufio.NewScanner(file); lines.Scan(); {
		var one struct {
			String string `json:"string"`
		}
		if err := json.Unmarshal(lines.Bytes(), &one); err != nil {
			tb.Fatal(err)
		}
		if c, err := tcf.Parse(one.String); err != nil {
			tb.Fatal(err)
		} else if c.ListVersion() > 0 {
			all = append(all, one.String)
		}
	}
	return all
}

// answers holds the fields that an ad server reads from a TC string: consent for purposes 1, 3 and
// 4, and for the vendor.
type answers struct{ store, profile, personalize, vendor bool }

func askTCF(text string) (a answers, err error) {
	c, err := tcf.Parse(text)
	if err != nil {
		return a, err
	}
	return answers{
		c.PurposeConsent(1), c.PurposeConsent(3), c.PurposeConsent(4), c.VendorConsent(googleAds),
	}, nil
}

func askGoGDPR(text string) (a answers, err error) {
	c, err := vendorconsent.ParseString(text)
	if err != nil {
		return a, err
	}
	return answers{
		c.PurposeAllowed(consentconstants.Purpose(1)), c.PurposeAllowed(consentconstants.Purpose(3)),
		c.PurposeAllowed(consentconstants.Purpose(4)), c.VendorConsent(googleAds),
	}, nil
}

// TestConsentStringsAgree checks that both decoders give the same answers.
func TestConsentStringsAgree(t *testing.T) {
	for _, text := range consentStrings(t) {
		own, err := askTCF(text)
		if err != nil {
			t.Fatal(err)
		}
		if other, err := askGoGDPR(text); err != nil || other != own {
			t.Errorf("askTCF(%s) = %+v, but askGoGDPR() = %+v, %v, want equal results",
				text, own, other, err)
		}
	}
}

// BenchmarkConsentStrings compares package tcf with go-gdpr on parsing a TC string and reading four
// fields.
func BenchmarkConsentStrings(b *testing.B) {
	texts := consentStrings(b)
	for name, ask := range map[string]func(string) (answers, error){
		"consentd": askTCF, "go-gdpr": askGoGDPR,
	} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for i := 0; b.Loop(); i++ {
				if _, err := ask(texts[i%len(texts)]); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
