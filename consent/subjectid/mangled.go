package subjectid

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Tools mangle ids: a line reader keeps the newline, psql pads its columns, and one empty cell
// makes pandas write 16 as 16.0. A mangled id must not be treated as an unknown person, whom a
// legitimate interest would allow.

// Rounded is the error text for an id for which IsRounded is true.
const Rounded = roundedProblem + ": read and export the ids as text or as integers"

const roundedProblem = "is a number that a tool has rounded (such as 9.06123E+17), so digits " +
	"are lost"

// maxExactFloat is the smallest integer that a float64 can't distinguish from its successor.
const maxExactFloat = 1 << 53

// Restore returns the original form of a mangled id, and whether it differs. It trims whitespace
// and invisible characters, and converts float notation to an integer. It doesn't allocate for an
// intact id.
func Restore(id string) (restored string, isChanged bool) {
	if !mayBeMangled(id) {
		return id, false
	}

	restored = trimInvisible(id)
	if whole, isExact := readFloat(restored); whole != "" && isExact {
		restored = whole
	}
	if restored == "" {
		return id, false
	}
	return restored, restored != id
}

// RestoredForm returns the additional id under which a mangled id is checked and recorded, or "".
// Email addresses are handled by Normalize and AddressesIn instead.
func RestoredForm(id string) string {
	restored, isChanged := Restore(id)
	if !isChanged || AddressesIn(id, false) != nil || isAddress(restored) {
		return ""
	}
	return restored
}

// earlierForms returns the original and intermediate forms of a mangled id. For example, "16.0\n"
// yields "16" and "16.0", because two tools may have mangled it in turn.
func earlierForms(id, restored string) []string {
	trimmed := trimInvisible(id)
	if trimmed == id || trimmed == restored {
		return []string{restored}
	}
	return []string{restored, trimmed}
}

// CommonChanges returns the most common mangled forms of an id. It returns none for an email
// address, which Normalize trims.
func CommonChanges(id string) []string {
	changes := []string{id + ".0", id + "\n", id + "\r\n", id + "\r", id + " ", " " + id}
	return slices.DeleteFunc(changes, func(changed string) bool {
		return RestoredForm(changed) != id
	})
}

// IsRounded reports whether an id is an integer in float notation that may have lost digits. The
// original id can't be recovered.
func IsRounded(id string) bool {
	if !mayBeMangled(id) {
		return false
	}
	whole, isExact := readFloat(trimInvisible(id))
	return whole != "" && !isExact
}

// IsMongoValue reports whether an id is a typed value as mongoexport's CSV and the MongoDB shells
// write it.
func IsMongoValue(id string) bool {
	return strings.HasSuffix(id, ")") && mongoValue.MatchString(id)
}

var mongoValue = regexp.MustCompile(`^(?:new )?(?:ObjectI[dD]|(?:Number)?Long|BinData)\(.*\)$`)

// mayBeMangled is a fast filter that rules out almost all ids by inspecting a few bytes.
func mayBeMangled(id string) bool {
	n := len(id)
	if n < 2 {
		return false
	}

	first, last := id[0], id[n-1]
	if !isVisibleASCII(first) || !isVisibleASCII(last) {
		return true
	}
	startsLikeNumber := isDigit(first) || first == '-'
	if !isDigit(last) || !startsLikeNumber {
		return false
	}

	// Look for float notation: a decimal point or exponent near the start (1.2E7), or a zero
	// fraction at the end (1234.0).
	for _, c := range [...]byte{id[1], id[min(2, n-1)]} {
		if c == '.' || c == ',' || c == '+' {
			return true
		}
	}
	for n > 1 && id[n-1] == '0' {
		n--
	}
	return id[n-1] == '.' || strings.HasPrefix(id[2:], "e+") || strings.HasPrefix(id[2:], "E+")
}

func isVisibleASCII(c byte) bool { return c > ' ' && c <= '~' }

func isDigit(c byte) bool { return c >= '0' && c <= '9' }

func isNumber(text string) bool { return text != "" && strings.Trim(text, "0123456789") == "" }

// readFloat returns the digits of an integer in float notation, and whether they are exact. It
// returns "" for other input, such as 16, 1.5, 007.0, or 7e12, which may be a hexadecimal id.
func readFloat(text string) (whole string, isExact bool) {
	number, isNegative := strings.CutPrefix(text, "-")
	mantissa, exponent, isScientific := strings.Cut(strings.Replace(number, "E", "e", 1), "e")
	if isScientific {
		whole, isExact = readScientific(mantissa, exponent)
	} else {
		whole = readDecimal(number)
		isExact = true
	}
	if whole == "" {
		return "", false
	}

	value, err := strconv.ParseUint(whole, 10, 64)
	isExact = isExact && err == nil && value < maxExactFloat
	if isNegative {
		whole = "-" + whole
	}
	return whole, isExact
}

// readDecimal returns 16 for 16.0 and 16.00, or else "".
func readDecimal(number string) string {
	whole, fraction, _ := strings.Cut(number, ".")
	hasLeadingZero := len(whole) > 1 && whole[0] == '0'
	if !isNumber(whole) || hasLeadingZero || fraction == "" || strings.Trim(fraction, "0") != "" {
		return ""
	}
	return whole
}

// readScientific returns the digits of a whole number in scientific notation, or else "".
//
// A plus sign indicates possible rounding. Java and Spark write 1.2E7, and drop only trailing
// zeros. Spreadsheets and printf write 1.2E+07, which may have been 12000003.
func readScientific(mantissa, exponent string) (whole string, isExact bool) {
	exponent, mayBeRounded := strings.CutPrefix(exponent, "+")
	first, fraction, hasPoint := strings.Cut(strings.Replace(mantissa, ",", ".", 1), ".")
	isNotation := len(first) == 1 && first != "0" && isNumber(first+fraction) &&
		isNumber(exponent) && len(exponent) <= 2 && (hasPoint || mayBeRounded)
	if !isNotation {
		return "", false
	}

	places, _ := strconv.Atoi(exponent) // two digits
	written := len(fraction)
	fraction = strings.TrimRight(fraction, "0")
	if len(fraction) > places {
		return "", false
	}
	whole = first + fraction + strings.Repeat("0", places-len(fraction))
	return whole, !mayBeRounded || written >= places
}

// Restored undoes common mangling of an id by other tools. For example, it returns "16" for
// "16.0" and "16\n". Other ids are returned unchanged.
func Restored(id string) string {
	restored, _ := Restore(id)
	return restored
}
