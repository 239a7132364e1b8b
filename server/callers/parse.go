package callers

import (
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/consentd/consentd/internal/lib/suggest"
	"github.com/consentd/consentd/internal/lib/yamldoc"
	"go.yaml.in/yaml/v3"
)

// FileError is returned for an invalid callers file. It lists the first hundred problems.
type FileError struct{ Faults []Fault }

// Fault is one problem in a callers file.
type Fault struct {
	Line    int // 1-based; 0 for the whole file
	Message string
}

// Error returns one line for each problem.
func (e *FileError) Error() string {
	lines := make([]string, len(e.Faults))
	for i, f := range e.Faults {
		lines[i] = f.Message
		if f.Line > 0 {
			lines[i] = fmt.Sprintf("line %d: %s", f.Line, f.Message)
		}
	}
	return strings.Join(lines, "\n")
}

// maxFileBytes limits the size of a callers file, also with its YAML aliases expanded. It has room
// for over 10,000 callers.
const maxFileBytes = 2 << 20

var errTooLarge = &FileError{[]Fault{{Message: "the file, with its YAML aliases expanded, " +
	"exceeds the limit of 2 MiB: remove unused callers, or let instances share a caller"}}}

// ReadFile returns the contents of a callers file. It stops at a size that Parse rejects.
func ReadFile(path string) ([]byte, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close() //nolint:errcheck // read-only

	return io.ReadAll(io.LimitReader(file, maxFileBytes+1))
}

// Parse parses a callers file. It returns a *FileError if the file is invalid.
func Parse(text []byte, now time.Time) (*List, error) {
	if len(text) > maxFileBytes {
		return nil, errTooLarge
	}

	root, fault := yamldoc.Read(text)
	if fault != nil {
		return nil, &FileError{[]Fault{{fault.Line, fault.Message}}}
	}
	if root == nil {
		return nil, &FileError{[]Fault{{Message: "the file is empty: write \"callers: {}\" to " +
			"reject all calls, or add callers with 'consentd caller add'"}}}
	}

	if spaceLeft(root, maxDepth, maxFileBytes) < 0 {
		return nil, errTooLarge
	}

	p := parser{owners: map[string]string{}}
	unset := false
	p.eachPair(root, "the file", func(key, value *yaml.Node) {
		switch {
		case key.Value != "callers":
			p.fail(key, "unknown key %s: the only top-level key is callers",
				yamldoc.Quote(key.Value))
		case value.Tag == "!!null":
			unset = true
		default:
			p.eachPair(value, "callers", p.readCaller)
		}
	})
	if len(root.Content) == 0 && len(p.faults) == 0 {
		p.fail(root, "missing key callers: write \"callers: {}\" to reject all calls")
	}

	if len(p.faults) > 0 {
		slices.SortStableFunc(p.faults, func(a, b Fault) int { return a.Line - b.Line })
		if p.failures > len(p.faults) {
			p.faults = append(p.faults, Fault{Message: yamldoc.Omitted(p.failures - len(p.faults))})
		}
		return nil, &FileError{p.faults}
	}

	list := newList(p.callers, now)
	list.unset = unset
	return list, nil
}

// maxDepth is the number of levels that the parser reads below the root: the callers, an entry, a
// list, and an item.
const maxDepth = 4

// spaceLeft subtracts a node's size from space, and stops once the result is negative. Without it,
// many aliases of one long list would take quadratic time and memory.
func spaceLeft(node *yaml.Node, depth, space int) int {
	node = resolve(node)
	space -= max(len(node.Value), 1)

	for _, child := range node.Content {
		if depth == 0 || space < 0 {
			break
		}
		space = spaceLeft(child, depth-1, space)
	}
	return space
}

// parser collects callers and errors.
type parser struct {
	callers  []*Caller
	faults   []Fault           // the first yamldoc.MaxFaults errors
	failures int               // the number of all errors
	owners   map[string]string // maps token hashes and certificate names to callers
}

// fail records an error at the node's line.
func (p *parser) fail(node *yaml.Node, format string, args ...any) {
	p.failures++
	if len(p.faults) < yamldoc.MaxFaults {
		p.faults = append(p.faults, Fault{node.Line, fmt.Sprintf(format, args...)})
	}
}

// eachPair calls visit for every key and value of a mapping, with aliases resolved. title
// identifies the mapping in errors.
func (p *parser) eachPair(node *yaml.Node, title string, visit func(key, value *yaml.Node)) {
	node = resolve(node)
	pairs, ok := yamldoc.Pairs(node)
	if !ok {
		p.fail(node, "%s must be a mapping, such as \"name: {…}\"", title)
	}

	for _, pair := range pairs {
		if pair.Mistake != "" {
			p.fail(pair.Key, "%s", pair.Mistake)
			continue
		}
		visit(pair.Key, resolve(pair.Value))
	}
}

// resolve returns the node that an alias refers to.
func resolve(n *yaml.Node) *yaml.Node {
	if n.Kind == yaml.AliasNode {
		return n.Alias
	}
	return n
}

// maxNameBytes limits the length of a caller's name, which is stored in every event it writes.
const maxNameBytes = 64

var validName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._@-]*$`)

// CheckName returns an error if name isn't a valid caller name.
func CheckName(name string) error {
	if len(name) > maxNameBytes || !validName.MatchString(name) {
		return fmt.Errorf("invalid caller name %.100q: use up to %d letters, digits, dots, "+
			"hyphens, underscores and @, beginning with a letter or digit", name, maxNameBytes)
	}
	return nil
}

var callerKeys = []string{
	"certificate", "expires", "max_checks_per_second", "roles", "tenants", "token_sha256",
}

// readCaller parses an entry, and records the caller or its errors.
func (p *parser) readCaller(name, entry *yaml.Node) {
	if err := CheckName(name.Value); err != nil {
		p.fail(name, "%s", err)
		return
	}

	caller := &Caller{Name: name.Value}
	failuresBefore := p.failures
	p.eachPair(entry, caller.Name, func(key, value *yaml.Node) { p.readKey(caller, key, value) })

	// Stop here, or the checks below would also report an invalid value as missing.
	if p.failures > failuresBefore {
		return
	}

	switch {
	case caller.Roles == 0:
		p.fail(name, "%s has no roles: add \"roles: [check]\", or choose from %s", caller.Name,
			strings.Join(roleNames, ", "))
	case len(caller.tokens)+len(caller.Certificates) == 0:
		p.fail(name, "%s has neither token_sha256 nor certificate: create a token with 'consentd "+
			"caller rotate %s', or add its certificate name", caller.Name, caller.Name)
	case caller.Roles&clusterRoles != 0 && caller.Tenants != nil:
		p.fail(name, "%s: role %s is cluster-wide and can't be limited to "+
			"tenants: remove the role or the tenants", caller.Name, caller.Roles&clusterRoles)
	default:
		p.callers = append(p.callers, caller)
	}
}

// readKey stores the value of one key in a caller, or records an error.
func (p *parser) readKey(caller *Caller, key, value *yaml.Node) {
	name := caller.Name
	switch key.Value {
	case "roles":
		p.eachText(name, key.Value, value, func(item *yaml.Node) { p.readRole(caller, item) })

	case "tenants":
		p.eachText(name, key.Value, value, func(item *yaml.Node) {
			caller.Tenants = append(caller.Tenants, item.Value)
		})

	case "token_sha256":
		p.eachText(name, key.Value, value, func(item *yaml.Node) { p.readTokenHash(caller, item) })

	case "certificate":
		p.eachText(name, key.Value, value, func(item *yaml.Node) {
			p.claim(item, name, item.Value, item.Value)
			caller.Certificates = append(caller.Certificates, item.Value)
		})

	case "expires":
		expires, err := ParseExpiry(value.Value)
		if err != nil {
			p.fail(value, "%s: expires: %s", name, err)
		}
		caller.Expires = expires

	case "max_checks_per_second":
		rate, err := strconv.ParseInt(value.Value, 10, 32)
		if err != nil || rate < 1 {
			p.fail(value, "%s: invalid max_checks_per_second %s: must be a positive integer "+
				"(omit it for no limit)", name, yamldoc.Quote(value.Value))
		}
		caller.MaxChecksPerSecond = rate

	case "token":
		p.fail(key, "%s: plaintext tokens aren't allowed in this file: "+
			"create a new token with 'consentd caller rotate %s'", name, name)

	default:
		p.fail(key, "%s: unknown key %s%s: choose from %s", name, yamldoc.Quote(key.Value),
			suggest.Hint(key.Value, callerKeys), strings.Join(callerKeys, ", "))
	}
}

func (p *parser) readRole(caller *Caller, item *yaml.Node) {
	role := RoleOf(item.Value)
	if role == 0 {
		p.fail(item, "%s: unknown role %s%s: choose from %s", caller.Name,
			yamldoc.Quote(item.Value), suggest.Hint(item.Value, roleNames),
			strings.Join(roleNames, ", "))
	}
	caller.Roles |= role
}

func (p *parser) readTokenHash(caller *Caller, item *yaml.Node) {
	hash, err := hex.DecodeString(item.Value)
	if err != nil || len(hash) != len(tokenHash{}) {
		// The error doesn't quote the value, because it may be a token.
		p.fail(item, "%s: invalid token_sha256: expected 64 hexadecimal digits. If "+
			"it is the token itself, others may have read it: create a new one with "+
			"'consentd caller rotate %s'", caller.Name, caller.Name)
		return
	}

	p.claim(item, caller.Name, strings.ToLower(item.Value), "this token")
	caller.tokens = append(caller.tokens, tokenHash(hash))
}

// eachText calls visit for each string in a list, or for a single string.
func (p *parser) eachText(caller, key string, value *yaml.Node, visit func(*yaml.Node)) {
	items := []*yaml.Node{value}
	if value.Kind == yaml.SequenceNode {
		items = value.Content
	}
	if len(items) == 0 || value.Tag == "!!null" {
		p.fail(value, "%s: %s is empty: add a value, or remove the key", caller, key)
		return
	}

	for _, item := range items {
		item = resolve(item)
		if item.Kind != yaml.ScalarNode || item.Value == "" {
			p.fail(item, "%s: %s must contain only non-empty strings", caller, key)
			continue
		}
		visit(item)
	}
}

// claim records the owner of a credential: a token hash or a certificate name. It records an error
// if the credential is already taken. title identifies the credential in that error.
func (p *parser) claim(node *yaml.Node, caller, credential, title string) {
	if other, taken := p.owners[credential]; taken {
		p.fail(node, "%s: %s already belongs to %s: credentials must be unique",
			caller, title, other)
		return
	}
	p.owners[credential] = caller
}

// ParseExpiry returns the time at which a caller expires. The text is a time such as
// 2027-06-30T12:00:00Z, or a date such as 2027-06-30, which means the beginning of that day in UTC.
func ParseExpiry(text string) (time.Time, error) {
	for _, layout := range []string{time.DateOnly, time.RFC3339} {
		if at, err := time.Parse(layout, text); err == nil {
			return at, nil
		}
	}
	return time.Time{}, errors.New("invalid time: use a date such as 2027-06-30, or a time such " +
		"as 2027-06-30T12:00:00Z")
}
