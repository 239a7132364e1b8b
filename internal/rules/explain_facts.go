package rules

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// ruleFacts returns a rule's inputs as "name = value" strings. The names match the policy keys,
// attributes and request fields.
func (eval *evaluation) ruleFacts(id ruleID, basis consent.Basis) []string {
	if facts := eval.table.rules[id].facts; facts != nil {
		return facts(eval, basis)
	}
	return nil
}

// signalFacts describes the request's privacy signal as "name = value" strings. If mayAllow is set
// and the signal carries a consent, it adds the latest recorded opt-out, and any other reason why
// that consent is denied.
func (eval *evaluation) signalFacts(mayAllow bool) []string {
	list := facts("signal", quotedOrNone(eval.question.Signal.Why))
	if eval.question.Signal.Kind == SignalObjected && eval.permission.GPCByDefault {
		list = append(list, fact("gpc", "not set, which means objection for profiling"))
	}

	// A consent string that gives no consent still appears in the explanation (see
	// dependsOnSignal), but needs no facts from the record.
	if !mayAllow || eval.question.Signal.Kind != SignalGiven {
		return list
	}

	list = append(list, facts("string_changed_at", eval.question.Signal.At,
		"last_no", eval.lastDenial(), "now", eval.nowText())...)

	// Report the rule that denies the signal's consent, if any. ruleNone isn't a denial: the signal
	// was ignored because of an opt-out (reported as last_no), or because the permission doesn't
	// list consent. Evaluate a copy, because signalRule overwrites eval.consent.
	withSignal := *eval
	if id := withSignal.signalRule(); id != ruleNone && id != ruleConsent {
		list = append(list, fact("denied_by", eval.table.reasons[id]))
	}
	return list
}

// denialFacts returns the inputs of an opt-out rule as "name = value" strings. The variadic
// arguments are alternating names and times, which are listed first.
func (eval *evaluation) denialFacts(kind MarkKind, basis consent.Basis, marks ...any) []string {
	list := facts(marks...)

	// Opting out of one kind of advertising also blocks other kinds to the same address, but only
	// on legal bases other than consent (see denialApplies). Show it only for those bases.
	if len(eval.permission.SameAddress) > 0 && policy.Advertises(basis) {
		list = append(list, fact("refused_the_address", eval.refusesAddress(kind)))
	}

	// Also show what could override the opt-out: a later consent or, for legitimate interest and
	// public task, compelling grounds under Art. 21(1) GDPR (see applies).
	switch basis {
	case consent.BasisConsent:
		return append(list, eval.laterConsentFacts()...)
	case consent.BasisLegitimateInterest, consent.BasisPublicTask:
		return append(list, facts(
			"overriding_grounds", quotedOrNone(eval.permission.OverridingGround),
			"grounds_recorded_at", eval.facts.mark(MarkGrounds))...)
	default:
		return list
	}
}

func (eval *evaluation) stateFacts() []string {
	return facts("state", stateText(eval.consent.State), "since", eval.consent.Since)
}

func (eval *evaluation) customerFacts() []string {
	// Show the sale date only if the policy sets a maximum age for sales.
	var sale []string
	if eval.permission.CustomerFor != 0 {
		last := "unknown"
		if at := eval.lastSale(); at != 0 {
			last = at.Std().Format(time.DateOnly)
		}
		sale = facts("last_sale", last, "customer_for", durationText(eval.permission.CustomerFor),
			"now", eval.nowText())
	}

	return append(sale, facts("kind", eval.permission.Kind,
		"relationship", relationshipText(eval.record.Relationship()),
		"address_from_sale", eval.record.addressFromSale(),
		"similar_goods", eval.question.SimilarGoods,
		"opt_out_notice_given", eval.record.optOutNoticeGiven())...)
}

func (eval *evaluation) contractFacts() []string {
	return facts("contract_active", eval.record.ContractActive(),
		"necessary_for_contract", eval.permission.NecessaryForContract)
}

// laterConsentFacts returns the facts that decide whether a consent overrides an opt-out.
func (eval *evaluation) laterConsentFacts() []string {
	return facts("state", stateText(eval.consent.State), "since", eval.consent.Since,
		"proven", eval.consent.Proven, "confirmed_at", eval.consent.ConfirmedAt)
}

func (eval *evaluation) businessFacts() []string {
	return facts("kind", eval.permission.Kind, "business", eval.record.business(),
		"asked_as_business", eval.question.SubjectType == consent.Business)
}

func (eval *evaluation) marketingText() string {
	if eval.permission.MayBeMarketing || eval.permission.Unclassified {
		return "not set"
	}
	return strconv.FormatBool(eval.permission.DirectMarketing)
}

func (eval *evaluation) birthText() string {
	born := eval.record.BirthDate()
	if born == (event.Date{}) {
		return "unknown"
	}
	return fmt.Sprintf("%04d-%02d-%02d", born.Year, born.Month, born.Day)
}

// nowText returns the time, or both ends of the interval if clocks disagree.
func (eval *evaluation) nowText() string {
	if eval.now.Earliest == eval.now.Latest {
		return eval.now.Latest.String()
	}
	return eval.now.Earliest.String() + " to " + eval.now.Latest.String()
}

// facts formats alternating names and values as "name = value" strings.
func facts(pairs ...any) []string {
	list := make([]string, 0, len(pairs)/2+4) // spare capacity for callers to append to
	for i := 0; i < len(pairs); i += 2 {
		list = append(list, fact(fmt.Sprint(pairs[i]), pairs[i+1]))
	}
	return list
}

// fact returns "name = value". The common types are formatted without fmt, which is slow.
func fact(name string, value any) string {
	switch v := value.(type) {
	case string:
		return name + " = " + v
	case bool:
		return name + " = " + strconv.FormatBool(v)
	case fmt.Stringer:
		return name + " = " + v.String()
	default:
		return fmt.Sprintf("%s = %v", name, value)
	}
}

var stateTexts = [...]string{"unknown", "requested", "given", "refused", "withdrawn", "invalidated"}

func stateText(s State) string { return nameOf(stateTexts[:], int(s)) }

func relationshipText(r event.Relationship) string {
	return nameOf(event.RelationshipNames[:], int(r))
}

// nameOf returns the name of an enum value, or names[0] if the value is unknown.
func nameOf(names []string, value int) string {
	if value < len(names) {
		return names[value]
	}
	return names[0]
}

// setText formats a bitmask as a comma-separated list of names. If no bit is set, it returns its
// last argument.
func setText(names []string, set uint16, empty string) string {
	var found []string
	for bit, name := range names {
		if set>>bit&1 != 0 {
			found = append(found, name)
		}
	}
	return cmp.Or(strings.Join(found, ", "), empty)
}

// countryText returns the countries that apply to the person at the given time.
func (eval *evaluation) countryText(at consent.Time) string {
	var names []string
	eval.record.eachAgeCountry(at, func(country [2]byte) {
		names = append(names, countryText(country))
	})
	return strings.Join(names, ", ")
}

func countryText(code [2]byte) string {
	if code == [2]byte{} {
		return "unknown"
	}
	return string(code[:])
}

// durationText formats millis as a duration, or "none" if it is zero. Multiples of 24 hours are
// formatted as days, as in policies.
func durationText(millis int64) string {
	switch {
	case millis == 0:
		return "none"
	case millis%policy.Day == 0:
		return strconv.FormatInt(millis/policy.Day, 10) + " days"
	default:
		return (time.Duration(millis) * time.Millisecond).String()
	}
}

func quotedOrNone(s string) string {
	if s == "" {
		return "none"
	}
	return strconv.Quote(s)
}
