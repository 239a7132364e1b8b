package rules

import (
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// This file answers the questions with which the store corrects an event before it folds it.
// Replicas store the corrected event, so these results can change only with a new rules version.

// BlockedAt returns the time of the latest blocking event that a later consent to p may override,
// or zero. It includes the events under p's former names.
func (r Record) BlockedAt(p *policy.Permission, names *event.Names) consent.Time {
	f := foldState{record: r, c: FoldContext{Names: names}}
	at := max(f.blockedAt(p.ID), r.LastErasure())
	for _, former := range p.Former {
		at = max(at, f.blockedAt(former.ID))
	}
	return at
}

// LastErasure returns the time of the latest erasure under this id or a linked one, or zero.
func (r Record) LastErasure() consent.Time { return max(r.ErasedAt(), r.subjectTime(otherErased)) }

// HasStandingOptOut reports whether the record has an opt-out of p that no consent has overridden.
func (r Record) HasStandingOptOut(p *policy.Permission) bool {
	var facts factSet
	facts.read(r, r.facts(), p)
	optedOutAt := max(facts.latestDenial(p), facts.mark(MarkWithdrawn), facts.at(factErased))

	for i, end := r.grantsOf(p.ID); i < end; i++ {
		if r.grant(i).overrides(optedOutAt, p) && !r.isUndatedGrant(i) {
			return false
		}
	}
	return optedOutAt != 0
}

// isUndatedGrant reports whether the actual time of grant i is unknown.
func (r Record) isUndatedGrant(i int) bool {
	permission := r.grant(i).permission
	first, _ := r.grantsOf(permission)
	return grantNotes(r.fact(factUndated, permission)).of(i - first).undated
}

// MayHaveSubmitted reports whether a consent with the reference may have been given at or before
// until. It may be true of a new reference, because the record keeps only short hashes of the
// latest references.
func (r Record) MayHaveSubmitted(
	permission event.NameID, reference string, until consent.Time,
) bool {
	isFull := len(r.submissionTimes()) >= maxSubmissions
	return isFull || r.submittedAt(permission, reference, until) != 0
}

// submittedAt returns the time, up to until, of a consent whose reference has the same hash, or
// zero.
func (r Record) submittedAt(
	permission event.NameID, reference string, until consent.Time,
) consent.Time {
	at, _ := r.findOriginal(permission, hashOfText(reference), until)
	return at
}

// PrecedesErasure reports whether e has no explicit time, and would begin a contract with a sale
// from before the day of the person's erasure, in every time zone.
func (r Record) PrecedesErasure(e *event.Event) bool {
	sale := e.Attributes.LastSale
	hasSale := sale != nil && *sale != (event.Date{})
	hasOwnTime := e.OccurredAt != 0 && !e.Stamped
	if !hasSale || hasOwnTime || !isSetTo(e.Attributes.ContractActive, true) {
		return false
	}

	// A day ends last in UTC-12.
	endOfDay := sale.Reaches(0, [2]byte{}) + dayLength + dayLength/2
	return endOfDay < r.ErasedAt()
}
