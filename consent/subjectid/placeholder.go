package subjectid

import (
	"crypto/md5"
	"crypto/sha1"
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"
)

// HiddenDevice is the advertising id that a phone sends if its owner has switched tracking off.
const HiddenDevice = "00000000-0000-0000-0000-000000000000"

// hiddenDeviceForms are the spellings of HiddenDevice in lowercase.
var hiddenDeviceForms = append(
	[]string{HiddenDevice, strings.ReplaceAll(HiddenDevice, "-", "")}, hashesOf(HiddenDevice)...,
)

// IsHiddenDevice reports whether an id is the all-zero advertising id, possibly prefixed, hashed or
// without hyphens. Unlike other placeholders, it isn't a bug in the caller: it means that there is
// no id.
func IsHiddenDevice(id string) bool {
	found := Placeholder(id)
	return found != "" && slices.Contains(hiddenDeviceForms, strings.ToLower(found))
}

// IsUnset reports whether an id comes from an unset variable. Checks reject such an id, so its
// opt-out applies to nobody. A device that hides its advertising id isn't the sender's mistake.
func IsUnset(id string) bool { return Placeholder(id) != "" && !IsHiddenDevice(id) }

// Placeholder returns the placeholder in an id, such as "undefined", or "". It may have a prefix,
// as in customer-undefined, or be URL-encoded. Some placeholders are also surnames, so they match
// after a prefix only where a name is implausible: user:null and customer-null match, but
// jennifer-null doesn't. A valid email address matches only if its local part consists of
// "undefined". A string that is too long for an id has none.
func Placeholder(id string) string {
	if len(id) > MaxBytes {
		return ""
	}
	if mayBeUnset(id) {
		if text := strings.TrimSpace(id); isUnsetHash(text) {
			return text
		}
		if found := unsetValue(id); found != "" {
			return found
		}
	}

	if found := templateIn(id); found != "" {
		return found
	}

	if strings.IndexByte(id, '%') >= 0 {
		if decoded := unescape(id); len(decoded) < len(id) {
			return Placeholder(decoded)
		}
	}
	return ""
}

// mayBeUnset reports whether id could be a placeholder such as "undefined". It is a fast filter
// that rules out almost all real ids from a few bytes. It also returns true for an empty id, and
// for one with a trailing dot: see AddressesIn.
func mayBeUnset(id string) bool {
	n := len(id)
	if n == 0 {
		return true
	}

	switch last := id[n-1]; last {
	case '0':
		return id[0] < '1' || strings.HasSuffix(id, "-000000000000") || isUnsetHash(id)
	case '.', '>', ')', ']', '}', '"', '\'', ' ', '\t', '\r', '\n':
		return true
	case '-', '_', ':', '/', '=', '|': // may be a bare prefix, such as customer-
		return n < 20 || id[0] <= ' '
	}

	if n < len("nil") {
		return id == "-1" || id == `\N` || id == `\n`
	}
	if id[n-2] == '\\' { // \N is NULL in database dumps
		return true
	}

	// Compare the last three bytes, lowercased, with the endings of "undefined", "null", "none" and
	// other placeholders.
	switch string([]byte{id[n-3] | ' ', id[n-2] | ' ', id[n-1] | ' '}) {
	case "ned", "ull", "one", "nil", "nan", "rue", "lse", "ous", "ser", "n/a", "ity":
		return true
	case "ray":
		return strings.HasSuffix(id, "Array")
	}

	first := id[0]
	startsUndefined := first|' ' == 'u' && n > len(undefined) &&
		strings.EqualFold(id[:len(undefined)], undefined)
	if first <= ' ' || startsUndefined {
		return true
	}

	// All supported hex digests have a length divisible by eight.
	return n&7 == 0 && isUnsetHash(id)
}

// unsetTexts are the strings that buggy callers hash when their id variable is unset.
var unsetTexts = [...]string{
	"", " ", "undefined", "null", "None", "nil", "<nil>", "NaN", "N/A", "false", "true",
	"anonymous", "0", "-1", "{}", "[]", `""`, "[object Object]", "[object Promise]", "Array",
	"undefined@example.com", "00000000-0000-0000-0000-000000000000",
}

// unsetHashes holds the MD5, SHA-1 and SHA-256 hashes of unsetTexts in lowercase hex. unsetStarts
// indexes their first three digits, which rules out most real hashes quickly.
var unsetHashes, unsetStarts = hashAll()

func hashAll() (hashes map[string]bool, starts *[1 << 15]bool) {
	hashes = map[string]bool{}
	starts = new([1 << 15]bool)
	for _, text := range unsetTexts {
		for _, form := range []string{text, strings.ToLower(text)} {
			for _, digits := range hashesOf(form) {
				hashes[digits] = true
				starts[startOf(digits)] = true
			}
		}
	}
	return hashes, starts
}

// hashesOf returns the MD5, SHA-1 and SHA-256 of a string in lowercase hex.
func hashesOf(text string) []string {
	short := md5.Sum([]byte(text))
	medium := sha1.Sum([]byte(text))
	long := sha256.Sum256([]byte(text))
	return []string{
		hex.EncodeToString(short[:]), hex.EncodeToString(medium[:]), hex.EncodeToString(long[:]),
	}
}

// startOf returns a case-insensitive index for the first three hex digits.
func startOf(id string) int {
	return int(id[0]&31) | int(id[1]&31)<<5 | int(id[2]&31)<<10
}

// isUnsetHash reports whether an id is the hash of an unset variable, in hex of any case.
func isUnsetHash(id string) bool {
	switch len(id) {
	case 2 * md5.Size, 2 * sha1.Size, 2 * sha256.Size:
	default:
		return false
	}
	if !unsetStarts[startOf(id)] {
		return false
	}
	var lower [2 * sha256.Size]byte
	for i := range len(id) {
		lower[i] = id[i]
		if 'A' <= id[i] && id[i] <= 'F' {
			lower[i] |= ' '
		}
	}
	return unsetHashes[string(lower[:len(id)])]
}
