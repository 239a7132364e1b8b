package membership

import (
	"fmt"
	"slices"
	"strings"

	"github.com/consentd/consentd/cluster/internal/membership/peerstate"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/hashicorp/raft"
)

// RulesGate rejects commands that need a newer rules version than some member supports, because
// that member would stop on reaching the log entry.
//
// For a member that is down, it uses the last reported version, assuming that the member won't be
// downgraded. A member running with --hold-upgrade counts as not yet upgraded: see UpgradeHold.
type RulesGate struct {
	self    string
	hold    *UpgradeHold // provides this replica's supported and accepted rules versions
	members Configuration
	notes   *peerstate.Notes // provides the rules version that each member last reported
}

// Configuration provides the cluster membership.
type Configuration interface {
	// Servers returns the members in Raft's latest configuration.
	Servers() []raft.Server
}

// NewRulesGate returns a RulesGate. self is the local node id.
func NewRulesGate(
	self string, hold *UpgradeHold, members Configuration, notes *peerstate.Notes,
) *RulesGate {
	return &RulesGate{self: self, hold: hold, members: members, notes: notes}
}

// Allow returns nil if every member, including learners, can apply an entry that needs these rules.
// Otherwise it returns consent.ErrUpgrade with the members that can't.
func (g *RulesGate) Allow(rules version.Rules) error {
	if rules <= version.OldestRules {
		// All members support the oldest rules, because this version refuses to start otherwise.
		return nil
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

// NewestKnown returns the newest rules version that every member supports and accepts.
func (g *RulesGate) NewestKnown() version.Rules {
	// The loop terminates, because Allow always accepts version.OldestRules.
	rules := min(g.hold.known, version.NewestRules)
	for g.Allow(rules) != nil {
		rules--
	}
	return rules
}
