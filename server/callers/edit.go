package callers

import (
	"cmp"
	"crypto/rand"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"

	"github.com/consentd/consentd/internal/lib/suggest"
	"github.com/consentd/consentd/internal/lib/yamldoc"
)

// tokenPrefix marks tokens, so that secret scanners can find a token in clear text.
const tokenPrefix = "cd_"

// NewToken returns a random token of 256 bits.
func NewToken() string {
	var secret [32]byte
	_, _ = rand.Read(secret[:]) // never fails
	return tokenPrefix + base64.RawURLEncoding.EncodeToString(secret[:])
}

// TokenHashes returns the hex-encoded hashes of the caller's tokens, in file order. AddToken puts
// the newest first.
func (c *Caller) TokenHashes() []string {
	hashes := make([]string, len(c.tokens))
	for i, hash := range c.tokens {
		hashes[i] = hex.EncodeToString(hash[:])
	}
	return hashes
}

// Entry describes a caller to add to a callers file. Name, Roles, and a Token or a Certificate are
// required.
type Entry struct {
	Name        string
	Roles       []string
	Tenants     []string
	Expires     string
	Certificate string
	Token       string // only its hash is stored

	MaxChecksPerSecond int64 // 0 for no limit
}

// An edit changes only one caller's lines. All other lines and comments are preserved.
//
// Re-encoding the whole file with the YAML library would lose blank lines and alignment, so only
// the caller's lines are re-encoded. The result is parsed again, and the edit fails if any other
// caller has changed.

// errLayout is returned when a callers file is valid but can't be edited automatically.
var errLayout = errors.New("unsupported YAML layout in the callers file: edit it by " +
	"hand, with each caller on its own lines")

// Add appends a caller to a callers file, and returns the new contents. text may be empty.
func Add(text []byte, e Entry, now time.Time) ([]byte, error) {
	// Validate the entry by parsing it as a standalone file.
	entry := e.node(now)
	ownFile := encode(mapping("callers", mapping(e.Name, entry)), 0)
	alone, err := Parse([]byte(strings.Join(ownFile, "\n")+"\n"), now)
	if faults, ok := errors.AsType[*FileError](err); ok {
		return nil, withoutLineNumbers(faults)
	}

	f, err := openText(text, now)
	if err != nil {
		return nil, err
	}
	if f.list.ByName(e.Name) != nil {
		return nil, fmt.Errorf("caller %s already exists: run 'consentd caller rotate %s' for a "+
			"new token, or change its roles in the callers file", e.Name, e.Name)
	}
	if other := f.list.ByCertificate([]string{e.Certificate}); other != nil {
		return nil, fmt.Errorf("certificate %s is already used by caller %s: certificate names "+
			"must be unique", e.Certificate, other.Name)
	}

	switch {
	case len(f.keys) > 0:
		// Insert the entry after the last caller.
		end := f.end(len(f.keys) - 1)
		f.splice(end, end, mapping(e.Name, entry))

	case f.root == nil:
		// The file is empty, or contains only comments, which are preserved.
		if len(f.Lines) == 1 && f.Lines[0] == "" {
			f.Lines = nil
		}
		f.Lines = append(f.Lines, ownFile...)

	default:
		// The "callers" mapping is empty or in flow style, so re-encode the whole file.
		callers := f.root.Content[1]
		makeBlockMapping(callers)
		callers.Content = append(callers.Content, scalar(e.Name), entry)
		f.Lines = encode(f.root, 0)
	}
	return f.finish(e.Name, alone.callers[0])
}

// withoutLineNumbers strips the line numbers, which refer to generated YAML that the user never
// sees.
func withoutLineNumbers(err *FileError) error {
	var messages []string
	for _, fault := range err.Faults {
		messages = append(messages, fault.Message)
	}
	return errors.New(strings.Join(messages, "\n"))
}

// makeBlockMapping converts a null or a flow-style mapping to a block-style mapping.
func makeBlockMapping(node *yaml.Node) {
	node.Kind = yaml.MappingNode
	node.Tag = ""
	node.Value = ""
	node.Style = 0
}

// AddToken prepends a token to a caller's tokens, and returns the new file contents.
func AddToken(text []byte, name, token string, now time.Time) ([]byte, error) {
	return editTokens(text, name, now, func(old []tokenHash, hashes *yaml.Node) []tokenHash {
		hashes.Content = slices.Insert(hashes.Content, 0, hashNode(token, now, hashes.Style))
		return slices.Insert(slices.Clone(old), 0, hashOf(token))
	})
}

// RevokeOldTokens removes all but a caller's first (newest) token, and returns the new file
// contents.
func RevokeOldTokens(text []byte, name string, now time.Time) ([]byte, error) {
	return editTokens(text, name, now, func(old []tokenHash, hashes *yaml.Node) []tokenHash {
		hashes.Content = hashes.Content[:min(1, len(hashes.Content))]
		return old[:min(1, len(old))]
	})
}

// Remove deletes the named caller and the comment directly above it, and returns the new file
// contents.
func Remove(text []byte, name string, now time.Time) ([]byte, error) {
	f, index, err := openCaller(text, name, now)
	if err != nil {
		return nil, err
	}

	from, to := f.start(index), f.end(index)
	for from > 0 && isComment(f.Lines[from-1]) {
		from--
	}
	f.Replace(from, to, nil)
	return f.finish(name, nil)
}

// editTokens changes a caller's tokens. change edits the YAML list, and returns the expected
// tokens.
func editTokens(
	text []byte, name string, now time.Time,
	change func(old []tokenHash, hashes *yaml.Node) []tokenHash,
) ([]byte, error) {
	f, index, err := openCaller(text, name, now)
	if err != nil {
		return nil, err
	}

	from, to := f.start(index), f.end(index)
	named, entry, err := parseOwnLines(f.Lines[from:to])
	if err != nil {
		return nil, err
	}

	caller := *f.list.ByName(name)
	caller.tokens = change(caller.tokens, tokenList(entry))
	f.splice(from, to, named)
	return f.finish(name, &caller)
}

// parseOwnLines parses the lines of one caller. It returns the mapping from the caller's name to
// its entry, and that entry. It fails if the lines refer to a YAML anchor that is defined elsewhere
// in the file.
func parseOwnLines(lines []string) (named, entry *yaml.Node, err error) {
	var document yaml.Node
	if err := yaml.Unmarshal([]byte(strings.Join(lines, "\n")), &document); err != nil {
		return nil, nil, errLayout
	}

	named = document.Content[0]
	if named.Kind != yaml.MappingNode || named.Content[1].Kind != yaml.MappingNode {
		return nil, nil, errLayout
	}
	return named, named.Content[1], nil
}

// tokenList returns the list of hashes in a caller's entry. It turns a single hash into a list, and
// adds an empty list if the entry has no hash.
func tokenList(entry *yaml.Node) *yaml.Node {
	const key = "token_sha256"

	// The content of a mapping alternates between keys and values.
	for i := 0; i+1 < len(entry.Content); i += 2 {
		value := entry.Content[i+1]
		if entry.Content[i].Value != key {
			continue
		}

		if value.Kind == yaml.ScalarNode {
			// Move the hash's YAML comment to the new list.
			only := *value
			*value = yaml.Node{
				Kind:        yaml.SequenceNode,
				Style:       yaml.FlowStyle,
				Content:     []*yaml.Node{&only},
				LineComment: only.LineComment,
			}
			only.LineComment = ""
		}
		return value
	}

	hashes := &yaml.Node{Kind: yaml.SequenceNode, Style: entry.Style}
	entry.Content = append(entry.Content, scalar(key), hashes)
	return hashes
}

// fileText is a callers file during an edit.
type fileText struct {
	yamldoc.Text

	now  time.Time
	list *List        // the callers before the edit
	root *yaml.Node   // its only key is callers; nil for an empty file
	keys []*yaml.Node // caller names; empty for a flow-style mapping
}

// openText splits a callers file into lines, and finds the line of each caller.
func openText(text []byte, now time.Time) (*fileText, error) {
	if len(text) > maxFileBytes {
		return nil, errTooLarge
	}
	if !utf8.Valid(text) {
		return nil, errors.New("the callers file isn't UTF-8: save it as UTF-8")
	}

	f := &fileText{Text: yamldoc.Split(string(text)), now: now}
	if f.HasOtherBreaks() {
		return nil, errLayout
	}

	// Parse rejects an empty file, but adding the first caller to one must work.
	var document yaml.Node
	err := yaml.Unmarshal([]byte(strings.Join(f.Lines, "\n")+"\n"), &document)
	if err == nil && len(document.Content) == 0 {
		f.list = newList(nil, now)
		return f, nil
	}

	// Parse also reports YAML syntax errors, with clearer messages.
	f.list, err = Parse(text, now)
	if err != nil {
		return nil, err
	}
	f.root = document.Content[0]

	// Callers in a flow-style mapping may share lines.
	callers := resolve(f.root.Content[1])
	if callers.Style&yaml.FlowStyle != 0 {
		return f, nil
	}
	for i := 0; i+1 < len(callers.Content); i += 2 {
		f.keys = append(f.keys, callers.Content[i])
	}
	return f, nil
}

// openCaller is like openText, but also returns the index in keys of a caller, which must exist.
func openCaller(text []byte, name string, now time.Time) (*fileText, int, error) {
	f, err := openText(text, now)
	if err != nil {
		return nil, 0, err
	}

	if f.list.ByName(name) == nil {
		var names []string
		for _, caller := range f.list.callers {
			names = append(names, caller.Name)
		}
		return nil, 0, fmt.Errorf("unknown caller %q%s: choose %s", name,
			suggest.Hint(name, names), cmp.Or(strings.Join(names, ", "), "none"))
	}

	// f.keys is empty for a flow-style mapping, which can't be edited line by line.
	index := slices.IndexFunc(f.keys, func(key *yaml.Node) bool { return key.Value == name })
	if index < 0 {
		return nil, 0, errLayout
	}
	return f, index, nil
}

// start returns the index of the first line of a caller.
func (f *fileText) start(caller int) int { return f.keys[caller].Line - 1 }

// end returns the index after the last line of a caller. Trailing comments and blank lines belong
// to the next caller.
func (f *fileText) end(caller int) int {
	end := len(f.Lines)
	if caller+1 < len(f.keys) {
		end = f.start(caller + 1)
	}
	return f.ContentEnd(f.start(caller), end)
}

func isComment(line string) bool { return strings.HasPrefix(strings.TrimSpace(line), "#") }

// splice replaces lines [from, to), indenting the replacement like the other callers.
func (f *fileText) splice(from, to int, replacement *yaml.Node) {
	f.Replace(from, to, encode(replacement, f.keys[0].Column-1))
}

// finish returns the edited file. It returns errLayout unless the named caller equals want and all
// other callers are unchanged. want is nil for a removed caller.
func (f *fileText) finish(name string, want *Caller) ([]byte, error) {
	text := f.Bytes()
	list, err := Parse(text, f.now)
	if errors.Is(err, errTooLarge) {
		return nil, err
	}
	if err != nil {
		return nil, errLayout
	}

	expected := slices.DeleteFunc(f.list.All(), func(c *Caller) bool { return c.Name == name })
	if want != nil {
		expected = append(expected, want)
	}
	if !reflect.DeepEqual(newList(expected, f.now).callers, list.callers) {
		return nil, errLayout
	}
	return text, nil
}

// node returns the entry in YAML, without the caller's name.
func (e *Entry) node(now time.Time) *yaml.Node {
	node := &yaml.Node{Kind: yaml.MappingNode}
	set := func(key string, value *yaml.Node) {
		node.Content = append(node.Content, scalar(key), value)
	}

	set("roles", scalars(e.Roles))
	if len(e.Tenants) > 0 {
		set("tenants", scalars(e.Tenants))
	}
	if e.Expires != "" {
		set("expires", scalar(e.Expires))
	}
	if e.Certificate != "" {
		set("certificate", scalar(e.Certificate))
	}
	if e.MaxChecksPerSecond != 0 {
		set("max_checks_per_second", &yaml.Node{
			Kind:  yaml.ScalarNode,
			Value: strconv.FormatInt(e.MaxChecksPerSecond, 10),
		})
	}
	if e.Token != "" {
		set("token_sha256", &yaml.Node{
			Kind:    yaml.SequenceNode,
			Content: []*yaml.Node{hashNode(e.Token, now, 0)},
		})
	}
	return node
}

// hashNode returns the node for a new token's hash. In a block-style list, it adds the date as a
// comment.
func hashNode(token string, now time.Time, list yaml.Style) *yaml.Node {
	node := scalar(HashToken(token))
	if list&yaml.FlowStyle == 0 {
		node.LineComment = "# of " + now.UTC().Format(time.DateOnly)
	}
	return node
}

// scalar returns a string node, which is quoted if YAML would parse it as another type.
func scalar(text string) *yaml.Node {
	node := new(yaml.Node)
	node.SetString(text)
	if _, err := ParseExpiry(text); err == nil {
		node.Tag = "!!timestamp" // needs no quotes
	}
	return node
}

func scalars(texts []string) *yaml.Node {
	list := &yaml.Node{Kind: yaml.SequenceNode, Style: yaml.FlowStyle}
	for _, text := range texts {
		list.Content = append(list.Content, scalar(text))
	}
	return list
}

func mapping(key string, value *yaml.Node) *yaml.Node {
	return &yaml.Node{Kind: yaml.MappingNode, Content: []*yaml.Node{scalar(key), value}}
}

func encode(node *yaml.Node, indent int) []string {
	lines, _ := yamldoc.EncodeLines(node, indent) // encoding a node can't fail
	return lines
}
