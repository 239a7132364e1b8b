package cluster

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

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
	if rules == consent.FirstRules {
		return nil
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
	by := min(g.newest, consent.SixthRules)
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

// forMembers returns a command with the rules that it needs. If a member doesn't know those, it
// returns a write by older rules, as far as that allows nothing more. A write that still needs the
// newer rules is refused.
func (n *Node) forMembers(ctx context.Context, c store.Command) (store.Command, error) {
	var err error
	if c.Rules, err = c.Needs(n.options.tuning.rules); err != nil ||
		n.allowAfterReport(ctx, c.Rules) == nil {
		return c, err
	}
	return n.byOlderRules(c, n.rules.newestKnown()), nil
}

// byOlderRules returns a write or a policy for members that know only some rules, or another
// command as it is. A policy loses only its note.
func (n *Node) byOlderRules(c store.Command, by consent.Rules) store.Command {
	if c.Policy != nil && by < consent.SixthRules {
		plain := *c.Policy
		plain.Note, c.Policy = nil, &plain
		c.Rules, _ = c.Needs(n.options.tuning.rules) // forMembers has reported its faults
	}
	if c.Write == nil || c.Rules <= by || by >= consent.ThirdRules ||
		c.Write.ImportNumber != 0 { // an import that was told its number isn't changed
		return c
	}
	w := *c.Write
	w.Events = slices.Clone(w.Events)
	for i := range w.Events {
		e := &w.Events[i].Event
		if by == consent.FirstRules {
			// A consent from a list keeps the mark: without it, it would override an older blocking
			// event.
			w.Import, e.Undated = false, e.Undated && e.Kind == consent.Granted
			if yes := e.Attributes.GuardianAuthorised; yes != nil && !*yes {
				e.Scope = consent.Scope{} // the refusal then applies to all permissions
			}
			if sale := e.Attributes.LastSale; sale != nil && e.Attributes.AddressFromSale != nil &&
				fmt.Sprintf("%04d-%02d-%02d", sale.Year, sale.Month, sale.Day) ==
					n.now().UTC().Format(time.DateOnly) {
				e.Attributes.LastSale = nil // a sale is dated by its arrival
			}
		}
		if e.Kind == consent.Objected && e.Objection == consent.ObjectionProfiling {
			e.Objection = consent.ObjectionMarketing
		}
		if e.Stamped {
			n.dateByFirstCopy(w.Events[i].Key, e)
		}
	}
	c = store.Command{Write: &w}
	c.Rules, _ = c.Needs(n.options.tuning.rules) // only a policy has an error
	return c
}

// dateByFirstCopy removes the mark of an event without a time of its own, which may be an old one
// that was sent again. Newer rules date it by the time of its first copy, so it gets that time.
// A guardian's repeated authorisation is left out. The mark stays, and with it the need for newer
// rules, if the copies are unknown, as after an erasure.
func (n *Node) dateByFirstCopy(key store.Key, e *consent.Event) {
	const maxCopies = 1000
	var buffer consent.Buffer
	history, more, err := n.store.History(key, consent.HistoryPage{Kind: e.Kind, Limit: maxCopies})
	isUnknown := err != nil || n.store.Record(key, &buffer).ErasedAt() != 0
	e.Stamped = isUnknown || more
	forms, yes := e.Forms(consent.NewestRules), e.Attributes.GuardianAuthorised
	for i := range history {
		known := &history[i].Event
		isForm := slices.ContainsFunc(forms, func(form consent.Event) bool {
			return form.RepeatsForm(known, consent.NewestRules)
		})
		isSameForm := e.Evidence.Reference == "" || e.Evidence.Reference == known.Evidence.Reference
		isAnswer := yes != nil && *yes && known.Attributes.GuardianAuthorised != nil && isSameForm &&
			len(e.Scope.Permissions) == 0 && len(known.Scope.Permissions) == 0
		switch {
		case !isForm && !isAnswer:
			continue
		case known.OccurredAt+maxRequestSkew > e.OccurredAt:
			// It may be from the same request, which mustn't change. It needn't, without a blocking
			// event since.
			since, more, err := n.store.History(key, consent.HistoryPage{
				AfterTime: known.OccurredAt, Limit: maxCopies,
			})
			e.Stamped = isUnknown || more || err != nil ||
				slices.ContainsFunc(append(since, history[i]), func(other consent.RecordedEvent) bool {
					no := other.Event.Attributes.GuardianAuthorised
					return other.Event.IsDenial() || no != nil && !*no
				})
			return
		case isForm:
			e.OccurredAt, e.Stamped = known.OccurredAt, isUnknown
			return
		}
		e.Attributes.GuardianAuthorised, e.Stamped = nil, isUnknown
		return
	}
}

// encodeForMembers encodes a command for the log. sent is its encoding if another replica has sent
// it. encodeForMembers also returns the rules that the result needs. A write, a policy, and a step
// of a restore or an undo get the newest rules that every member knows, since the state is more
// exact then. A write or a policy also gets the name of its caller, from the context. Only the
// leader adds it, at the last moment, so that nothing is refused or repeated because of the name:
// if a member may not know the encoding, the command goes without.
func (n *Node) encodeForMembers(
	ctx context.Context, c store.Command, sent []byte,
) (encoded []byte, needs consent.Rules) {
	if c.Policy != nil && n.allowAfterReport(ctx, c.Rules) != nil {
		c, sent = n.byOlderRules(c, n.rules.newestKnown()), nil
	}
	by, caller := c.Rules, ""
	if c.Write != nil || c.Restore != nil || c.Policy != nil || c.Import != nil {
		by = n.rules.newestKnown()
	}
	if c.Write != nil && by > consent.FirstRules && c.Write.Caller == "" ||
		c.Policy != nil && by >= consent.SixthRules {
		caller = consent.CallerOf(ctx)
	}
	if c.Write != nil && c.Rules > by {
		// The replica that sent the write may know the version of a member that this one has never
		// reached.
		c, sent = n.byOlderRules(c, by), nil
	}
	needs, by = c.Rules, max(c.Rules, by)
	switch {
	case sent == nil:
		c.Rules, c.Writer = by, n.options.Version
		if caller != "" && c.Policy != nil {
			return store.WithCaller(store.EncodeCommand(c), caller, by, c.Writer), needs
		}
		if caller != "" {
			named := *c.Write // the next leader may have to encode it without the name
			named.Caller, c.Write = caller, &named
		}
		return store.EncodeCommand(c), needs
	case caller != "":
		return store.WithCaller(sent, caller, by, n.options.Version), needs
	case by > needs:
		return store.WithRules(sent, by, n.options.Version), needs
	default:
		return sent, needs
	}
}
