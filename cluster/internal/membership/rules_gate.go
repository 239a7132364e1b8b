package membership

import (
	"fmt"
	"strings"

	"github.com/consentd/consentd/cluster/internal/membership/membernotes"
	"github.com/consentd/consentd/consent"
	"github.com/hashicorp/raft"
)

// RulesGate keeps entries out of the log that a member couldn't apply, because such an entry stops
// that replica.
//
// It remembers the last report of each member, including dead ones: a dead member returns with the
// same version, or a newer one. If it is started with an older version, its first error explains
// that.
type RulesGate struct {
	self    string
	newest  consent.Rules // the newest rules that this replica knows
	members Configuration
	notes   *membernotes.Notes // the last reports of the members
}

// Configuration is the source of a cluster's members.
type Configuration interface {
	// Servers returns the members in Raft's latest configuration.
	Servers() []raft.Server
}

// NewRulesGate returns the gate of the replica self, which knows the rules up to newest.
func NewRulesGate(
	self string, newest consent.Rules, members Configuration, notes *membernotes.Notes,
) *RulesGate {
	return &RulesGate{self: self, newest: newest, members: members, notes: notes}
}

// Allow returns nil if every member, including learners, can apply an entry that needs these rules.
// Otherwise it returns consent.ErrUpgrade with the members that can't.
func (g *RulesGate) Allow(rules consent.Rules) error {
	if rules <= consent.OldestRules {
		return nil // a replica doesn't start beside an older member
	}
	if rules > g.newest {
		return fmt.Errorf("%w: %s is too old: upgrade it", consent.ErrUpgrade, g.self)
	}

	older := g.notes.OlderThan(rules, g.members.Servers())
	if len(older) == 0 {
		return nil
	}
	return fmt.Errorf("%w: %s: upgrade these replicas, or remove those that are gone for good",
		consent.ErrUpgrade, strings.Join(older, "; "))
}

// NewestKnown returns the newest rules that every member knows.
func (g *RulesGate) NewestKnown() consent.Rules {
	// The loop ends at consent.OldestRules, which are always allowed.
	rules := min(g.newest, consent.NewestRules)
	for g.Allow(rules) != nil {
		rules--
	}
	return rules
}
