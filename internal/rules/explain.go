package rules

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// Explanation is a decision and the steps that led to it.
type Explanation struct {
	Decision consent.Decision
	Steps    []Step // the evaluated rules in order, up to the deciding rule
	// Failed lists all failed conditions, including those after the deciding rule.
	Failed []FailedCondition
}

// Step is an evaluated rule of the decision table.
type Step struct {
	Row       string        // the rule's row number, or a word such as "undeliverable"
	Basis     consent.Basis // the basis it was evaluated for; none for the common rules
	Condition string
	// Matched reports whether the condition holds. If so, the rule's outcome applies to Basis, or
	// to all bases for BasisNone.
	Matched bool
	Allows  bool // the rule's outcome if it matches
	Reason  consent.Reason
	Facts   []string // the rule's inputs, each as "name = value"
	Source  string   // the legal source of the rule
}

// FailedCondition is an unmet condition that prevents a basis from allowing the permission.
type FailedCondition struct {
	Row     string
	Basis   consent.Basis // BasisNone if the condition applies to every basis
	Reason  consent.Reason
	Summary string // one-sentence description of the failure
	Detail  string // Summary, followed by the relevant values
	Remedy  Remedy
	Advice  string // human-readable remedy
	Source  string
}

// Explain evaluates the same rules as Decide and returns the same decision, with its steps. It also
// lists every failed condition. For a denial, these are the conditions of all bases. For an ALLOW,
// they are the conditions of the bases before the basis that allowed.
func Explain(p *policy.Permission, r Record, q Question, now consent.Time) Explanation {
	return ExplainWithin(p, r, q, Instant(now))
}

// ExplainWithin is like Explain, but accounts for clock uncertainty as DecideWithin does.
func ExplainWithin(p *policy.Permission, r Record, q Question, now Interval) Explanation {
	explanation := FailuresWithin(p, r, q, now)

	eval := newEvaluation(p, r, q, now)
	explanation.Steps = eval.steps()
	if dependsOnSignal(p, r, q, now) {
		signalStep := eval.step(ruleSignalGiven, consent.BasisConsent, explanation.Decision.Allowed)
		explanation.Steps = append(explanation.Steps, signalStep)
	}
	return explanation
}

// newEvaluation returns an evaluation initialized from r. Decide builds its own on the stack.
func newEvaluation(p *policy.Permission, r Record, q Question, now Interval) *evaluation {
	eval := &evaluation{
		permission: p,
		byPolicy:   candidateRules(p),
		record:     r,
		question:   &q,
		now:        now,
	}
	eval.read()
	return eval
}

// WithIgnored prepends a step that lists the request's signals that were ignored because the policy
// doesn't configure them. If signals is empty, it returns x unchanged.
func (x Explanation) WithIgnored(signals string) Explanation {
	if signals == "" {
		return x
	}

	// The decision table has no rule for ignored signals, so report them as an unmatched
	// ruleSignalObjected step.
	rule := &decisions.rules[ruleSignalObjected]
	x.Steps = slices.Insert(x.Steps, 0, Step{
		Row:       rule.number,
		Condition: rule.condition,
		Reason:    rule.reason,
		Facts:     []string{fact("ignored", quotedOrNone(signals))},
		Source:    rule.source,
	})
	return x
}

// FailuresWithin is like ExplainWithin, but omits the steps, which account for most of the cost.
func FailuresWithin(p *policy.Permission, r Record, q Question, now Interval) Explanation {
	explanation := Explanation{Decision: DecideWithin(p, r, q, now)}

	// If the request's consent string allows the permission, don't report the record's failed
	// conditions.
	allowedBySignal := explanation.Decision.Allowed && dependsOnSignal(p, r, q, now)
	if !allowedBySignal {
		explanation.Failed = newEvaluation(p, r, q, now).failures()
	}
	return explanation
}

// Deciding returns a minimal subset of events that yields the same decision, reason and summary as
// the full list. explain must return the explanation for a given subset.
//
// It works by removing events and reevaluating, so it needs no knowledge of the rules.
func Deciding[E any](events []E, explain func([]E) Explanation) []E {
	answer := explain(events).gist()
	deciding := events

	// Most events don't affect the decision, so try removing large chunks first.
	for chunk := len(events); chunk > 0; {
		before := len(deciding)
		for from := 0; from < len(deciding); {
			rest := slices.Concat(deciding[:from], deciding[min(from+chunk, len(deciding)):])
			if explain(rest).gist() == answer {
				deciding = rest
			} else {
				from += chunk
			}
		}

		// Removing one event can make another redundant, so repeat the single-event pass until it
		// removes nothing.
		if chunk > 1 || len(deciding) == before {
			chunk /= 2
		}
	}
	return deciding
}

// gist returns a comparison key made of the reason, the basis and the failure summary.
func (x Explanation) gist() string {
	sentence := ""
	for _, failed := range x.Failed {
		if failed.Reason == x.Decision.Reason && failed.Basis == x.Decision.Basis {
			sentence = failed.Summary
		}
	}
	return fmt.Sprint(x.Decision.Reason, " ", x.Decision.Basis, sentence)
}

// dependsOnSignal reports whether the record alone denies, so that only a consent in the request's
// privacy signal could allow. The signal must either give consent, or explain in Signal.Why why it
// doesn't. Signals that deny are handled by evaluation.steps instead.
func dependsOnSignal(p *policy.Permission, r Record, q Question, now Interval) bool {
	saysWhyNot := q.Signal.Kind == SignalNone && q.Signal.Why != ""
	if q.Signal.Kind != SignalGiven && !saysWhyNot {
		return false
	}

	q.Signal = Signal{}
	return !DecideWithin(p, r, q, now).Allowed
}

// steps returns a step for each rule up to the deciding rule. It follows decideByRecord, which
// records no steps because that would slow down every check.
func (eval *evaluation) steps() []Step {
	steps, common := eval.appendSteps(nil, consent.BasisNone)
	if common != ruleNone {
		return steps
	}
	if id := eval.question.Signal.denial(); id != ruleNone {
		return append(steps, eval.step(id, consent.BasisNone, true))
	}
	if len(eval.permission.Bases) == 0 {
		return append(steps, eval.step(ruleNoBasis, consent.BasisNone, true))
	}

	othersRuledOut := false
	for _, basis := range eval.permission.Bases {
		// existing_customer doesn't depend on consent, so a defective consent doesn't rule it out.
		if othersRuledOut && basis != consent.BasisExistingCustomer {
			continue
		}

		// List the rules that didn't match, unless eval.blockedBy, such as a suppression, already
		// denies this basis. Replace the last step with the result of evaluateBasis, which may
		// report a marketing opt-out instead of the first matching rule.
		if eval.blockedBy == ruleNone || basis == consent.BasisConsent {
			steps, _ = eval.appendSteps(steps, basis)
			steps = steps[:len(steps)-1]
		}
		deciding := eval.evaluateBasis(basis)
		if eval.allows(deciding) && eval.isUnclassifiedOptOut(basis) {
			steps = append(steps, eval.step(ruleUnclassified, basis, true))
			continue
		}
		steps = append(steps, eval.step(deciding, basis, true))

		if eval.allows(deciding) {
			break
		}
		othersRuledOut = othersRuledOut || eval.rulesOutOtherBases(deciding, basis)
	}
	return steps
}

// appendSteps appends a step for each rule of a basis up to the first match. It also returns the
// matching rule, or ruleNone.
func (eval *evaluation) appendSteps(steps []Step, basis consent.Basis) ([]Step, ruleID) {
	for id := range eval.shownRules(basis) {
		matched := eval.matches(id, basis)
		steps = append(steps, eval.step(id, basis, matched))
		if matched {
			return steps, id
		}
	}
	return steps, ruleNone
}

// shownRules returns the rules that an explanation lists for a basis, in order, even those that can
// never match under this policy.
func (eval *evaluation) shownRules(basis consent.Basis) iter.Seq[ruleID] {
	// Only ruleNoBasis applies to an unknown basis.
	rules := ruleSet(1 << ruleNoBasis)
	if basis <= consent.BasisPublicTask {
		rules = ruleSet(eval.table.byBasis[basis])
	}

	// Per-country rules in the policy replace the built-in channel rules.
	if eval.permission.MarketingLaw == nil {
		rules &^= 1 << ruleCountry
	} else {
		rules &^= 1<<ruleChannel | 1<<rulePhone
	}

	return func(yield func(ruleID) bool) {
		for id := range ruleCount {
			if rules.has(id) && !yield(id) {
				return
			}
		}
	}
}

func (eval *evaluation) step(id ruleID, basis consent.Basis, matched bool) Step {
	rule := &eval.table.rules[id]
	return Step{
		Row:       rule.number,
		Basis:     basis,
		Condition: rule.condition,
		Matched:   matched,
		Allows:    eval.allows(id),
		Reason:    rule.reason,
		Facts:     eval.ruleFacts(id, basis),
		Source:    eval.source(id, basis),
	}
}

// source returns a rule's legal citation. For marketing without consent, it prefers the law that
// the policy cites for the person's country.
func (eval *evaluation) source(id ruleID, basis consent.Basis) string {
	if isCustomersObjection(id, basis) {
		return eval.table.rules[ruleObjectedMarketing].source
	}

	// Cite the country's law if a non-consent basis allows, if the country requires consent, or if
	// the existing-customer conditions aren't met. Only direct marketing has such a citation.
	allowsWithoutConsent := eval.allows(id) && basis != consent.BasisConsent
	if id == ruleCountry || id == ruleNoCustomer || allowsWithoutConsent {
		if law := eval.marketingLine().Source; law != "" {
			return law
		}
	}
	return eval.table.rules[id].source
}

// failures lists every failed condition of the permission: first those that deny all legal bases,
// then those of each basis, even a basis that Decide would skip. It stops at a basis that allows,
// because nothing else must change.
func (eval *evaluation) failures() []FailedCondition {
	failed := eval.commonFailures()
	if len(eval.permission.Bases) == 0 {
		return append(failed, eval.failure(ruleNoBasis, consent.BasisNone))
	}

	failsAllBases := len(failed) > 0
	permanent := firstPermanent(failed)
	var ruledOutBy *FailedCondition // the first denial that ruled out other bases
	for _, basis := range eval.permission.Bases {
		deciding := eval.evaluateBasis(basis)

		// Stop at a basis that allows, unless a common rule or an earlier basis has ruled it out.
		allows := eval.allows(deciding) && !eval.isUnclassifiedOptOut(basis)
		if allows && !failsAllBases && ruledOutBy == nil {
			break
		}

		// If a stronger denial applies, fixing this basis wouldn't help, so report that denial's
		// remedy instead. The consent basis keeps its own remedies, because a new consent can
		// override every such denial except ruleSpecialAds.
		own := eval.basisFailures(basis)
		if basis != consent.BasisConsent || eval.matches(ruleSpecialAds, basis) {
			// existing_customer is never ruled out by another basis's denial (see decideByRecord).
			stronger := permanent
			if basis != consent.BasisExistingCustomer {
				stronger = cmp.Or(stronger, ruledOutBy)
			}
			replaceRemedies(own, cmp.Or(stronger, firstPermanent(own)))
		}
		failed = append(failed, own...)

		if eval.rulesOutOtherBases(deciding, basis) && ruledOutBy == nil {
			ruledOutBy = new(eval.failure(deciding, basis))
		}
	}
	return failed
}

// commonFailures lists the failed conditions that deny every basis.
func (eval *evaluation) commonFailures() []FailedCondition {
	var failed []FailedCondition
	for id := range eval.shownRules(consent.BasisNone) {
		if eval.matches(id, consent.BasisNone) {
			failed = append(failed, eval.failure(id, consent.BasisNone))
		}
	}
	if id := eval.question.Signal.denial(); id != ruleNone {
		failed = append(failed, eval.failure(id, consent.BasisNone))
	}
	return failed
}

// firstPermanent returns the first failed condition that the tenant can't change, or nil.
func firstPermanent(failed []FailedCondition) *FailedCondition {
	for i := range failed {
		if failed[i].Remedy == RemedyDontContact {
			return &failed[i]
		}
	}
	return nil
}

// replaceRemedies overwrites the remedy and advice of each failed condition with those of stronger.
// It does nothing if stronger is nil.
func replaceRemedies(failed []FailedCondition, stronger *FailedCondition) {
	if stronger == nil {
		return
	}
	for i := range failed {
		failed[i].Remedy, failed[i].Advice = stronger.Remedy, stronger.Advice
	}
}

// basisFailures lists every rule that denies basis, including those after the deciding rule.
func (eval *evaluation) basisFailures(basis consent.Basis) []FailedCondition {
	var failed []FailedCondition

	// eval.blockedBy is a denial, such as a suppression, that a later consent has overridden. It
	// still applies to every basis other than consent.
	if eval.blockedBy != ruleNone && basis != consent.BasisConsent {
		failed = append(failed, eval.failure(eval.blockedBy, basis))
	}

	ownRuleMatched := false
	for id := range eval.shownRules(basis) {
		// ruleNoBasis is a catch-all, so report it only if no basis-specific rule matched.
		if (id == ruleNoBasis && ownRuleMatched) || !eval.matches(id, basis) {
			continue
		}
		ownRuleMatched = ownRuleMatched || ownRules.has(id)

		if !eval.repeatsOptOut(id, basis) && !eval.allows(id) {
			failed = append(failed, eval.failure(id, basis))
		}

		// If the country's law rules the basis out, meeting its conditions would change nothing.
		if id == ruleCountry {
			break
		}
	}

	// If the permission leaves direct_marketing unset, marketing opt-outs deny only some bases, so
	// they are reported here rather than by commonFailures.
	if id := eval.marketingRule(basis); id != ruleNone {
		failed = append(failed, eval.failure(id, basis))
	}
	if eval.isUnclassifiedOptOut(basis) {
		failed = append(failed, eval.failure(ruleUnclassified, basis))
	}
	return failed
}

// repeatsOptOut reports whether listing the rule would report a withdrawal or refusal twice,
// because ruleWithdrawn or ruleRefused already covers it.
func (eval *evaluation) repeatsOptOut(id ruleID, basis consent.Basis) bool {
	switch id {
	case ruleStateWithdrawn:
		return eval.denialApplies(MarkWithdrawn, basis)
	case ruleStateRefused:
		return eval.denialApplies(MarkRefused, basis)
	default:
		return false
	}
}

// failure describes a rule that denies a basis.
func (eval *evaluation) failure(id ruleID, basis consent.Basis) FailedCondition {
	remedy, advice := eval.remedy(id, basis)

	worded := id // the rule that supplies the message
	if isCustomersObjection(id, basis) {
		worded = ruleObjectedMarketing
	}
	summary := eval.table.rules[worded].denial

	// Mention the address only for outbound channels. Web and app channels have none.
	if worded == ruleObjectedMarketing && eval.permission.Kind.IsOutbound() {
		summary += " at this address"
	}
	if describe := eval.table.rules[worded].describe; describe != nil {
		summary = describe(eval, summary)
	}
	if eval.isDeniedByUnnamedSignal(id) {
		summary += ", through a recorded Global Privacy Control or \"do not sell\" signal"
	}

	// Append the rule's inputs, except for ruleNoCustomer, whose summary already lists what is
	// missing.
	detail := summary
	if facts := eval.ruleFacts(id, basis); len(facts) > 0 && id != ruleNoCustomer {
		detail += " (" + strings.Join(facts, ", ") + ")"
	}

	return FailedCondition{
		Row:     eval.table.rules[id].number,
		Basis:   basis,
		Reason:  eval.table.reasons[id],
		Summary: summary,
		Detail:  detail,
		Remedy:  remedy,
		Advice:  advice,
		Source:  eval.source(id, basis),
	}
}

// isCustomersObjection reports whether an opt-out is described as an objection to advertising. Anna
// unsubscribes from the newsletter. For the consent basis, that is a withdrawal (Art. 7(3) GDPR).
// The existing_customer basis has no consent to withdraw, so there it is an objection (Art. 21(2)).
func isCustomersObjection(id ruleID, basis consent.Basis) bool {
	isOptOut := id == ruleWithdrawn || id == ruleRefused || id == ruleObjected
	return isOptOut && basis == consent.BasisExistingCustomer
}

// countryDenial returns the message for ruleCountry, which names the country that requires consent.
func (eval *evaluation) countryDenial() string {
	// The denial may be due to a stricter country recorded under another of the person's ids. Find
	// that country by matching the legal source.
	line := eval.marketingLine()
	country := eval.record.Country()
	eval.record.eachCountry(event.MaxTime, func(other [2]byte) {
		if eval.permission.MarketingLaw[other].Source == line.Source {
			country = other
		}
	})

	// ParsePolicy requires every per-country rule to cite a legal source, so an empty Source means
	// that no rule applies. A person without a country may still get the default country's rule.
	text := "marketing by " + eval.permission.Kind.String() + " needs consent"
	hasCountry := country != [2]byte{}
	hasLine := line.Source != ""
	switch {
	case hasCountry && hasLine:
		return text + " in " + countryText(country)
	case hasCountry:
		return text + " in " + countryText(country) + ", because the policy has no rule for this " +
			"channel there"
	case hasLine:
		return text + ", and no country is recorded"
	default:
		return text + ", because no country is recorded"
	}
}

// missingCustomerConditions describes the unmet conditions of Sec. 7(3) UWG.
func (eval *evaluation) missingCustomerConditions() []string {
	var missing []string
	for _, c := range [...]struct {
		met  bool
		name string
	}{
		{reachesCustomers(eval.permission), "the channel isn't email"},
		{eval.record.Relationship() == event.RelationshipCustomer, "not a customer"},
		{eval.record.addressFromSale(), "address not from a sale"},
		{eval.question.SimilarGoods, "no similar goods"},
		{eval.record.optOutNoticeGiven(), "no opt-out notice at collection"},
		{!eval.facts.isSaleErased(), "no sale since the erasure"},
		{eval.hasRecentSale(), "no sale within " + durationText(eval.permission.CustomerFor)},
	} {
		if !c.met {
			missing = append(missing, c.name)
		}
	}
	return missing
}
