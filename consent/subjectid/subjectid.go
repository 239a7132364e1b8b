// Package subjectid normalizes and validates subject ids, and detects placeholders and mangled ids.
package subjectid

import (
	"encoding/binary"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"
)

// MaxBytes is the maximum length of an id.
const MaxBytes = 256

// Unusable is the error text for an id that can't be normalized.
const Unusable = unusableProblem + ": use 1 to 256 bytes of UTF-8"

const unusableProblem = "can't be used as an id"

// Normalize returns the canonical form of an id, or false if the id is invalid. It changes only
// email addresses, and nothing if keepCase is set.
func Normalize(id string, keepCase bool) (form string, usable bool) {
	if isPlain(id, 0) {
		return id, id != "" && len(id) <= MaxBytes
	}
	if len(id) > MaxBytes || !utf8.ValidString(id) {
		return "", false
	}
	if !keepCase && strings.IndexByte(id, '@') >= 0 {
		if trimmed := strings.TrimSpace(id); isAddress(trimmed) {
			id = canonicalAddress(trimmed)
		}
	}
	return id, id != "" && len(id) <= MaxBytes
}

// anyCase makes isPlain accept uppercase letters. As a side effect, it rejects underscores.
const anyCase = 0x2020202020202020

// isPlain reports whether id contains only lowercase ASCII letters, digits and -./@_`, and no "--"
// (Punycode). A plain id is already canonical, has no alternative forms, and can't contain a
// template or an embedded address, except with a trailing dot. This is the fast path for almost all
// ids, and scans eight bytes at a time. The letters mask is 0, or anyCase to accept uppercase.
func isPlain(id string, letters uint64) bool {
	const size = 8
	if len(id) < size {
		padded := [size]byte{'x', 'x', 'x', 'x', 'x', 'x', 'x', 'x'}
		copy(padded[:], id)
		return isPlainWord(binary.LittleEndian.Uint64(padded[:]) | letters)
	}
	// Consecutive words overlap by one byte, so that no pair of hyphens is split.
	for at := 0; at < len(id)-size; at += size - 1 {
		if !isPlainWord(binary.LittleEndian.Uint64([]byte(id[at:at+size])) | letters) {
			return false
		}
	}
	return isPlainWord(binary.LittleEndian.Uint64([]byte(id[len(id)-size:])) | letters)
}

// isPlainWord checks eight bytes at once for isPlain. For an ASCII byte b, b+(0x80-bound) has its
// high bit set exactly when b >= bound, and never carries into the next byte.
func isPlainWord(w uint64) bool {
	const (
		each    = 0x0101010101010101
		highest = 0x80 * each
	)

	fromColon, fromAt := w+(0x80-':')*each, w+(0x80-'@')*each
	fromA, fromUnderscore := w+(0x80-'A')*each, w+(0x80-'_')*each
	hyphen := ^((w ^ '-'*each) + (0x80-1)*each)

	// Each term sets the highest bit of the bytes that aren't plain.
	return (w| // non-ASCII
		^(w+(0x80-'-')*each)| // below '-'
		fromColon&^fromAt| // ':' through '?'
		fromA&^fromUnderscore| // 'A' through '^'
		(w+(0x80-'{')*each)| // '{' and above
		hyphen&(hyphen>>8))&highest == 0 // two consecutive hyphens
}

// isAddress reports whether a trimmed id has the form of an email address: one @ with something on
// both sides of it, and no space. It doesn't check whether such an address can exist.
func isAddress(id string) bool {
	at := strings.IndexByte(id, '@')
	hasTwoParts := at > 0 && at < len(id)-1 && strings.IndexByte(id[at+1:], '@') < 0
	return hasTwoParts && !hasSpace(id)
}

// hasSpace reports whether text contains Unicode whitespace.
func hasSpace(text string) bool {
	for _, r := range text {
		isVisible := r > ' ' && r <= '~'
		if !isVisible && unicode.IsSpace(r) {
			return true
		}
	}
	return false
}

// addressForms returns the spellings of an internationalized email address: first its canonical
// form, then the others under which a record may have been stored. There are at most five.
//
//	Info@xn--bcher-kva.example → info@bücher.example, info@xn--bcher-kva.example, and
//	                             the first with ü in two code points
//
// It returns nil without allocating for an ASCII address, whose only form is its lowercase form. It
// also returns nil if the input isn't an address, or its canonical form is too long for an id.
//
// The result is deterministic across replicas, because Unicode never changes the normal form of an
// assigned character, and convertStable keeps the newer characters.
func addressForms(address string) []string {
	if !isInternational(address) || !utf8.ValidString(address) {
		return nil
	}
	name, host, encoded := canonicalParts(address)
	canonical := name + "@" + host
	if !isCanonicalAddress(canonical) {
		return nil
	}
	forms := []string{canonical}
	add := func(form string) {
		if len(form) <= MaxBytes && !slices.Contains(forms, form) {
			forms = append(forms, form)
		}
	}
	add(convertStable(canonical, norm.NFD.String))
	if encoded != "" {
		add(name + "@" + encoded)
		add(convertStable(name, norm.NFD.String) + "@" + encoded)
	}
	add(convertStable(address, strings.ToLower))
	return forms
}

// OtherForms returns the other ids under which a person's records may be stored: the unmangled id,
// an email address embedded in the id, or alternative spellings of an address. It returns nil for
// an id with several addresses, which may belong to different people. It doesn't allocate for a
// plain id.
func OtherForms(id string, keepCase bool) []string {
	if restored := RestoredForm(id); restored != "" {
		return earlierForms(id, restored)
	}
	if isPlain(id, 0) && !strings.HasSuffix(id, ".") {
		return nil
	}
	if inText := AddressesIn(id, keepCase); len(inText) == 1 {
		return inText
	} else if len(inText) > 1 || keepCase {
		return nil
	}
	return LegacyForms(id)
}

// LegacyForms returns the other spellings under which the first release may have stored a
// record, given the canonical address that Normalize returns. A plain address has none.
func LegacyForms(address string) []string {
	return slices.DeleteFunc(addressForms(address), func(form string) bool {
		return form == address
	})
}

// canonicalAddress returns the form that all spellings of an address share: in lowercase, in NFC,
// and with a decoded domain.
func canonicalAddress(address string) string {
	// Fast path for the common case: Latin letters only, and no Punycode.
	if lower, isLatin := lowerLatin(address); isLatin && !strings.Contains(lower, punycodePrefix) {
		return lower
	}
	if lowerNFC(address) == address && !strings.Contains(address, punycodePrefix) {
		return address // this case doesn't allocate
	}

	if isInternational(address) {
		name, host, _ := canonicalParts(address)
		if canonical := name + "@" + host; isCanonicalAddress(canonical) {
			return canonical
		}
	}
	return convertStable(address, strings.ToLower)
}

// isCanonicalAddress reports whether an address is still a valid id after normalization, which can
// lengthen it or introduce spaces.
func isCanonicalAddress(address string) bool {
	return len(address) <= MaxBytes && isAddress(address)
}

// maxTextBytes limits the text that AddressesIn searches, which takes quadratic time. It leaves
// room for an unsubscribe link.
const maxTextBytes = 2 << 10

// AddressesIn extracts and normalizes the email addresses embedded or encoded in id, as in "Bo Li
// <bo@example.com>", mailto:bo@example.com or bo%40example.com. For any other id, and for a string
// of more than 2 KiB, it returns nil without allocating.
//
// Such an id has a separate record, which earlier releases may have written. Checks reject the id,
// because the person's opt-outs are recorded under the bare address.
func AddressesIn(id string, keepCase bool) (addresses []string) {
	if len(id) > maxTextBytes || (isPlain(id, 0) && !strings.HasSuffix(id, ".")) {
		return nil
	}

	if strings.IndexByte(id, '@') < 0 && !mayEncodeAt(id) {
		return nil
	}

	var found []string
	text := trimInvisible(id)
	if len(text) < len(id) && text != strings.TrimSpace(id) {
		found = []string{text}
	}

	// The @ may be encoded more than once. Give up early on a string that can't be an id.
	const usualRounds = 4
	for round := 0; strings.IndexByte(text, '@') < 0; round++ {
		decoded := unescape(text)
		if decoded == text || (round == usualRounds && len(id) > MaxBytes) {
			return nil
		}
		text = decoded
		found = []string{decoded}
	}
	if hasExtraText(text) {
		found = addressText.FindAllString(text, -1)
	}

	for _, address := range found {
		if address[0] == '\'' && strings.HasSuffix(address, "'") {
			address = address[1 : len(address)-1]
		}
		address, usable := Normalize(address, keepCase)
		if usable && !slices.Contains(addresses, address) {
			addresses = append(addresses, address)
		}
	}
	return addresses
}

// hasExtraText reports whether a string with an @ contains more than a bare address.
func hasExtraText(text string) bool {
	for i := range len(text) {
		if !aroundAddress.has(text[i]) {
			continue
		}
		switch text[i] {
		case '?':
			if strings.IndexByte(text[:i], '@') >= 0 {
				return true
			}
		case ':':
			if slices.ContainsFunc(schemes[:], func(scheme string) bool {
				return strings.EqualFold(text[:i], scheme)
			}) {
				return true
			}
		default:
			return true
		}
	}

	last := text[len(text)-1]
	isQuoted := last == '\'' && text[0] == '\''
	return last == '.' || isQuoted
}

// aroundAddress holds the characters that typically delimit an email address in text. Of these, '?'
// and ':' can also occur inside an address.
var aroundAddress = newCharSet(" \t\r\n<>()[]{}\",;?:")

// schemes are the prefixes that links and directories add to addresses.
var schemes = [...]string{"mailto", "smtp", "email", "e-mail"}

// isInvisible reports whether r is whitespace or a zero-width character, such as a byte order mark.
func isInvisible(r rune) bool { return unicode.IsSpace(r) || unicode.Is(unicode.Cf, r) }

// trimInvisible returns a string without the invisible characters at its ends.
func trimInvisible(text string) string {
	if text != "" && isVisibleASCII(text[0]) && isVisibleASCII(text[len(text)-1]) {
		return text
	}
	return strings.TrimFunc(text, isInvisible)
}

const addressPattern = `[^\s@<>()\[\]{}",;:|\\]+@[\pL\pN\pM_-]+(?:\.[\pL\pN\pM_-]+)+`

// addressText matches an embedded address with a dotted domain, including any single quotes around
// it.
var addressText = regexp.MustCompile(`'` + addressPattern + `'|` + addressPattern)

// isInternational reports whether text is an email address with a character outside ASCII, or with
// a Punycode label in its domain.
func isInternational(address string) bool {
	at := strings.IndexByte(address, '@')
	if at < 0 {
		return false
	}
	for i := range len(address) {
		if address[i] >= utf8.RuneSelf {
			return isAddress(address)
		}
	}
	for host := address[at+1:]; len(host) > len(punycodePrefix); {
		if strings.EqualFold(host[:len(punycodePrefix)], punycodePrefix) {
			return isAddress(address)
		}
		dot := strings.IndexByte(host, '.')
		if dot < 0 {
			return false
		}
		host = host[dot+1:]
	}
	return false
}

// canonicalParts returns an address's local part and decoded domain in lowercase NFC, and the
// domain's Punycode form. If the domain can't be encoded or doesn't round-trip, encoded is empty
// and the domain isn't decoded, because the result could be someone else's domain.
func canonicalParts(address string) (name, host, encoded string) {
	name, host, _ = strings.Cut(address, "@")
	name, host = lowerNFC(name), lowerNFC(host)
	encoded, ok := encodeDomain(host)
	if !ok || strings.Count(encoded, punycodePrefix) < strings.Count(host, punycodePrefix) {
		return name, host, ""
	}

	decoded, ok := decodeDomain(encoded)
	if !ok {
		return name, host, ""
	}
	readable := lowerNFC(decoded)
	if again, ok := encodeDomain(readable); !ok || again != encoded {
		return name, host, ""
	}
	return name, readable, encoded
}

// lowerNFC lowercases text and normalizes it to NFC. It normalizes both before and after
// lowercasing, because some pairs of code points compose only in lowercase. İ becomes i, even if
// its dot is a separate code point.
func lowerNFC(text string) string {
	lower := convertStable(text, func(part string) string {
		return norm.NFC.String(strings.ToLower(norm.NFC.String(part)))
	})
	return strings.ReplaceAll(lower, "i\u0307", "i")
}

// firstMark is the lowest combining character.
const firstMark = '\u0300'

// lowerLatin is a fast path for lowercasing text whose code points are all below U+0300. Such text
// is always in NFC. isLatin is false for any other text.
func lowerLatin(text string) (lower string, isLatin bool) {
	var space [64]byte
	changed, copied := space[:0], 0
	for i, r := range text {
		switch {
		case r < 'A', r > 'Z' && r < utf8.RuneSelf:
			continue
		case r >= firstMark:
			return "", false
		case unicode.IsLower(r):
			continue
		}
		if small := unicode.ToLower(r); small != r {
			changed = utf8.AppendRune(append(changed, text[copied:i]...), small)
			copied = i + utf8.RuneLen(r)
		}
	}

	if copied == 0 {
		return text, true
	}
	return string(append(changed, text[copied:]...)), true
}

// Checkable is like Normalize, but also rejects ids that might not match the person's stored
// opt-outs. It returns an error message, or "" if id is valid. It rejects:
//
//   - Placeholders, such as "undefined", "0", "anonymous", "[object Promise]" and unexpanded
//     templates. They would be treated as unknown subjects, and allowed on the basis of
//     legitimate interest.
//   - Email addresses embedded in other text. See AddressesIn.
//   - Numeric ids that may have lost digits to rounding. See IsRounded.
//
// Writes accept all of these ids, so that no opt-out is lost.
func Checkable(id string, keepCase bool) (form, message string) {
	form, _, message = Diagnose(id, keepCase)
	return form, message
}

// Diagnose is like Checkable, but also returns the problem without the advice for checks.
func Diagnose(id string, keepCase bool) (form, problem, message string) {
	if IsRounded(id) {
		return "", roundedProblem, Rounded
	}
	if isPlain(id, 0) && len(id) <= MaxBytes && !mayBeUnset(id) {
		return id, "", ""
	}

	form, usable := Normalize(id, keepCase)
	switch {
	case !usable:
		return "", unusableProblem, Unusable
	case !mayBeUnset(id) && isPlain(id, anyCase):
		return form, "", ""
	}

	found := Placeholder(id)
	if restored, isChanged := Restore(id); isChanged && found == "" {
		found = Placeholder(restored)
	}
	if found != "" {
		problem = fmt.Sprintf("contains %q, probably from an unset variable", found)
		return "", problem, problem + ": send the person's id, and treat a missing id as a denial"
	}

	if AddressesIn(id, keepCase) != nil {
		const extraText = "contains an email address with extra text"
		return "", extraText, extraText + ": send only the address, such as bo@example.com"
	}
	return form, "", ""
}
