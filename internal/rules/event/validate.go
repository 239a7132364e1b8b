package event

import (
	"cmp"
	"fmt"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/consentd/consentd/consent"
)

// Limits on the contents of an event.
const (
	maxNames          = 64
	maxSourceBytes    = 256
	maxReferenceBytes = 512
	hashBytes         = 32
	firstBirthYear    = 1900
	firstSaleYear     = 1970 // records can't store earlier times
)

// EventError describes an invalid event field and how to fix it. Field is the proto field path,
// such as "terms.expires_at".
type EventError struct {
	Field   string
	Message string
}

// Error implements the error interface.
func (e *EventError) Error() string { return e.Field + ": " + e.Message }

// fault returns an *EventError for the given field.
func fault(field, format string, args ...any) error {
	return &EventError{Field: field, Message: fmt.Sprintf(format, args...)}
}

// Validate returns an *EventError if an event is invalid, for example because of an unknown
// kind, missing permissions, fields of another kind, or a time out of range. A blocking event is
// never rejected because of its time (see Clamped).
func Validate(e Event) error {
	if e.Kind < Granted || int(e.Kind) >= len(kindRules) {
		return fault("kind", "unknown event kind %d: see docs/event-reference.md", e.Kind)
	}
	if !e.IsDenial() {
		if err := checkTime("occurred_at", e.OccurredAt); err != nil {
			return err
		}
	}

	return cmp.Or(checkScope(&e), checkEvidence(&e), checkTerms(&e), checkObjection(&e),
		checkGrantAt(&e), checkAttributes(&e), checkRetraction(&e))
}

// checkTime checks that a time fits in a record. Zero passes, because it means no time.
func checkTime(field string, t consent.Time) error {
	if t != 0 && (t < MinTime || t > MaxTime) {
		return fault(field, "%d ms since 1970 is out of range: use a time from 1970 to %d", t,
			MaxTime.Std().Year())
	}
	return nil
}

func checkText(field, text string, most int) error {
	if len(text) > most {
		return fault(field, "too long: %d bytes, but the limit is %d", len(text), most)
	}
	if !utf8.ValidString(text) {
		return fault(field, "not valid UTF-8")
	}
	return nil
}

// checkScope checks that the scope is valid for the event's kind.
func checkScope(e *Event) error {
	rule, scope := e.Kind.rule().scope, &e.Scope

	// A consent obtained by an invalid method is treated as a blocking event, so its scope may be
	// empty.
	if rule == scopePermissions && len(scope.Permissions) == 0 && !e.IsDenial() {
		return fault("scope.permissions", "%s requires at least one permission: set "+
			"scope.permissions", e.Kind)
	}

	// Attributes apply to the whole person, except that a guardian's decision may be per
	// permission.
	if e.Kind == AttributesSet && len(scope.Permissions) > 0 {
		answer := e.Attributes.GuardianAuthorised
		if answer == nil || e.Attributes != (Attributes{GuardianAuthorised: answer}) {
			return fault("scope.permissions", "only guardian_authorised can apply to individual "+
				"permissions: remove the other attributes, or omit the scope")
		}
		rule = scopePermissions
	}

	return cmp.Or(
		checkNames(e.Kind, "scope.permissions", scope.Permissions, rule != scopeSubject,
			ValidPermission),
		checkNames(e.Kind, "scope.purposes", scope.Purposes, rule == scopeAny, ValidName),
		checkNames(e.Kind, "scope.channels", scope.Channels, rule == scopeAny, ValidName))
}

// checkNames validates one of a scope's name lists. If allowed is false, the list must be empty.
func checkNames(
	kind Kind, field string, names []string, allowed bool, validate func(string) error,
) error {
	switch {
	case len(names) > 0 && !allowed && kind.rule().scope == scopePermissions:
		return fault(field, "%s applies to individual permissions: set only scope.permissions",
			kind)
	case len(names) > 0 && !allowed:
		return fault(field, "%s applies to the whole person: omit the scope, or record a "+
			"withdrawal or an objection instead", kind)
	case len(names) > maxNames:
		return fault(field, "too many names (%d, limit %d): split them across several events",
			len(names),
			maxNames)
	}

	for _, name := range names {
		if err := validate(name); err != nil {
			return fault(field, "%v", err)
		}
	}
	return nil
}

// checkEvidence validates an event's evidence, which is optional except for EvidenceAdded. An
// invalid method is accepted in a consent, which is then folded as a blocking event. It is rejected
// in EvidenceAdded, which has no such handling.
func checkEvidence(e *Event) error {
	evidence := &e.Evidence
	switch hashLength := len(evidence.NoticeHash); {
	case e.Kind == EvidenceAdded && *evidence == (Evidence{}):
		return fault("evidence", "missing: send the method, source and reference of the proof")
	case e.Kind == EvidenceAdded && evidence.Method.IsInvalid():
		return fault("evidence.method", "pre-ticked boxes, silence and bought lists can't prove "+
			"consent: record an invalidation instead ('consentd record invalidate')")
	case hashLength != 0 && hashLength != hashBytes:
		return fault("evidence.notice_hash", "invalid SHA-256 hash: got %d bytes, expected %d",
			hashLength, hashBytes)
	case evidence.Method > MethodBanner && !evidence.Method.IsInvalid():
		// Reject undefined enum values. The only defined values above MethodBanner are the invalid
		// methods, such as pre-ticked boxes.
		return fault("evidence.method", "unknown method %d: use a defined enum value, or omit it",
			evidence.Method)
	}

	return cmp.Or(checkText("evidence.source", evidence.Source, maxSourceBytes),
		checkText("evidence.reference", evidence.Reference, maxReferenceBytes))
}

func checkTerms(e *Event) error {
	terms := &e.Terms
	if e.Kind != Granted && *terms != (Terms{}) {
		return fault("terms", "%s can't have start or end dates: omit them, or use the "+
			"kind granted",
			e.Kind)
	}
	if err := checkTime("terms.valid_from", terms.ValidFrom); err != nil {
		return err
	}
	if err := checkTime("terms.expires_at", terms.ExpiresAt); err != nil {
		return err
	}

	switch {
	case terms.ExpiresAt != 0 && terms.ExpiresAt <= terms.ValidFrom:
		// A consent that ends before it begins, or before it is given, would never be valid.
		return fault("terms.expires_at", "%s isn't after valid_from (%s): use a later time",
			terms.ExpiresAt, terms.ValidFrom)
	case terms.ExpiresAt != 0 && terms.ExpiresAt <= e.OccurredAt:
		return fault("terms.expires_at", "%s isn't after the time of the consent (%s): use a "+
			"later time",
			terms.ExpiresAt, e.OccurredAt)
	}
	return nil
}

func checkObjection(e *Event) error {
	switch {
	case e.Objection > ObjectionProfiling:
		return fault("objection", "unknown objection kind %d: use a defined enum value, or omit "+
			"it for all kinds", e.Objection)
	case e.Objection != ObjectionUnclear && e.Kind != Objected && e.Kind != ObjectionLifted:
		return fault("objection", "%s events don't support this field: omit it, or use the kind "+
			"objected or objection_lifted", e.Kind)
	}
	return nil
}

// checkGrantAt validates GrantAt, which identifies the consent that added evidence refers to.
func checkGrantAt(e *Event) error {
	switch {
	case e.GrantAt == 0:
		// Leaving it unset is valid for every kind. For EvidenceAdded, that selects the latest
		// consent.
		return nil
	case e.Kind != EvidenceAdded:
		return fault("grant_at", "%s events don't support this field: omit it, or use the kind "+
			"evidence_added",
			e.Kind)
	case e.OccurredAt != 0 && e.GrantAt > e.OccurredAt:
		// The comparison is skipped if OccurredAt is unset, because it will be assigned later.
		return fault("grant_at", "%s is after the time of the evidence (%s): use the time of an "+
			"earlier consent",
			e.GrantAt, e.OccurredAt)
	}
	return checkTime("grant_at", e.GrantAt)
}

func checkAttributes(e *Event) error {
	a := &e.Attributes

	// The zero Date and the empty country clear the attribute, and are always valid.
	isSet := func(d *Date) bool { return d != nil && *d != (Date{}) }

	switch isEmpty := *a == (Attributes{}); {
	case isEmpty && e.Kind == AttributesSet:
		return fault("attributes", "missing: set at least one attribute")
	case !isEmpty && e.Kind != AttributesSet:
		return fault("attributes", "%s can't have attributes: omit them, or use the kind "+
			"attributes_set",
			e.Kind)
	case a.Relationship > RelationshipFormerCustomer:
		return fault("attributes.relationship", "unknown relationship %d: use a defined enum value",
			a.Relationship)
	case a.Country != nil && *a.Country != "" && !IsCountry(*a.Country):
		return fault("attributes.country", "invalid country code %q: use two uppercase letters "+
			"(ISO 3166-1), such as DE", *a.Country)
	case isSet(a.BirthDate) && !IsBirthDate(*a.BirthDate, e.OccurredAt):
		d := *a.BirthDate
		return fault("attributes.birth_date", "invalid birth date %04d-%02d-%02d: must be "+
			"between %d and the time of the event", d.Year, d.Month, d.Day, firstBirthYear)
	case isSet(a.LastSale) && !isSaleDate(*a.LastSale, e.OccurredAt):
		d := *a.LastSale
		return fault("attributes.last_sale", "invalid sale date %04d-%02d-%02d: must be between "+
			"1970 and the time of the event", d.Year, d.Month, d.Day)
	}
	return nil
}

// checkRetraction validates the retraction's fields. The store verifies that the retracted event
// exists.
func checkRetraction(e *Event) error {
	r := &e.Retraction
	switch {
	case e.Kind != Retracted && *r != Retraction{}:
		return fault("retraction", "%s can't have a retraction: omit it, or use the kind retracted",
			e.Kind)
	case e.Kind != Retracted:
		return nil
	case r.Of == ID{}:
		return fault("retraction", "missing: copy the revision and position from the "+
			"person's history")
	case r.Reason == "":
		return fault("retraction.reason", "missing: describe what was wrong with the event")
	case r.Author == "":
		return fault("retraction.author", "missing: send the name of the person who retracts the "+
			"event")
	}

	return cmp.Or(checkText("retraction.reason", r.Reason, maxReferenceBytes),
		checkText("retraction.author", r.Author, maxSourceBytes))
}

// IsCountry reports whether code is two uppercase letters. It accepts unassigned codes.
func IsCountry(code string) bool {
	return len(code) == 2 && !slices.ContainsFunc([]byte(code),
		func(c byte) bool { return c < 'A' || c > 'Z' })
}

// IsBirthDate reports whether d is plausible as a birth date that was reported at the given time.
func IsBirthDate(d Date, reported consent.Time) bool {
	return d.Year >= firstBirthYear && d.isPast(reported)
}

func isSaleDate(d Date, reported consent.Time) bool {
	return d.Year >= firstSaleYear && d.isPast(reported)
}

// isPast reports whether d is a valid calendar date no later than latest. A zero latest means
// MaxTime.
func (d Date) isPast(latest consent.Time) bool {
	// time.Date normalizes invalid dates, such as 30 February.
	day := time.Date(int(d.Year), time.Month(d.Month), int(d.Day), 0, 0, 0, 0, time.UTC)
	exists := day.Year() == int(d.Year) && day.Month() == time.Month(d.Month) &&
		day.Day() == int(d.Day)

	// Allow for time zones up to UTC+14.
	return exists && day.Add(-14*time.Hour).Before(cmp.Or(latest, MaxTime).Std())
}
