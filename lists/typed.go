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
		found := findAddresses(text)
		if slices.ContainsFunc(found, hasUnknownEnding) || len(found) == 0 {
			repaired, isSure := repairAddresses(text)
			meant := findAddresses(repaired)
			isSure = isSure && !slices.ContainsFunc(meant, hasUnknownEnding)
			switch {
			case repaired == text || len(meant) == 0 || slices.Equal(meant, found):
			case isSure:
				text, found = repaired, meant
			case len(found) == 0:
				return append(meant, text), nil
			default:
				return append(meant, found...), nil
			}
		}
		if len(found) == 0 || isOpaqueID(text, found) && !strings.ContainsAny(text, ",;") {
			return []string{text}, nil
		}
		found = append(found, joinSplitAddress(text)...)
		if name := nameWithComma.FindStringSubmatch(text); name != nil {
			found = append(found, name[1]+"."+name[2])
		}
		// The text may have a number too, and an opt-out for one of them isn't recorded for the other.
		beside := numberInText.FindString(wordWithAt.ReplaceAllString(text, " "))
		number, err := parsePhone(strings.TrimLeft(beside, notDialled), country)
		var failed *RowError
		switch {
		case err == nil:
			return append(found, number), nil
		case errors.As(err, &failed) && failed.Missing() == OptionCountry:
			return found, err
		}
		return found, nil
	}
	if found := consent.AddressesIn(text, true); len(found) > 0 { // bo%40example.com
		return found, nil
	}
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
		next := ""
		if i+2 < len(parts) {
			next = nextName.FindString(part)
			part = strings.TrimSuffix(part, next)
		}
		host := hostLabel.FindString(part)
		part = part[len(host):]
		for {
			label := nextLabel.FindStringSubmatch(part)
			if label == nil {
				break
			}
			longer := host + "." + label[2]
			if !hasUnknownEnding(host) {
				// Only a part of the ending may follow, as in "example.co,uk".
				ending, isKnown := publicsuffix.PublicSuffix(strings.ToLower(longer))
				if !isKnown || !strings.Contains(ending, ".") || strings.Contains(label[1], " ") {
					break
				}
			} else if hasUnknownEnding(longer) && strings.Trim(label[1], ".") != "" {
				break
			}
			isSure = isSure && (!strings.ContainsAny(label[1], ",;") || !strings.Contains(label[1], " "))
			host, part = longer, part[len(label[0]):]
		}
		for _, ending := range [...]string{"com", "org", "net", "info", "de", "at", "ch", "eu", "uk"} {
			if name, found := strings.CutSuffix(host, ending); found && name != "" &&
				!strings.Contains(host, ".") {
				host, isSure = name+"."+ending, false // the dot is missing
				break
			}
		}
		repaired += "@" + host + part + next
	}
	return repaired, isSure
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
