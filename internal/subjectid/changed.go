package subjectid

import (
	"slices"
	"strconv"
	"strings"
)

// Tools change ids on their way. A line that is read keeps its end, psql pads its columns, and one
// empty cell makes pandas write 16 as 16.0. Such an id must not be taken for a stranger, whom a
// legitimate interest would allow.

// Rounded is what is wrong with an id for which IsRounded is true.
const Rounded = "is a number that a tool has rounded, as 9.06123E+17, and its last digits are " +
	"lost: read and export the ids as text or as integers"

// maxExactFloat is the first whole number that a float of 64 bits shares with another one.
const maxExactFloat = 1 << 53

// Restore returns an id as it was before a tool changed it, and whether it was changed: without
// blanks, line ends and invisible characters at its ends, and as a whole number if it is written as
// a float. It doesn't allocate for an unchanged id.
func Restore(id string) (restored string, isChanged bool) {
	if !mayBeChanged(id) {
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

// RestoredForm returns the second id under which a changed id is checked and recorded, or "" if
// there is none. Addresses have rules of their own: see Normalize and AddressesIn.
func RestoredForm(id string) string {
	restored, isChanged := Restore(id)
	if !isChanged || AddressesIn(id, false) != nil || isAddress(restored) {
		return ""
	}
	return restored
}

// earlierForms returns the spellings that a changed id has had. One tool may have written 16 as
// 16.0, and the next one added a line end.
func earlierForms(id, restored string) []string {
	trimmed := trimInvisible(id)
	if trimmed == id || trimmed == restored {
		return []string{restored}
	}
	return []string{restored, trimmed}
}

// CommonChanges returns the spellings that tools most often make of an id. There are none of an
// address, which Normalize trims.
func CommonChanges(id string) []string {
	changes := []string{id + ".0", id + "\n", id + "\r\n", id + "\r", id + " ", " " + id}
	return slices.DeleteFunc(changes, func(changed string) bool {
		return RestoredForm(changed) != id
	})
}

// IsRounded reports whether an id is a whole number that was written as a float, and may have lost
// digits by that. Nobody can tell whose id it was.
func IsRounded(id string) bool {
	if !mayBeChanged(id) {
		return false
	}
	whole, isExact := readFloat(trimInvisible(id))
	return whole != "" && !isExact
}

// mayBeChanged rules out almost all ids by a few bytes.
func mayBeChanged(id string) bool {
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

	// A float has its point or its exponent near the start, or ends with a point and zeros.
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

// readFloat returns the whole number that a text writes as a float, and whether no digit can have
// been lost. It returns "" for any other text, such as 16, 1.5, 007.0, and 7e12, which may be an id
// in hexadecimal.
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
// Java and Spark write all digits but the last zeros, and no plus: 1.2E7. Spreadsheets and printf
// write a plus, and round: 1.2E+07 may have been 12000003.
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
