// Package protoevent converts between protobuf events and [event.Event], without validation. Both
// servers and clients use it.
package protoevent

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// Event converts a protobuf event to a event.Event. It ignores the subject, retraction and link
// fields.
//
// A policy has only lowercase names. So that an opt-out from Recommendations/Web isn't lost, the
// names of a blocking event are converted to lowercase.
func Event(e *consentv1.Event) event.Event {
	ev := eventAsSent(e)
	if event.IsBlocking(&ev) {
		scope := &ev.Scope
		scope.Permissions = lowercase(scope.Permissions)
		scope.Purposes = lowercase(scope.Purposes)
		scope.Channels = lowercase(scope.Channels)
	}
	return ev
}

// lowercase returns names in lowercase. It copies the slice before it changes a name, because the
// slice belongs to the message.
func lowercase(names []string) []string {
	hasUppercase := func(name string) bool { return name != strings.ToLower(name) }
	if !slices.ContainsFunc(names, hasUppercase) {
		return names
	}

	lower := make([]string, len(names))
	for i, name := range names {
		lower[i] = strings.ToLower(name)
	}
	return lower
}

func eventAsSent(e *consentv1.Event) event.Event {
	scope := e.GetScope()
	evidence := e.GetEvidence()
	terms := e.GetTerms()
	ev := event.Event{
		Kind:       event.Kind(e.GetKind()),
		OccurredAt: Time(e.GetOccurredAt()),
		Scope: event.Scope{
			Permissions: scope.GetPermissions(),
			Purposes:    scope.GetPurposes(),
			Channels:    scope.GetChannels(),
		},
		Evidence: event.Evidence{
			NoticeVersion: evidence.GetNoticeVersion(),
			NoticeHash:    string(evidence.GetNoticeHash()),
			Method:        event.Method(evidence.GetMethod()),
			Source:        evidence.GetSource(),
			Reference:     evidence.GetReference(),
		},
		Terms: event.Terms{
			Explicit:             terms.GetExplicit(),
			OverridesRestriction: terms.GetOverridesRestriction(),
			ValidFrom:            Time(terms.GetValidFrom()),
			ExpiresAt:            Time(terms.GetExpiresAt()),
		},
		Objection:      event.ObjectionKind(e.GetObjection()),
		GrantAt:        Time(e.GetGrantAt()),
		Undated:        e.GetUndated(),
		Stamped:        e.GetStamped(),
		SaleDayAssumed: e.GetSaleDayAssumed(),
		Dormant:        e.GetDormant(),
	}
	ev.Unique = ev.MayBeUnique() && !evidence.GetSharedReference()

	a := e.GetAttributes()
	if a == nil {
		return ev
	}

	ev.Attributes = event.Attributes{
		BirthDate:          Date(a.BirthDate),
		LastSale:           Date(a.LastSale),
		GuardianAuthorised: a.GuardianAuthorised,
		AddressFromSale:    a.AddressFromSale,
		OptOutNoticeGiven:  a.OptOutNoticeGiven,
		ContractActive:     a.ContractActive,
		Business:           a.Business,
		Relationship:       event.Relationship(a.GetRelationship()),
	}

	if country := a.GetCountry(); a.Country != nil {
		if country == Cleared {
			country = ""
		}
		ev.Attributes.Country = &country
	}
	return ev
}

// Cleared is the value that removes a date or a country from the record.
const Cleared = "none"

// Date parses a date attribute. [Cleared] and other non-dates map to the zero date.
func Date(text *string) *event.Date {
	if text == nil {
		return nil
	}
	day, err := time.Parse(time.DateOnly, *text)
	if err != nil {
		return &event.Date{}
	}
	return &event.Date{Year: uint16(day.Year()), Month: uint8(day.Month()), Day: uint8(day.Day())}
}

// Time converts a timestamp, and returns zero only for nil. An out-of-range timestamp maps to an
// invalid consent.Time. Package event decides whether to reject that, and never rejects a
// blocking event for its date: see Event.WithPlausibleTime.
func Time(t *timestamppb.Timestamp) consent.Time {
	const firstSecond, lastSecond = -62135596800, 253402300799 // years 1 to 9999
	switch {
	case t == nil:
		return 0
	case t.GetSeconds() < firstSecond:
		return event.MinTime - 2
	case t.GetSeconds() > lastSecond:
		return event.MaxTime + 1
	}
	if at := consent.TimeOf(t.AsTime()); at != 0 {
		return at
	}
	return event.MinTime
}

// Timestamp converts t to protobuf. It returns nil if t is zero.
func Timestamp(t consent.Time) *timestamppb.Timestamp {
	if t == 0 {
		return nil
	}
	return timestamppb.New(t.Std())
}

// Message converts e to protobuf, leaving the subject unset.
func Message(e *event.Event) *consentv1.Event {
	ev := &consentv1.Event{
		Kind:           consentv1.EventKind(e.Kind),
		OccurredAt:     Timestamp(e.OccurredAt),
		Scope:          Scope(e.Scope),
		Objection:      consentv1.ObjectionKind(e.Objection),
		GrantAt:        Timestamp(e.GrantAt),
		Attributes:     Attributes(&e.Attributes),
		Undated:        e.Undated,
		Stamped:        e.Stamped,
		SaleDayAssumed: e.SaleDayAssumed,
		Dormant:        e.Dormant,
	}
	if p := e.Evidence; p != (event.Evidence{}) {
		ev.Evidence = &consentv1.Evidence{
			NoticeVersion: p.NoticeVersion,
			NoticeHash:    []byte(p.NoticeHash),
			Method:        consentv1.Method(p.Method),
			Source:        p.Source,
			Reference:     p.Reference,
		}
	}
	if t := e.Terms; t != (event.Terms{}) {
		ev.Terms = &consentv1.GrantTerms{
			Explicit:             t.Explicit,
			OverridesRestriction: t.OverridesRestriction,
			ValidFrom:            Timestamp(t.ValidFrom),
			ExpiresAt:            Timestamp(t.ExpiresAt),
		}
	}
	return ev
}

// Scope converts s to protobuf. It returns nil if s is empty.
func Scope(s event.Scope) *consentv1.Scope {
	if len(s.Permissions)+len(s.Purposes)+len(s.Channels) == 0 {
		return nil
	}
	return &consentv1.Scope{Permissions: s.Permissions, Purposes: s.Purposes, Channels: s.Channels}
}

// DateText is the reverse of Date.
func DateText(d *event.Date) *string {
	if d == nil {
		return nil
	}
	text := Cleared
	if *d != (event.Date{}) {
		text = fmt.Sprintf("%04d-%02d-%02d", d.Year, d.Month, d.Day)
	}
	return &text
}

// Attributes converts a to protobuf. It returns nil if no attribute is set.
func Attributes(a *event.Attributes) *consentv1.Attributes {
	if *a == (event.Attributes{}) {
		return nil
	}

	attributes := &consentv1.Attributes{
		GuardianAuthorised: a.GuardianAuthorised,
		Relationship:       consentv1.Relationship(a.Relationship),
		AddressFromSale:    a.AddressFromSale,
		OptOutNoticeGiven:  a.OptOutNoticeGiven,
		ContractActive:     a.ContractActive,
		Business:           a.Business,
		BirthDate:          DateText(a.BirthDate),
		LastSale:           DateText(a.LastSale),
	}
	if a.Country != nil {
		text := cmp.Or(*a.Country, Cleared)
		attributes.Country = &text
	}
	return attributes
}
