package people

import (
	"cmp"
	"slices"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/protoevent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// PastDecision is a point-in-time decision, reevaluated with current data: it includes events that
// were recorded late, and excludes retracted events. It holds every fact that a document states.
type PastDecision struct {
	Permission string
	// Allowed is the decision by the recorded times. It includes uses that were allowed only for
	// business recipients or similar goods.
	Allowed bool
	Reason  consent.Reason
	source  string // the rule's legal source (docs/decisions.md); "" if unknown

	isAgeUnclear    bool // denied by a stated age, but the exact birth date could change that
	isUnordered     bool // the decision depends on the order of events without an exact time
	guardianRefused bool // see history.hasGuardianRefusal

	from   useCase // the case that was decided
	owned  span    // see replayer.owned
	use    span    // the times that the use may have had
	blocks history // the blocking events that applied, or may have; see history.optOutsFirst
	// consent is the deciding consent, or the one that an opt-out ended. confirmation belongs to
	// it.
	consent, confirmation *entry
	// unordered holds the consents and lifts that may be on either side of the use or of a block.
	unordered history
	// later is the consent or confirmation that the use lacked, if it came afterwards.
	later       *entry
	hasOtherIDs bool // the person may have consented under another id

	// lastSale may be the date of the event that set address_from_sale, if no date was stated.
	lastSale *event.Date
	// next is the earliest time at which the decision may change without new events, or 0 for
	// never.
	next consent.Time
}

// IsUnclear reports whether the recorded events leave open whether the use was allowed.
func (v *PastDecision) IsUnclear() bool { return v.isAgeUnclear || v.isUnordered }

// widest holds the most permissive check parameters: the recipient is a business, and the
// advertised goods are similar to those they bought.
var widest = rules.Question{SubjectType: consent.Business, SimilarGoods: true}

// useCase is a permission at a time, with the events to decide it from. The methods take it by
// value, so that they can try other events and times.
type useCase struct {
	permission *policy.Permission
	names      *event.Names
	question   rules.Question
	at         consent.Time
	events     history
	uses       history // the earlier uses that affect the permission
}

func (c useCase) record() rules.Record {
	return append(c.events.inHindsight(c.at).withoutRepeats(), c.uses...).fold(c.names)
}

func (c useCase) explain(record rules.Record) rules.Explanation {
	return rules.FailuresWithin(c.permission, record, c.question, rules.Instant(c.at))
}

func (c useCase) isAllowed() bool {
	return rules.Decide(c.permission, c.record(), c.question, c.at).Allowed
}

// judge returns the decision on a use within the given span. served is the server's answer, or nil.
func (c useCase) judge(use span, served *consentv1.Answer) *PastDecision {
	record := c.record()
	explanation := c.explain(record)
	v := &PastDecision{
		Permission: c.permission.Name,
		Allowed:    explanation.Decision.Allowed,
		Reason:     explanation.Decision.Reason,
		source:     sourceOf(explanation),
		from:       c,
		use:        use,
		lastSale:   record.Expand(c.names).Attributes.LastSale,
		next:       explanation.Decision.NextChange,
	}

	// The server also matches replays and uses across ids, so its answer may differ.
	reason := consent.Reason(served.GetReason())
	isOverruled := served != nil && reason != v.Reason
	if isOverruled {
		v.Allowed, v.Reason, v.source = isAllowed(served), reason, rules.ReasonSource(reason)
	}

	if !v.Allowed {
		v.blocks = c.blocks().optOutsFirst()
		v.guardianRefused = c.events.inHindsight(c.at).hasGuardianRefusal(v.Permission)
	}
	c.addConsent(v, record)
	if !isOverruled {
		c.addAge(v, explanation)
	}
	if !isOverruled && use != (span{}) {
		c.addReadings(v)
	}
	if v.isUnordered {
		v.unordered = c.events.filter(v.isInDoubt)
	}
	if !v.Allowed && !v.IsUnclear() {
		c.addLater(v)
	}
	return v
}

// isInDoubt reports whether e may allow the use, and its order is unknown.
func (v *PastDecision) isInDoubt(e *entry) bool {
	overlaps := func(other span) bool { return e.span.first < other.last && other.first < e.span.last }
	overlapsBlock := func(block *entry) bool { return overlaps(block.span) }
	return e.MayAllow() && e.Covers(v.Permission) &&
		(overlaps(v.use) || v.blocks.first(overlapsBlock) != nil)
}

// sourceOf returns the legal source of a decision. Several legal bases may fail for the same reason
// under different laws, so it prefers the deciding basis.
func sourceOf(explanation rules.Explanation) string {
	decision := explanation.Decision
	for _, failed := range explanation.Failed {
		if failed.Reason == decision.Reason && failed.Basis == decision.Basis {
			return failed.Source
		}
	}
	return rules.ReasonSource(decision.Reason)
}

// leadingSource returns the legal source of the first blocking event that a document names.
func (c useCase) leadingSource(block *entry) string {
	// The rules for these events cite a bounce, and case law on invalid consents.
	if block.Kind == event.Undeliverable || invalidatesAll(block.recorded.GetEvent()) {
		return ""
	}

	rest, _ := c.splitBlocking()
	if failed := c.deniesAlone(block, rest); failed != nil {
		return failed.Source
	}
	return ""
}

// addConsent finds the consent behind a decision, and its confirmation. A resent consent must not
// pass for a new one, so the record or the first opt-out limits the search.
func (c useCase) addConsent(v *PastDecision, record rules.Record) {
	until := c.at
	if since := record.Consent(c.permission).Since; isConsentReason(v.Reason) && since != 0 {
		until = since
	} else if len(v.blocks) > 0 && v.blocks[0].IsOptOut() {
		until = v.blocks[0].OccurredAt
	}

	isConsent := func(e *entry) bool { return e.isConsentTo(v.Permission) }
	known := c.events.until(c.at)
	given := cmp.Or(known.until(until).last(isConsent), known.first(isConsent))

	v.consent = given
	v.confirmation = known.first(func(e *entry) bool {
		return given != nil && e.confirms(v.Permission) && e.OccurredAt >= given.OccurredAt
	})
}

// isConsentReason reports whether the deciding event for reason is a consent.
func isConsentReason(reason consent.Reason) bool {
	return slices.Equal(rules.ReasonEvents(reason), []event.Kind{event.Granted})
}

func isAgeReason(reason consent.Reason) bool {
	return reason == consent.ReasonMinorProtected || reason == consent.ReasonMinorNoGuardian
}

// addAge reports age as the reason if the permission would have been allowed for an adult. A check
// instead reports why the first legal basis failed.
func (c useCase) addAge(v *PastDecision, explanation rules.Explanation) {
	i := slices.IndexFunc(explanation.Failed, func(failed rules.FailedCondition) bool {
		return isAgeReason(failed.Reason)
	})
	if v.Allowed || i < 0 {
		return
	}

	// Moving a birth date back by this many years makes anyone an adult.
	const adult = 19
	if !isAgeReason(v.Reason) && c.older(adult, false).isAllowed() {
		v.Reason, v.source = consent.ReasonMinorProtected, explanation.Failed[i].Source
	}

	// A birth date derived from a stated age can be up to a year too late.
	v.isAgeUnclear = isAgeReason(v.Reason) && c.older(1, true).isAllowed()

	// The next change doesn't account for the birth dates tried above, so prevent any reuse.
	v.next = c.at
}

// older returns c with each birth date moved back by the given number of years, less one day. For
// years == 1, this gives the earliest birth date consistent with a stated age. If onlyStated is
// set, only dates derived from a stated age are moved.
func (c useCase) older(years int, onlyStated bool) useCase {
	c.events = slices.Clone(c.events)
	for i, e := range c.events {
		born := e.Attributes.BirthDate
		hasDate := born != nil && born.Year != 0
		isKept := onlyStated && e.Evidence.Source != statedAge
		if !hasDate || isKept {
			continue
		}

		year := int(born.Year) - years
		day := time.Date(year, time.Month(born.Month), int(born.Day)+1, 0, 0, 0, 0, time.UTC)
		older := *e
		older.Attributes.BirthDate = protoevent.Date(new(day.Format(time.DateOnly)))
		c.events[i] = &older
	}
	return c
}

// addReadings adds what may be true if events have no exact time: see readings.go.
func (c useCase) addReadings(v *PastDecision) {
	for other := range c.readings(v.use, useCase.strictest) {
		if !other.isAllowed() {
			v.isUnordered = v.isUnordered || v.Allowed
			v.blocks = v.blocks.union(other.blocks()).optOutsFirst()
		}
	}
	if v.Allowed {
		return
	}

	for other := range c.readings(v.use, useCase.mildest) {
		record := other.record()
		explanation := other.explain(record)
		mildest := PastDecision{Permission: v.Permission, Reason: explanation.Decision.Reason}
		if !isConsentReason(mildest.Reason) && !explanation.Decision.Allowed {
			continue
		}

		// "No consent is recorded" may be false, so name what the consent lacks in any case.
		other.addConsent(&mildest, record)
		v.consent, v.confirmation = mildest.consent, mildest.confirmation
		if explanation.Decision.Allowed {
			v.isUnordered = true
			return
		}
		v.Reason, v.source = mildest.Reason, sourceOf(explanation)
	}
}

// addLater finds the consent or confirmation that a use lacked, if it certainly came afterwards.
func (c useCase) addLater(v *PastDecision) {
	var isLacked func(*entry) bool
	switch {
	case v.consent == nil:
		isLacked = func(e *entry) bool { return e.isConsentTo(v.Permission) }
	case v.Reason == consent.ReasonUnconfirmed && v.confirmation == nil:
		isLacked = func(e *entry) bool {
			return e.confirms(v.Permission) && e.span.last >= v.consent.span.first
		}
	default:
		return
	}

	if first := c.events.first(isLacked); first != nil && first.span.first > max(v.use.last, c.at) {
		v.later = first
	}
}
