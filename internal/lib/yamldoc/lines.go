package yamldoc

import (
	"errors"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"
)

// Text is a document that is edited line by line, to keep the diff small. Re-encoding the whole
// document would drop blank lines and move comments.
type Text struct {
	Lines []string // without line breaks

	bom, newline string
}

// Split splits a document at LF and CRLF.
func Split(document string) Text {
	body := strings.TrimPrefix(document, "\ufeff")
	t := Text{bom: document[:len(document)-len(body)], newline: "\n"}
	if strings.Contains(body, "\r\n") {
		t.newline = "\r\n"
		body = strings.ReplaceAll(body, "\r\n", "\n")
	}

	t.Lines = strings.Split(strings.TrimSuffix(body, "\n"), "\n")
	return t
}

// HasOtherBreaks reports whether a line contains a YAML line break other than LF or CRLF. If so,
// the parser's line numbers don't match Lines.
func (t *Text) HasOtherBreaks() bool {
	return slices.ContainsFunc(t.Lines, func(line string) bool {
		return strings.ContainsAny(line, "\r\u0085\u2028\u2029")
	})
}

// Replace replaces Lines[first:end].
func (t *Text) Replace(first, end int, lines []string) {
	t.Lines = slices.Replace(t.Lines, first, end, lines...)
}

// ContentEnd trims trailing comments, blank lines and the end-of-document marker from the range
// Lines[first:end], and returns the new end index.
func (t *Text) ContentEnd(first, end int) int {
	for ; end > first+1; end-- {
		line := strings.TrimSpace(t.Lines[end-1])
		if line != "" && line != "..." && !strings.HasPrefix(line, "#") {
			break
		}
	}
	return end
}

// Bytes returns the document with its original byte order mark and line ending.
func (t *Text) Bytes() []byte {
	return []byte(t.bom + strings.Join(t.Lines, t.newline) + t.newline)
}

// EncodeLines encodes node, and prefixes each line with indent spaces.
func EncodeLines(node *yaml.Node, indent int) ([]string, error) {
	var text strings.Builder
	encoder := yaml.NewEncoder(&text)
	encoder.SetIndent(2)
	if err := errors.Join(encoder.Encode(node), encoder.Close()); err != nil {
		return nil, err
	}

	lines := Split(text.String()).Lines
	for i := range lines {
		lines[i] = strings.Repeat(" ", indent) + lines[i]
	}
	return lines, nil
}
