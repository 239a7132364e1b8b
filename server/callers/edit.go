package callers

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"go.yaml.in/yaml/v3"

	"github.com/consentd/consentd/internal/owner"
	"github.com/consentd/consentd/internal/spelling"
	"github.com/consentd/consentd/internal/userpath"
)

// tokenPrefix marks tokens, so that scanners find those in clear text.
const tokenPrefix = "cd_"

// NewToken returns a random token of 256 bits.
func NewToken() string {
	var secret [32]byte
	_, _ = rand.Read(secret[:]) // never fails
	return tokenPrefix + base64.RawURLEncoding.EncodeToString(secret[:])
}

// TokenHashes returns the hashes of the caller's tokens, as the file has them. AddToken puts the
// newest first.
func (c *Caller) TokenHashes() []string {
	hashes := make([]string, len(c.tokens))
	for i, hash := range c.tokens {
		hashes[i] = hex.EncodeToString(hash[:])
	}
	return hashes
}

// Entry describes a new caller in the words of a callers file. Name, Roles, and a Token or a
// Certificate are required.
type Entry struct {
	Name        string
	Roles       []string
	Tenants     []string
	Expires     string
	Certificate string
	Token       string // the file gets its hash

	MaxChecksPerSecond int64 // 0 for no limit
}

// An edit changes the lines of one caller. The other lines stay as they are, with their comments.
//
// The library for YAML could write the whole file anew, but that loses blank lines and alignment.
// So only the caller's own lines go through it. The result is parsed again and has to differ in
// that caller alone; otherwise the edit fails.

// ErrLayout is returned for a callers file that is valid, but can't be edited by a program.
var ErrLayout = errors.New("this command can't edit the format of the callers file: edit it by " +
	"hand, with each caller on its own lines")

// Add returns the callers file with one more caller at its end. The text may be empty.
func Add(text []byte, e Entry, now time.Time) ([]byte, error) {
	added := e.node(now)
	newFile := encode(mapping("callers", mapping(e.Name, added)))
	alone, err := Parse(newFile, now)
	if file := (*FileError)(nil); errors.As(err, &file) { // its line numbers are those of no file
		var texts []string
		for _, fault := range file.Faults {
			texts = append(texts, fault.Message)
		}
		return nil, errors.New(strings.Join(texts, "\n"))
	}
	f, err := openText(text, now)
	if err != nil {
		return nil, err
	}
	if f.list.ByName(e.Name) != nil {
		return nil, fmt.Errorf("caller %s exists: run 'consentd caller rotate %s' for a new "+
			"token, or change its roles in the callers file", e.Name, e.Name)
	}
	if other := f.list.ByCertificate([]string{e.Certificate}); other != nil {
		return nil, fmt.Errorf("certificate %s belongs to the caller %s: use another name for "+
			"each caller", e.Certificate, other.Name)
	}
	switch {
	case len(f.keys) > 0:
		last := f.end(len(f.keys) - 1)
		f.splice(last, last, encode(mapping(e.Name, added)))
	case f.root == nil: // there may be comments
		if len(f.lines) == 1 && f.lines[0] == "" {
			f.lines = nil
		}
		f.lines = append(f.lines, linesOf(newFile)...)
	default: // without callers, or with all in one pair of braces, the file is written anew
		callers := f.root.Content[1]
		callers.Kind, callers.Tag, callers.Value, callers.Style = yaml.MappingNode, "", "", 0
		callers.Content = append(callers.Content, scalar(e.Name), added)
		f.lines = linesOf(encode(f.root))
	}
	return f.finish(e.Name, alone.callers[0])
}

// AddToken returns the callers file with one more token of a caller, before its others.
func AddToken(text []byte, name, token string, now time.Time) ([]byte, error) {
	return editTokens(text, name, now, func(old []tokenHash, hashes *yaml.Node) []tokenHash {
		hashes.Content = slices.Insert(hashes.Content, 0, hashNode(token, now, hashes.Style))
		return slices.Insert(slices.Clone(old), 0, hashOf(token))
	})
}

// RevokeOldTokens returns the callers file without a caller's tokens but the first, the newest.
func RevokeOldTokens(text []byte, name string, now time.Time) ([]byte, error) {
	return editTokens(text, name, now, func(old []tokenHash, hashes *yaml.Node) []tokenHash {
		hashes.Content = hashes.Content[:min(1, len(hashes.Content))]
		return old[:min(1, len(old))]
	})
}

// Remove returns the callers file without a caller and the comment directly above it.
func Remove(text []byte, name string, now time.Time) ([]byte, error) {
	f, i, err := openCaller(text, name, now)
	if err != nil {
		return nil, err
	}
	from, to := f.keys[i].Line-1, f.end(i)
	for from > 0 && isComment(f.lines[from-1]) {
		from--
	}
	f.splice(from, to, nil)
	return f.finish(name, nil)
}

// editTokens changes the list of a caller's tokens. change returns the tokens that it has then.
func editTokens(
	text []byte, name string, now time.Time,
	change func(old []tokenHash, hashes *yaml.Node) []tokenHash,
) ([]byte, error) {
	f, i, err := openCaller(text, name, now)
	if err != nil {
		return nil, err
	}
	from, to := f.keys[i].Line-1, f.end(i)
	var own yaml.Node // without aliases of other callers
	if err := yaml.Unmarshal([]byte(strings.Join(f.lines[from:to], "\n")), &own); err != nil ||
		own.Content[0].Kind != yaml.MappingNode ||
		own.Content[0].Content[1].Kind != yaml.MappingNode {
		return nil, ErrLayout
	}
	caller := *f.list.ByName(name)
	caller.tokens = change(caller.tokens, tokenList(own.Content[0].Content[1]))
	f.splice(from, to, encode(own.Content[0]))
	return f.finish(name, &caller)
}

// tokenList returns the list of hashes in a caller's entry. It adds one if there is none, and makes
// one of a single hash.
func tokenList(entry *yaml.Node) *yaml.Node {
	const key = "token_sha256"
	for i := 0; i+1 < len(entry.Content); i += 2 {
		value := entry.Content[i+1]
		if entry.Content[i].Value != key {
			continue
		}
		if value.Kind == yaml.ScalarNode {
			only := *value
			*value = yaml.Node{
				Kind: yaml.SequenceNode, Style: yaml.FlowStyle, Content: []*yaml.Node{&only},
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

type fileText struct {
	now     time.Time
	list    *List
	root    *yaml.Node   // its only key is callers; nil for an empty file
	keys    []*yaml.Node // names of the callers, each at the start of a line
	lines   []string
	newline string
	bom     bool
}

const (
	byteOrderMark = "\ufeff"
	otherNewlines = "\r\u0085\u2028\u2029" // also end a line of YAML
)

func openText(text []byte, now time.Time) (*fileText, error) {
	if !utf8.Valid(text) {
		return nil, errors.New("the callers file isn't UTF-8: save it as UTF-8")
	}
	body, marked := strings.CutPrefix(string(text), byteOrderMark)
	f := &fileText{now: now, newline: "\n", bom: marked}
	if strings.Contains(body, "\r\n") {
		f.newline = "\r\n"
		body = strings.ReplaceAll(body, "\r\n", "\n")
	}
	if strings.ContainsAny(body, otherNewlines) {
		return nil, ErrLayout
	}
	f.lines = linesOf([]byte(body))
	var document yaml.Node
	err := yaml.Unmarshal([]byte(body), &document)
	if err == nil && len(document.Content) == 0 {
		f.list = newList(nil, now)
		return f, nil
	}
	if f.list, err = Parse(text, now); err != nil {
		return nil, err
	}
	f.root = document.Content[0]
	callers := resolve(f.root.Content[1])
	if callers.Style&yaml.FlowStyle != 0 {
		return f, nil
	}
	for i := 0; i+1 < len(callers.Content); i += 2 {
		f.keys = append(f.keys, callers.Content[i])
	}
	return f, nil
}

func linesOf(text []byte) []string {
	return strings.Split(strings.TrimSuffix(string(text), "\n"), "\n")
}

// openCaller is openText for a caller that has to be there, and returns its index in keys.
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
			spelling.Hint(name, names), cmp.Or(strings.Join(names, ", "), "none"))
	}
	i := slices.IndexFunc(f.keys, func(key *yaml.Node) bool { return key.Value == name })
	if i < 0 {
		return nil, 0, ErrLayout
	}
	return f, i, nil
}

// end returns the index after the last line of a caller. Comments and blank lines behind it belong
// to the next one.
func (f *fileText) end(caller int) int {
	end := len(f.lines)
	if caller+1 < len(f.keys) {
		end = f.keys[caller+1].Line - 1
	}
	for isComment(f.lines[end-1]) || strings.TrimSpace(f.lines[end-1]) == "" {
		end--
	}
	return end
}

func isComment(line string) bool { return strings.HasPrefix(strings.TrimSpace(line), "#") }

// splice replaces some lines by others, which get the indentation of the callers.
func (f *fileText) splice(from, to int, by []byte) {
	var lines []string
	for line := range strings.Lines(string(by)) {
		indent := strings.Repeat(" ", f.keys[0].Column-1)
		lines = append(lines, indent+strings.TrimSuffix(line, "\n"))
	}
	f.lines = slices.Replace(f.lines, from, to, lines...)
}

// finish returns the text, if nothing but one caller has changed in it, and that as wanted. Nil
// means that the caller is gone.
func (f *fileText) finish(name string, want *Caller) ([]byte, error) {
	text := strings.Join(f.lines, f.newline) + f.newline
	if f.bom {
		text = byteOrderMark + text
	}
	list, err := Parse([]byte(text), f.now)
	if err != nil {
		return nil, ErrLayout
	}
	expected := slices.DeleteFunc(f.list.All(), func(c *Caller) bool { return c.Name == name })
	if want != nil {
		expected = append(expected, want)
	}
	if !reflect.DeepEqual(newList(expected, f.now).callers, list.callers) {
		return nil, ErrLayout
	}
	return []byte(text), nil
}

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
			Kind: yaml.ScalarNode, Value: strconv.FormatInt(e.MaxChecksPerSecond, 10),
		})
	}
	if e.Token != "" {
		set("token_sha256", &yaml.Node{
			Kind: yaml.SequenceNode, Content: []*yaml.Node{hashNode(e.Token, now, 0)},
		})
	}
	return node
}

// hashNode returns the hash of a new token. In a list with a line for each, it has the date.
func hashNode(token string, now time.Time, list yaml.Style) *yaml.Node {
	node := scalar(HashToken(token))
	if list&yaml.FlowStyle == 0 {
		node.LineComment = "# of " + now.UTC().Format(time.DateOnly)
	}
	return node
}

// scalar returns a text, which is quoted if YAML would take it for something else.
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

func encode(node *yaml.Node) []byte {
	var text bytes.Buffer
	encoder := yaml.NewEncoder(&text)
	encoder.SetIndent(2)
	_ = errors.Join(encoder.Encode(node), encoder.Close()) // nodes can always be written
	return text.Bytes()
}

// newFileMode lets the file's group read it, which is the server's.
const newFileMode = 0o640

// lockSuffix ends the name of the file with the new text. While it exists, nobody else edits.
const lockSuffix = ".lock"

// EditFile replaces the text of a callers file. Readers see the old or the new text, complete. Mode
// and owner stay. If there is no file, change gets nil, and a file of mode 0640 is made.
func EditFile(path string, change func(text []byte) ([]byte, error)) (err error) {
	target, err := userpath.Resolve(path)
	switch {
	case target.IsStream, errors.Is(err, userpath.ErrDirectory):
		return fmt.Errorf("%s isn't a regular file", path)
	case err != nil:
		return fmt.Errorf("failed to read the callers file: %w", err)
	}

	path = target.Path
	lock := path + lockSuffix
	f, err := os.OpenFile(lock, os.O_WRONLY|os.O_CREATE|os.O_EXCL, newFileMode)
	switch {
	case errors.Is(err, fs.ErrExist):
		return fmt.Errorf("%s exists: wait until the other command has edited the callers file. "+
			"If none is running, delete the lock file", lock)
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("directory %s for the callers file doesn't exist: create it, or choose "+
			"another file", filepath.Dir(path))
	case err != nil:
		return fmt.Errorf("failed to write the callers file: %w", err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, f.Close(), os.Remove(lock))
		}
	}()
	before, err := os.Stat(path)
	var text []byte
	switch {
	case err == nil:
		text, err = os.ReadFile(path)
	case errors.Is(err, fs.ErrNotExist):
		err = nil
	}
	if err != nil {
		return fmt.Errorf("failed to read the callers file: %w", err)
	}
	if text, err = change(slices.Clip(text)); err != nil {
		return err
	}
	mode := fs.FileMode(newFileMode)
	if before != nil {
		mode, err = before.Mode().Perm(), owner.Keep(f, before)
	} else {
		owner.Inherit(f)
	}
	if err := errors.Join(err, f.Chmod(mode)); err != nil {
		return fmt.Errorf("failed to keep owner and mode of %s: run the command as its owner, or "+
			"as root: %w", path, err)
	}
	if _, err := f.Write(text); err != nil {
		return err
	}
	if err := errors.Join(f.Sync(), f.Close()); err != nil {
		return err
	}
	return os.Rename(lock, path)
}
