package rules

import (
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// This file answers the questions with which the server recognizes a replay before it writes it.
// Anna consents on Monday, and opts out on Tuesday. On Wednesday the CRM resends her consent with
// the time of the row's last change. The fold trusts an explicit time, so the server sets Stamped.
//
// The fold then treats the event like any other without an explicit time. Nothing here is part of
// a rules version, so stored events keep their meaning.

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

// WithLinked returns the record with the blocking events and the references of another id, which a
// write is about to link with it.
func (r Record) WithLinked(other Record, t *policy.Tenant) Record {
	return r.WithDenialsOf(other, t).withSubmissionsOf(other)
}

// LastErasure returns the time of the latest erasure under this id or a linked one, or zero.
func (r Record) LastErasure() consent.Time { return max(r.ErasedAt(), r.subjectTime(otherErased)) }

// MayHaveSubmitted reports whether a consent with the reference may have been given at or before
// until.
//
// It may rarely be true of a new reference, because the record keeps only short hashes of the
// latest references. Such a consent still applies from its own time when it is Stamped, because
// the fold finds no original in the history.
func (r Record) MayHaveSubmitted(
	permission event.NameID, reference string, until consent.Time,
) bool {
	if reference == "" || until == 0 {
		return false
	}
	isFull := len(r.submissionTimes()) >= maxSubmissions
	return isFull || r.SubmittedAt(permission, reference, until) != 0
}

// SubmittedAt returns the time, up to until, of a consent whose reference has the same hash, or
// zero.
func (r Record) SubmittedAt(
	permission event.NameID, reference string, until consent.Time,
) consent.Time {
	at, _ := r.findOriginal(permission, hashOfText(reference), until)
	return at
}

// HasConsentSince reports whether the record has a consent to the permission that was given at or
// after since. The consent may be expired or unconfirmed.
func (r Record) HasConsentSince(permission event.NameID, since consent.Time) bool {
	first, end := r.grantsOf(permission)
	return first < end && r.grant(end-1).at >= since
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
