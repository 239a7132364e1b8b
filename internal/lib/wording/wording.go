// Package wording formats counts and shell arguments for messages that users read.
package wording

import (
	"fmt"
	"regexp"
	"strings"
)

// plainWord matches a word that needs no shell quoting.
var plainWord = regexp.MustCompile(`^[\w./-][\w./:,=@+-]*$`)

// ShellQuote quotes a word for a POSIX shell.
func ShellQuote(word string) string {
	if plainWord.MatchString(word) {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}

// CountOf returns a number with a noun, for example "1 subject" or "2 subjects".
func CountOf[N int | int64 | uint64](n N, thing string) string {
	if n == 1 {
		return "1 " + thing
	}
	return fmt.Sprintf("%d %ss", n, thing)
}
