package lists

import (
	"testing"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// TestNewOptOuts checks which events get the time of Options.At, and which stay as they are.
func TestNewOptOuts(t *testing.T) {
	const dated = " 2025-03-02T06:00:00 "
	event := func(fields string) string { return `{"subject": "anna", "kind": ` + fields + "}\n" }
	const header = "email,status,opt-in time,unsubscribed_at\nanna@example.com,"

	// want is empty if the option must have no effect.
	for _, tt := range []struct{ list, want string }{
		{header + "unsubscribed,,", "withdrawn" + dated + "newsletter/email"},
		{header + "unsubscribed,,2024-05-06", ""},
		{header + "unsubscribed,2025-06-07,", ""},
		{header + "bounced,,", ""},
		{event(`"WITHDRAWN"`), "withdrawn" + dated + "all"},
		{event(`"OBJECTED"`), "objected" + dated + "all"},
		{event(`"SUPPRESSED"`), "suppressed" + dated + "all"},
		{event(`"ERASED"`), ""},
		{event(`"RESTRICTED"`), ""},
		{event(`"OBJECTED", "undated": true, "occurred_at": "2024-05-06T00:00:00Z"`), ""},
	} {
		list, want := tt.list, tt.want
		o := Options{
			Format:     Auto,
			Permission: "newsletter/email",
			At:         time.Date(2025, 3, 2, 6, 0, 0, 0, time.UTC),
			Now:        time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC),
		}
		if want == "" {
			row := readList(t, o, list)[0]
			noError(t, row.Err)
			want = formatRow(row)
		}

		o.NewOptOuts = true
		equal(t, list, formatRow(readList(t, o, list)[0]), want)
	}

	o := Options{Format: Auto, AllRows: consentv1.EventKind_EVENT_KIND_WITHDRAWN, NewOptOuts: true}
	hasText(t, "without At", o.Validate(), "set At")
}
