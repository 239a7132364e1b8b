package subjectid

import (
	"math"
	"slices"
	"strings"
	"unicode/utf8"
)

// This file implements Punycode (RFC 3492). An address's pseudonym depends on whether its domain
// decodes, so the results must never change. Package idna can't promise that: its releases reject
// more and more invalid domains, and a program that links the SDK chooses its version.

// punycodePrefix marks a Punycode-encoded domain label (RFC 5890).
const punycodePrefix = "xn--"

// maxLabelRunes bounds the quadratic work for one label. An id can't hold a longer one.
const maxLabelRunes = 1024

// The parameters of RFC 3492, section 5.
const (
	punycodeDigits = "abcdefghijklmnopqrstuvwxyz0123456789"

	radix        = int64(len(punycodeDigits))
	minThreshold = 1
	maxThreshold = 26
	skew         = 38
	firstDamping = 700
	firstBias    = 72
)

// decodeDomain decodes the Punycode labels of a lowercase domain. It fails if one is malformed, or
// only disguises an ASCII label.
func decodeDomain(host string) (decoded string, ok bool) {
	labels := strings.Split(host, ".")
	for i, label := range labels {
		encoded, isEncoded := strings.CutPrefix(label, punycodePrefix)
		if !isEncoded {
			continue
		}

		runes, ok := decodeLabel(encoded)
		if !ok || len(runes) > 0 && slices.Max(runes) < utf8.RuneSelf {
			return "", false
		}
		labels[i] = string(runes)
	}
	return strings.Join(labels, "."), true
}

// encodeDomain returns the ASCII form of a lowercase domain, whose labels may already be encoded.
func encodeDomain(host string) (encoded string, ok bool) {
	host, ok = decodeDomain(host)
	if !ok {
		return "", false
	}

	labels := strings.Split(host, ".")
	for i, label := range labels {
		switch count := utf8.RuneCountInString(label); {
		case count == len(label): // ASCII
		case count > maxLabelRunes:
			return "", false
		default:
			labels[i] = punycodePrefix + encodeLabel([]rune(label))
		}
	}
	return strings.Join(labels, "."), true
}

// encodeLabel returns a label's ASCII characters, followed by a number for each other character.
// The decoder inserts those in the order of their code points. Each number counts the pairs of
// code point and position that it skips until the next insertion.
func encodeLabel(label []rune) string {
	var out []byte
	var others []rune
	for _, r := range label {
		if r < utf8.RuneSelf {
			out = append(out, byte(r))
		} else {
			others = append(others, r)
		}
	}
	basic := int64(len(out))
	if basic > 0 {
		out = append(out, '-')
	}
	slices.Sort(others)

	length, bias, skipped, next := basic, int64(firstBias), int64(0), rune(utf8.RuneSelf)
	for _, inserted := range slices.Compact(others) {
		skipped += int64(inserted-next) * (length + 1)
		for _, r := range label {
			if r < inserted {
				skipped++
			} else if r == inserted {
				out = appendNumber(out, skipped, bias)
				bias = nextBias(skipped, length+1, length == basic)
				skipped, length = 0, length+1
			}
		}
		skipped, next = skipped+1, inserted+1
	}
	return string(out)
}

// decodeLabel reverses encodeLabel.
func decodeLabel(encoded string) (label []rune, ok bool) {
	numbers := encoded
	switch hyphen := strings.LastIndexByte(encoded, '-'); {
	case hyphen == 0:
		return nil, false
	case hyphen > 0:
		label, numbers = []rune(encoded[:hyphen]), encoded[hyphen+1:]
	}

	basic, bias, position, inserted := len(label), int64(firstBias), int64(0), int64(utf8.RuneSelf)
	for numbers != "" {
		var skipped int64
		if skipped, numbers, ok = cutNumber(numbers, bias); !ok || len(label) >= maxLabelRunes {
			return nil, false
		}

		positions := int64(len(label) + 1)
		bias = nextBias(skipped, positions, len(label) == basic)
		inserted += (position + skipped) / positions
		position = (position + skipped) % positions
		if inserted > utf8.MaxRune {
			return nil, false
		}
		label = slices.Insert(label, int(position), rune(inserted))
		position++
	}
	return label, true
}

// appendNumber appends the digits of n, the least significant first. A digit below its threshold
// is the last one.
func appendNumber(out []byte, n, bias int64) []byte {
	for place := int64(1); ; place++ {
		limit := threshold(place, bias)
		if n < limit {
			return append(out, punycodeDigits[n])
		}
		out = append(out, punycodeDigits[limit+(n-limit)%(radix-limit)])
		n = (n - limit) / (radix - limit)
	}
}

// cutNumber reads the result of appendNumber from the start of text.
func cutNumber(text string, bias int64) (n int64, rest string, ok bool) {
	weight := int64(1)
	for i := range len(text) {
		digit := int64(strings.IndexByte(punycodeDigits, text[i]))
		if digit < 0 || weight > math.MaxInt32 {
			break
		}

		n += digit * weight
		limit := threshold(int64(i+1), bias)
		if digit < limit {
			return n, text[i+1:], true
		}
		weight *= radix - limit
	}
	return 0, "", false
}

func threshold(place, bias int64) int64 {
	return min(max(place*radix-bias, minThreshold), maxThreshold)
}

// nextBias predicts the size of the next number from the last one (RFC 3492, section 6.1).
func nextBias(last, positions int64, isFirst bool) (bias int64) {
	damping := int64(2)
	if isFirst {
		damping = firstDamping
	}
	expected := last / damping
	expected += expected / positions

	for ; expected > (radix-minThreshold)*maxThreshold/2; bias += radix {
		expected /= radix - minThreshold
	}
	return bias + radix*expected/(expected+skew)
}
