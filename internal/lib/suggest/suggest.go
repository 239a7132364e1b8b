// Package suggest provides "did you mean" suggestions.
package suggest

import "strings"

// maxBytes is the maximum length of a permission name. It bounds the quadratic cost of a
// comparison.
const maxBytes = 129

// Nearest returns the closest match for name in names, or "" if none is similar.
func Nearest(name string, names []string) string {
	if len(name) > maxBytes {
		return ""
	}

	least := maxDistance(name) + 1
	nearest := ""
	for _, other := range names {
		if d := distance(name, other); d < least && !isOtherChannel(name, other) {
			nearest, least = other, d
		}
	}
	return nearest
}

// Hint returns " (did you mean NAME?)" with the result of Nearest, or "" if there is none.
func Hint(name string, names []string) string {
	if nearest := Nearest(name, names); nearest != "" {
		return " (did you mean " + nearest + "?)"
	}
	return ""
}

// isOtherChannel reports whether two permissions have dissimilar channels. A user who took
// newsletter/post for the spelling of newsletter/sms would text people who only agreed to letters.
func isOtherChannel(name, other string) bool {
	_, channel, hasChannel := strings.Cut(name, "/")
	_, otherChannel, otherHasChannel := strings.Cut(other, "/")
	return hasChannel && otherHasChannel && distance(channel, otherChannel) > maxDistance(channel)
}

// maxDistance returns the edit distance up to which a name counts as misspelled: a third of its
// length, rounded up and capped at three.
func maxDistance(name string) int { return min((len(name)+2)/3, 3) }

// distance returns the Levenshtein distance between two names, in bytes.
func distance(from, to string) int {
	row := make([]int, len(to)+1)
	for i := range row {
		row[i] = i
	}
	for i := range len(from) {
		diagonal := row[0]
		row[0] = i + 1
		for j := range len(to) {
			replaced := diagonal
			if from[i] != to[j] {
				replaced++
			}
			diagonal = row[j+1]
			row[j+1] = min(replaced, row[j]+1, row[j+1]+1)
		}
	}
	return row[len(to)]
}
