package rules

import (
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// This file finds the events that the server marks as replays before it writes them. Anna consents
// on Monday, and opts out on Tuesday. On Wednesday the CRM resends her consent with the time of
// the row's last change. The fold trusts an explicit time, so the server sets Stamped instead.
//
// The fold then treats the event like any other without an explicit time. Nothing here is part of
// a rules version, so stored events keep their meaning.

// ResendsEnded reports whether e is a consent that repeats, with a later time, the reference of a
// consent that a blocking event has ended.
//
// It compares short hashes, so it may rarely be true of a new reference. Such a consent still
// applies from its own time when it is Stamped, because the fold finds no original.
func (r Record) ResendsEnded(e *event.Event, names *event.Names) bool {
	f := foldState{record: r, c: FoldContext{Names: names}}
	return r.resends(e, names, func(permission event.NameID) consent.Time {
		return max(f.blockedAt(permission), r.lastErasure())
	})
}

// ResendsErased is like ResendsEnded, but considers only erasures.
func (r Record) ResendsErased(e *event.Event, names *event.Names) bool {
	return r.resends(e, names, func(event.NameID) consent.Time { return r.lastErasure() })
}

// resends reports whether e has an explicit time, and repeats a submission from before that time
// and before the permission's endedAt.
func (r Record) resends(
	e *event.Event, names *event.Names, endedAt func(permission event.NameID) consent.Time,
) bool {
	if len(r) == 0 || !isSubmission(e) || e.IsDenial() || e.LacksTime() {
		return false
	}

	for _, name := range e.Scope.Permissions {
		id := names.ID(event.PermissionName, name)
		submittedAt, _ := r.findOriginal(id, newReferenceHash(e), endedAt(id))
		if submittedAt != 0 && submittedAt < e.OccurredAt && !r.hasDatedGrant(id, e.OccurredAt) {
			return true
		}
	}
	return false
}

// hasDatedGrant reports whether the record has a consent that was sent with exactly this time.
// Resending that consent changes nothing, even if an earlier one had the same reference.
func (r Record) hasDatedGrant(permission event.NameID, at consent.Time) bool {
	for i, end := r.grantsOf(permission); i < end; i++ {
		if g := r.grant(i); g.at == at && r.referenceHashOf(g)&hashLacksTime == 0 {
			return true
		}
	}
	return false
}

// lastErasure returns the time of the latest erasure under this id or a linked one, or zero.
func (r Record) lastErasure() consent.Time { return max(r.ErasedAt(), r.subjectTime(otherErased)) }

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
