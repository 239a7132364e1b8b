package cluster

import (
	"context"
	"fmt"
	"strings"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/store"
	"github.com/hashicorp/raft"
)

// rulesGate keeps entries out of the log that a member couldn't apply, because such an entry stops
// that replica.
//
// It remembers the last report of each member, including dead ones: a dead member returns with the
// same version, or a newer one. If it is started with an older version, its first error explains
// that.
type rulesGate struct {
	newest  consent.Rules // newest rules that this replica knows
	members interface{ servers() []raft.Server }
	notes   *memberNotes // have the last reports
}

// allow returns nil if every member, including learners, can apply an entry that needs these rules.
// Otherwise it returns consent.ErrUpgrade with the members that can't.
func (g *rulesGate) allow(rules consent.Rules) error {
	if rules <= consent.OldestRules {
		return nil // no member may be older: see refuseOutdatedPeers
	}
	if rules > g.newest {
		return fmt.Errorf("%w: %s is too old: upgrade it", consent.ErrUpgrade, g.notes.dir.nodeID)
	}
	older := g.notes.olderThan(rules, g.members.servers())
	if len(older) == 0 {
		return nil
	}
	return fmt.Errorf("%w: %s: upgrade these replicas, or remove those that are gone for good",
		consent.ErrUpgrade, strings.Join(older, "; "))
}

// newestKnown returns the newest rules that every member knows.
func (g *rulesGate) newestKnown() consent.Rules {
	by := min(g.newest, consent.NewestRules)
	for g.allow(by) != nil {
		by--
	}
	return by
}

// allowAfterReport is allow. If that refuses, it asks the members for new reports first.
func (n *Node) allowAfterReport(ctx context.Context, rules consent.Rules) error {
	if n.rules.allow(rules) == nil {
		return nil
	}
	n.clusterHealth(ctx)
	return n.rules.allow(rules)
}

// encodeForMembers encodes a command for the log. sent is its encoding if another replica has sent
// it. A write, a policy, and a step of a restore or an undo get the newest rules that every member
// knows. A write or a policy also gets the name of its caller, from the context.
func (p *writePath) encodeForMembers(ctx context.Context, c store.Command, sent []byte) []byte {
	by := c.Rules
	if c.Write != nil || c.Restore != nil || c.Policy != nil || c.Import != nil {
		by = max(by, p.rules.newestKnown())
	}
	caller := ""
	if c.Write != nil && c.Write.Caller == "" || c.Policy != nil {
		caller = consent.CallerOf(ctx)
	}

	switch {
	case sent == nil:
		c.Rules, c.Writer = by, p.version
		return encodeWithCaller(c, caller)
	case caller != "":
		return store.WithCaller(sent, caller, by, p.version)
	case by > c.Rules:
		return store.WithRules(sent, by, p.version)
	default:
		return sent
	}
}

func encodeWithCaller(c store.Command, caller string) []byte {
	switch {
	case caller == "":
		return store.EncodeCommand(c)
	case c.Policy != nil:
		return store.WithCaller(store.EncodeCommand(c), caller, c.Rules, c.Writer)
	}

	named := *c.Write // the write may be sent again, to another leader
	named.Caller = caller
	c.Write = &named
	return store.EncodeCommand(c)
}
