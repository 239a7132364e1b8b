// Package yamldoc parses hand-written YAML documents, and reports errors with line numbers.
package yamldoc

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"
)

// Fault is an error in a document.
type Fault struct {
	Line, Column int    // 1-based
	Path         string // such as "purposes.newsletter.bases[1]"; empty for the root
	Message      string // the mistake, and its remedy
}

// Read parses a single YAML document, and returns its root, or nil if the input is empty. A panic
// in the YAML library becomes a Fault, because untrusted input must not crash the process.
func Read(text []byte) (root *yaml.Node, fault *Fault) {
	defer func() {
		if cause := recover(); cause != nil {
			root, fault = nil, syntaxFault(text, fmt.Sprint(cause))
		}
	}()

	decoder := yaml.NewDecoder(bytes.NewReader(text))
	for {
		var document yaml.Node
		switch err := decoder.Decode(&document); {
		case errors.Is(err, io.EOF):
			return root, nil
		case err != nil:
			return nil, syntaxFault(text, strings.TrimPrefix(err.Error(), "yaml: "))
		case len(document.Content) > 0 && root != nil:
			return nil, &Fault{
				max(document.Line, 1), max(document.Column, 1), "",
				"a second document begins here: remove the --- separator",
			}
		case len(document.Content) > 0:
			root = document.Content[0]
		}
	}
}

var (
	// zeroBased matches errors of the library's parser, which counts lines from zero. Its scanner
	// counts from one.
	zeroBased = regexp.MustCompile(
		`^did not find expected (',' or |'-' indicator|key|node content|<)`)
	// tabIndent matches the input up to a tab-indented line.
	tabIndent = regexp.MustCompile(`(?s)^(.*?\n)?[ ]*\t[\t ]*[^\s#]`)
)

// syntaxFault returns the line and the cause of an error, as far as the library reports them.
func syntaxFault(text []byte, cause string) *Fault {
	if fault := checkUTF8(text); fault != nil {
		return fault
	}

	line := 1
	if rest, found := strings.CutPrefix(cause, "line "); found {
		number, reason, _ := strings.Cut(rest, ": ")
		if n, err := strconv.Atoi(number); err == nil {
			if zeroBased.MatchString(reason) {
				n++
			}
			line = min(max(n, 1), LineOf(text, len(text)))
			cause = reason
		}
	}

	if before := tabIndent.Find(text); before != nil {
		// The library's line number for a tab error can be off by one.
		if tab := LineOf(text, len(before)); tab >= line-1 && tab <= line+1 {
			line = tab
			cause = "tab used for indentation: use spaces"
		}
	}
	return &Fault{line, 1, "", "invalid YAML near this line: " + cause}
}

// checkUTF8 returns the first UTF-8 encoding error, or nil. Read also accepts UTF-16.
func checkUTF8(text []byte) *Fault {
	for at := 0; at < len(text); {
		r, size := utf8.DecodeRune(text[at:])
		if r == utf8.RuneError && size == 1 {
			return &Fault{LineOf(text, at), 1, "", "the document isn't UTF-8: save it as UTF-8"}
		}
		at += size
	}
	return nil
}

// LineOf returns the line of an offset, by YAML's definition of line breaks.
func LineOf(text []byte, offset int) int {
	before := text[:offset]
	line := 1
	for _, end := range []string{"\n", "\r", "\u0085", "\u2028", "\u2029"} {
		line += bytes.Count(before, []byte(end))
	}
	return line - bytes.Count(before, []byte("\r\n"))
}

// Pair is a key-value pair in a YAML mapping.
type Pair struct {
	Key, Value *yaml.Node
	Mistake    string // error message if the pair is invalid, otherwise empty
}

// Pairs returns the keys and values of a mapping. It returns false if n isn't a mapping.
func Pairs(n *yaml.Node) (pairs []Pair, ok bool) {
	if n.Kind != yaml.MappingNode {
		return nil, false
	}
	lines := map[string]int{}
	for i := 0; i+1 < len(n.Content); i += 2 {
		p := Pair{Key: n.Content[i], Value: n.Content[i+1]}
		line, twice := lines[p.Key.Value]
		switch {
		case p.Key.Kind != yaml.ScalarNode:
			p.Mistake = "invalid key: use a string"
		case twice:
			p.Mistake = fmt.Sprintf("the key %s is already on line %d: remove the duplicate",
				Quote(p.Key.Value), line)
		default:
			lines[p.Key.Value] = p.Key.Line
		}
		pairs = append(pairs, p)
	}
	return pairs, true
}

// Quote quotes a string for an error message, and truncates it if it is long.
func Quote(text string) string {
	const most = 40
	if len(text) > most {
		text = strings.ToValidUTF8(text[:most], "") + "..."
	}
	return strconv.Quote(text)
}
