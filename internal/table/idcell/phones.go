package idcell

import (
	"cmp"
	"errors"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"github.com/consentd/consentd/internal/lib/dates"
	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/internal/table/rowerr"
	"github.com/nyaruka/phonenumbers/v2"
)

// Phone number errors omit the cell's value, because it identifies a person.
var (
	ErrNoPhone = rowerr.New(rowerr.UnusableSubject, "no valid phone number")
	errRounded = rowerr.New(rowerr.UnusableSubject, "a spreadsheet has rounded the phone number "+
		"(as in 4.91714E+11): export the list again, and format the column as Text before "+
		"saving it in a spreadsheet")
	ErrBesidePhone = rowerr.New(rowerr.UnusableSubject, "invalid number or unexpected text in a "+
		"phone number cell, so an opt-out could be missed: keep only a valid number, or empty "+
		"the cell")
	ErrNoCountry = rowerr.Needs(rowerr.OptionCountry, rowerr.UnusableSubject,
		"the phone number has no country code, such as +49")
	errAmbiguousPhone = rowerr.New(rowerr.UnusableSubject, "the phone number may start with a "+
		"country code or an area code: use the international format, such as +49 30 12345678")
	ErrSeveralPhones = rowerr.New(rowerr.UnusableSubject,
		"several phone numbers in one cell: put each in a separate row")
)

// ParsePhone returns the E.164 form of the phone number in a cell, such as +491713920001. The
// country, as an ISO 3166-1 code, applies to numbers without an international prefix. It is empty
// if unknown.
//
// Exports often drop the leading +, so as a last resort, 11 or more digits are accepted if they
// form a valid international mobile number. National numbers rarely match by accident.
func ParsePhone(cell, country string) (string, error) {
	text, err := cleanPhone(cell)
	if err != nil {
		return "", err
	}
	country = strings.ToUpper(country)
	if err := checkPhoneCountry(country); err != nil {
		return "", err
	}

	if text[0] == '+' {
		return parseInternationalPhone(text)
	}
	if country != "" {
		number, err := parseNationalPhone(text, country)
		if err == nil || errors.Is(err, errAmbiguousPhone) {
			return number, err
		}
	}
	if rest, found := strings.CutPrefix(text, "00"); found {
		return parseInternationalPhone("+" + rest)
	}

	digits := phoneDigits(text)
	if len(digits) >= 11 {
		if number, err := e164("+"+digits, "", isMobile); err == nil {
			return number, nil
		}
	}
	if country != "" || len(digits) < 5 {
		return "", ErrNoPhone
	}
	return "", ErrNoCountry
}

// checkPhoneCountry returns an error for an uppercase country code that has no phone numbers.
func checkPhoneCountry(country string) error {
	if country == "" || phonenumbers.GetSupportedRegions()[country] {
		return nil
	}
	return rowerr.New(rowerr.UnusableSubject,
		"unknown country %s for phone numbers: use a code such as DE", rowerr.Quote(country))
}

// phoneReadings returns every phone number, in E.164 form, that a cell of any column may stand for.
// It fails only if the cell is written like a phone number, and the country is unknown.
func phoneReadings(cell, country string) ([]string, error) {
	country = strings.ToUpper(country)
	number, err := ParsePhone(cell, country)

	switch {
	case err == nil:
		return []string{number}, nil
	case errors.Is(err, errAmbiguousPhone):
		text, _ := cleanPhone(cell)
		national, _ := e164(text, country, isValid)
		return []string{national, "+" + phoneDigits(text)}, nil
	case HasPhoneDigits(cell) && isOnePhone(cell) && checkPhoneCountry(country) != nil:
		return nil, err
	case strings.Contains(cell, " "): // the number may have a label, such as "(office)"
		found, _ := FindPhones(cell, country)
		return found, nil
	}
	return nil, nil
}

// isOnePhone reports whether a cell is written like a single phone number, valid or not.
func isOnePhone(cell string) bool {
	_, err := cleanPhone(cell)
	return err == nil
}

// parseInternationalPhone parses a number that starts with +. It accepts any number of plausible
// length, because the phonenumbers library may not know newly assigned ranges.
func parseInternationalPhone(text string) (string, error) {
	return e164(text, "", func(number *phonenumbers.PhoneNumber) bool {
		const usual = 1_000_000
		isPossible := phonenumbers.IsPossibleNumber(number) || matchesE164(retiredLength, number)
		return isValid(number) || isPossible && number.GetNationalNumber() >= usual
	})
}

// parseNationalPhone parses a number in a country's national format, or with its country code but
// no +. This can be ambiguous: 493012345678 may be +49 30 (Berlin), or have the area code 04930.
func parseNationalPhone(text, country string) (string, error) {
	national, err := e164(text, country, isValid)
	digits := phoneDigits(text)
	if !strings.HasPrefix(digits, strconv.Itoa(phonenumbers.GetCountryCodeForRegion(country))) {
		return national, err
	}

	number, invalid := parseDialed("+"+digits, "")
	if invalid != nil || !isValid(number) {
		return national, err
	}
	coded := phonenumbers.Format(number, phonenumbers.E164)
	if national == "" || national == coded || isMobile(number) {
		return coded, nil
	}
	return "", errAmbiguousPhone
}

// FindPhones extracts the distinct phone numbers from a cell, in E.164 form. If one number is
// invalid, it returns the valid numbers along with an error.
func FindPhones(cell, country string) (found []string, err error) {
	cell = strings.ReplaceAll(cell, "\n", ";")
	text, err := cleanPhone(cell)
	if errors.Is(err, errRounded) {
		return nil, err
	}
	parts := []string{text}
	if err != nil {
		parts = PhonesInText(cell)
	}

	found, err = readPhones(parts, country)
	switch {
	case len(found) == 0:
		err = cmp.Or(err, ErrNoPhone)
	case errors.Is(err, ErrNoPhone):
		err = ErrBesidePhone
	}
	return found, err
}

// readPhones returns the distinct numbers in the parts of a cell, and the first error.
func readPhones(parts []string, country string) (found []string, err error) {
	previous := ""
	for i := 0; i < len(parts); i++ {
		// "030 2810001/02" may be two numbers, or one with an extension, so try both
		// interpretations.
		ending := otherEnding.FindStringSubmatch(parts[i])
		if ending != nil {
			parts = slices.Insert(parts, i+1, ending[1:]...)
		}

		for part := parts[i]; part != ""; {
			number, rest, failed := cutPhone(part, country)

			// The digits may be shorthand for the previous number with different last digits.
			variant := withEnding(previous, strings.TrimSuffix(part, rest))
			if hasOtherReading := ending != nil || variant != ""; !hasOtherReading {
				err = cmp.Or(err, failed)
			}
			found = appendNumber(found, variant)
			found = appendNumber(found, number)

			previous = cmp.Or(number, previous)
			part = rest
		}
	}
	return found, err
}

// appendNumber appends number to numbers, unless it is empty or a duplicate.
func appendNumber(numbers []string, number string) []string {
	if number == "" || slices.Contains(numbers, number) {
		return numbers
	}
	return append(numbers, number)
}

// withEnding replaces the last digits of number with those in text, for shorthand such as "030
// 2810001/02" and "030 2810001, 2810002". It returns "" if text is a complete number.
func withEnding(number, text string) string {
	digits := phoneDigits(text)
	if number == "" || digits == "" || len(digits) > len(number)-len("+49") {
		return ""
	}
	if _, err := e164(number, "", isMobile); len(digits) >= fewestDigits &&
		(err == nil || strings.ContainsRune("+0(", rune(text[0]))) {
		return ""
	}
	other, _ := parseInternationalPhone(number[:len(number)-len(digits)] + digits)
	return other
}

// PhonesInText returns the substrings that look like phone numbers, excluding dates and times. A
// substring may contain several numbers.
func PhonesInText(text string) (found []string) {
	text = strings.Map(textfile.CleanRune, WithoutAddresses(text))
	text = strings.Join(slices.DeleteFunc(strings.Fields(text), func(word string) bool {
		return dates.IsDate(strings.Trim(word, ",;()"))
	}), " ")
	for _, match := range phoneInText.FindAllStringSubmatch(text, -1) {
		if len(noDigit.ReplaceAllString(match[1], "")) >= fewestDigits {
			found = append(found, match[1])
		}
	}
	return found
}

// cutPhone parses the first phone number in text, and returns the rest. Spaces and slashes occur
// both within and between numbers, so it splits only where both sides have enough digits.
func cutPhone(text, country string) (number, rest string, err error) {
	const longest = 64 // maximum length, including separators
	for _, next := range nextPhone {
		start := text[:min(len(text), longest)]
		for _, at := range slices.Backward(next.FindAllStringIndex(start, -1)) {
			first, others := text[:at[0]], strings.TrimLeft(text[at[0]:], " /.–‐‑·-")
			digits := len(phoneDigits(first))
			if digits < fewestDigits || digits > mostDigits ||
				len(phoneDigits(others[:min(len(others), longest)])) < fewestDigits {
				continue
			}
			if number, err = ParsePhone(first, country); !errors.Is(err, ErrNoPhone) {
				return number, others, err
			}
		}
	}
	number, err = ParsePhone(text, country)
	return number, "", err
}

// e164 parses a phone number, validates it with the check callback, and returns its E.164 form.
func e164(text, country string, check func(*phonenumbers.PhoneNumber) bool) (string, error) {
	number, err := parseDialed(text, country)
	if err != nil || !check(number) {
		return "", ErrNoPhone
	}
	return phonenumbers.Format(number, phonenumbers.E164), nil
}

// scientificNumber matches a number in scientific notation, which spreadsheets use in narrow
// columns.
var scientificNumber = regexp.MustCompile(`^([0-9])(?:[.,]([0-9]*))?[eE]\+?([0-9]{1,2})$`)

// cleanPhone strips quotes, a tel: prefix and spreadsheet formatting from a phone number. It
// returns an error if the cell can't be a single number.
func cleanPhone(cell string) (string, error) {
	text := strings.Trim(textfile.Clean(cell), ` '"=;,.`)
	if prefix := "tel:"; len(text) > len(prefix) && strings.EqualFold(text[:len(prefix)], prefix) {
		text = strings.TrimSpace(text[len(prefix):])
	}
	text, exact := wholeNumber(text)
	switch {
	case !exact || isRounded(text):
		return "", errRounded
	case strings.ContainsAny(text, ",;|\n") || strings.Count(text, "+") > 1:
		return "", ErrSeveralPhones
	case !phoneText.MatchString(text) || dates.IsDate(text):
		return "", ErrNoPhone
	}
	return text, nil
}

// wholeNumber returns the digits of an integer that was formatted as a float, such as 1001.0 or
// 1.001E+03. Other text is returned unchanged. exact is false if digits were lost.
func wholeNumber(text string) (digits string, exact bool) {
	if parts := scientificNumber.FindStringSubmatch(text); parts != nil {
		exponent, err := strconv.Atoi(parts[3])
		return parts[1] + parts[2], err == nil && len(parts[2]) == exponent
	}
	whole, found := strings.CutSuffix(strings.Replace(text, ",", ".", 1), ".0")
	if found && IsNumber(whole) {
		return whole, true
	}
	return text, true
}

// isRounded reports whether a number was rounded to six digits and filled with zeros.
func isRounded(text string) bool {
	const shortest, digits = 11, 6
	return len(text) >= shortest && text[0] != '0' && IsNumber(text) &&
		len(strings.TrimRight(text, "0")) <= digits
}

// phoneDigits returns the digits of a number, and "" if it has an extension.
func phoneDigits(text string) string {
	if strings.ContainsFunc(text, unicode.IsLetter) {
		return ""
	}
	return phonenumbers.NormalizeDigitsOnly(text)
}

// IsNumber reports whether a string has digits, and nothing else.
func IsNumber(text string) bool { return text != "" && strings.Trim(text, "0123456789") == "" }

// phoneInText matches phone numbers in free text, including masked digits such as XXXX.
// Excludes ids like KD-30123456.
var phoneInText = regexp.MustCompile(`(?:^|[^\pL\pN-]|[^\pL\pN]-)` +
	`([+(]*[0-9][0-9 /().–‐‑·-]*[0-9](?:[\pL*]+| [xX*]{2,})?)`)

// noDigit matches everything except digits and characters that replace masked or mistyped digits.
var noDigit = regexp.MustCompile(`[^0-9xXoOlI*]+`)

// otherEnding matches a phone number followed by alternative last digits, as in 2810001/02.
var otherEnding = regexp.MustCompile(`^(.*[0-9]{4}) ?/[ -]*([0-9]{1,2})$`)

// nextPhone matches the separators between two phone numbers, most reliable first.
var nextPhone = []*regexp.Regexp{
	regexp.MustCompile(` ?/ ?[(0+]`), regexp.MustCompile(` / `),
	regexp.MustCompile(`[ .–‐‑·-]\(?(?:\+|00?[1-9])`), regexp.MustCompile(`/`),
}

// phoneText matches digits and the usual separators, with an optional extension. It rejects masked
// digits such as "XXXX". Without this check, the library would convert letters to keypad digits,
// and extract numbers from sentences.
var phoneText = regexp.MustCompile(`^[ +–‐‑/().·-]*\p{Nd}[\p{Nd} +–‐‑/().·-]*` +
	`(?:(?i:x|ext|extn|extension)[ .:]*[0-9]+)?$`)

var datePattern = regexp.MustCompile(`^\d{1,4}[./-]\d{1,2}[./-]\d{1,4}$`)

// LooksLikePrefixedPhone reports whether a cell is written like a phone number with a prefix.
func LooksLikePrefixedPhone(cell string) bool {
	cell = strings.TrimSpace(cell)
	if !HasPhoneDigits(cell) || !strings.ContainsRune("+0(", rune(cell[0])) {
		return false
	}

	// Rule out amounts, dates and decimals, which can also start with +, 0 or a parenthesis.
	if strings.ContainsAny(cell, ",'E\u00a0") || datePattern.MatchString(cell) {
		return false
	}
	_, err := strconv.ParseFloat(cell, 64)
	return err != nil || !strings.Contains(cell, ".")
}

// HasPhoneDigits reports whether cell consists of digits and separators, with a plausible digit
// count for a phone number.
func HasPhoneDigits(cell string) bool {
	digits := 0
	for _, c := range cell {
		switch {
		case c >= '0' && c <= '9':
			digits++
		case !strings.ContainsRune("+ ()-/.,'E\u00a0", c):
			return false
		}
	}
	return digits >= fewestDigits && digits <= mostDigits && strings.Count(cell, ":") == 0
}

// fewestDigits and mostDigits bound the length of a phone number, including its prefix.
const fewestDigits, mostDigits = 7, 15

// WithoutAddresses strips email addresses and links from text.
func WithoutAddresses(text string) string {
	if !strings.ContainsAny(text, "@/") {
		return text
	}
	return strings.Join(slices.DeleteFunc(strings.Fields(text), func(word string) bool {
		return strings.Contains(word, "@") || strings.Contains(word, "://") ||
			strings.HasPrefix(word, "www.")
	}), " ")
}
