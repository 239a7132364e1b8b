package idcell

import (
	"errors"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/nyaruka/phonenumbers/v2"
	"golang.org/x/net/publicsuffix"
)

// ParseSubject parses an id that a user typed or pasted, with the same rules as for list cells. It
// returns the email addresses in text, or the phone number in E.164 form. Any other text is
// returned as a single id, without invisible characters.
//
// Unambiguous typos such as "ida @example,org" are corrected. If text is ambiguous, all candidates
// are returned: 30123456 may be a phone number or a customer number.
//
// country, such as DE, applies to phone numbers without an international prefix. If it is needed
// but empty, ParseSubject returns any addresses in text, and a *rowerr.Error whose Missing method
// returns rowerr.OptionCountry. Other errors mean that a phone number is ambiguous.
func ParseSubject(text, country string) (ids []string, err error) {
	text = strings.TrimSpace(strings.Map(textfile.CleanRune, strings.Map(narrow, text)))
	if typedAt.MatchString(text) {
		return parseTypedAddresses(text, country)
	}

	// An address may be encoded, as in bo%40example.com.
	if found := subjectid.AddressesIn(text, true); len(found) > 0 {
		return found, nil
	}
	return parseTypedNumber(text, country)
}

// parseTypedAddresses handles text that contains an @, or a variant such as "(at)".
func parseTypedAddresses(text, country string) (ids []string, err error) {
	found := FindAddresses(text)
	if slices.ContainsFunc(found, HasUnknownEnding) || len(found) == 0 {
		repaired, isSure := repairAddresses(text)
		meant := FindAddresses(repaired)
		switch {
		case repaired == text || len(meant) == 0 || slices.Equal(meant, found):
			// Typo correction didn't help, so keep the original text.
		case isSure && !slices.ContainsFunc(meant, HasUnknownEnding):
			text, found = repaired, meant
		case len(found) == 0:
			return append(meant, text), nil
		default:
			return append(meant, found...), nil
		}
	}

	if len(found) == 0 || (isOpaqueID(text, found) && !strings.ContainsAny(text, ",;")) {
		return []string{text}, nil
	}

	found = append(found, joinSplitAddress(text)...)
	if name := nameWithComma.FindStringSubmatch(text); name != nil {
		found = append(found, name[1]+"."+name[2])
	}
	return appendNumberBeside(found, text, country)
}

// appendNumberBeside appends the phone numbers in text, because an opt-out for an address doesn't
// cover them. It fails only if a number requires a country and none is given.
func appendNumberBeside(addresses []string, text, country string) ([]string, error) {
	dialled, bare := typedNumbers(wordWithAt.ReplaceAllString(text, ","), country)
	for _, typed := range dialled {
		if _, err := ParsePhone(typed, country); errors.Is(err, ErrNoCountry) {
			return addresses, err
		}
	}
	return appendValidNumbers(addresses, slices.Concat(dialled, bare), country), nil
}

// parseTypedNumber handles text without email addresses, which may be a phone number, an id, or
// both.
func parseTypedNumber(text, country string) (ids []string, err error) {
	dialled, bare := typedNumbers(text, country)
	if len(dialled) == 0 {
		return appendValidNumbers([]string{text}, append(bare, text), country), nil
	}
	if len(dialled) > 1 {
		return nil, ErrSeveralPhones
	}

	number, err := ParsePhone(dialled[0], country)
	switch {
	case err == nil:
		return []string{number}, nil
	case errors.Is(err, ErrNoPhone):
		return []string{text}, nil
	}
	return nil, err
}

// appendValidNumbers appends the E.164 form of each candidate that is a phone number.
func appendValidNumbers(ids, candidates []string, country string) []string {
	for _, typed := range candidates {
		if number, err := ParsePhone(typed, country); err == nil {
			ids = appendNumber(ids, number)
		}
	}
	return ids
}

// typedNumbers returns the runs of digit groups in text that may be phone numbers. A dialled run
// starts with + or 0, as in "Tel. 0171/1234567". A bare run may also be a customer number.
//
// A run is never split, because its end may be a stranger's number: Italy's 377 031 8304 ends in
// the valid number 031 8304.
func typedNumbers(text, country string) (dialled, bare []string) {
	for _, match := range digitGroups.FindAllStringSubmatch(text, -1) {
		prefix, run, suffix := match[1], match[2], match[3]
		switch first := strings.TrimPrefix(run, "(")[0]; {
		case prefix != "": // the run is the end of an id, such as K-0171234
		case first == '+' || first == '0':
			dialled = append(dialled, run)
		case suffix == "" && isDialable(run, country):
			bare = append(bare, run)
		}
	}
	return dialled, bare
}

// isDialable reports whether run is a valid number that starts with the country's calling code, or
// with its trunk prefix if it has one. So 4930123456 is Berlin's 030 123456, but 30123456 isn't.
func isDialable(run, country string) bool {
	region := strings.ToUpper(country)
	international, err := phonenumbers.Parse("+"+run, "")
	if err == nil && phonenumbers.IsValidNumberForRegion(international, region) {
		return true
	}

	national, err := phonenumbers.ParseAndKeepRawInput(run, region)
	return err == nil && phonenumbers.VALID.Verify(national, run)
}

// digitGroups matches a run of digits and separators. Its submatches are a character that joins the
// run to the preceding word, the run, and the start of a word that is joined to its end.
var digitGroups = regexp.MustCompile(
	`([^\s:.,;/'"<‹(+\d]?)(\(?[+\d][\d\s()./·\p{Pd}]{4,}\d)(-?\pL)?`)

// wordWithAt matches a word that contains an @.
var wordWithAt = regexp.MustCompile(`[^\s,;/<>()]*@[^\s,;/<>()]*`)

var (
	// typedAt matches an @, or a variant such as "(at)".
	typedAt = regexp.MustCompile(`(?i)\s*(?:@[\s@]*|[(\[{]\s*(?:at|@)\s*[)\]}]\s*)`)
	// typedDot matches a dot that is written as a word.
	typedDot = regexp.MustCompile(`(?i)\s*[(\[{]\s*(?:dot|punkt)\s*[)\]}]\s*`)
	// nextLabel matches the next domain label, preceded by a possibly mistyped dot.
	nextLabel = regexp.MustCompile(`^(\s*[.,;]+\s*)([\pL\pN\pM_-]+)`)
	hostLabel = regexp.MustCompile(`^[\pL\pN\pM_-]+`)
	// nextName matches the local part of the next address.
	nextName = regexp.MustCompile(`[^\s,;<(\["]*$`)
	// nameWithComma matches an address whose local part has a comma, probably a mistyped dot.
	nameWithComma = regexp.MustCompile(`^(\p{Ll}+),(\p{Ll}[^\s,]*@[^\s,]+)$`)
)

// narrow maps full-width characters from East Asian keyboards, and the typographic apostrophe, to
// ASCII.
func narrow(r rune) rune {
	const first, last, distance = '！', '～', '！' - '!'
	switch {
	case r >= first && r <= last:
		return r - distance
	case r == '。' || r == '｡':
		return '.'
	case r == '’':
		return '\''
	}
	return r
}

// repairAddresses corrects likely typos in the email addresses in text. isSure is false if a
// correction is a guess.
func repairAddresses(text string) (repaired string, isSure bool) {
	parts := typedAt.Split(typedDot.ReplaceAllString(text, "."), -1)
	repaired, isSure = parts[0], true
	for i, part := range parts[1:] {
		// The last word before the next @ is the local part of the next address.
		next := ""
		if i+2 < len(parts) {
			next = nextName.FindString(part)
			part = strings.TrimSuffix(part, next)
		}

		host, rest, isHostSure := cutTypedHost(part)
		dotted := addMissingDot(host)
		isSure = isSure && isHostSure && dotted == host
		repaired += "@" + dotted + rest + next
	}
	return repaired, isSure
}

// cutTypedHost splits the host off the start of text, and replaces mistyped separators with dots.
// isSure is false if a separator such as ", " may end the address instead.
func cutTypedHost(text string) (host, rest string, isSure bool) {
	host = hostLabel.FindString(text)
	rest = text[len(host):]
	isSure = true
	for {
		match := nextLabel.FindStringSubmatch(rest)
		if match == nil {
			return host, rest, isSure
		}
		separator, label := match[1], match[2]
		if !continuesHost(host, separator, label) {
			return host, rest, isSure
		}

		if strings.ContainsAny(separator, ",;") && strings.Contains(separator, " ") {
			isSure = false
		}
		host += "." + label
		rest = rest[len(match[0]):]
	}
}

// continuesHost reports whether label belongs to the domain name that starts with host, assuming
// that separator is a mistyped dot.
func continuesHost(host, separator, label string) bool {
	longer := host + "." + label
	if HasUnknownEnding(host) {
		// Treat a separator such as a comma as a dot only if the result has a known domain suffix.
		return !HasUnknownEnding(longer) || strings.Trim(separator, ".") == ""
	}

	// The host is already valid. Extend it only if that forms a multi-label public suffix, as in
	// "example.co,uk".
	ending, isKnown := publicsuffix.PublicSuffix(strings.ToLower(longer))
	return isKnown && strings.Contains(ending, ".") && !strings.Contains(separator, " ")
}

// addMissingDot inserts a dot before a common top-level domain in a host such as "examplecom".
func addMissingDot(host string) string {
	if strings.Contains(host, ".") {
		return host
	}

	for _, ending := range [...]string{"com", "org", "net", "info", "de", "at", "ch", "eu", "uk"} {
		if name, found := strings.CutSuffix(host, ending); found && name != "" {
			return name + "." + ending
		}
	}
	return host
}

// HasUnknownEnding reports whether an address or domain lacks a known public suffix, because it is
// mistyped or private.
func HasUnknownEnding(address string) bool {
	host := strings.ToLower(address[strings.IndexByte(address, '@')+1:])
	ending, isKnown := publicsuffix.PublicSuffix(host)
	return len(ending) == len(host) || !isKnown && !strings.Contains(ending, ".")
}

// CallingCode returns a country's calling code, such as +49 for DE, or "" for an unknown country.
func CallingCode(country string) string {
	code := phonenumbers.GetCountryCodeForRegion(strings.ToUpper(country))
	if code == 0 {
		return ""
	}
	return "+" + strconv.Itoa(code)
}

// CountryOfCode returns the country for a calling code, such as DE for +49 or 0049. For a shared
// code, it returns the main country. It returns "" for an unknown code.
func CountryOfCode(code string) string {
	digits := strings.TrimLeft(strings.TrimSpace(code), "+0")
	number, err := strconv.Atoi(digits)
	if err != nil {
		return ""
	}
	country := phonenumbers.GetRegionCodeForCountryCode(number)
	if CallingCode(country) == "" { // an unknown or non-geographic region
		return ""
	}
	return country
}
