package rules

import (
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// Deletion says which of the data under an id another system must delete.
type Deletion struct {
	// UpTo is the time of the newest data to delete. Zero means nothing, and event.MaxTime
	// everything.
	UpTo consent.Time
	// Reason is the restriction, basis or opt-out that decided, or else the state of the first
	// basis.
	Reason consent.Reason
}

// DeletionDecider decides which data to delete, by the table in docs/deleting-profiles.md.
//
// A denial can be undone, and a deletion can't. So where a check denies in doubt, a DeletionDecider
// keeps the data.
type DeletionDecider struct {
	permission    policy.Permission
	tenant        *policy.Tenant
	deleteExpired bool
	now           Interval
}

// NewDeletionDecider returns a decider for the data that is stored for a permission. With
// deleteExpired, an expired consent deletes everything too.
func NewDeletionDecider(
	t *policy.Tenant, p *policy.Permission, deleteExpired bool, now Interval,
) *DeletionDecider {
	// A consent counts as expired only once it has expired on every clock.
	d := &DeletionDecider{
		permission: *p, tenant: t, deleteExpired: deleteExpired, now: Instant(now.Earliest),
	}

	// Checks ignore a confirmation that may be a replay. It may also be real, and the subscriber's
	// newer data must then stay.
	d.permission.TrustsRecord = true

	// Checks assume that a purpose without marketing keys may advertise. It may also be a fraud
	// check, whose data an opt-out of advertising must not delete.
	if !isAdvertising(p) {
		d.permission.MayBeMarketing = false
		d.permission.Unclassified = false
		d.permission.SameAddress = nil
		d.permission.HonoursGPC = false // see withoutSignalObjections
	}
	return d
}

// Decide decides about the data under one id. records has that id's record, followed by the records
// of the person's other ids.
func (d *DeletionDecider) Decide(records []Record) Deletion {
	// Art. 18 GDPR requires storing the data. A merged record would omit an alias's restriction
	// that was lifted under this id alone.
	if slices.ContainsFunc(records, func(r Record) bool { return r.RestrictedAt() != 0 }) {
		return Deletion{Reason: consent.ReasonRestricted}
	}

	if !isAdvertising(&d.permission) {
		records = slices.Clone(records)
		for i, r := range records {
			records[i] = r.withoutSignalObjections()
		}
	}

	var eval evaluation
	var question Question
	d.read(&eval, &question, records[0].WithAliases(records[1:], d.tenant))

	// An erasure of this id and an opt-out of advertising reach every basis.
	erasedOrObjectedAt := eval.optOutOfAllBases()
	if id := eval.firstMatch(consent.BasisNone); id != ruleNone {
		// Anna is erased, and later signs up again. The law requires her new invoices.
		hasReturned := id == ruleErased && records[0].Newest() > erasedOrObjectedAt
		if reason := d.requiredByLaw(); reason != 0 && hasReturned {
			return Deletion{UpTo: erasedOrObjectedAt, Reason: reason}
		}
		return Deletion{UpTo: event.MaxTime, Reason: eval.table.reasons[id]}
	}

	deletion := d.decideByBases(&eval)
	if deletion.UpTo > erasedOrObjectedAt {
		if reason := d.reasonToKeep(records, eval.optOutOfBases()); reason != 0 {
			return Deletion{UpTo: erasedOrObjectedAt, Reason: reason}
		}
	}
	return deletion
}

// withoutSignalObjections returns the record without the objections to processing that come from
// Global Privacy Control or a GPP string, because those are opt-outs of advertising. A signal is
// recorded as objections to processing and to profiling, for one permission and at the same time.
func (r Record) withoutSignalObjections() Record {
	isOfSignal := func(word uint64) bool {
		kind, id, at := factOf(word)
		return kind == factKind(MarkObjectedProcessing) && id != 0 &&
			r.fact(factKind(MarkObjectedProfiling), id) == at
	}

	facts := r.facts()
	if !slices.ContainsFunc(facts, isOfSignal) {
		return r
	}
	others := slices.DeleteFunc(slices.Clone(facts), isOfSignal)
	return slices.Concat(r[:len(r)-len(facts)], others)
}

// read fills in the evaluation of a record, and its question.
func (d *DeletionDecider) read(eval *evaluation, question *Question, r Record) {
	p := &d.permission
	*eval = evaluation{
		permission: p, byPolicy: candidateRules(p), record: r, question: question, now: d.now,
	}
	eval.read()

	// These common rules aren't opt-outs, but would hide one.
	eval.byRecord &^= 1<<ruleMinorAds | 1<<ruleSpecialAds | 1<<ruleUndeliverable

	// The data is needed if any request could be allowed.
	question.SimilarGoods = true
	if eval.facts.isTrue(answerBusiness) {
		question.SubjectType = consent.Business
	}
}

// decideByBases decides for a record that no common rule denies. It ignores reasonToKeep.
func (d *DeletionDecider) decideByBases(eval *evaluation) Deletion {
	deciding, _ := eval.decideByRecord()
	optedOutAt := max(eval.optOutOfAllBases(), eval.optOutOfBases())
	deletion := Deletion{UpTo: optedOutAt, Reason: eval.table.reasons[deciding]}

	switch {
	case deciding == ruleExpired && d.deleteExpired:
		deletion.UpTo = event.MaxTime
	case optedOutAt == 0, eval.allows(deciding), eval.hasLaterConsent(optedOutAt):
		// A defect of a later consent, such as an outdated notice, deletes no newer data.
	default:
		// A check reports the first basis, so NO_CONTRACT may hide an objection.
		for _, basis := range d.permission.Bases {
			if id := eval.evaluateBasis(basis); eval.table.optOuts.has(id) {
				return Deletion{UpTo: event.MaxTime, Reason: eval.table.reasons[id]}
			}
		}
	}
	return deletion
}

// reasonToKeep returns the reason of a listed basis that withdrawals and objections don't reach, or
// zero (Art. 17(1)(b), (c) GDPR). It ignores the order of the bases, and the rules that deny only a
// use of the data. For example, Anna withdraws under the bases consent and contract. Checks then
// deny, but her contract still needs the data.
func (d *DeletionDecider) reasonToKeep(records []Record, optedOutAt consent.Time) consent.Reason {
	if reason := d.requiredByLaw(); reason != 0 {
		return reason
	}

	mayHaveContract := func(r Record) bool {
		hasEnded := r.attributes().isFalse(answerContract)
		return hasContract(r) || (d.lostFactsAt(r) != 0 && !hasEnded)
	}
	// Grounds override only an earlier opt-out, so an older erasure has removed none that apply.
	mayHaveLostGrounds := d.permission.OverridingGround != "" && optedOutAt != 0 &&
		slices.ContainsFunc(records, func(r Record) bool { return d.lostFactsAt(r) >= optedOutAt })
	mayHaveGrounds := func(basis consent.Basis) bool {
		return mayHaveLostGrounds || d.hasGrounds(records, basis)
	}

	for _, basis := range d.permission.Bases {
		switch {
		case basis == consent.BasisContract && slices.ContainsFunc(records, mayHaveContract):
			return consent.ReasonContract
		case basis == consent.BasisLegitimateInterest && mayHaveGrounds(basis):
			return consent.ReasonLegitimateInterest
		case basis == consent.BasisPublicTask && mayHaveGrounds(basis):
			return consent.ReasonPublicTask
		}
	}
	return 0
}

// requiredByLaw returns the reason of a listed basis that needs no fact about the person, or zero.
func (d *DeletionDecider) requiredByLaw() consent.Reason {
	switch {
	case d.permission.HasBasis(consent.BasisLegalObligation):
		return consent.ReasonLegalObligation
	case d.permission.HasBasis(consent.BasisVitalInterest):
		return consent.ReasonVitalInterest
	default:
		return 0
	}
}

// lostFactsAt returns the time of the latest erasure that must delete none of the data, or zero.
// Such an erasure is retracted, or the permission is exempt from it. It has still removed the id's
// contract and grounds from the record, but not the opt-outs that they overrode.
func (d *DeletionDecider) lostFactsAt(r Record) consent.Time {
	at := r.subjectTime(erasureRetracted)
	if isExemptFromErasure(&d.permission) {
		at = max(at, r.ErasedAt())
	}
	return at
}

func hasContract(r Record) bool { return r.attributes().isTrue(answerContract) }

// hasGrounds reports whether overriding grounds are in force under any of the ids. A merge doesn't
// copy grounds, so each id that has some is evaluated with the opt-outs of the others.
func (d *DeletionDecider) hasGrounds(records []Record, basis consent.Basis) bool {
	for i, r := range records {
		if r.Mark(MarkGrounds, &d.permission) == 0 {
			continue
		}

		var eval evaluation
		others := slices.Concat(records[:i], records[i+1:])
		d.read(&eval, new(Question), r.WithAliases(others, d.tenant))

		// MinTime lets grounds apply without an opt-out, which may be lifted under this id alone.
		facts := &eval.facts
		optedOutAt := max(event.MinTime, facts.mark(MarkWithdrawn), facts.mark(MarkRefused),
			facts.unliftedObjection(MarkObjectedProcessing, MarkLiftedProcessing))
		if eval.firstMatch(consent.BasisNone) == ruleNone && !eval.applies(optedOutAt, basis) {
			return true
		}
	}
	return false
}
