package impact

import (
	"fmt"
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
	successors      []*successor
	ignoringSignals []string // the permissions that stop honoring a signal
	changesIDs      bool

	records    int64
	optedOut   int64 // records with any opt-out, counted only if changesIDs is set
	overridden int64 // records with an opt-out that the new policy overrides
}

// predecessor is a permission of an earlier version.
type predecessor struct {
	permission *policy.Permission
	decider    rules.BatchDecider

	// These fields describe the record that is being added.
	hasOptOut bool // an opt-out of this permission, which may no longer be in effect
	mayBlock  bool // a prefilter for denies
}

// successor is a permission of the new policy that may continue earlier ones.
type successor struct {
	permission   *policy.Permission
	predecessors []*predecessor
	// overrides is the first predecessor of which an opt-out was overridden, or nil.
	overrides *predecessor
}

// NewOptOutCheck prepares the check of a tenant's change to next. earlier holds the versions before
// the tenant's policy, and may be omitted unless NeedsHistory is true. Neither they nor next are
// bound.
func NewOptOutCheck(
	tenant *policy.Tenant, earlier History, next *policy.Policy,
) (*OptOutCheck, error) {
	c := &OptOutCheck{changesIDs: tenant.KeepsCase() != next.KeepCase}
	if tenant.Policy == nil {
		return c, nil
	}

	next, names, err := next.Replacing(tenant.Policy).Bind(0, tenant.Names)
	if err != nil {
		return nil, err
	}
	l := newLineage(append(slices.Clip(earlier), tenant.Policy), next)

	// Each permission is compared in the last version that declared it.
	successors := map[string]*successor{}
	for index, version := range l.history {
		endsHere := func(p policy.Permission) bool { return l.lifetimes[p.Name].last == index }
		if !slices.ContainsFunc(version.Permissions, endsHere) {
			continue
		}

		base, _, err := l.baseline(version).Replacing(tenant.Policy).Bind(0, names)
		if err != nil {
			return nil, err
		}
		for _, p := range version.Permissions {
			if endsHere(p) {
				old := base.Permission(p.Name)
				c.addPredecessor(old, l.successors(old), successors)
			}
		}
	}
	return c, nil
}

// addPredecessor links a permission to those of its successors that may override its opt-outs.
// byName indexes c.successors.
func (c *OptOutCheck) addPredecessor(
	old *policy.Permission, successors []*policy.Permission, byName map[string]*successor,
) {
	var added *predecessor
	for _, next := range successors {
		if next.Name == old.Name && ignoresSignals(old, next) {
			c.ignoringSignals = append(c.ignoringSignals, next.Name)
		}
		if !mayOverrideOptOuts(old, next) {
			continue
		}

		if added == nil {
			added = &predecessor{permission: old}
			added.decider.Reset(old, rules.Question{})
			c.predecessors = append(c.predecessors, added)
		}
		s := byName[next.Name]
		if s == nil {
			s = &successor{permission: next}
			byName[next.Name] = s
			c.successors = append(c.successors, s)
		}
		s.predecessors = append(s.predecessors, added)
	}
}

// NeedsRecords reports whether the findings depend on the tenant's records. It is false for an
// ordinary change, such as a new purpose or title.
func (c *OptOutCheck) NeedsRecords() bool {
	return c.changesIDs || len(c.successors) > 0 || len(c.ignoringSignals) > 0
}

// Add examines a person's record.
func (c *OptOutCheck) Add(r rules.Record, now consent.Time) {
	c.records++
	if c.changesIDs && r.HasOptOut() {
		c.optedOut++
	}

	// OptedOutAt omits restrictions, and opt-outs that deny only an unclassified purpose.
	isRestricted := r.RestrictedAt() != 0
	for _, p := range c.predecessors {
		p.hasOptOut = p.decider.OptedOutAt(r, rules.Instant(now)) != 0
		p.mayBlock = p.hasOptOut || isRestricted || (p.permission.Unclassified && r.HasOptOut())
	}

	for _, s := range c.successors {
		if overridden := s.overriddenIn(r, now); overridden != nil {
			s.overrides = overridden
			c.overridden++
			return
		}
	}
}

// overriddenIn returns a predecessor that an opt-out denies although s is allowed, or nil.
func (s *successor) overriddenIn(r rules.Record, now consent.Time) *predecessor {
	if !slices.ContainsFunc(s.predecessors, func(p *predecessor) bool { return p.mayBlock }) {
		return nil
	}

	questions := Questions()
	withString := rules.Question{Signal: rules.Signal{Kind: rules.SignalGiven, At: now}}
	for _, q := range append(questions[:], withString) {
		after := decide(s.permission, r, q, now)
		if !after.Allowed {
			continue
		}

		hasConsent := after.Basis == consent.BasisConsent && q != withString
		for _, p := range s.predecessors {
			// A consent to the new name is the person's own choice.
			isChosen := hasConsent && p.permission.Name != s.permission.Name
			if p.mayBlock && !isChosen && p.denies(r, q, now, hasConsent) {
				return p
			}
		}
		if hasConsent {
			return nil // every other question gets the same answer
		}
	}
	return nil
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
		return p.hasOptOut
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

// maxListed limits the permissions that a finding names.
const maxListed = 3

// Findings says how the new policy would override opt-outs, in clauses that follow "the policy".
// The result is empty if the change is safe.
func (c *OptOutCheck) Findings() (findings []string) {
	if c.records == 0 {
		return nil // the tenant is still being set up
	}

	if c.overridden > 0 {
		var names []string
		for _, s := range c.successors {
			if s.overrides != nil {
				names = append(names, s.describe())
			}
		}
		findings = append(findings,
			fmt.Sprintf("would allow %s: %s", optedOutText(c.overridden), listText(names)))
	}

	if c.changesIDs {
		findings = append(findings, fmt.Sprintf("changes keep_case, so checks may miss the "+
			"records of %s, including %s", People{Number: c.records}, optedOutText(c.optedOut)))
	}

	// Signals arrive with the checks, so their senders can't be counted.
	if len(c.ignoringSignals) > 0 {
		findings = append(findings, "would ignore opt-outs through Global Privacy Control or a "+
			"consent string (the keys gpc and tcf): "+listText(c.ignoringSignals))
	}
	return findings
}

func (s *successor) describe() string {
	name, old := s.permission.Name, s.overrides.permission.Name
	if name == old {
		return name
	}
	return fmt.Sprintf("%s (after an opt-out of %s, which it may replace)", name, old)
}

func optedOutText(count int64) string {
	if count == 1 {
		return "1 person who has opted out"
	}
	return fmt.Sprintf("%d people who have opted out", count)
}

func listText(names []string) string {
	if more := len(names) - maxListed; more > 0 {
		return fmt.Sprintf("%s and %d more", strings.Join(names[:maxListed], ", "), more)
	}
	return strings.Join(names, ", ")
}
