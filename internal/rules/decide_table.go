package rules

import (
	"math/bits"
	"unsafe"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/version"
)

// This file defines the types of the decision table and implements rule matching. The rules are in
// decide_rules.go and decide_rules_bases.go.

// rule is a row of the decision table: a condition, its outcome, and the messages that explain
// them.
type rule struct {
	reason consent.Reason
	number string // the row number that the API reports
	// bases is the set of bases for which the rule is evaluated. It is empty for signal rules.
	bases basisSet
	// ends is set if a denial by this rule excludes all remaining bases except existing_customer.
	ends bool

	// The next four fields are the rule's conditions, all of which must be met. An unset field is
	// always met. Only the last one is evaluated for each decision; the results of the other three
	// are precomputed.
	states uint8  // bitmask of the matching consent states
	needs  traits // the traits that the record must have
	policy func(p *policy.Permission, b consent.Basis) bool
	holds  func(e *evaluation, b consent.Basis) bool

	// condition explains the rule to data protection officers.
	condition string
	source    string // the statute or court ruling
	denial    string // a sentence that explains the denial
	remedy    Remedy
	advice    string // human-readable remedy
	// describe appends case-specific details to the denial message.
	describe func(e *evaluation, denial string) string
	// advise computes a case-specific remedy and advice text. They override the static fields,
	// unless the remedy is RemedyNone.
	advise func(e *evaluation, b consent.Basis) (Remedy, string)
	// isOptOut is set if the person must not be asked for consent while the rule matches.
	isOptOut bool
	// fault returns the policy validation error for a basis that this rule makes unusable (see
	// table.Faults). It returns "" if the basis can still allow some people.
	fault func(p *policy.Permission, b consent.Basis) string
	// facts returns the values that the condition reads, each as "name = value".
	facts func(e *evaluation, b consent.Basis) []string
}

// basisSet is a bitmask indexed by Basis.
type basisSet uint16

const (
	// forAll marks the common rules. They are evaluated once, before the first basis.
	forAll basisSet = 1 << consent.BasisNone

	onConsent       basisSet = 1 << consent.BasisConsent
	onCustomer      basisSet = 1 << consent.BasisExistingCustomer
	onInterest      basisSet = 1 << consent.BasisLegitimateInterest
	onPresumed      basisSet = 1 << consent.BasisPresumedConsent
	onContract      basisSet = 1 << consent.BasisContract
	onStatute       basisSet = 1 << consent.BasisLegalObligation
	onVitalInterest basisSet = 1 << consent.BasisVitalInterest
	onPublicTask    basisSet = 1 << consent.BasisPublicTask

	anyBasis = 1<<(consent.BasisPublicTask+1) - 1 - forAll
	// A person can't opt out of contracts, legal obligations or vital interests.
	openToDenials = anyBasis &^ (onContract | onStatute | onVitalInterest)
)

// traits is a bitmask of uncommon record properties. Decide skips rules that need a trait the
// record lacks, so false positives are harmless but false negatives are not.
type traits uint8

const (
	withDenial traits = 1 << iota // may have a blocking event, such as an opt-out
	withStop                      // a blocking event that may deny every basis
	withAge                       // a birth date, or a guardian's refusal
	withTerms                     // a consent may have a start or an end date
	lacksProof                    // the consent isn't proven
	allTraits  = 1<<iota - 1
)

// traits returns the properties of a record that determine which rules can match it. The arguments
// are the results of decidingFacts.
func (s *factSet) traits(r Record, facts []uint64, last uint64) (has traits) {
	// Blocking events sort at either end of the facts (see firstLateDenial), so check both ends.
	if len(facts) > 0 && (facts[0] < factKey(factRequested, 0) || last >= firstLateDenial) {
		has = withDenial
	}
	if s[factErased]|s[factSuppressed]|s[factRestricted]|s[MarkObjectedMarketing]|
		s[MarkObjectedProfiling]|s[MarkUndeliverable] != 0 {
		has |= withStop
	}

	// Facts are sorted by kind, and a consent's start and end dates come before factAttributes. So
	// the first fact is enough to tell whether the record may have such dates.
	if len(facts) > 0 && facts[0] < factKey(factAttributes, 0) {
		has |= withTerms
	}

	// Check for a birth date or a guardian's refusal, whose time readSubject stores in
	// s[factSubject].
	mayBeChild := last >= factKey(factSubject, birthCleared) && r.isMinorOfUnknownAge()
	if s[factAttributes]>>dateShift|s[factSubject] != 0 || mayBeChild {
		has |= withAge
	}
	return has
}

// ruleSet is a bitmask indexed by ruleID. It holds up to 63 rules.
type ruleSet uint64

// Compile-time check that all rules fit in a ruleSet.
const _ ruleSet = 1 << (ruleCount - 1)

// ownRules is the set of rules that are specific to a legal basis: all rules after rulePhone in the
// table. The others cover opt-outs and laws that exclude several bases.
const ownRules = ^ruleSet(1<<(rulePhone+1) - 1)

func (s ruleSet) has(id ruleID) bool { return s>>id&1 != 0 }

// table is the decision table, with indexes for speed.
//
// An evaluation accesses the table through a pointer instead of the decisions variable. Conditions
// evaluate other rules, so using the variable would create an initialization cycle.
type table struct {
	rules [ruleCount]rule

	// holds and reasons are copied from rules for cache locality. holds has 64 entries to eliminate
	// a bounds check.
	holds   [64]func(e *evaluation, b consent.Basis) bool
	reasons [ruleCount]consent.Reason

	byBasis policy.Candidates
	// byRecord holds the rules that can match a record, indexed by consent state and traits. The
	// last state index is used for unknown states.
	byRecord [StateInvalidated + 2][allTraits + 1]ruleSet

	// These sets contain the ALLOW rules, the rules with rule.ends set, and the rules with
	// rule.isOptOut set, respectively.
	allowing, ending, optOuts ruleSet
	// asking is the set of DENY rules whose remedy is to ask for consent, or to use another
	// channel.
	asking ruleSet
}

// newTable joins the two parts of the table, and indexes their rules.
func newTable(general, own [ruleCount]rule) *table {
	t := &table{rules: general}
	for id := ruleNone + 1; id < ruleCount; id++ {
		if ownRules.has(id) {
			t.rules[id] = own[id]
		}
		t.index(id)
	}
	return t
}

// index adds a rule to the indexes of the table.
func (t *table) index(id ruleID) {
	rule := &t.rules[id]
	bit := ruleSet(1) << id
	t.holds[id] = rule.holds
	t.reasons[id] = rule.reason

	for basis := range t.byBasis {
		if rule.bases>>basis&1 != 0 {
			t.byBasis[basis] |= uint64(bit)
		}
	}

	for state := range t.byRecord {
		acceptsState := rule.states == 0 || rule.states>>state&1 != 0
		for has := range t.byRecord[state] {
			missingTraits := rule.needs &^ traits(has)
			if acceptsState && missingTraits == 0 {
				t.byRecord[state][has] |= bit
			}
		}
	}

	if rule.reason.Allows() {
		t.allowing |= bit
	}
	if rule.ends {
		t.ending |= bit
	}
	if rule.isOptOut {
		t.optOuts |= bit
	}
	if rule.remedy == RemedyUseAnotherChannel {
		t.asking |= bit
	}
}

// ParsePolicy parses a YAML policy document (see docs/policy.md). It rejects unknown keys,
// duplicate keys and contradictory settings, and returns a *policy.Error with the line and a fix
// for each error. The policy has no version or NameIDs until Bind is called.
func ParsePolicy(document []byte) (*policy.Policy, error) {
	return ParsePolicyBy(document, version.NewestRules)
}

// ParsePolicyBy is like ParsePolicy, but uses the given rules version, and rejects keys that were
// added later.
func ParsePolicyBy(document []byte, rules version.Rules) (*policy.Policy, error) {
	return policy.Parse(document, rules, decisions)
}

// Candidates returns the rules that can match under p's settings. It implements policy.Table.
func (t *table) Candidates(p *policy.Permission) (all policy.Candidates) {
	for basis, rules := range t.byBasis {
		all[basis] = uint64(t.filterByPolicy(p, ruleSet(rules), consent.Basis(basis)))
	}
	return all
}

// candidateRules returns the prepared rules, or all rules if p isn't prepared.
func candidateRules(p *policy.Permission) *policy.Candidates {
	if rules := p.Candidates(); rules != nil {
		return rules
	}
	return &decisions.byBasis
}

// filterByPolicy returns the subset of rules that can match the given basis under the policy.
func (t *table) filterByPolicy(p *policy.Permission, rules ruleSet, basis consent.Basis) ruleSet {
	// Iterate over the set bits, lowest first.
	for left := rules; left != 0; left &= left - 1 {
		id := ruleID(bits.TrailingZeros64(uint64(left)))
		if applies := t.rules[id].policy; applies != nil && !applies(p, basis) {
			rules &^= 1 << id
		}
	}
	return rules
}

// Faults returns the reasons why basis can never allow p. It implements policy.Table.
func (t *table) Faults(p *policy.Permission, basis consent.Basis) []string {
	canMatch := t.filterByPolicy(p, ruleSet(t.byBasis[basis]), basis)

	var faults []string
	for id := range ruleCount {
		rule := &t.rules[id]
		if !ruleSet(t.byBasis[basis]).has(id) || rule.fault == nil {
			continue
		}

		// Report only DENY rules that can match under this policy, and ALLOW rules that never can.
		if canMatch.has(id) == rule.reason.Allows() {
			continue
		}
		if text := rule.fault(p, basis); text != "" {
			faults = append(faults, text)
		}
	}
	return faults
}

// firstMatch returns the first matching rule for basis, or ruleNone. It avoids a call if there are
// no candidates, which is typical for the common rules.
func (eval *evaluation) firstMatch(basis consent.Basis) ruleID {
	if rules := ruleSet(eval.byPolicy[basis]) & eval.byRecord; rules != 0 {
		return eval.firstMatchAmong(rules, basis)
	}
	return ruleNone
}

// firstMatchAmong returns the first of rules that matches for basis, or ruleNone. rules must be a
// subset of both byPolicy and byRecord.
func (eval *evaluation) firstMatchAmong(rules ruleSet, basis consent.Basis) ruleID {
	// The conditions are indirect calls, so eval would otherwise escape to the heap.
	onStack := noescape(eval)
	conditions := &eval.table.holds

	if isUnprepared := eval.byPolicy == &eval.table.byBasis; isUnprepared {
		rules = eval.table.filterByPolicy(onStack.permission, rules, basis)
	}

	// Iterate over the set bits, lowest first. The modulo eliminates a bounds check.
	for ; rules != 0; rules &= rules - 1 {
		id := bits.TrailingZeros64(uint64(rules)) % 64
		if holds := conditions[id]; holds == nil || holds(onStack, basis) {
			return ruleID(id)
		}
	}
	return ruleNone
}

// classify sets eval.byRecord to the rules that can match the record's consent state and traits.
func (eval *evaluation) classify() {
	has := eval.traits
	if !eval.consent.Proven {
		has |= lacksProof
	}
	eval.byRecord = eval.table.byRecord[min(eval.consent.State, StateInvalidated+1)][has&allTraits]
}

// matches reports whether a rule's condition holds, whether or not an earlier rule has decided.
func (eval *evaluation) matches(id ruleID, basis consent.Basis) bool {
	rule := &eval.table.rules[id]
	return eval.byRecord.has(id) &&
		(rule.policy == nil || rule.policy(eval.permission, basis)) &&
		(rule.holds == nil || rule.holds(eval, basis))
}

// noescape hides its argument from escape analysis, so that the evaluation stays on the stack. Rule
// conditions must not retain the pointer.
//
// It must not be inlined. The caller would then hold the address as a number, which the runtime
// doesn't update when it moves the stack. Later conditions would use the old stack's memory.
// For the same reason, it must call nothing, not even the checks that -race adds.
//
//go:noinline
//go:nocheckptr
//go:norace
func noescape(eval *evaluation) *evaluation {
	address := uintptr(unsafe.Pointer(eval))
	return *(**evaluation)(unsafe.Pointer(&address))
}
