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
	newest  consent.Rules // the newest rules that this replica knows
	members interface{ servers() []raft.Server }
	notes   *memberNotes // the last reports of the members
}

// allow returns nil if every member, including learners, can apply an entry that needs these rules.
// Otherwise it returns consent.ErrUpgrade with the members that can't.
func (g *rulesGate) allow(rules consent.Rules) error {
	if rules <= consent.OldestRules {
		return nil // no member may be older: see refuseOutdatedPeers
	}
	if rules > g.newest {
		return fmt.Errorf("%w: %s is too old: upgrade it", consent.ErrUpgrade, g.notes.dir.NodeID())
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
	// The loop ends at consent.OldestRules, which are always allowed.
	rules := min(g.newest, consent.NewestRules)
	for g.allow(rules) != nil {
		rules--
	}
	return rules
}

// allowAfterReport is like rulesGate.allow, but asks the members for new reports before it refuses.
// A member may have been upgraded since its last report.
func (n *Node) allowAfterReport(ctx context.Context, rules consent.Rules) error {
	if n.rules.allow(rules) == nil {
		return nil
	}

	n.clusterHealth(ctx) // records the reports in n.notes
	return n.rules.allow(rules)
}

// encodeForMembers encodes a command for the log. sent is its encoding if another replica has sent
// it. A write, a policy, and a step of a restore or an undo get the newest rules that every member
// knows. A write or a policy also gets the name of its caller, from the context.
func (p *writePath) encodeForMembers(
	ctx context.Context, command store.Command, sent []byte,
) []byte {
	rules := command.Rules
	if usesNewestRules(&command) {
		rules = max(rules, p.rules.newestKnown())
	}

	caller := ""
	// A write that names its caller keeps that name. Other commands record no caller.
	isUnnamedWrite := command.Write != nil && command.Write.Caller == ""
	if isUnnamedWrite || command.Policy != nil {
		caller = consent.CallerOf(ctx)
	}

	// The bytes from another replica are only wrapped, which saves encoding the command again.
	switch {
	case sent == nil:
		command.Rules = rules
		command.Writer = p.version
		return encodeWithCaller(command, caller)
	case caller != "":
		// WithCaller replaces the rules too, so this case includes the next one.
		return store.WithCaller(sent, caller, rules, p.version)
	case rules > command.Rules:
		return store.WithRules(sent, rules, p.version)
	default:
		return sent
	}
}

// usesNewestRules reports whether a command is applied by the newest rules that every member knows,
// in place of the oldest rules that it needs.
func usesNewestRules(command *store.Command) bool {
	return command.Write != nil ||
		command.Policy != nil ||
		command.Restore != nil ||
		command.Import != nil
}

// encodeWithCaller encodes a command. caller is empty unless the command is a write or a policy.
func encodeWithCaller(command store.Command, caller string) []byte {
	switch {
	case caller == "":
		return store.EncodeCommand(command)
	case command.Policy != nil:
		// The encoding of a policy has no field for the caller, so the command is wrapped.
		return store.WithCaller(store.EncodeCommand(command), caller, command.Rules, command.Writer)
	}

	// The write is copied, because it may be sent again, to another leader.
	named := *command.Write
	named.Caller = caller
	command.Write = &named
	return store.EncodeCommand(command)
}
