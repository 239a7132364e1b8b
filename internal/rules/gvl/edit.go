package gvl

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/consentd/consentd/internal/lib/yamldoc"
	"github.com/consentd/consentd/internal/rules/vendorlines"
	"go.yaml.in/yaml/v3"
)

var errLayout = errors.New("unsupported layout of the tcf key: write tcf and vendors as " +
	"indented lines of key: value, with ordinary line breaks")

// editor edits a valid policy.
type editor struct{ yamldoc.Text }

// pair is a YAML key and value, with their line range.
type pair struct {
	key, value *yaml.Node
	first, end int // line indexes, excluding trailing comments and blank lines
}

func (p pair) indent() int { return p.key.Column - 1 }

func (p pair) isInBraces() bool { return p.value.Style&yaml.FlowStyle != 0 }

// edit applies changes to tcf.vendors, and records the Global Vendor List version in a comment.
func edit(document []byte, changes []Change, version int) ([]byte, error) {
	e := editor{yamldoc.Split(string(document))}
	vendors, step, err := e.prepareVendors()
	if err != nil {
		return nil, err
	}
	e.Replace(vendors.first+1, vendors.end, e.changedEntries(vendors, step, changes))
	e.Lines[vendors.first] = withVersion(e.Lines[vendors.first], version)
	return e.Bytes(), nil
}

// prepareVendors converts tcf.vendors to a block mapping, and creates it if necessary. It also
// returns the document's indentation per level.
func (e *editor) prepareVendors() (vendors pair, step int, err error) {
	// Make one edit per iteration, because each edit invalidates the parsed line numbers.
	const rounds = 4
	for range rounds {
		text := []byte(strings.Join(e.Lines, "\n"))
		root, fault := yamldoc.Read(text)
		if fault != nil || e.HasOtherBreaks() {
			return pair{}, 0, errLayout
		}

		document := pair{value: root, end: len(e.Lines)}
		if document.isInBraces() {
			if err := e.unfoldDocument(root); err != nil {
				return pair{}, 0, err
			}
			continue
		}

		section, found := e.find(document, "tcf")
		if !found {
			return pair{}, 0, errLayout
		}
		step = section.value.Content[0].Column - section.key.Column

		vendors, found = e.find(section, "vendors")
		switch {
		case section.isInBraces():
			err = e.unfold(section)
		case !found:
			key := spaces(section.indent()+step) + "vendors:"
			e.Lines = slices.Insert(e.Lines, section.end, key)
		case vendors.isInBraces():
			err = e.unfold(vendors)
		default:
			return vendors, step, nil
		}
		if err != nil {
			return pair{}, 0, err
		}
	}
	return pair{}, 0, errLayout
}

func spaces(n int) string { return strings.Repeat(" ", n) }

// pairs returns the pairs of a mapping. Their line ranges are valid only for a block mapping.
func (e *editor) pairs(of pair) []pair {
	content := of.value.Content
	pairs := make([]pair, 0, len(content)/2)
	for i := 0; i+1 < len(content); i += 2 {
		p := pair{key: content[i], value: content[i+1], first: content[i].Line - 1, end: of.end}
		if i+2 < len(content) {
			p.end = content[i+2].Line - 1
		}
		p.end = e.ContentEnd(p.first, p.end)
		pairs = append(pairs, p)
	}
	return pairs
}

func (e *editor) find(in pair, key string) (pair, bool) {
	for _, p := range e.pairs(in) {
		if p.key.Value == key {
			return p, true
		}
	}
	return pair{}, false
}

// unfoldDocument converts the top level of a flow-style document, such as JSON, to block style.
func (e *editor) unfoldDocument(root *yaml.Node) (err error) {
	root.Style = 0
	e.Lines, err = yamldoc.EncodeLines(root, 0)
	return err
}

// unfold converts a flow mapping to block style.
func (e *editor) unfold(p pair) error {
	// Don't re-encode the comments above and below the pair. They are outside the replaced lines,
	// and would be duplicated.
	p.key.HeadComment, p.key.FootComment, p.value.FootComment = "", "", ""
	p.key.LineComment = cmp.Or(p.key.LineComment, p.value.LineComment)
	p.value.LineComment = ""

	p.value.Style = 0
	if len(p.value.Content) == 0 {
		*p.value = yaml.Node{Kind: yaml.ScalarNode, Tag: "!!null"}
	}

	mapping := &yaml.Node{Kind: yaml.MappingNode, Content: []*yaml.Node{p.key, p.value}}
	lines, err := yamldoc.EncodeLines(mapping, p.indent())
	e.Replace(p.first, p.end, lines)
	return err
}

// changedEntries returns the lines of the vendors mapping with the changes applied. Other entries
// and comments are preserved. A new entry is inserted before the first larger id.
func (e *editor) changedEntries(vendors pair, step int, changes []Change) (lines []string) {
	entries := e.pairs(vendors)
	indent := vendors.indent() + step
	if len(entries) > 0 {
		indent = entries[0].indent()
	}

	var added []Change
	changed := map[int]Change{}
	for _, change := range changes {
		if change.Before == nil {
			added = append(added, change)
		} else {
			changed[change.ID] = change
		}
	}
	addBelow := func(id int) {
		for ; len(added) > 0 && added[0].ID < id; added = added[1:] {
			lines = append(lines, entryLine(indent, added[0], ""))
		}
	}

	next := vendors.first + 1
	for _, entry := range entries {
		id, _ := strconv.Atoi(entry.key.Value) // can't fail in a validated policy
		addBelow(id)
		lines = append(lines, e.Lines[next:entry.first]...)
		next = entry.end

		switch change, isChanged := changed[id]; {
		case !isChanged:
			lines = append(lines, e.Lines[entry.first:entry.end]...)
		case change.After != nil:
			comment := cmp.Or(entry.key.LineComment, entry.value.LineComment)
			lines = append(lines, entryLine(indent, change, comment))
		}
	}
	addBelow(vendorlines.LastVendor + 1)
	return lines
}

// entryLine formats a vendor's YAML line. The comment defaults to the vendor's name.
func entryLine(indent int, change Change, comment string) string {
	if comment == "" && change.Name != "" {
		comment = "# " + change.Name
	}
	line := fmt.Sprintf("%s%d: %s %s", spaces(indent), change.ID, vendorlines.Format(*change.After),
		comment)
	return strings.TrimRight(line, " ")
}

// versionNote matches the GVL version in the comment after the vendors key. The version only guards
// against a stale download, so it isn't a policy key.
var versionNote = regexp.MustCompile(`(?m)^ +"?vendors"?: *#.*(GVL version (\d{1,9}))`)

// notedVersion returns the GVL version recorded in document, or 0.
func notedVersion(document []byte) (version int) {
	if found := versionNote.FindSubmatch(document); found != nil {
		version, _ = strconv.Atoi(string(found[2])) // the regexp matches only digits
	}
	return version
}

// withVersion adds or updates the GVL version on the line of the vendors key, unless version is 0.
func withVersion(line string, version int) string {
	note := "GVL version " + strconv.Itoa(version)
	switch at := versionNote.FindStringSubmatchIndex(line); {
	case version <= 0:
		return line
	case at != nil:
		return line[:at[2]] + note + line[at[3]:]
	case strings.Contains(line, "#"):
		return line + "; " + note
	default:
		return line + " # " + note
	}
}

// equalExceptVendors reports whether two valid policies are equal apart from tcf.vendors.
func equalExceptVendors(a, b []byte) bool {
	var rests [2]map[string]any
	for i, document := range [][]byte{a, b} {
		if yaml.Unmarshal(document, &rests[i]) != nil {
			return false
		}
		if section, ok := rests[i]["tcf"].(map[string]any); ok {
			delete(section, "vendors")
		}
	}
	return reflect.DeepEqual(rests[0], rests[1])
}
