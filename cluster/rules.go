package cluster

import (
	"context"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/store"
)

// allowAfterReport is like membership.RulesGate.allow, but asks the members for new reports before
// it refuses. A member may have been upgraded since its last report.
func (n *Node) allowAfterReport(ctx context.Context, rules consent.Rules) error {
	if n.rules.Allow(rules) == nil {
		return nil
	}

	n.clusterHealth(ctx) // records the reports in n.notes
	return n.rules.Allow(rules)
}

// encodeForMembers encodes a command for the log. sent is its encoding if another replica has sent
// it. A write, a policy, and a step of a restore or an undo get the newest rules that every member
// knows. A write or a policy also gets the name of its caller, from the context.
func (p *writePath) encodeForMembers(
	ctx context.Context, command store.Command, sent []byte,
) []byte {
	rules := command.Rules
	if usesNewestRules(&command) {
		rules = max(rules, p.rules.NewestKnown())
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
