package membership

import (
	"fmt"
	"slices"
	"strings"

	"github.com/consentd/consentd/cluster/internal/membership/peerstate"
	"github.com/consentd/consentd/consent"
	"github.com/hashicorp/raft"
)

// RulesGate keeps entries out of the log that a member couldn't apply, because such an entry stops
// that replica.
//
// It remembers the last report of each member, including dead ones: a dead member returns with the
// same version, or a newer one. If it is started with an older version, its first error explains
// that. A member that holds the upgrade counts as an older member: see UpgradeHold.
type RulesGate struct {
	self    string
	hold    *UpgradeHold // provides the rules that this replica supports and accepts
	members Configuration
	notes   *peerstate.Notes // the last reports of the members
}

// Configuration is the source of a cluster's members.
type Configuration interface {
	// Servers returns the members in Raft's latest configuration.
	Servers() []raft.Server
}

// NewRulesGate returns the gate of the replica self.
func NewRulesGate(
	self string, hold *UpgradeHold, members Configuration, notes *peerstate.Notes,
) *RulesGate {
	return &RulesGate{self: self, hold: hold, members: members, notes: notes}
}

// Allow returns nil if every member, including learners, can apply an entry that needs these rules.
// Otherwise it returns consent.ErrUpgrade with the members that can't.
func (g *RulesGate) Allow(rules consent.Rules) error {
	if rules <= consent.OldestRules {
		return nil // a replica refuses to start while an older member is running
	}
	if rules > g.hold.known {
		return fmt.Errorf("%w: %s is too old: upgrade it", consent.ErrUpgrade, g.self)
	}

	if rules > g.hold.Final() {
		if holders, isHeld := g.Holders(); isHeld {
			return fmt.Errorf("%w: the upgrade is held by %s (--hold-upgrade): once all replicas "+
				"are upgraded, run 'consentd cluster finalize-upgrade'",
				consent.ErrUpgrade, strings.Join(holders, ", "))
		}
	}

	older := g.notes.OlderThan(rules, g.members.Servers())
	if len(older) == 0 {
		return nil
	}
	return fmt.Errorf("%w: %s: upgrade these replicas, or remove any that are permanently lost",
		consent.ErrUpgrade, strings.Join(older, "; "))
}

// Holders returns the sorted ids of the members that run with --hold-upgrade, and whether an
// upgrade is currently held.
func (g *RulesGate) Holders() (ids []string, isHeld bool) {
	if g.hold.isSet {
		ids = append(ids, g.self)
	}
	for _, member := range g.members.Servers() {
		if g.notes.LastReport(string(member.ID)).GetHeldRules() > 0 {
			ids = append(ids, string(member.ID))
		}
	}

	slices.Sort(ids)
	return ids, len(ids) > 0 && g.hold.Final() < g.hold.known
}

// NewestKnown returns the newest rules that every member knows and accepts.
func (g *RulesGate) NewestKnown() consent.Rules {
	// The loop ends at consent.OldestRules, which are always allowed.
	rules := min(g.hold.known, consent.NewestRules)
	for g.Allow(rules) != nil {
		rules--
	}
	return rules
}
