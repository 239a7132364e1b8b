package idcell

import (
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/table/idcell/dialplan"
	"github.com/consentd/consentd/internal/test/testrapid"
	"github.com/nyaruka/phonenumbers/v2"
	"pgregory.net/rapid"
)

func TestPhones(t *testing.T) {
	tests := []struct{ country, want, cells string }{
		{"", "+491713920001", "+491713920001|+49 171 3920001|+49 (0)171 3920001|" +
			"+49 (171) 392-0001|0049 171 3920001|00491713920001|491713920001|'+491713920001|" +
			"tel:+49-171-3920001|\u202a+49 171 3920001\u202c|+49\u00a0171\u00a03920001|" +
			"491713920001.0|4.91713920001E+11|4,91713920001E+11|=\"+491713920001\"|" +
			"+49.171.3920001|+49 171 3920001;"},
		{"DE", "+491713920001", "0171/3920001|49 171 3920001|49 (0)171 3920001|0171-3920001|" +
			"(0171) 3920001|1713920001|0049 (0)171 3920001|1713920001.0"},
		{"de", "+493023125014", "030 23125-014|+49 30 23125 014"},
		{"DE", "+493012345678", "493012345678|49 30 12345678|030 12345678"},
		{"FR", "+33612345678", "06 12 34 56 78|612345678|33612345678|06.12.34.56.78"},
		{"IT", "+390669812345", "06 6981 2345|+39 06 6981 2345"},
		{"US", "+12025550123", "(202) 555-0123|202-555-0123|2025550123|12025550123|" +
			"+1 202 555 0123|1-202-555-0123|+1 202 555 0123 ext. 12|202-555-0123 x12"},
		{"US", "+491713920001", "011 49 171 3920001|0049 171 3920001|+491713920001"},
		{"", "+4989100000", "+4989100000"},
		{"NO", "+4749024874", "490 24 874|4749024874|+47 490 24 874"}, // a range from 2026

		// Zimbabwe has retired lengths.
		{"", "+26371234567", "+263 71234567"},
		{"", "+263012345678", "+263 0012345678"},
		{"ZW", "+263921234", "263 921234 x12"},
	}
	for _, tt := range tests {
		for cell := range strings.SplitSeq(tt.cells, "|") {
			equal(t, cell+" in "+tt.country, must[string](t)(ParsePhone(cell, tt.country)), tt.want)
		}
	}
}

// TestRetiredPhones checks that a person who is stored under a number from a retired range can
// still opt out, however the number is written.
func TestRetiredPhones(t *testing.T) {
	for _, tt := range []struct {
		country, trunkPrefix, national string
		isMobile                       bool
	}{
		{"FO", "", "881234", false},
		{"GE", "0", "544101234", true},
		{"GE", "0", "544115234", true},
		{"MC", "0", "49123456", true},
		{"NO", "", "45361234", false}, // mobile, but too short to be read without a country
		{"SI", "0", "49123456", true},
		{"SY", "0", "911234567", true},
		{"VN", "0", "8012345", false},
		{"ZW", "0", "14234", false},
		{"ZW", "0", "921234", false},
		{"ZW", "0", "41234567", false},
		{"ZW", "0", "2131234567", false},
	} {
		code := CallingCode(tt.country)
		want := code + tt.national
		countries := map[string]string{
			tt.national:                  tt.country,
			tt.trunkPrefix + tt.national: tt.country,
			want[1:]:                     tt.country,
			want:                         "",
			"00" + want[1:]:              "",
		}
		countries[code+" "+tt.trunkPrefix+tt.national] = ""
		if tt.country == "VN" {
			delete(countries, want[1:]) // ambiguous, because it is also a national mobile number
		}
		if tt.isMobile {
			countries[code[1:]+" "+tt.national] = ""
		}

		for cell, country := range countries {
			if got, err := ParsePhone(cell, country); got != want {
				t.Errorf("parsePhone(%q, %q) = %q, %v, want %s", cell, country, got, err, want)
			}
		}
	}
}

func TestInvalidPhones(t *testing.T) {
	for want, cells := range map[error][]string{
		errRounded: {"4,91711E+11", "4.91711E+11", "4.91711e11", "4.9E+11", "5E+11",
			"491711000000", "491711000000.0", "12125600000"},
		ErrNoCountry: {"0171 3920002", "0171/3920003", "1713920002", "2025550123",
			"12025550123", "13012345678", "16092345678", "4792234567", "34912345678"},
		ErrSeveralPhones: {"+491713920001, +491713920002", "+491713920001;+491713920002",
			"+491713920001 / +491713920002"},
		ErrNoPhone: {"", " ", "-", "+", "17", "anna", "anna@example.com", "1-800-FLOWERS",
			"Anna 0171 3920001", "+49", "+49 171", "25.05.2023 10:11", "+999 171 3920001", "yes",
			"+49 171 392XXXX", "+49 171 3920001 x", "+49 171 3920001 extra"},
	} {
		for _, cell := range cells {
			if got, err := ParsePhone(cell, ""); !errors.Is(err, want) {
				t.Errorf("parsePhone(%q) = %q, %v, want %v", cell, got, err, want)
			}
		}
	}
	for _, cell := range []string{"4,91711E+11", "17", "0171 39", "2023-05-25", "25.05.2023",
		"49211234567"} {
		if got, err := ParsePhone(cell, "DE"); err == nil {
			t.Errorf("parsePhone(%q, DE) = %s, want an error", cell, got)
		}
	}
	if _, err := ParsePhone("0171 3920002", "XX"); err == nil {
		t.Error("parsePhone() with unknown country XX succeeded, want an error")
	}
}

// TestPhonesInText extracts phone numbers from free text. Dates, times and house numbers are
// ignored, and a number with missing digits is an error.
func TestPhonesInText(t *testing.T) {
	const home, mobile = "+49302810001", "+491715700006"
	for _, tt := range []struct {
		want  []string
		err   error
		cells string
	}{
		{[]string{mobile}, nil, "0171 5700006|0171 5700006 (Tochter)|0171 5700006 abends|" +
			"Tel. 0171 5700006|Tel: 0171/5700006|Tél. : 0171 5700006|Mobil:01715700006|" +
			"(privat) 0171-5700006|0171 5700006 after 18h|0171 5700006, nach 18:30 Uhr|" +
			"0171 5700006 seit 01.02.2024|2024-02-01 18:30: 0171 5700006|0171 5700006 o. Mail|" +
			"+49 (0)171 5700006 - Anna|anna7654321@example.org, 0171 5700006|[0171 5700006]|" +
			"0171 5700006 nach 18Uhr|USt DE811907980 0171 5700006|0171 5700006; 0171/5700006"},
		{[]string{mobile, home}, nil, "0171 5700006 / 030 2810001|0171 5700006\n030 2810001|" +
			"0171/5700006/030/2810001|0171 / 5700006 / 030 / 2810001|0171 5700006, 030 2810001|" +
			"0171 5700006 030 2810001|0171 5700006 oder 030 2810001|+49 171 5700006 +49 30 2810001|" +
			"0049 171 5700006 (030) 2810001|mobil 0171 5700006, work (030) 2810001|" +
			"+49 (0)171 5700006 / +49 (0)30 2810001"},
		{[]string{"+493012345", "+493012346"}, nil, "030 12345 / 030 12346"},
		{[]string{mobile, "+491715700007"}, nil, "0171 5700006/07|0171 5700006 / -07"},
		{[]string{"+4930281000102", home, "+49302810002"}, nil, "030 2810001/02"}, // "/02" may be an extension
		{[]string{home, "+49302810002", "+492810002"}, nil, "030 2810001 od. 2810002|" +
			"030 2810001, 2810002|030 2810001 / 2810002"},
		{nil, ErrNoPhone, "|-|Anna|17|0171 570XXXX|030 231250OO|030 231250**|030 2312 xx|01.02.2024|" +
			"DE811907980|KD-30123456|0171 XXXX|24.07.2024 10:30"},
		{[]string{mobile}, ErrBesidePhone, "0171 5700006, 0171 570XXXX"},
		{nil, errRounded, "4,91711E+11"},
	} {
		for cell := range strings.SplitSeq(tt.cells, "|") {
			got, err := FindPhones(cell, "DE")
			equal(t, cell, got, tt.want)
			if !errors.Is(err, tt.err) {
				t.Errorf("findPhones(%q) error = %v, want %v", cell, err, tt.err)
			}
		}
	}
	got, err := FindPhones("+49 171 5700006 / 030 2810001", "")
	equal(t, "without a country", got, []string{mobile})
	hasText(t, "without a country", err, ErrNoCountry.Error())
}

// TestPhonesRoundTrip formats and parses mobile numbers from several countries, in international
// format and, with the country set, in national format.
func TestPhonesRoundTrip(t *testing.T) {
	countries := []string{"DE", "AT", "CH", "FR", "ES", "IT", "NL", "GB", "US", "SE", "PL", "BR",
		"IN", "JP", "AU"}
	testrapid.Check(t, func(t *rapid.T) {
		country := rapid.SampledFrom(countries).Draw(t, "country")
		number := phonenumbers.GetExampleNumberForTypeInRegion(country, phonenumbers.MOBILE)
		last := rapid.Uint64Range(0, 9999).Draw(t, "last digits")
		national := number.GetNationalNumber()/10_000*10_000 + last
		number.NationalNumber = &national
		want := phonenumbers.Format(number, phonenumbers.E164)
		if !phonenumbers.IsValidNumber(number) || isRounded(want[1:]) {
			t.Skip("generated number is invalid or looks rounded")
		}
		for cell, in := range map[string]string{
			want: "",
			phonenumbers.Format(number, phonenumbers.INTERNATIONAL): "",
			phonenumbers.Format(number, phonenumbers.RFC3966):       "",
			phonenumbers.Format(number, phonenumbers.NATIONAL):      country,
			"00" + want[1:]: "",
			want[1:]:        country,
		} {
			equal(t, cell+" in "+in, must[string](t)(ParsePhone(cell, in)), want)
		}
	})
}

// TestRandomPhones checks that FindPhones extracts all numbers from a cell with random labels and
// separators.
func TestRandomPhones(t *testing.T) {
	formats := []phonenumbers.PhoneNumberFormat{phonenumbers.E164, phonenumbers.INTERNATIONAL,
		phonenumbers.NATIONAL}
	testrapid.Check(t, func(t *rapid.T) {
		country := rapid.SampledFrom([]string{"DE", "AT", "CH", "FR", "ES", "IT", "NL", "GB", "US",
			"SE", "PL"}).Draw(t, "country")
		between := rapid.SampledFrom([]string{", ", ";", "\n", " / ", " or "}).Draw(t, "between")
		var want, parts []string
		for range rapid.IntRange(1, 3).Draw(t, "numbers") {
			kind := rapid.SampledFrom([]phonenumbers.PhoneNumberType{phonenumbers.MOBILE,
				phonenumbers.FIXED_LINE}).Draw(t, "kind")
			number := phonenumbers.GetExampleNumberForTypeInRegion(country, kind)
			last := rapid.Uint64Range(0, 9999).Draw(t, "last digits")
			national := number.GetNationalNumber()/10_000*10_000 + last
			number.NationalNumber = &national
			form := phonenumbers.Format(number, phonenumbers.E164)
			if !phonenumbers.IsValidNumber(number) || slices.Contains(want, form) {
				t.Skip("generated number is invalid or a duplicate")
			}
			around := rapid.SampledFrom([]string{"%", "Tel. %", "% (private)", "Mobile: %", "% evenings",
				"(Anna) %"}).Draw(t, "around")
			want = append(want, form)
			parts = append(parts, strings.Replace(around, "%",
				phonenumbers.Format(number, rapid.SampledFrom(formats).Draw(t, "format")), 1))
		}
		cell := strings.Join(parts, between)
		equal(t, cell+" in "+country, must[[]string](t)(FindPhones(cell, country)), want)
	})
}

// FuzzPhones passes arbitrary input to ParsePhone and FindPhones. Every result must be in E.164
// format and must parse to itself.
func FuzzPhones(f *testing.F) {
	for _, seed := range []string{"+49 (0)171 3920001", "0171/3920003", "4,91711E+11",
		"491713920007", "tel:+1-202-555-0123 ext. 7", "=\"06 12 34 56 78\""} {
		f.Add(seed, "DE")
		f.Add(seed, "")
	}
	f.Fuzz(func(t *testing.T, cell, country string) {
		found, _ := FindPhones(cell, country)
		if number, err := ParsePhone(cell, country); err == nil {
			found = append(found, number)
		}
		for _, got := range found {
			if len(got) < 4 || len(got) > 19 || got[0] != '+' || !IsNumber(got[1:]) {
				t.Fatalf("number parsed from %q = %q, want E.164 format", cell, got)
			}
			equal(t, cell, must[string](t)(ParsePhone(got, "")), got)
		}
	})
}

// TestDialPlanMissesNoNumber compares the shortcut for digits with the phonenumbers library.
func TestDialPlanMissesNoNumber(t *testing.T) {
	plans := map[string]*dialplan.Plan{}
	for country := range phonenumbers.GetSupportedRegions() {
		plans[country] = dialplan.For(country)
	}
	countries := slices.Sorted(maps.Keys(plans))

	testrapid.Check(t, func(t *rapid.T) {
		prefix := rapid.StringMatching(`[0189]?[0-9]?`).Draw(t, "prefix")
		digits := rapid.StringMatching(`[0-9]{2,14}`).Draw(t, "digits")
		first := rapid.IntRange(0, 15).Draw(t, "first")

		for i := first; i < len(countries); i += 16 {
			country := countries[i]
			code := strconv.Itoa(phonenumbers.GetCountryCodeForRegion(country))
			valid := phonenumbers.GetNationalSignificantNumber(
				phonenumbers.GetExampleNumber(country))

			for _, cell := range []string{
				digits, code + digits, valid, prefix + valid, code + prefix + valid,
				prefix + code + valid, valid[min(len(valid)-1, len(digits)):],
			} {
				got, ok := plans[country].Readings(cell)
				want, _ := phoneReadings(cell, country)
				isMissed := func(number string) bool { return !slices.Contains(got, number) }
				if ok && slices.ContainsFunc(want, isMissed) {
					t.Fatalf("Readings(%q) in %s = %q, want %q", cell, country, got, want)
				}
			}
		}
	})
}
