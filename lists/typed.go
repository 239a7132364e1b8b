package lists

import (
	"cmp"
	"errors"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/nyaruka/phonenumbers"
	"golang.org/x/net/publicsuffix"

	"github.com/consentd/consentd/consent"
)

// ParseSubject reads a person's id that somebody typed, or copied from a mail, by the rules for the
// cells of a list. It returns the e-mail addresses in the text, or the phone number in E.164. Any
// other text is an id as a whole, and comes back without invisible characters.
//
// Typing errors are fixed if the address can only be meant in one way, as in "ida @example,org".
// Otherwise all ids that may be meant are returned. 30123456 may be the number of a phone or of a
// customer, so both are.
//
// The country, such as DE, applies to phone numbers without an international prefix. If one needs
// it, the error is a *RowError, OptionCountry is Missing, and the ids are the addresses beside the
// number. Other errors are for numbers that can't be read for sure.
func ParseSubject(text, country string) (ids []string, err error) {
	text = strings.TrimSpace(strings.Map(cleanRune, strings.Map(narrow, text)))
	if typedAt.MatchString(text) {
		return parseTypedAddresses(text, country)
	}

	// An address may be encoded, as in bo%40example.com.
	if found := consent.AddressesIn(text, true); len(found) > 0 {
		return found, nil
	}
	return parseTypedNumber(text, country)
}

// parseTypedAddresses is ParseSubject for a text with an @, or with a spelling of it.
func parseTypedAddresses(text, country string) (ids []string, err error) {
	found := findAddresses(text)
	if slices.ContainsFunc(found, hasUnknownEnding) || len(found) == 0 {
		repaired, isSure := repairAddresses(text)
		meant := findAddresses(repaired)
		switch {
		case repaired == text || len(meant) == 0 || slices.Equal(meant, found):
			// The repair has found nothing new.
		case isSure && !slices.ContainsFunc(meant, hasUnknownEnding):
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

// appendNumberBeside appends the phone number that a text has beside its addresses, because an
// opt-out for an address isn't recorded for the number. Only a missing country is an error.
func appendNumberBeside(addresses []string, text, country string) ([]string, error) {
	beside := numberInText.FindString(wordWithAt.ReplaceAllString(text, " "))
	number, err := parsePhone(strings.TrimLeft(beside, notDialled), country)

	var failed *RowError
	switch {
	case err == nil:
		return append(addresses, number), nil
	case errors.As(err, &failed) && failed.Missing() == OptionCountry:
		return addresses, err
	}
	return addresses, nil
}

// parseTypedNumber is ParseSubject for a text without addresses: a phone number, an id, or both.
func parseTypedNumber(text, country string) (ids []string, err error) {
	dialled := cmp.Or(dialledNumber.FindString(text), numberInText.FindString(text))
	dialled = strings.TrimLeft(dialled, notDialled)

	number, err := parsePhone(cmp.Or(dialled, text), country)
	switch {
	case err == nil && dialled != "":
		return []string{number}, nil
	case err == nil:
		return []string{text, number}, nil
	case dialled != "" && !errors.Is(err, errNoPhone):
		return nil, err
	}
	return []string{text}, nil
}

// dialledNumber matches a phone number as it is dialled, with a plus or a zero, at the end of a text
// such as "Tel. 0171/1234567".
var dialledNumber = regexp.MustCompile(`(?:^|[\s:.,'"])\(?[+0][^\pL]*$`)

// numberInText matches a phone number with an address or a remark beside it, as in "+49 171 1234567
// (mobile)".
var numberInText = regexp.MustCompile(`(?:^|[\s:.,;/'"<‹])\(?[+0][\d\s()./-]{5,}\d`)

// notDialled has what the patterns allow before a number.
const notDialled = " \t:.,;/'\"<‹"

// wordWithAt matches an address with its brackets.
var wordWithAt = regexp.MustCompile(`[^\s,;/<>()]*@[^\s,;/<>()]*`)

var (
	// typedAt matches the sign in an address as people type it.
	typedAt = regexp.MustCompile(`(?i)\s*(?:@[\s@]*|[(\[{]\s*(?:at|@)\s*[)\]}]\s*)`)
	// typedDot matches a dot that is written as a word.
	typedDot = regexp.MustCompile(`(?i)\s*[(\[{]\s*(?:dot|punkt)\s*[)\]}]\s*`)
	// nextLabel matches a further part of a domain, with what is typed in place of the dot.
	nextLabel = regexp.MustCompile(`^(\s*[.,;]+\s*)([\pL\pN\pM_-]+)`)
	hostLabel = regexp.MustCompile(`^[\pL\pN\pM_-]+`)
	// nextName matches the beginning of the next address, up to its sign.
	nextName = regexp.MustCompile(`[^\s,;<(\["]*$`)
	// nameWithComma matches an address whose name has a comma, probably for a dot.
	nameWithComma = regexp.MustCompile(`^(\p{Ll}+),(\p{Ll}[^\s,]*@[^\s,]+)$`)
)

// narrow replaces letters, digits and signs of double width, which East Asian keyboards type, and the
// apostrophe of phones.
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

// repairAddresses returns a text with the e-mail addresses that are probably meant. It isn't sure
// if something else than an address could be meant.
func repairAddresses(text string) (repaired string, isSure bool) {
	parts := typedAt.Split(typedDot.ReplaceAllString(text, "."), -1)
	repaired, isSure = parts[0], true
	for i, part := range parts[1:] {
		// The end of the text between two @ is the name of the next address.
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

// cutTypedHost cuts a host off a text, and replaces mistyped separators by dots. It isn't sure if a
// separator such as ", " may end the address instead.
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

// continuesHost reports whether a label behind a separator belongs to a host.
func continuesHost(host, separator, label string) bool {
	longer := host + "." + label
	if hasUnknownEnding(host) {
		// Anything but dots is only a mistyped dot if the label completes the host.
		return !hasUnknownEnding(longer) || strings.Trim(separator, ".") == ""
	}

	// Only a part of the ending may follow a complete host, as in "example.co,uk".
	ending, isKnown := publicsuffix.PublicSuffix(strings.ToLower(longer))
	return isKnown && strings.Contains(ending, ".") && !strings.Contains(separator, " ")
}

// addMissingDot puts a dot before a common ending, if the host has no dot: "examplecom".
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

// hasUnknownEnding reports whether the domain of an address, or a domain, has no ending of the
// public internet. It may be a mistyped one, or that of a network of its own.
func hasUnknownEnding(address string) bool {
	host := strings.ToLower(address[strings.IndexByte(address, '@')+1:])
	ending, isKnown := publicsuffix.PublicSuffix(host)
	return len(ending) == len(host) || !isKnown && !strings.Contains(ending, ".")
}

// CallingCode returns the code before the phone numbers of a country, such as +49 for DE. It is
// empty for an unknown country.
func CallingCode(country string) string {
	code := phonenumbers.GetCountryCodeForRegion(strings.ToUpper(country))
	if code == 0 {
		return ""
	}
	return "+" + strconv.Itoa(code)
}

// CountryOfCode returns the country with a calling code, such as DE for +49 and 0049, or the largest
// of several. It is empty for an unknown code.
func CountryOfCode(code string) string {
	digits := strings.TrimLeft(strings.TrimSpace(code), "+0")
	number, err := strconv.Atoi(digits)
	if err != nil {
		return ""
	}
	country := phonenumbers.GetRegionCodeForCountryCode(number)
	if CallingCode(country) == "" { // the library's names for no country
		return ""
	}
	return country
}
