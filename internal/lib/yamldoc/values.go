package yamldoc

import (
	"cmp"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"go.yaml.in/yaml/v3"

	"github.com/consentd/consentd/internal/lib/suggest"
)

// Node is a YAML node with its path in the document. A key shares its value's path.
type Node struct {
	*yaml.Node
	Path string
}

// IsNull reports whether n is a YAML null, such as an omitted value.
func (n Node) IsNull() bool { return n.Kind == yaml.ScalarNode && n.ShortTag() == "!!null" }

// Items returns the values in a list.
func (n Node) Items() []Node {
	items := make([]Node, len(n.Content))
	for i, item := range n.Content {
		items[i] = Node{item, n.Path + "[" + strconv.Itoa(i) + "]"}
	}
	return items
}

// Describe describes the value for an error message.
func (n Node) Describe() string {
	switch {
	case n.Kind == yaml.MappingNode:
		return "a mapping"
	case n.Kind == yaml.SequenceNode:
		return "a list"
	case n.IsNull():
		return "nothing"
	case n.ShortTag() == "!!str":
		return "the string " + Quote(n.Value)
	default:
		return Quote(n.Value)
	}
}

// Faults collects the errors in a document. Its parsing methods record an error and return false if
// a value is invalid.
type Faults []Fault

// MaxFaults limits the number of errors reported at once.
const MaxFaults = 100

// Add records an error at a node, or for the whole document if at is the zero Node.
func (f *Faults) Add(at Node, format string, args ...any) {
	fault := Fault{Line: 1, Column: 1, Path: at.Path, Message: fmt.Sprintf(format, args...)}
	if at.Node != nil {
		fault.Line, fault.Column = at.Line, at.Column
	}
	*f = append(*f, fault)
}

// Sorted returns the errors in line order, without duplicates. Errors beyond MaxFaults are replaced
// by one that gives their count. Line numbers are clamped to lastLine.
func (f Faults) Sorted(lastLine int) []Fault {
	for i := range f {
		f[i].Line = min(f[i].Line, lastLine)
	}
	slices.SortStableFunc(f, func(a, b Fault) int {
		return cmp.Or(cmp.Compare(a.Line, b.Line), cmp.Compare(a.Column, b.Column),
			cmp.Compare(a.Message, b.Message))
	})
	f = slices.Compact(f)
	if len(f) > MaxFaults {
		last := f[MaxFaults-1]
		more := Fault{Line: last.Line, Column: last.Column, Message: Omitted(len(f) - MaxFaults)}
		f = append(f[:MaxFaults:MaxFaults], more)
	}
	return f
}

// omittedSuffix is the text after N in the "N more errors" message.
const omittedSuffix = " more errors not shown: fix these first"

// Omitted returns the message that replaces the last n errors of a list.
func Omitted(n int) string { return strconv.Itoa(n) + omittedSuffix }

// ParseOmitted returns the count in a message from Omitted. The message may have a prefix, such as
// "line 3: ".
func ParseOmitted(message string) (n int, ok bool) {
	before, found := strings.CutSuffix(message, omittedSuffix)
	if !found {
		return 0, false
	}
	n, err := strconv.Atoi(before[strings.LastIndexByte(before, ' ')+1:])
	return n, err == nil
}

// Root parses a UTF-8 document, and returns its root. It rejects anchors, aliases, merges and tags,
// because they change the meaning of values, and nested aliases can expand to any size. An empty
// document has no root, but is valid.
func (f *Faults) Root(text []byte) (root Node, ok bool) {
	fault := checkUTF8(text)
	if fault == nil {
		root.Node, fault = Read(text)
	}
	if fault != nil {
		*f = append(*f, *fault)
		return root, false
	}
	before := len(*f)
	if root.Node != nil {
		f.rejectReferences(root.Node)
	}
	return root, len(*f) == before
}

func (f *Faults) rejectReferences(n *yaml.Node) {
	at := Node{Node: n}
	switch {
	case n.Kind == yaml.AliasNode:
		f.Add(at, "unsupported YAML alias *%.40s: replace it with the value", n.Value)
		return
	case n.Anchor != "":
		f.Add(at, "unsupported YAML anchor &%.40s: remove it, and repeat the value instead",
			n.Anchor)
	case n.Style&yaml.TaggedStyle != 0:
		f.Add(at, "unsupported YAML tag %.40s: remove it", n.Tag)
	}
	for _, child := range n.Content {
		f.rejectReferences(child)
	}
}

// Keys maps each allowed key to a function that parses its value and reports success.
type Keys map[string]func(key, value Node) bool

// Noting wraps each of k's callbacks, so that every key found in the document is also stored in the
// given map.
func (k Keys) Noting(set map[string]Node) Keys {
	for name, read := range k {
		k[name] = func(key, value Node) bool {
			set[name] = key
			return read(key, value)
		}
	}
	return k
}

// Object reads a mapping with known keys. An unknown key is an error, but the other values remain
// usable.
func (f *Faults) Object(n Node, known Keys) bool {
	return f.Mapping(n, func(key, value Node) bool {
		if read, found := known[key.Value]; found {
			return read(key, value)
		}

		// Skip the costly suggestion if this error won't be reported anyway.
		names := slices.Sorted(maps.Keys(known))
		meant := ""
		if len(*f) < MaxFaults {
			meant = suggest.Hint(key.Value, names)
		}
		f.Add(key, "unknown key %s%s: use one of %s", Quote(key.Value), meant,
			strings.Join(names, ", "))
		return true
	})
}

// plainKey matches the keys that need no quotes in a path.
var plainKey = regexp.MustCompile(`^([a-z0-9_.-]{1,64}|[A-Z]{2})$`)

// Mapping reads a mapping with any keys.
func (f *Faults) Mapping(n Node, read func(key, value Node) bool) bool {
	pairs, ok := Pairs(n.Node)
	if !ok {
		f.Add(n, "expected a mapping, found %s: write indented lines of key: value", n.Describe())
		return false
	}

	// Continue after an error, so that all errors are reported at once.
	for _, pair := range pairs {
		path := pathOfKey(n.Path, pair.Key)
		key := Node{pair.Key, path}
		if pair.Mistake != "" {
			f.Add(key, "%s", pair.Mistake)
			ok = false
			continue
		}
		ok = read(key, Node{pair.Value, path}) && ok
	}
	return ok
}

// pathOfKey returns the path of a key in a mapping. A key that isn't a scalar has no name, and gets
// the mapping's path.
func pathOfKey(mapping string, key *yaml.Node) string {
	if key.Kind != yaml.ScalarNode {
		return mapping
	}

	name := key.Value
	if !plainKey.MatchString(name) {
		name = Quote(name)
	}
	if mapping == "" {
		return name
	}
	return mapping + "." + name
}

// NotEmpty reports whether a list has items.
func (f *Faults) NotEmpty(list Node) bool {
	if len(list.Content) == 0 {
		f.Add(list, "this list is empty: add an item, or remove the key")
	}
	return len(list.Content) > 0
}

// List reads a non-empty list of unique strings.
func (f *Faults) List(n Node, read func(item Node) bool) bool {
	if n.Kind != yaml.SequenceNode {
		f.Add(n, "expected a list, found %s: write it as [one, two]", n.Describe())
		return false
	}

	ok := f.NotEmpty(n)
	seen := map[string]bool{}
	for _, item := range n.Items() {
		text, isText := f.Text(item)
		if isText && seen[text] {
			f.Add(item, "%s is listed twice: remove the duplicate", Quote(text))
			isText = false
		}
		seen[text] = true
		ok = isText && read(item) && ok
	}
	return ok
}

// Text reads a string.
func (f *Faults) Text(n Node) (string, bool) {
	if n.Kind != yaml.ScalarNode || n.IsNull() {
		f.Add(n, "expected a string, found %s: set a string value", n.Describe())
		return "", false
	}
	if n.ShortTag() != "!!str" {
		f.Add(n, "%s isn't a YAML string: put it in quotes", Quote(n.Value))
		return "", false
	}
	return n.Value, true
}

const maxTextBytes = 1024

// FreeText reads human-readable text, and trims surrounding whitespace.
func (f *Faults) FreeText(n Node) (string, bool) {
	text, ok := f.Text(n)
	isControl := func(r rune) bool { return unicode.IsControl(r) && r != '\n' && r != '\t' }
	switch {
	case !ok:
		return "", false
	case strings.TrimSpace(text) == "":
		f.Add(n, "the value is empty: set a value, or remove the key")
	case len(text) > maxTextBytes:
		f.Add(n, "the value has %d bytes, but the limit is %d: shorten it",
			len(text), maxTextBytes)
	case strings.ContainsFunc(text, isControl):
		f.Add(n, "the value contains control characters: remove them")
	default:
		return strings.TrimSpace(text), true
	}
	return "", false
}

// Boolean reads true or false.
func (f *Faults) Boolean(n Node) (value, ok bool) {
	if n.Kind == yaml.ScalarNode && n.ShortTag() == "!!bool" &&
		(n.Value == "true" || n.Value == "false") {
		return n.Value == "true", true
	}
	f.Add(n, "expected true or false, found %s: use lowercase, without quotes", n.Describe())
	return false, false
}

// Integer reads a decimal integer in the range [least, most].
func (f *Faults) Integer(n Node, least, most uint64) (uint64, bool) {
	if n.Kind == yaml.ScalarNode && n.ShortTag() == "!!int" {
		if value, err := strconv.ParseUint(n.Value, 10, 32); err == nil && value >= least &&
			value <= most {
			return value, true
		}
	}
	f.Add(n, "expected an integer from %d to %d, found %s: use decimal digits", least, most,
		n.Describe())
	return 0, false
}

const (
	minute      = 60 * 1000
	hour        = 60 * minute
	day         = 24 * hour
	maxDuration = 100 * 365 * day
)

// durationUnits maps each unit to milliseconds. Months are fixed at 30 days and years at 365, so
// that durations are deterministic and independent of the calendar.
var durationUnits = map[string]int64{
	"min": minute,
	"h":   hour,
	"d":   day,
	"w":   7 * day,
	"mo":  30 * day,
	"y":   365 * day,
}

// Duration reads a duration in milliseconds, such as 90d; "none" is 0.
func (f *Faults) Duration(n Node) (int64, bool) {
	if n.Kind == yaml.ScalarNode {
		digits := strings.TrimRightFunc(n.Value, func(r rune) bool { return r < '0' || r > '9' })
		unit, known := durationUnits[n.Value[len(digits):]]
		count, err := strconv.ParseUint(digits, 10, 32)
		if known && err == nil && count > 0 && int64(count) <= maxDuration/unit {
			return int64(count) * unit, true
		}
		if n.Value == "none" {
			return 0, true
		}
	}
	f.Add(n, "expected a duration, found %s: write a number with min, h, d, w, mo (30 days) or y "+
		"(365 days), such as 90d, up to 100y; or none", n.Describe())
	return 0, false
}

// FormatDuration formats milliseconds in the syntax that Duration accepts.
func FormatDuration(millis int64) string {
	for _, unit := range [...]string{"y", "mo", "w", "d", "h"} {
		if count := millis / durationUnits[unit]; millis%durationUnits[unit] == 0 {
			return strconv.FormatInt(count, 10) + unit
		}
	}
	return strconv.FormatInt(millis/minute, 10) + "min"
}
