package lists

import (
	"slices"
	"testing"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

func TestAllRowsBesideOwnEvents(t *testing.T) {
	const objected = consentv1.EventKind_EVENT_KIND_OBJECTED
	o := Options{Format: Auto, Permission: "reco", AllRows: objected}

	for _, list := range []string{
		"user_id,bounced\n7,true\n",
		"user_id,unsubscribed_at,subscribed_at\n7,2023-01-02,2024-01-02\n",
	} {
		row := readList(t, o, list)[0]
		hasText(t, list, formatRow(row), "objected 2026-06-01T12:00:00 reco")
		equal(t, list+": a consent", slices.ContainsFunc(row.Events, isConsent), false)
	}
}
