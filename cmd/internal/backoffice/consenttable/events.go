package consenttable

import (
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// Evidence is the proof shared by all consents in a table.
type Evidence struct {
	Method        consentv1.Method
	Source        string
	Proof         string // default if Layout.ProofColumn is unset or its cell is empty
	NoticeVersion uint32
}

// missingFlags returns a hint that names the flags needed to complete a consent's proof.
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

// maxScope is the API limit on permissions per event.
const maxScope = 64

// importRow converts a yes to consent events, and a no to opt-out events.
func (t *Table) importRow(c *choice) *consentv1.ImportRow {
	row := &consentv1.ImportRow{Row: c.number}
	for permissions := range slices.Chunk(c.permissions, maxScope) {
		if c.answer == No {
			row.Events = append(row.Events, t.withdrawal(c, permissions))
		} else {
			row.Events = t.appendConsent(row.Events, c, permissions)
		}
	}
	return row
}

// withdrawal returns the event for an opt-out. It always has a timestamp, even if only the row's
// modification time is known. Otherwise, if a person opts out, consents and opts out again, the
// second opt-out would be dropped as a duplicate of the first.
func (t *Table) withdrawal(c *choice, permissions []int) *consentv1.Event {
	return &consentv1.Event{
		Subject:    c.id,
		Kind:       consentv1.EventKind_EVENT_KIND_WITHDRAWN,
		OccurredAt: timestamppb.New(c.at),
		Scope:      t.scopeOf(permissions),
		Evidence:   &consentv1.Evidence{Source: t.layout.Evidence.Source},
	}
}

// appendConsent appends a consent event and its confirmation, if any.
func (t *Table) appendConsent(
	events []*consentv1.Event, c *choice, permissions []int,
) []*consentv1.Event {
	evidence := &t.layout.Evidence
	at, reference := timestamppb.New(c.at), evidence.referenceOf(c)
	isShared := reference != "" && c.proof == ""
	var terms *consentv1.GrantTerms
	if c.expires != 0 {
		terms = &consentv1.GrantTerms{ExpiresAt: timestamppb.New(c.expires.Std())}
	}

	events = append(events, &consentv1.Event{
		Subject:    c.id,
		Kind:       consentv1.EventKind_EVENT_KIND_GRANTED,
		OccurredAt: at,
		Undated:    c.isUndated,
		Scope:      t.scopeOf(permissions),
		Terms:      terms,
		Evidence: &consentv1.Evidence{
			Method:        evidence.Method,
			Source:        evidence.Source,
			Reference:     reference,
			NoticeVersion: evidence.NoticeVersion,

			SharedReference: &isShared,
		},
	})
	if !t.layout.Confirmed {
		return events
	}

	confirmed := slices.DeleteFunc(slices.Clone(permissions),
		func(index int) bool { return !t.policy.Permissions[index].DoubleOptIn })
	if len(confirmed) == 0 {
		return events
	}
	return append(events, &consentv1.Event{
		Subject:    c.id,
		Kind:       consentv1.EventKind_EVENT_KIND_CONFIRMED,
		OccurredAt: at,
		Undated:    c.isUndated,
		Scope:      t.scopeOf(confirmed),
		Evidence: &consentv1.Evidence{
			Source:          evidence.Source,
			Reference:       reference,
			SharedReference: &isShared,
		},
	})
}

// referenceOf returns a consent's proof reference.
//
// Consents with the same reference count as one submission, and expire with the earliest. The
// table-wide reference is therefore suffixed with each dated consent's time. Otherwise, Anna's
// renewal in 2026 would expire with her consent from 2024. An undated consent gets no suffix, so
// that an unrelated change to its row doesn't renew it.
func (e *Evidence) referenceOf(c *choice) string {
	switch {
	case c.proof != "":
		return c.proof
	case c.isUndated || e.Proof == "":
		return e.Proof
	}
	return e.Proof + "#" + c.at.UTC().Format(time.RFC3339Nano)
}

func (t *Table) scopeOf(permissions []int) *consentv1.Scope {
	names := make([]string, len(permissions))
	for i, index := range permissions {
		names[i] = t.policy.Permissions[index].Name
	}
	return &consentv1.Scope{Permissions: names}
}
