package subjectid

import (
	"strings"
	"testing"

	"golang.org/x/net/idna"
	"pgregory.net/rapid"

	"github.com/consentd/consentd/internal/test/testrapid"
)

// These results are those of 0.11.0. Another result is another pseudonym, which loses the
// person's opt-outs.
func TestDomainsKeepTheirStoredForm(t *testing.T) {
	for address, want := range map[string]string{
		"anna@xn--bcher-kva.example":         "anna@bücher.example",
		"anna@XN--Bcher-KVA.example":         "anna@bücher.example",
		"anna@xn--r8jz45g.xn--zckzah":        "anna@例え.テスト",
		"anna@xn--a-wbb.example":             "anna@\u0301a.example",
		"anna@xn--bcher-kva.\u0301a.example": "anna@bücher.\u0301a.example",
		"anna@xn--xn---3ra.example":          "anna@xn--xn---3ra.example",
		"anna@xn--example-.com":              "anna@xn--example-.com",
		"anna@xn--.example":                  "anna@xn--.example",
		"anna@xn--bcher-kv.example":          "anna@xn--bcher-kv.example",
		"anna@xn--99999999999.example":       "anna@xn--99999999999.example",
	} {
		if got, _ := Normalize(address, false); got != want {
			t.Errorf("Normalize(%+q) = %+q, want %+q", address, got, want)
		}
	}
}

func TestPunycodeRoundTrip(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		label := rapid.StringN(0, 63, -1).Draw(t, "label") + "ü"
		if got, ok := decodeLabel(encodeLabel([]rune(label))); !ok || string(got) != label {
			t.Fatalf("round trip of %+q = %+q, %t", label, string(got), ok)
		}
	})
}

// FuzzPunycode compares the conversions with those of package idna, for the domains that it accepts.
func FuzzPunycode(f *testing.F) {
	for _, host := range []string{"bücher.example", "xn--r8jz45g.テスト.", "xn--ü-", "😀-a..b"} {
		f.Add(host)
	}

	f.Fuzz(func(t *testing.T, host string) {
		host = strings.ToLower(host)
		encoded, ok := encodeDomain(host)
		if want, err := idna.Punycode.ToASCII(host); err == nil && (!ok || encoded != want) {
			t.Errorf("encodeDomain(%+q) = %q, %t, want %q", host, encoded, ok, want)
		}

		decoded, ok := decodeDomain(host)
		if want, err := idna.Punycode.ToUnicode(host); err == nil && (!ok || decoded != want) {
			t.Errorf("decodeDomain(%+q) = %+q, %t, want %+q", host, decoded, ok, want)
		}
	})
}
