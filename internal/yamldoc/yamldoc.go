// Package yamldoc reads YAML documents that people write, and names the line of each mistake.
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

// Fault is a mistake in a document.
type Fault struct {
	Line, Column int    // from 1
	Path         string // as "purposes.newsletter.bases[1]"; empty for the whole document
	Message      string // the mistake, and its remedy
}

// Read returns the root of the only document in a text, or nil if there is none. A panic of the
// library becomes a fault, because texts from outside must not end the process.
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
				"a second document begins here: write everything into one, without a line of ---",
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
	// tabIndent matches the beginning of a text until a tab that indents a line.
	tabIndent = regexp.MustCompile(`(?s)^(.*?\n)?[ ]*\t[\t ]*[^\s#]`)
)

// syntaxFault returns the line and the cause of an error, as far as the library reports them.
func syntaxFault(text []byte, cause string) *Fault {
	if fault := CheckUTF8(text); fault != nil {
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
		// The library may report the line before or after that of the tab.
		if tab := LineOf(text, len(before)); tab >= line-1 && tab <= line+1 {
			line = tab
			cause = "a tab indents this line: use spaces"
		}
	}
	return &Fault{line, 1, "", "this isn't YAML, here or nearby: " + cause}
}

// CheckUTF8 returns the first fault in the encoding of a text, or nil. Read accepts UTF-16 too.
func CheckUTF8(text []byte) *Fault {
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

// Pair is a key of a mapping, with its value.
type Pair struct {
	Key, Value *yaml.Node
	Mistake    string // why the pair can't be used, and the remedy; empty for none
}

// Pairs returns the keys and values of a mapping. It returns false for another value.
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
			p.Mistake = "this key isn't a text: write a name"
		case twice:
			p.Mistake = fmt.Sprintf("the key %s is already on line %d: keep one of the two",
				Quote(p.Key.Value), line)
		default:
			lines[p.Key.Value] = p.Key.Line
		}
		pairs = append(pairs, p)
	}
	return pairs, true
}

// Quote returns a text of a document in quotes, shortened and on one line.
func Quote(text string) string {
	const most = 40
	if len(text) > most {
		text = strings.ToValidUTF8(text[:most], "") + "..."
	}
	return strconv.Quote(text)
}
