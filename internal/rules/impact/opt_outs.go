package impact

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
)

// OptOutCheck finds the opt-outs that a new policy would override. Unlike Comparison, it ignores a
// person who gains one permission, and has opted out of an unrelated one. Call Add for each record
// if NeedsRecords is true, and then call Findings.
type OptOutCheck struct {
	predecessors    []*predecessor
	ignoringSignals []string // the permissions that stop honoring a signal
	changesIDs      bool

	// unrelated holds the removed permissions that another one can't replace, by that one's name
	// and the reason.
	unrelated map[[2]string][]string

	records    int64
	optedOut   int64 // records with any opt-out, counted only if changesIDs is set
	overridden int64 // records with an opt-out that the new policy overrides

	overriding [][2]string // the permissions that override those opt-outs, each with the old one
}

// predecessor is a permission of an earlier version, with the permissions that may continue it.
type predecessor struct {
	permission *policy.Permission
	decider    rules.BatchDecider
	next       []*link // the successors to examine in the new policy
	current    []*link // the successors in the current policy, unless that declares the permission

	optedOutAt consent.Time // of the record that is being added; may no longer be in effect
}

// link is a successor that is prepared for reading records.
type link struct {
	successor
	decider    rules.BatchDecider
	isReported bool // it is in OptOutCheck.overriding
}

func newLink(s successor) *link {
	l := &link{successor: s}
	l.decider.Reset(s.permission, rules.Question{})
	return l
}

// NewOptOutCheck prepares the check of a tenant's change to next, which isn't bound. history ends
// with the tenant's policy, and is empty if there is none.
func NewOptOutCheck(
	tenant *policy.Tenant, history History, next *policy.Policy,
) (*OptOutCheck, error) {
	c := &OptOutCheck{
		changesIDs: tenant.KeepsCase() != next.KeepCase,
		unrelated:  map[[2]string][]string{},
	}
	if len(history) == 0 {
		return c, nil
	}

	next, names, err := next.Replacing(tenant.Policy).Bind(0, tenant.Names)
	if err != nil {
		return nil, err
	}
	l := newLineage(history, next)

	byVersion := l.predecessors()
	for _, index := range slices.Sorted(maps.Keys(byVersion)) {
		base, _, err := l.baseline(history[index]).Replacing(tenant.Policy).Bind(0, names)
		if err != nil {
			return nil, err
		}
		for _, name := range slices.Sorted(slices.Values(byVersion[index])) {
			c.addPredecessor(l, base.Permission(name), index == l.lifetimes[name].last)
		}
	}
	return c, nil
}

// addPredecessor links a permission to those of its successors that may override its opt-outs.
// isLast is set if old has the settings with which the permission was last declared.
func (c *OptOutCheck) addPredecessor(l *lineage, old *policy.Permission, isLast bool) {
	p := &predecessor{permission: old}
	p.decider.Reset(old, rules.Question{})

	wasUnrelated := map[string]bool{}
	if l.current().Permission(old.Name) == nil {
		for _, s := range l.successors(old, l.current()) {
			if s.relation == unrelated {
				wasUnrelated[s.permission.Name] = true
			} else {
				p.current = append(p.current, newLink(s))
			}
		}
	}

	for _, s := range l.successors(old, l.next) {
		next := s.permission
		if s.relation == unrelated {
			if isLast && !wasUnrelated[next.Name] && !needsRecordedConsent(next) {
				key := [2]string{next.Name, l.difference(old, next)}
				c.unrelated[key] = append(c.unrelated[key], old.Name)
			}
			continue
		}

		if isLast && p.losesSignalsTo(s, l.next) &&
			!slices.Contains(c.ignoringSignals, next.Name) {
			c.ignoringSignals = append(c.ignoringSignals, next.Name)
		}

		var isExamined bool
		switch known := p.currentLink(next.Name); {
		case isLast && next.Name == old.Name:
			isExamined = mayBeLooser(old, next)
		case needsRecordedConsent(next):
			// Only the person's own choice can allow it.
		default:
			isExamined = known == nil || mayBeLooser(known.permission, next)
		}
		if isExamined {
			p.next = append(p.next, newLink(s))
		}
	}

	if len(p.next) > 0 {
		c.predecessors = append(c.predecessors, p)
	}
}

// currentLink returns the successor of that name in the current policy, or nil.
func (p *predecessor) currentLink(name string) *link {
	for _, l := range p.current {
		if l.permission.Name == name {
			return l
		}
	}
	return nil
}

// losesSignalsTo reports whether a successor starts to ignore a signal that p honors. pol is
// the new policy.
func (p *predecessor) losesSignalsTo(s successor, pol *policy.Policy) bool {
	old, next := p.permission, s.permission
	if next.Name != old.Name {
		next = withStringsOfPurpose(*next, pol)
	}

	isNew := p.currentLink(next.Name) == nil
	switch {
	case isNew && s.relation == heir && ignoresDeviceRefusal(old, next):
		return true
	case !ignoresSignals(old, next):
		return false
	case isNew && s.relation != later:
		return true
	}

	// A current successor that honors the signals is guarded under its own name. If this one
	// already allows a use despite them, it has been confirmed.
	isSettled := slices.ContainsFunc(p.current, func(l *link) bool {
		isConfirmed := l.permission.Name == next.Name && !needsRecordedConsent(l.permission)
		return isConfirmed || !ignoresSignals(old, l.permission)
	})
	// Without the key gpc, the signal is an objection to all profiling, which isn't orphaned.
	isOrphaned := s.relation != later || !old.GPCByDefault
	return isOrphaned && !isSettled && !needsRecordedConsent(s.permission)
}

// Unrelated names the permissions that the check skips, although they came later than a removed
// one. It leaves out those that an earlier version has skipped too.
func (c *OptOutCheck) Unrelated() (texts []string) {
	for key, removed := range c.unrelated {
		texts = append(texts, fmt.Sprintf("%s doesn't count as a replacement of %s, because %s",
			key[0], listText(removed), key[1]))
	}
	slices.Sort(texts)
	return texts
}

// NeedsRecords reports whether the findings depend on the tenant's records. It is false for a new
// title, and for a new purpose unless a permission was ever removed.
func (c *OptOutCheck) NeedsRecords() bool {
	return c.changesIDs || len(c.predecessors) > 0 || len(c.ignoringSignals) > 0
}

// Add examines a person's record.
func (c *OptOutCheck) Add(r rules.Record, now consent.Time) {
	c.records++
	if c.changesIDs && r.HasOptOut() {
		c.optedOut++
	}

	// Name every pair, because a false alarm could otherwise hide a real rename.
	isOverridden := false
	for _, p := range c.predecessors {
		for _, s := range p.newlyOverriddenBy(r, now) {
			isOverridden = true
			if !s.isReported {
				s.isReported = true
				c.overriding = append(c.overriding, [2]string{s.permission.Name, p.permission.Name})
			}
		}
	}
	if isOverridden {
		c.overridden++
	}
}

// newlyOverriddenBy returns the successors in the new policy that override an opt-out of p.
func (p *predecessor) newlyOverriddenBy(r rules.Record, now consent.Time) (found []*link) {
	// OptedOutAt omits restrictions, and opt-outs that deny only an unclassified purpose.
	p.optedOutAt = p.decider.OptedOutAt(r, rules.Instant(now))
	mayBlock := p.optedOutAt != 0 || r.RestrictedAt() != 0 ||
		(p.permission.Unclassified && r.HasOptOut())
	if !mayBlock {
		return nil
	}

	// A successor that overrides the opt-out already has been confirmed, but no other one has.
	for _, s := range p.next {
		if !p.isOverriddenBy(s, r, now) {
			continue
		}
		if known := p.currentLink(s.permission.Name); known == nil ||
			!p.isOverriddenBy(known, r, now) {
			found = append(found, s)
		}
	}
	return found
}

// isOverriddenBy reports whether an opt-out denies p, but doesn't stop a successor.
func (p *predecessor) isOverriddenBy(s *link, r rules.Record, now consent.Time) bool {
	if s.relation == later && !p.isNamedIn(r) {
		return false
	}

	// Anna objects, and isn't a customer yet. She is denied today, but only until she buys.
	isLost := p.optedOutAt != 0 && !needsRecordedConsent(s.permission) &&
		s.decider.OptedOutAt(r, rules.Instant(now)) == 0

	questions := Questions()
	withString := rules.Question{Signal: rules.Signal{Kind: rules.SignalGiven, At: now}}
	for _, q := range append(questions[:], withString) {
		after := decide(s.permission, r, q, now)
		if after.Allowed && after.Basis == consent.BasisConsent && q != withString {
			// A consent to a new name is the person's own choice. No question changes the answer.
			return p.permission.Name == s.permission.Name && p.denies(r, q, now, true)
		}
		if (after.Allowed || isLost) && p.denies(r, q, now, false) {
			return true
		}
	}
	return false
}

// isNamedIn reports whether the person has opted out of the permission, its purpose or its channel
// by name.
func (p *predecessor) isNamedIn(r rules.Record) bool {
	names, old := r.OptOuts(), p.permission
	namesChannel := old.ChannelID != 0 && slices.Contains(names, old.ChannelID)
	return namesChannel || slices.Contains(names, old.ID) || slices.Contains(names, old.PurposeID)
}

// denies reports whether an opt-out denies the permission. hasConsent is set if the new policy
// allows it on a recorded consent.
func (p *predecessor) denies(
	r rules.Record, q rules.Question, now consent.Time, hasConsent bool,
) bool {
	switch reason := decide(p.permission, r, q, now).Reason; {
	case reason == consent.ReasonRestricted, reason == consent.ReasonUnclassified:
		return true
	case reason.Allows():
		return false
	case hasConsent && hasLapsed(reason):
		// Anna unsubscribed, and later subscribed again. Her consent now only lasts longer.
		return false
	default:
		// Another reason can hide the opt-out, such as a later consent that lacks its proof.
		return p.optedOutAt != 0
	}
}

// decide is like rules.Decide, but ignores a consent string where the policy does.
func decide(
	p *policy.Permission, r rules.Record, q rules.Question, now consent.Time,
) consent.Decision {
	if p.TCF == 0 {
		q.Signal = rules.Signal{}
	}
	return rules.Decide(p, r, q, now)
}

// maxListed limits the permissions that a finding names, because an error must fit in the headers.
const maxListed = 5

// Findings says how the new policy would override opt-outs, in clauses that follow "the policy".
// The result is empty if the change is safe.
func (c *OptOutCheck) Findings() (findings []string) {
	if c.records == 0 {
		return nil // the tenant is still being set up
	}

	if c.overridden > 0 {
		findings = append(findings, fmt.Sprintf("would allow %s: %s",
			optedOutText(c.overridden), c.overridingText()))
	}

	if c.changesIDs {
		findings = append(findings, fmt.Sprintf("changes keep_case, so checks may miss the "+
			"records of %s, including %s", People{Number: c.records}, optedOutText(c.optedOut)))
	}

	// Signals arrive with the checks, so their senders can't be counted.
	if len(c.ignoringSignals) > 0 {
		findings = append(findings, "would ignore opt-outs through Global Privacy Control or a "+
			"consent string (gpc, tcf, terminal_equipment): "+listText(c.ignoringSignals))
	}
	return findings
}

// overridingText names each permission that overrides an opt-out, with those that it may replace.
func (c *OptOutCheck) overridingText() string {
	replaced := map[string][]string{}
	for _, pair := range c.overriding {
		if next, old := pair[0], pair[1]; !slices.Contains(replaced[next], old) {
			replaced[next] = append(replaced[next], old)
		}
	}

	var texts []string
	for name, old := range replaced {
		if !slices.Equal(old, []string{name}) {
			name += fmt.Sprintf(" (after an opt-out of %s, which it may replace)", listText(old))
		}
		texts = append(texts, name)
	}
	return listText(texts)
}

func optedOutText(count int64) string {
	if count == 1 {
		return "1 person who has opted out"
	}
	return fmt.Sprintf("%d people who have opted out", count)
}

func listText(names []string) string {
	names = slices.Sorted(slices.Values(names))
	if more := len(names) - maxListed; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxListed], ", "), more)
	}
	return strings.Join(names, ", ")
}
