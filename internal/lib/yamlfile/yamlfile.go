// Package yamlfile converts a YAML file to the spelling that package yamldoc accepts.
//
// Replicas parse a policy when they apply its log entry, so that parser can't become more lenient:
// an older release would fail to read the entry after a rollback. Every entrance converts the
// document instead, before it is proposed.
package yamlfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"

	"go.yaml.in/yaml/v3"

	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/internal/lib/yamldoc"
)

// MaxBytes is the size limit of a document in UTF-8.
const MaxBytes = 1 << 20

var errTooLarge = errors.New("the file exceeds the size limit of 1 MiB")

// Read returns a document in UTF-8, with its booleans in lowercase. Nothing else changes, so a
// document that needs no conversion keeps its bytes, and all errors keep their positions.
func Read(in io.Reader) ([]byte, error) {
	var file bytes.Buffer
	decoded := textfile.Decode(io.TeeReader(in, &file), textfile.UTF8)
	text, err := io.ReadAll(io.LimitReader(decoded, MaxBytes+1))
	if invalid, found := errors.AsType[*textfile.EncodingError](err); found {
		return nil, fmt.Errorf("line %d isn't UTF-8: save the file as UTF-8", invalid.Line)
	}
	if err != nil {
		return nil, err
	}

	// A stored policy may begin with the mark, and must still compare equal to its file.
	if bytes.HasPrefix(file.Bytes(), []byte(textfile.BOM)) {
		text = append([]byte(textfile.BOM), text...)
	}
	if len(text) > MaxBytes {
		return nil, errTooLarge
	}
	return []byte(LowerBooleans(string(text))), nil
}

var (
	capitalized = regexp.MustCompile(`True|TRUE|False|FALSE`)
	lineBreak   = regexp.MustCompile(`\r\n|[\n\r\x{85}\x{2028}\x{2029}]`)
)

// position is a line and a column in characters, both 1-based.
type position struct{ line, column int }

// LowerBooleans returns a UTF-8 document with its boolean values in lowercase. Keys, strings and
// comments stay as they are, and so does a document that isn't valid YAML.
func LowerBooleans(document string) string {
	if !capitalized.MatchString(document) {
		return document
	}
	root, _ := yamldoc.Read([]byte(document)) // the caller's parser reports the fault
	if root == nil {
		return document
	}
	booleans := map[position]string{}
	findBooleans(root, booleans)

	// The parser gives positions, but no offsets.
	lowered := []byte(document)
	start := len(document) - len(strings.TrimPrefix(document, textfile.BOM))
	ends := append(lineBreak.FindAllStringIndex(document, -1), []int{0, len(document)})
	for line, end := range ends {
		at := position{line: line + 1}
		for offset := range document[start:end[1]] {
			at.column++
			if value := booleans[at]; strings.HasPrefix(document[start+offset:], value) {
				copy(lowered[start+offset:], strings.ToLower(value))
			}
		}
		start = end[1]
	}
	return string(lowered)
}

// findBooleans adds the boolean values at and below n to found.
func findBooleans(n *yaml.Node, found map[position]string) {
	if n.Kind == yaml.ScalarNode && n.ShortTag() == "!!bool" {
		found[position{n.Line, n.Column}] = n.Value
	}
	for i, child := range n.Content {
		if isKey := n.Kind == yaml.MappingNode && i%2 == 0; !isKey {
			findBooleans(child, found)
		}
	}
}
