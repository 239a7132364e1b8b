package rules

import (
	"cmp"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// setAttributes folds an AttributesSet event. It takes the event by value, because its helpers
// remove the attributes that must be ignored.
func (f *foldState) setAttributes(ev event.Event) {
	sent := &ev.Attributes
	before := f.record.attributes()

	f.dropReplayedAnswers(&ev)
	f.recordChangeTimes(&ev)
	f.recordClearedBirthDate(&ev)
	f.dropOldAuthorisation(&ev)
	f.authorise(&ev)
	f.recordSale(&ev)

	// A scoped event can only contain a guardian's decision, which was handled above.
	if len(ev.Scope.Permissions) > 0 {
		return
	}

	after := before.with(*sent)
	if after.country() != before.country() {
		f.move(before.country(), after.country(), ev.OccurredAt)
	}
	if after != before {
		f.setOrDrop(factAttributes, 0, consent.Time(after))
		f.addEffect(event.Applied)
	}

	// attributesSince is a lower bound for the times of all recorded attributes, so it advances
	// only if the event restates every one of them.
	isFirst := f.record.fact(factSubject, attributesSince) == 0

	// A pure replay must not change the record, because the history may later drop it for a newer
	// replay.
	isNoOpReplay := ev.LacksTime() && after == before
	statesAll := attributes(0).with(*sent) == after && !isNoOpReplay

	switch {
	case *sent == (event.Attributes{}):
		// Nothing to update: all of the event's attributes were filtered out above.
	case after == 0:
		f.drop(factSubject, attributesSince)
	case isFirst, statesAll:
		f.raise(factSubject, attributesSince, ev.OccurredAt)
	}
}

// isSetTo reports whether answer is non-nil and equal to value.
func isSetTo(answer *bool, value bool) bool { return answer != nil && *answer == value }

// isGuardianAuthorisation reports whether a includes a guardian's authorization.
func isGuardianAuthorisation(a *event.Attributes) bool {
	return isSetTo(a.GuardianAuthorised, true)
}

// authorisesAll reports whether the event is a guardian's authorization that names no permissions.
// Such an event covers only the consents given so far, so a later replay would also authorize newer
// ones. An authorization for named permissions covers future consents anyway.
func authorisesAll(e *event.Event) bool {
	return isGuardianAuthorisation(&e.Attributes) && len(e.Scope.Permissions) == 0
}

// mayReplayAuthorisation reports whether the event is a guardian's authorization that may have been
// sent before, with the same reference.
func mayReplayAuthorisation(e *event.Event) bool {
	return authorisesAll(e) && e.Evidence.Reference != ""
}

// dropReplayedAnswers removes a guardian authorization or an active contract from the event if it
// may be a replay.
func (f *foldState) dropReplayedAnswers(ev *event.Event) {
	sent := &ev.Attributes
	before := f.record.attributes()
	reference := ev.Evidence.Reference

	isKnownReference := f.references[reference]
	if mayReplayAuthorisation(ev) && f.references != nil {
		f.references[reference] = true
	}

	// After an erasure, an attribute without an explicit time may be a replay of erased data.
	mayBeErased := ev.LacksTime() && f.record.ErasedAt() != 0

	// Ignore a replayed authorization, which would also cover the consents given since it was first
	// sent. Without an evidence reference, a second authorization is indistinguishable from a
	// replay. The effect is Unchanged, because the record already has the authorization, or
	// Superseded if an erasure may have removed it.
	isReplay := isKnownReference || (reference == "" && before.isTrue(answerGuardian))
	if authorisesAll(ev) && (isReplay || mayBeErased) {
		sent.GuardianAuthorised = nil
		if mayBeErased {
			f.addEffect(event.Superseded)
		}
	}

	// A nightly sync must not restore an erased contract. If the record already has an active
	// contract, it began after the erasure, so the replay is harmless. The attributes for other
	// bases needn't be removed, because they apply only after a new sale (see saleAnswers).
	beginsContract := isSetTo(sent.ContractActive, true) && !before.isTrue(answerContract)
	if beginsContract && mayBeErased && !f.hasSaleSinceErasure(ev) {
		sent.ContractActive = nil
		f.addEffect(event.Superseded)
	}
}

// recordChangeTimes records when a contract began or ended, and when a guardian refused. Resending
// the same contract state doesn't update its time.
func (f *foldState) recordChangeTimes(ev *event.Event) {
	sent := &ev.Attributes
	before := f.record.attributes()

	if isSetTo(sent.ContractActive, false) && !before.isFalse(answerContract) {
		f.raise(factSubject, contractEnded, ev.OccurredAt)
	}
	if isSetTo(sent.ContractActive, true) && !before.isTrue(answerContract) {
		f.raise(factSubject, contractBegan, ev.OccurredAt)
	}
	if !ev.IsGuardianRefusal() {
		return
	}

	// Advance the time of the guardian's refusal even for a replay, because an authorization may
	// have been recorded under another id in between. The exception is a replay after the person
	// has turned 18: it would turn a refusal for a child, which lapses, into one for an adult,
	// which never does. The age check includes any birth date in this event.
	after := before.with(*sent)
	wasAdult := after.isAdult(f.record.subjectTime(guardianRefused))
	if !f.replaysRefusal(ev) || wasAdult == after.isAdult(ev.OccurredAt) {
		f.raise(factSubject, guardianRefused, ev.OccurredAt)
	}
}

// replaysRefusal reports whether a guardian's refusal only replays the recorded refusal.
func (f *foldState) replaysRefusal(refusal *event.Event) bool {
	// The record's attributes store only a refusal of all permissions, so a refusal that names
	// permissions is never detected as a replay.
	if len(refusal.Scope.Permissions) > 0 || !f.record.attributes().isFalse(answerGuardian) {
		return false
	}

	// A refusal with an explicit time is never a replay. A refusal with a reference is assumed not
	// to be one, because the record has no earlier references to compare it with.
	isUnidentified := refusal.LacksTime() && refusal.Evidence.Reference == ""
	return isUnidentified
}

// recordClearedBirthDate handles an event that replaces or clears a known birth date. A cleared
// date stays in the record, and still applies to consents given before it was cleared. Otherwise
// clearing it would validate a child's consents.
func (f *foldState) recordClearedBirthDate(ev *event.Event) {
	born := ev.Attributes.BirthDate
	if born == nil {
		return
	}
	if *born != (event.Date{}) {
		// A new birth date replaces any cleared one, so remove the birthCleared marker.
		f.drop(factSubject, birthCleared)
		return
	}
	if hadBirthDate := f.record.attributes()>>dateShift != 0; !hadBirthDate {
		return
	}

	// The zero Date clears the birth date. If it was already cleared, keep the first time, so that
	// the old date doesn't apply to consents given in between.
	ev.Attributes.BirthDate = nil
	if f.record.subjectTime(birthCleared) == 0 {
		f.raise(factSubject, birthCleared, ev.OccurredAt)
	}
}

// dropOldAuthorisation removes a guardian's authorization that may predate a recorded refusal. That
// is the case if it is undated, or looks like a nightly sync because it has no time, reference or
// scope.
func (f *foldState) dropOldAuthorisation(ev *event.Event) {
	// An authorization with a reference or scope can't be a replay here, because omitOldAttributes
	// has already removed those replays. Only global refusals are checked here. answerForPermission
	// handles per-permission refusals.
	mayBeNightly := ev.Stamped && ev.Evidence.Reference == "" &&
		len(ev.Scope.Permissions) == 0
	mayBeOld := ev.Undated || mayBeNightly
	isRefused := f.record.attributes().isFalse(answerGuardian)
	if mayBeOld && isRefused && isGuardianAuthorisation(&ev.Attributes) {
		ev.Attributes.GuardianAuthorised = nil
	}
}

// notAuthorised is the factAuthorised value for a guardian's refusal of one permission. It takes
// precedence over a global authorization.
const notAuthorised = event.MinTime

// authorise records which consents the holder of parental responsibility has authorized. Art. 8(1)
// GDPR.
//
// factAuthorised stores the time up to which consents are authorized. A per-permission fact takes
// precedence over the global one. Its value is MaxTime for an explicit authorization, notAuthorised
// for a refusal, or the instant before a late consent (see lateConsents).
func (f *foldState) authorise(ev *event.Event) {
	answer := ev.Attributes.GuardianAuthorised
	switch {
	case answer == nil:
	case len(ev.Scope.Permissions) > 0:
		for _, name := range ev.Scope.Permissions {
			f.answerForPermission(f.c.Names.ID(event.PermissionName, name), ev)
		}
	case *answer:
		f.authoriseAll(ev)
	default:
		// A global refusal cancels all authorizations.
		if f.dropFacts(isAnyAuthorisation) {
			f.addEffect(event.Applied)
		}
	}
}

// authoriseAll applies a guardian's global authorization. It covers the consents that were both
// given and recorded by the time of the event.
func (f *foldState) authoriseAll(ev *event.Event) {
	// Reimporting a list must not authorize consents given since the first import.
	if ev.Undated && f.record.fact(factAuthorised, 0) != 0 {
		return
	}

	// A global authorization clears per-permission refusals and late-consent exceptions, unless it
	// is undated and so may predate them. Explicit per-permission authorizations (MaxTime) are
	// kept, because they also cover future consents.
	late := f.lateConsents(ev)
	if !ev.Undated {
		f.dropFacts(func(kind factKind, id event.NameID, until consent.Time) bool {
			return kind == factAuthorised && id != 0 && until != event.MaxTime
		})
	}

	// If the record is too full to exclude the late consents, ignore the authorization. Otherwise
	// it would cover those consents too.
	if !f.fits(len(late)) {
		f.addEffect(event.Superseded)
		return
	}

	f.raise(factAuthorised, 0, ev.OccurredAt)

	// Exclude backdated consents that were recorded after the authorization, by setting the
	// permission's cutoff just before them. An existing per-permission fact takes precedence.
	for id, consentedAt := range late {
		if f.record.fact(factAuthorised, id) == 0 {
			f.set(factAuthorised, id, uint64(consentedAt-1))
		}
	}
}

// answerForPermission records a guardian's authorization or refusal for one permission. It covers
// past and future consents.
func (f *foldState) answerForPermission(id event.NameID, ev *event.Event) {
	authorises := isGuardianAuthorisation(&ev.Attributes)
	isRefused := f.record.fact(factAuthorised, id) == uint64(notAuthorised)

	switch {
	case id == 0:
		// The permission's name has no NameID under which to store the decision.
		f.addEffect(event.Superseded)
	case authorises && isRefused && ev.Undated:
		// An undated authorization may predate the refusal.
		f.addEffect(event.Superseded)
	case authorises:
		f.raise(factAuthorised, id, event.MaxTime)
	case !isRefused:
		// Drop the old value first, because raise only increases values and notAuthorised is the
		// minimum.
		f.drop(factAuthorised, id)
		f.raise(factAuthorised, id, notAuthorised)
	}
}

// lateConsents finds consents that are dated before a global guardian authorization, but were
// recorded after it. The guardian may not have known about them. For each permission, it returns
// the time of the first such consent after the last authorized one.
func (f *foldState) lateConsents(authorisation *event.Event) map[event.NameID]consent.Time {
	late := map[event.NameID]consent.Time{}
	for i := range f.record.grantCount() {
		g := f.record.grant(i)

		// If f.recorded is nil, the authorization is the newest event, so no consent can be late. A
		// consent that is already authorized stays authorized.
		recorded := f.recorded[g.key()]
		isLate := f.recorded != nil && g.at > f.record.authorised(g.permission) &&
			recorded.IsLaterThan(authorisation.Recorded)

		// The record stores one cutoff per permission, so authorizing a consent also authorizes all
		// earlier ones.
		if !isLate {
			delete(late, g.permission)
		} else if late[g.permission] == 0 {
			late[g.permission] = g.at
		}
	}
	return late
}

func isAnyAuthorisation(kind factKind, _ event.NameID, _ consent.Time) bool {
	return kind == factAuthorised
}

// guardianRefusal returns the facts that encode a guardian's refusal, or nil if none applies. The
// refusal is a blocking event, although it is stored as attributes. The result is sorted: the
// global refusal, per-permission refusals, and the time of the refusal.
func (r Record) guardianRefusal() (words []uint64) {
	refusedAt := r.subjectTime(guardianRefused)
	if refusedAt == 0 {
		return nil
	}

	for _, word := range r.facts() {
		switch kind, id, value := factOf(word); {
		case kind == factAttributes && attributes(value).isFalse(answerGuardian):
			// Copy only the guardian bits, not the other attributes.
			words = append(words, factKey(kind, 0)|answerNo<<answerGuardian)
		case kind == factAuthorised && id != 0 && consent.Time(value) == notAuthorised:
			// The global factAuthorised is never a refusal. The previous case handles global
			// refusals.
			words = append(words, word)
		}
	}

	// Add the refusal's time only if a refusal still applies. The time stays in the record even
	// after a later authorization.
	if words != nil {
		words = append(words, factKey(factSubject, guardianRefused)|uint64(refusedAt))
	}
	return words
}

// authorised returns the time up to which a guardian has authorized the consents to a permission.
func (r Record) authorised(permission event.NameID) consent.Time {
	return consent.Time(cmp.Or(r.fact(factAuthorised, permission), r.fact(factAuthorised, 0)))
}

const dayLength = consent.Time(24 * time.Hour / time.Millisecond)

// The two lowest bits of a sale time are flags that describe its accuracy.
const (
	// saleDayUnknown marks the time as the recording time, not the sale date (see LacksSaleDay).
	saleDayUnknown consent.Time = 1
	// saleDayAssumed means that the caller asked to use the recording time as the sale date (see
	// Event.SaleDayAssumed).
	saleDayAssumed consent.Time = 2
	saleDayBits                 = saleDayUnknown | saleDayAssumed
)

// saleTime returns the sale time to store for an event without a sale date. The low bits flag the
// date as assumed or unknown, and are zero if the event has an explicit time. The event's time is
// rounded down to make room for them, because no fact may be newer than its record.
func saleTime(ev *event.Event) consent.Time {
	var bits consent.Time
	switch {
	case ev.LacksTime() && ev.SaleDayAssumed:
		bits = saleDayAssumed
	case ev.LacksTime():
		bits = saleDayUnknown
	}

	at := (ev.OccurredAt-bits)&^saleDayBits | bits
	return max(at, event.MinTime)
}

// recordSale records the date of the latest sale. It uses LastSale if that is set, and otherwise
// the time of the event that sets address_from_sale. MinTime represents an unknown date. See
// LacksSaleDay for events without an explicit time.
func (f *foldState) recordSale(ev *event.Event) {
	sent := &ev.Attributes
	known := f.record.fact(factLastSale, 0)

	switch {
	case sent.LastSale != nil:
		if day := uint64(statedSaleDay(ev)); day != known {
			f.set(factLastSale, 0, day)
			f.addEffect(event.Applied)
		}
	case !isSetTo(sent.AddressFromSale, true):
		// The event doesn't mention a sale.
	case f.record.LacksSaleDay() && !ev.LacksTime() && known > uint64(event.MinTime):
		// The sale had no date, so the record holds the time at which it was recorded, flagged with
		// saleDayUnknown. This event has an explicit time, so clear the flag, which makes the
		// stored time the sale date. This doesn't apply to the MinTime sentinel.
		f.set(factLastSale, 0, known&^uint64(saleDayUnknown))
		f.addEffect(event.Applied)
	case known != 0:
		// Resending address_from_sale isn't a new sale.
	case f.record.ErasedAt() != 0:
		// The event may be a replay of an erased sale, so record the sale date as unknown.
		f.raise(factLastSale, 0, event.MinTime)
	default:
		f.raise(factLastSale, 0, saleTime(ev))
	}
}

// statedSaleDay returns midnight of the event's sale date, or MinTime for the zero Date. The result
// is capped at the event's day. Validate accepts a date that has begun in any time zone, but
// no fact may be newer than its record.
func statedSaleDay(ev *event.Event) consent.Time {
	eventDay := max(ev.OccurredAt-ev.OccurredAt%dayLength, event.MinTime)
	saleDay := max(ev.Attributes.LastSale.Reaches(0, [2]byte{}), event.MinTime)
	return min(saleDay, eventDay)
}

// attributeKeys returns the replay-detection keys of the event's attributes. An attribute with a
// reference also gets a key without it, because resending it with no reference is a replay too.
func attributeKeys(e *event.Event) (keys []LookupKey) {
	for field := range presentFields(&e.Attributes).each {
		keys = append(keys, attributeKey(e, field, ""))
		if e.Evidence.Reference != "" {
			keys = append(keys, attributeKey(e, field, e.Evidence.Reference))
		}
	}
	return keys
}

// omitOldAttributes removes replayed and outdated attributes from ev, and reports whether any of
// them differs from the recorded value. For example, if support corrects Anna's birth date, the
// CRM's nightly sync must not restore the old one.
func (f *foldState) omitOldAttributes(
	ev *event.Event, replay *attributeReplay,
) (isSuperseded bool) {
	recorded := f.record.currentAttributes()
	sent := &ev.Attributes

	var old attributeFields
	for field := range presentFields(sent).each {
		if f.isOldAttribute(ev, field, replay, &recorded) {
			old.add(field)
			isSuperseded = isSuperseded || fieldValue(&recorded, field) != fieldValue(sent, field)
		}
	}

	omitFields(sent, old)
	return isSuperseded
}

// isOldAttribute reports whether an attribute must be ignored because it may be stale data that is
// being resent. It applies to events without an explicit time.
func (f *foldState) isOldAttribute(
	ev *event.Event, field attributeField, replay *attributeReplay, recorded *event.Attributes,
) bool {
	sent := &ev.Attributes
	known := fieldValue(recorded, field)
	overwrites := known != 0 && known != fieldValue(sent, field)

	switch {
	case onlyLimits(sent, field, recorded):
		// An attribute that takes permissions away always applies.
		return false
	case replay.replayed.has(field):
		// The source system is resending its last value, so ignore it. The exception is a contract
		// attribute that was ignored earlier as a possible replay of erased data. It is accepted if
		// it now comes with a sale made since the erasure.
		wasDropped := field == fieldContract && known == 0 && f.mayBeErased(field)
		isNewSale := !replay.replayed.has(fieldLastSale) && f.hasSaleSinceErasure(ev)
		return !wasDropped || !isNewSale
	case !overwrites:
		// Apply the value, because it doesn't conflict with a recorded one. The cases below handle
		// only conflicts.
		return false
	case replay.weak.has(field):
		// The same value was sent before and then retracted. It may fill an empty field, but here
		// it would overwrite another value, so ignore it.
		return true
	case !ev.Verbatim:
		// Apply the value. The event was written by an earlier release, which stripped replayed
		// attributes on arrival (see mayOmit).
		return false
	case replay.unnamed.has(field) && f.mayBeErased(field):
		// The history doesn't show this source sending the field before, but that event may have
		// been erased. Assume a replay, unless the event reports a sale made since the erasure.
		return !f.hasSaleSinceErasure(ev)
	default:
		// The source hasn't sent this value before, so it overwrites the recorded one. The
		// exception is LastSale, where the latest date wins regardless of event order.
		return field == fieldLastSale && f.hasLaterSale(sent, recorded)
	}
}

// mayBeErased reports whether the field must be treated as a possible replay of an erased event. A
// retracted erasure is included, because retracting it doesn't restore the events.
func (f *foldState) mayBeErased(field attributeField) bool {
	erasedAt := max(f.record.ErasedAt(), f.record.subjectTime(erasureRetracted))
	switch {
	case erasedAt == 0:
		return false
	case field == fieldCountry:
		// Never ignore a country as a possible replay, because the person may have moved to one
		// with stricter laws.
		return false
	case field == fieldLastSale:
		// The latest sale date wins, so a replay is harmless.
		return false
	default:
		return true
	}
}

// hasLaterSale reports whether the recorded sale date is later than the one sent, and must be kept.
// It returns false if the recorded date merely defaulted to the time of the write (see
// Event.SaleDayAssumed), or if the date sent is zero, which asks to clear it.
func (f *foldState) hasLaterSale(sent, recorded *event.Attributes) bool {
	isAssumed := consent.Time(f.record.fact(factLastSale, 0))&saleDayBits == saleDayAssumed
	isRemoval := *sent.LastSale == event.Date{}
	isEarlier := fieldValue(sent, fieldLastSale) < fieldValue(recorded, fieldLastSale)
	return !isAssumed && !isRemoval && isEarlier
}
