package people

import (
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// EventOf converts a valid message to an event, without subject, retraction and links.
func EventOf(e *consentv1.Event) consent.Event {
	s, evidence, terms := e.GetScope(), e.GetEvidence(), e.GetTerms()
	event := consent.Event{
		Kind:       consent.EventKind(e.GetKind()),
		OccurredAt: timeOf(e.GetOccurredAt()),
		Scope: consent.Scope{
			Permissions: s.GetPermissions(), Purposes: s.GetPurposes(), Channels: s.GetChannels(),
		},
		Evidence: consent.Evidence{
			NoticeVersion: evidence.GetNoticeVersion(), NoticeHash: string(evidence.GetNoticeHash()),
			Method: consent.Method(evidence.GetMethod()), Source: evidence.GetSource(),
			Reference: evidence.GetReference(),
		},
		Terms: consent.Terms{
			Explicit: terms.GetExplicit(), OverridesRestriction: terms.GetOverridesRestriction(),
			ValidFrom: timeOf(terms.GetValidFrom()), ExpiresAt: timeOf(terms.GetExpiresAt()),
		},
		Objection: consent.ObjectionKind(e.GetObjection()),
		GrantAt:   timeOf(e.GetGrantAt()),
		Undated:   e.GetUndated(),
		Stamped:   e.GetStamped(),
		Dormant:   e.GetDormant(),
	}
	a := e.GetAttributes()
	if a == nil {
		return event
	}
	event.Attributes = consent.Attributes{
		BirthDate: dateOf(a.BirthDate), LastSale: dateOf(a.LastSale),
		GuardianAuthorised: a.GuardianAuthorised, AddressFromSale: a.AddressFromSale,
		OptOutNoticeGiven: a.OptOutNoticeGiven, ContractActive: a.ContractActive,
		Business: a.Business, Relationship: consent.Relationship(a.GetRelationship()),
	}
	if country := a.GetCountry(); a.Country != nil {
		if country == cleared {
			country = ""
		}
		event.Attributes.Country = &country
	}
	return event
}

// cleared is the value that removes a date or a country from the record.
const cleared = "none"

// dateOf returns the date in an attribute. A cleared one is the zero date.
func dateOf(text *string) *consent.Date {
	if text == nil {
		return nil
	}
	day, err := time.Parse(time.DateOnly, *text)
	if err != nil {
		return &consent.Date{}
	}
	return &consent.Date{Year: uint16(day.Year()), Month: uint8(day.Month()), Day: uint8(day.Day())}
}

func timeOf(t *timestamppb.Timestamp) consent.Time {
	if t == nil {
		return 0
	}
	return consent.TimeOf(t.AsTime())
}

func timestamp(t consent.Time) *timestamppb.Timestamp {
	if t == 0 {
		return nil
	}
	return timestamppb.New(t.Std())
}
