package callers

import (
	"encoding/hex"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/consentd/consentd/internal/spelling"
	"github.com/consentd/consentd/internal/yamldoc"
	"go.yaml.in/yaml/v3"
)

// FileError is returned for a callers file that can't be used. It has all faults.
type FileError struct{ Faults []Fault }

// Fault is a mistake in a callers file.
type Fault struct {
	Line    int // from 1; 0 for the whole file
	Message string
}

// Error returns one line for each fault.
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

// Parse reads a callers file. It returns a *FileError for one that can't be used.
func Parse(text []byte, now time.Time) (*List, error) {
	root, fault := yamldoc.Read(text)
	if fault != nil {
		return nil, &FileError{[]Fault{{fault.Line, fault.Message}}}
	}
	if root == nil {
		return nil, &FileError{[]Fault{{Message: "the file is empty: write \"callers: {}\" to " +
			"admit nobody, or add callers with 'consentd caller add'"}}}
	}
	p := parser{uses: map[string]string{}}
	unset := false
	p.eachPair(root, "the file", func(key, value *yaml.Node) {
		switch {
		case key.Value != "callers":
			p.fail(key, "%q is unknown: the file has one key, callers", key.Value)
		case value.Tag == "!!null":
			unset = true
		default:
			p.eachPair(value, "callers", p.caller)
		}
	})
	if len(root.Content) == 0 && len(p.faults) == 0 {
		p.fail(root, "there is no key callers: write \"callers: {}\" to admit nobody")
	}
	if len(p.faults) > 0 {
		slices.SortStableFunc(p.faults, func(a, b Fault) int { return a.Line - b.Line })
		return nil, &FileError{p.faults}
	}
	list := newList(p.callers, now)
	list.unset = unset
	return list, nil
}

// parser collects callers and faults.
type parser struct {
	callers []*Caller
	faults  []Fault
	uses    map[string]string // the caller of each token's hash and certificate
}

func (p *parser) fail(at *yaml.Node, format string, args ...any) {
	p.faults = append(p.faults, Fault{at.Line, fmt.Sprintf(format, args...)})
}

// eachPair calls visit for every key and value of a mapping, without aliases.
func (p *parser) eachPair(of *yaml.Node, what string, visit func(key, value *yaml.Node)) {
	of = resolve(of)
	pairs, ok := yamldoc.Pairs(of)
	if !ok {
		p.fail(of, "%s isn't a mapping: write it as \"name: {…}\"", what)
	}
	for _, pair := range pairs {
		if pair.Mistake != "" {
			p.fail(pair.Key, "%s", pair.Mistake)
			continue
		}
		visit(pair.Key, resolve(pair.Value))
	}
}

// resolve returns the node that an alias stands for.
func resolve(n *yaml.Node) *yaml.Node {
	if n.Kind == yaml.AliasNode {
		return n.Alias
	}
	return n
}

// maxNameBytes limits a caller's name, which is in every event that the caller writes.
const maxNameBytes = 64

var validName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._@-]*$`)

// CheckName returns an error for a text that can't be a caller's name.
func CheckName(name string) error {
	if len(name) > maxNameBytes || !validName.MatchString(name) {
		return fmt.Errorf("%q is not a valid caller name: use up to %d letters, digits, dots, "+
			"hyphens, underscores and @, beginning with a letter or digit", name, maxNameBytes)
	}
	return nil
}

var callerKeys = []string{
	"certificate", "expires", "max_checks_per_second", "roles", "tenants", "token_sha256",
}

func (p *parser) caller(name, entry *yaml.Node) {
	if err := CheckName(name.Value); err != nil {
		p.fail(name, "%s", err)
		return
	}
	c := &Caller{Name: name.Value}
	before := len(p.faults)
	p.eachPair(entry, name.Value, func(key, value *yaml.Node) {
		switch key.Value {
		case "roles":
			p.list(name.Value, key.Value, value, func(item *yaml.Node) {
				role := RoleOf(item.Value)
				if role == 0 {
					p.fail(item, "%s: unknown role %q%s: choose from %s", name.Value, item.Value,
						spelling.Hint(item.Value, roleNames), strings.Join(roleNames, ", "))
				}
				c.Roles |= role
			})
		case "tenants":
			p.list(name.Value, key.Value, value, func(item *yaml.Node) {
				c.Tenants = append(c.Tenants, item.Value)
			})
		case "token_sha256":
			p.list(name.Value, key.Value, value, func(item *yaml.Node) {
				raw, err := hex.DecodeString(item.Value)
				if err != nil || len(raw) != len(tokenHash{}) {
					// the text isn't repeated: it may be a token
					p.fail(item, "%s: this isn't a SHA-256, which has 64 hexadecimal digits. If "+
						"it is the token itself, others may have read it: create a new one with "+
						"'consentd caller rotate %s'", name.Value, name.Value)
					return
				}
				p.claim(item, name.Value, strings.ToLower(item.Value), "this token")
				c.tokens = append(c.tokens, tokenHash(raw))
			})
		case "certificate":
			p.list(name.Value, key.Value, value, func(item *yaml.Node) {
				p.claim(item, name.Value, item.Value, item.Value)
				c.Certificates = append(c.Certificates, item.Value)
			})
		case "expires":
			at, err := ParseExpiry(value.Value)
			if err != nil {
				p.fail(value, "%s: expires: %s", name.Value, err)
			}
			c.Expires = at
		case "max_checks_per_second":
			most, err := strconv.ParseInt(value.Value, 10, 32)
			if err != nil || most < 1 {
				p.fail(value, "%s: max_checks_per_second %q isn't a number from 1: omit it for no limit",
					name.Value, value.Value)
			}
			c.MaxChecksPerSecond = most
		case "token":
			p.fail(key, "%s: a token in clear text doesn't belong here, where others may read "+
				"it: create a new one with 'consentd caller rotate %s'", name.Value, name.Value)
		default:
			p.fail(key, "%s: unknown key %q%s: choose from %s", name.Value, key.Value,
				spelling.Hint(key.Value, callerKeys), strings.Join(callerKeys, ", "))
		}
	})
	if len(p.faults) > before {
		return
	}
	switch {
	case c.Roles == 0:
		p.fail(name, "%s has no roles: write \"roles: [check]\", or others of %s", c.Name,
			strings.Join(roleNames, ", "))
	case len(c.tokens)+len(c.Certificates) == 0:
		p.fail(name, "%s has neither token_sha256 nor certificate: create a token with 'consentd "+
			"caller rotate %s', or write the name in its certificate", c.Name, c.Name)
	case c.Roles&clusterRoles != 0 && c.Tenants != nil:
		p.fail(name, "%s: the role %s is about the whole cluster, and can't be limited to "+
			"tenants: remove the role or the tenants", c.Name, c.Roles&clusterRoles)
	default:
		p.callers = append(p.callers, c)
	}
}

// list calls visit for each text in a list, or for a single text.
func (p *parser) list(caller, key string, value *yaml.Node, visit func(*yaml.Node)) {
	items := []*yaml.Node{value}
	if value.Kind == yaml.SequenceNode {
		items = value.Content
	}
	if len(items) == 0 || value.Tag == "!!null" {
		p.fail(value, "%s: %s is empty: name one, or leave the key out", caller, key)
		return
	}
	for _, item := range items {
		if item = resolve(item); item.Kind != yaml.ScalarNode || item.Value == "" {
			p.fail(item, "%s: %s must contain only texts", caller, key)
			continue
		}
		visit(item)
	}
}

// claim makes a token or a certificate the caller's own.
func (p *parser) claim(at *yaml.Node, caller, key, what string) {
	if other, taken := p.uses[key]; taken {
		p.fail(at, "%s: %s already belongs to %s: each caller needs its own", caller, what, other)
		return
	}
	p.uses[key] = caller
}

// ParseExpiry returns the time at which a caller expires: that of a text like
// 2027-06-30T12:00:00Z, or the beginning of a day in UTC, as 2027-06-30.
func ParseExpiry(text string) (time.Time, error) {
	for _, layout := range []string{time.DateOnly, time.RFC3339} {
		if at, err := time.Parse(layout, text); err == nil {
			return at, nil
		}
	}
	return time.Time{}, errors.New("invalid time: use a date such as 2027-06-30, or a time such " +
		"as 2027-06-30T12:00:00Z")
}
