package consenttable

import (
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// Evidence is the proof of all consents in a table.
type Evidence struct {
	Method        consentv1.Method
	Source        string
	Proof         string // for rows that have none in Layout.ProofColumn
	NoticeVersion uint32
}

// missingFlags returns the remedy for a consent without a complete proof.
func (e *Evidence) missingFlags() string {
	var flags []string
	if e.Method == 0 {
		flags = append(flags, "--method METHOD")
	}
	if e.Source == "" {
		flags = append(flags, "--source SOURCE")
	}
	if e.Proof == "" {
		flags = append(flags, "--proof REFERENCE")
	}
	return "add " + strings.Join(flags, " ")
}

// maxScope is the API's limit for the permissions of one event.
const maxScope = 64

// importRow returns the opt-outs (No) or the consents (Yes) of a row, or nil if it has none.
func (l *Layout) importRow(r *row, answer Answer) *consentv1.ImportRow {
	var events []*consentv1.Event
	if answer == No {
		for permissions := range slices.Chunk(r.withdrawn, maxScope) {
			events = append(events, l.withdrawal(r, permissions))
		}
	} else {
		for permissions := range slices.Chunk(r.granted, maxScope) {
			events = l.appendConsent(events, r, permissions)
		}
	}

	if events == nil {
		return nil
	}
	return &consentv1.ImportRow{Row: r.number, Events: events}
}

// withdrawal returns the opt-out of a row. It is dated even if its time is only the row's last
// change. Anna opts out in 2024, consents in 2025, and opts out again in 2026: as an undated event,
// her second opt-out would be a duplicate of the first.
func (l *Layout) withdrawal(r *row, permissions []*consent.Permission) *consentv1.Event {
	return &consentv1.Event{
		Subject: r.id, Kind: consentv1.EventKind_EVENT_KIND_WITHDRAWN,
		OccurredAt: timestamppb.New(r.withdrawnAt), Scope: scopeOf(permissions),
		Evidence: &consentv1.Evidence{Source: l.Evidence.Source},
	}
}

// appendConsent appends the consent of a row, and its confirmation if there is one.
func (l *Layout) appendConsent(
	events []*consentv1.Event, r *row, permissions []*consent.Permission,
) []*consentv1.Event {
	at, reference := timestamppb.New(r.grantedAt), l.referenceOf(r)
	events = append(events, &consentv1.Event{
		Subject: r.id, Kind: consentv1.EventKind_EVENT_KIND_GRANTED,
		OccurredAt: at, Undated: r.isUndated, Scope: scopeOf(permissions),
		Evidence: &consentv1.Evidence{
			Method: l.Evidence.Method, Source: l.Evidence.Source, Reference: reference,
			NoticeVersion: l.Evidence.NoticeVersion,
		},
	})
	if !l.Confirmed {
		return events
	}

	confirmed := slices.DeleteFunc(slices.Clone(permissions),
		func(p *consent.Permission) bool { return !p.DoubleOptIn })
	if len(confirmed) == 0 {
		return events
	}
	return append(events, &consentv1.Event{
		Subject: r.id, Kind: consentv1.EventKind_EVENT_KIND_CONFIRMED,
		OccurredAt: at, Undated: r.isUndated, Scope: scopeOf(confirmed),
		Evidence: &consentv1.Evidence{Source: l.Evidence.Source, Reference: reference},
	})
}

// referenceOf returns the reference of a row's proof.
//
// Consents with the same reference are one submission, and expire with the first of them. So the
// proof of the whole table gets the time of each dated consent, or Anna's renewal in 2026 would
// expire with her consent from 2024. An undated consent gets no time, so that an unrelated change
// to its row renews nothing.
func (l *Layout) referenceOf(r *row) string {
	switch {
	case r.proof != "":
		return r.proof
	case r.isUndated || l.Evidence.Proof == "":
		return l.Evidence.Proof
	}
	return l.Evidence.Proof + "#" + r.grantedAt.UTC().Truncate(time.Millisecond).Format(time.RFC3339Nano)
}

func scopeOf(permissions []*consent.Permission) *consentv1.Scope {
	names := make([]string, len(permissions))
	for i, permission := range permissions {
		names[i] = permission.Name
	}
	return &consentv1.Scope{Permissions: names}
}
