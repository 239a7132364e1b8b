// Package spelling finds the name that somebody meant.
package spelling

import (
	"slices"
	"strings"
	"unicode/utf8"
)

// maxBytes is the length of the longest name, a permission's. The time to compare grows with the
// product of the lengths.
const maxBytes = 129

// Nearest returns the name that a misspelt one most likely stands for, or "" if none is similar.
// The edit distance may be a third of the misspelt name's length, rounded up, and at most three.
func Nearest(name string, names []string) string {
	if len(name) > maxBytes {
		return ""
	}
	nearest, least := "", min((len(name)+2)/3, 3)+1
	for _, other := range names {
		if d := distance(name, other); d < least {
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

// Typos returns the texts from which one typo leads to a text: a letter too many, too few or
// wrong, or two swapped. Digits stay as they are, because another number is another name.
func Typos(text string) (meant []string) {
	const letters = "abcdefghijklmnopqrstuvwxyz.-_"
	isLetter := func(i int) bool { return i < len(text) && strings.IndexByte(letters, text[i]) >= 0 }
	for i := 0; i <= len(text) && len(text) <= maxBytes; i++ {
		if i < len(text) && !utf8.RuneStart(text[i]) {
			continue
		}
		for _, letter := range letters {
			meant = append(meant, text[:i]+string(letter)+text[i:])
			if isLetter(i) {
				meant = append(meant, text[:i]+string(letter)+text[i+1:])
			}
		}
		if isLetter(i) {
			meant = append(meant, text[:i]+text[i+1:])
		}
		if isLetter(i) && isLetter(i+1) {
			meant = append(meant, text[:i]+text[i+1:i+2]+text[i:i+1]+text[i+2:])
		}
	}
	slices.Sort(meant)
	return slices.DeleteFunc(slices.Compact(meant), func(one string) bool { return one == text })
}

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
