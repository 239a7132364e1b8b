package idcell

import (
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/consentd/consentd/internal/table/rowerr"
	"github.com/consentd/consentd/internal/test/testrapid"
	"github.com/google/go-cmp/cmp"
	"github.com/nyaruka/phonenumbers/v2"
	"pgregory.net/rapid"
)

func TestParseSubject(t *testing.T) {
	t.Parallel()
	const ida, phone = "ida@example.org", "+491711234567"
	tests := []struct {
		text, country string
		want          []string
	}{
		{ida, "", []string{ida}},
		{"Ida Kern <ida@example.org>", "", []string{ida}},
		{`"Kern, Ida" <ida@example.org>`, "", []string{ida}},
		{"Ida Kern (ida@example.org)", "", []string{ida}},
		{"<ida@example.org>", "", []string{ida}},
		{`"ida@example.org"`, "", []string{ida}},
		{"'ida@example.org'", "", []string{ida}},
		{"„ida@example.org“", "", []string{ida}},
		{"mailto:ida@example.org?subject=Stop", "", []string{ida}},
		{"MAILTO:ida@example.org", "", []string{ida}},
		{"E-Mail: ida@example.org", "", []string{ida}},
		{"ida@example.org.", "", []string{ida}},
		{" ida@example.org,", "", []string{ida}},
		{"ida@example.org;", "", []string{ida}},
		{"ida@exa\u200bmple.org\u200b", "", []string{ida}},
		{"\ufeffida@example.org", "", []string{ida}},
		{"\u00a0ida@example.org\u202c", "", []string{ida}},
		{"ida%40example.org", "", []string{ida}},
		{"ida@example.org, bo@example.org", "", []string{ida, "bo@example.org"}},
		{"ida kern@example.org", "", []string{"kern@example.org", "idakern@example.org"}},
		{"okta|ida@example.org", "", []string{"okta|ida@example.org"}},

		{"ida @example.org", "", []string{ida}},
		{"ida@ example.org", "", []string{ida}},
		{"Ida Kern, ida @ example.org", "", []string{ida}},
		{"ida@example .org", "", []string{ida}},
		{"ida@example. org.", "", []string{ida}},
		{"ida@example,org", "", []string{ida}},
		{"Ida Kern <ida@example,org>", "", []string{ida}},
		{"ida@mail.example,org", "", []string{"ida@mail.example.org"}},
		{"ida@example..org", "", []string{ida}},
		{"ida@@example.org", "", []string{ida}},
		{"ida(at)example.org", "", []string{ida}},
		{"ida [at] example [dot] org", "", []string{ida}},
		{"ida\uff20example\uff0eorg", "", []string{ida}},
		{"\uff49\uff44\uff41@example\u3002org", "", []string{ida}},
		{"ida@example,org; bo@example.org", "", []string{ida, "bo@example.org"}},
		{"ida@example.org, com", "", []string{ida}},
		{"ida@mail.example", "", []string{"ida@mail.example"}},

		// These inputs are ambiguous.
		{"ida@exampleorg", "", []string{ida, "ida@exampleorg"}},
		{"ida@example, org", "", []string{ida, "ida@example, org"}},
		{"ida @firma.intern", "", []string{"ida@firma.intern", "ida @firma.intern"}},
		{"ida,kern@example.org", "", []string{"kern@example.org", "ida.kern@example.org"}},
		{"ida kern @example.org", "", []string{"kern@example.org", "idakern@example.org"}},
		{"ida@example", "", []string{"ida@example"}},
		{"Anna @ Example", "", []string{"Anna @ Example"}},
		{"@anna", "", []string{"@anna"}},

		{phone, "", []string{phone}},
		{"+49 171 1234567", "", []string{phone}},
		{"+49-171-1234567", "", []string{phone}},
		{"+49 (0)171 / 12 34 567", "", []string{phone}},
		{"(+49) 171 1234567", "", []string{phone}},
		{"00491711234567", "", []string{phone}},
		{"0049 171 1234567.", "DE", []string{phone}},
		{"tel:+491711234567", "", []string{phone}},
		{"Tel. +49 171 1234567", "", []string{phone}},
		{"Ida Kern, +49 171 1234567", "", []string{phone}},
		{"Mobil: 0171/1234567", "DE", []string{phone}},
		{"+49 171 1234567 ", "AT", []string{phone}},
		{"\u200e+49\u00a0171\u00a01234567", "", []string{phone}},
		{"0171/1234567", "DE", []string{phone}},
		{"(0171) 1234567", "de", []string{phone}},
		{"0171/1234567", "AT", []string{"+431711234567"}},
		{"\uff0b\uff14\uff19 171 1234567", "", []string{phone}},
		{"491711234567", "", []string{"491711234567", phone}},
		{"30123456", "DE", []string{"30123456", "+4930123456"}},
		{"0171–1234567", "DE", []string{phone}},

		// A later group starts with 0.
		{"690 29 66 07", "ES", []string{"690 29 66 07", "+34690296607"}},
		{"377 031 8304", "IT", []string{"377 031 8304", "+393770318304"}},
		{"(650) 253 0000", "US", []string{"(650) 253 0000", "+16502530000"}},
		{"Tel. 377 031 8304", "IT", []string{"Tel. 377 031 8304", "+393770318304"}},
		{"377 031 8304 (Ida)", "IT", []string{"377 031 8304 (Ida)", "+393770318304"}},
		{"ida@example.org, 377 031 8304", "IT", []string{ida, "+393770318304"}},
		{"77 031 8304", "IT", []string{"77 031 8304"}},
		{"id=377 031 8304", "IT", []string{"id=377 031 8304"}},
		{"30123456-ab12", "DE", []string{"30123456-ab12"}},

		// Beside other text, digits with neither the trunk prefix nor the country code aren't a
		// phone number.
		{"ida@example.org, Kundennr. 30123456", "DE", []string{ida}},
		{"Kunde 89123456", "de", []string{"Kunde 89123456"}},
		{"Kunde 14155552671", "DE", []string{"Kunde 14155552671"}},
		{"Ticket 4471 0171 1234567", "DE", []string{"Ticket 4471 0171 1234567"}},
		{"Client 612345678", "FR", []string{"Client 612345678"}},
		{"ida@example.org 491711234567", "DE", []string{ida, phone}},
		{"ida@example.org, 49 171 1234567", "de", []string{ida, phone}},
		{"Tel. 1-650-253-0000", "us", []string{"Tel. 1-650-253-0000", "+16502530000"}},

		{"+49 171 1234567 (privat)", "", []string{phone}},
		{"+49 171 1234567 Ida Kern", "", []string{phone}},
		{"<+49 171 1234567>", "", []string{phone}},
		{"Ida Kern ‹+491711234567›", "", []string{phone}},
		{"0171/1234567 (mobil)", "DE", []string{phone}},
		{"ida@example.org, +49 171 1234567", "", []string{ida, phone}},
		{"+49 171 1234567 / ida@example.org", "", []string{ida, phone}},
		{"Ida Kern <ida@example.org> Tel. 0171 1234567", "DE", []string{ida, phone}},
		{"ida@example.org\t+49 171 1234567", "", []string{ida, phone}},
		{"491711234567@example.org", "", []string{"491711234567@example.org"}},
		{"Ida Kern, ida@example.org, 4471", "", []string{ida}},
		{"4471;Kern;Ida;ida@example.org", "", []string{ida}},
		{"ida@example.org, 0000/4711", "DE", []string{ida}},

		{"1001", "DE", []string{"1001"}},
		{"000123", "", []string{"000123"}},
		{"customer-1001", "DE", []string{"customer-1001"}},
		{"customer 0001", "DE", []string{"customer 0001"}},
		{"shop|0171/1234567", "DE", []string{"shop|0171/1234567"}},
		{"12/2024/0815", "DE", []string{"12/2024/0815"}},
		{"Ida Kern", "DE", []string{"Ida Kern"}},
		{"Kern, Ida", "DE", []string{"Kern, Ida"}},
		{" 1001\u200b ", "", []string{"1001"}},
		{"", "", []string{""}},
	}
	for _, tt := range tests {
		got, err := ParseSubject(tt.text, tt.country)
		if diff := cmp.Diff(tt.want, got); err != nil || diff != "" {
			t.Errorf("ParseSubject(%q, %q) error = %v, want nil; ids mismatch (-want +got):\n%s",
				tt.text, tt.country, err, diff)
		}
	}
}

// TestParseSubjectReadsNationalFormats types random mobile numbers as each country writes them.
func TestParseSubjectReadsNationalFormats(t *testing.T) {
	t.Parallel()
	testrapid.Check(t, func(t *rapid.T) {
		mobile := rapid.SampledFrom([]struct{ country, pattern string }{
			{"ES", `\+3469[0-9]{7}`},
			{"IT", `\+39377[0-9]{7}`},
			{"PL", `\+4860[0-9]{7}`},
			{"NO", `\+4741[0-9]{6}`},
			{"US", `\+1650253[0-9]{4}`},
			{"DE", `\+49171[0-9]{7}`},
		}).Draw(t, "mobile")
		want := rapid.StringMatching(mobile.pattern).Draw(t, "number")
		number, err := phonenumbers.Parse(want, "")
		if err != nil {
			t.Fatal(err)
		}

		layout := rapid.SampledFrom([]string{"%s", "Tel. %s", "%s (Ida)", "ida@example.org, %s"})
		national := phonenumbers.Format(number, phonenumbers.NATIONAL)
		text := fmt.Sprintf(layout.Draw(t, "layout"), national)

		ids, err := ParseSubject(text, mobile.country)
		numbers := slices.DeleteFunc(ids, func(id string) bool { return id[0] != '+' })
		if err != nil || !slices.Equal(numbers, []string{want}) {
			t.Errorf("ParseSubject(%q, %s) has the numbers %q and the error %v, want only %s",
				text, mobile.country, numbers, err, want)
		}
	})
}

// FuzzParseSubject parses arbitrary input, and checks that an extracted address parses to itself.
func FuzzParseSubject(f *testing.F) {
	for _, text := range []string{
		"ida @example,org", "ida(at)example . org; bo@exampleorg 0171/1234567", "@", "a@,.b@..;c@",
		"\uff49\uff20\uff0e", "(at)(dot)", "a@b.co,uk",
	} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		ids, err := ParseSubject(text, "DE")
		if err == nil && len(ids) == 0 {
			t.Errorf("ParseSubject(%q) returned no ids and no error, want one or the other", text)
		}
		if err != nil || len(ids) != 1 || !IsPlainAddress(ids[0]) {
			return
		}
		again, err := ParseSubject(ids[0], "DE")
		if err != nil || !slices.Contains(again, ids[0]) {
			t.Errorf("input %q: ParseSubject(%q) = %q, %v, want it to include the same address",
				text, ids[0], again, err)
		}
	})
}

func TestParseSubjectRefuses(t *testing.T) {
	t.Parallel()
	for text, missing := range map[string]rowerr.Option{
		"0171/1234567": rowerr.OptionCountry, "(0171) 1234567": rowerr.OptionCountry,
		"+49 171 1234567, +49 30 1234567": "",
	} {
		ids, err := ParseSubject(text, "")
		var failed *rowerr.Error
		if !errors.As(err, &failed) || failed.Missing() != missing {
			t.Errorf("ParseSubject(%q) = %q, %v, want a RowError with Missing() = %q",
				text, ids, err, missing)
		}
	}
}

// TestNumberBesideAddress checks that ParseSubject returns the email address even if a phone number
// in the same input has no country code.
func TestNumberBesideAddress(t *testing.T) {
	t.Parallel()
	ids, err := ParseSubject("ida@example.org, 0171/1234567", "")
	var failed *rowerr.Error
	if !errors.As(err, &failed) || failed.Missing() != rowerr.OptionCountry ||
		!cmp.Equal(ids, []string{"ida@example.org"}) {
		t.Errorf("ParseSubject() = %q, %v, want the address and a missing-country error", ids, err)
	}
}

func TestCallingCodes(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ code, country string }{
		{"+49", "DE"}, {"0043", "AT"}, {" 1 ", "US"}, {"+999", ""}, {"+800", ""}, {"DE", ""}, {"", ""},
	} {
		if got := CountryOfCode(tt.code); got != tt.country {
			t.Errorf("CountryOfCode(%q) = %q, want %q", tt.code, got, tt.country)
		}
	}
	if de, none := CallingCode("de"), CallingCode("XX"); de != "+49" || none != "" {
		t.Errorf("CallingCode(de), CallingCode(XX) = %q, %q, want \"+49\", \"\"", de, none)
	}
}
