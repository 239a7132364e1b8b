package idcell

import (
	"regexp"
	"strconv"
	"strings"

	"github.com/nyaruka/phonenumbers/v2"
)

// These patterns match the numbers that the phonenumbers library has dropped since v1.8.1. People
// may be stored under them, and must still be able to opt out. When you update the library, add
// the ranges that it drops.
var (
	retiredMobile = regexp.MustCompile(`^\+(?:` +
		`(?:377|386)49\d{6}|` + // Monaco and Slovenia
		`47(?:4536|49\d\d)\d{4}|` + // Norway
		`9639[127]\d{7}|` + // Syria
		`9955441(?:[02356789]\d|1[5-9])\d{3})$`) // Georgia

	retiredOther = regexp.MustCompile(`^\+(?:` +
		`29888\d{4}|` + // the Faroe Islands
		`8480\d{5}|` + // Vietnam
		// Zimbabwe, with five, six, eight and ten digits
		`263(?:1[4-8]|3[26]|50|6[39])\d{3}|26365[2-8]\d\d|` +
		`263(?:19|2[569]|3[013459]|5[689]|6[01246]|9[2-9])\d{4}|` +
		`263(?:212|28[2-57-9]|37[19]|38[37]|51[23478]|526|5[37]2|55[78]|637|6[89]8)\d{3}|` +
		`263(?:4\d{3}|(?:39|54)\d\d|(?:205|27[089]|28[146]|628)\d|2582)\d{4}|` +
		`263(?:21[39]|22[0157]|231|2[56][14]|27[35]|284|329)\d{7})$`)

	// retiredLength matches a length that is no longer possible: eight digits in Zimbabwe.
	retiredLength = regexp.MustCompile(`^\+263\d{8}$`)
)

// parseDialed parses a phone number without validating it. The library removes a prefix only from
// a number of a current length. Zimbabwe has retired lengths, so parseDialed itself removes the 263
// of 263 921234, and the 0 of 04 1234567.
func parseDialed(text, country string) (*phonenumbers.PhoneNumber, error) {
	const zimbabwe = 263
	number, err := phonenumbers.Parse(text, country)
	if err != nil || number.GetCountryCode() != zimbabwe || isValid(number) {
		return number, err
	}

	digits := phonenumbers.NormalizeDigitsOnly(text)
	if country != "" && strings.HasPrefix(digits, strconv.Itoa(zimbabwe)) {
		return parseDialed("+"+text, "")
	}

	national := phonenumbers.GetNationalSignificantNumber(number)
	hasTrunkPrefix := number.GetItalianLeadingZero() && !strings.Contains(digits, "0"+national)
	if hasTrunkPrefix {
		zeros := number.GetNumberOfLeadingZeros() - 1
		hasZeros := zeros > 0
		number.NumberOfLeadingZeros, number.ItalianLeadingZero = &zeros, &hasZeros
	}
	return number, nil
}

func isValid(number *phonenumbers.PhoneNumber) bool {
	return phonenumbers.IsValidNumber(number) ||
		matchesE164(retiredMobile, number) || matchesE164(retiredOther, number)
}

func isMobile(number *phonenumbers.PhoneNumber) bool {
	return phonenumbers.GetNumberType(number) == phonenumbers.MOBILE ||
		matchesE164(retiredMobile, number)
}

func matchesE164(pattern *regexp.Regexp, number *phonenumbers.PhoneNumber) bool {
	return pattern.MatchString(phonenumbers.Format(number, phonenumbers.E164))
}
