package people

import (
	"strings"
	"testing"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// storedAt dates an event with a time in RFC 3339.
func storedAt(t *testing.T, e *consentv1.Event, text string) *consentv1.Event {
	t.Helper()
	at, err := time.Parse(time.RFC3339, text)
	if err != nil {
		t.Fatal(err)
	}
	e.OccurredAt = timestamppb.New(at)
	return e
}

// TestDayInAnotherZone checks events whose day was read in another zone than the document's.
func TestDayInAnotherZone(t *testing.T) {
	const (
		granted   = consentv1.EventKind_EVENT_KIND_GRANTED
		withdrawn = consentv1.EventKind_EVENT_KIND_WITHDRAWN
		vague     = "5 March 2026 or shortly after"
	)
	for _, tt := range []struct {
		kind       consentv1.EventKind
		at         string
		hoursEast  int
		shown, day string
	}{
		{withdrawn, "2026-03-05T22:59:59.999Z", 1, "5 March 2026", "5 March 2026"},
		{withdrawn, "2026-03-05T23:59:59.999Z", 1, vague, vague},
		{withdrawn, "2026-03-05T23:59:59.999Z", -5, "5 March 2026", "5 March 2026"},
		{withdrawn, "2026-03-06T11:59:59.999Z", 0, vague, vague},
		{withdrawn, "2026-03-05T04:59:59.999Z", 1,
			"5 March 2026, 05:59 or earlier", "5 March 2026"},
		{withdrawn, "2026-03-05T10:00:00Z", 0, "5 March 2026, 10:00", "5 March 2026"},
		{granted, "2026-03-05T00:00:00Z", 1, "5 March 2026", "5 March 2026"},
		{granted, "2026-03-06T00:00:00Z", -5, "5 March 2026, 19:00 or later", vague},
		{granted, "2026-03-05T10:00:00Z", 0, "5 March 2026, 10:00 or later", vague},
		{granted, "2026-03-05T10:00:01Z", 0, "5 March 2026, 10:00", "5 March 2026"},
	} {
		w := rendererOf(t, rulingPolicy, "en", true)
		w.zone = time.FixedZone("", tt.hoursEast*60*60)

		stored := storedAt(t, eventOn(anna, tt.kind, 0, news), tt.at)
		m := momentOf(&consentv1.RecordedEvent{Event: stored, ImportNumber: 1})
		if shown, day := w.eventTime(m), w.eventDay(m); shown != tt.shown || day != tt.day {
			t.Errorf("%s at %s in UTC%+d is shown as %q and %q, want %q and %q",
				tt.kind, tt.at, tt.hoursEast, shown, day, tt.shown, tt.day)
		}
	}
}

// TestOrderOfMessageAndOptOut checks that a report gives a plain answer only if it is known whether
// the message or the opt-out came first.
func TestOrderOfMessageAndOptOut(t *testing.T) {
	f := newFixture(t)
	for _, tt := range []struct {
		name, sent, left string
		isUndated        bool
		answer, letter   string
	}{
		{"message with a day", "2026-03-19T23:00:00Z", "2026-03-20T14:00:00Z", false,
			"Unclear", "<td>20 March 2026 ("},
		{"message with a day in UTC", "2026-03-20T00:00:00Z", "2026-03-20T14:00:00Z", false,
			"Unclear", "<td>20 March 2026 ("},
		{"campaign at 11:00", "2026-03-19T10:00:00Z", "2026-03-19T10:25:00Z",
			false, "Yes", "<td>19 March 2026, 11:00 ("},
		{"opt-out on the next day", "2026-03-19T23:00:00Z", "2026-03-21T08:00:00Z", false,
			"Yes", ""},
		{"opt-out with a day in an unknown zone", "2026-03-20T07:00:00Z",
			"2026-03-21T11:59:59.999Z", false, "Unclear", "20 March 2026 or shortly after"},
		{"earlier opt-out with a day in UTC", "2026-03-25T07:00:00Z", "2026-03-20T23:59:59.999Z",
			false, "No", "by e-mail (20 March 2026 or shortly after)."},
		{"undated opt-out", "2026-03-20T07:00:00Z", "2026-05-01T08:00:00Z", true,
			"Unclear", "1 May 2026 at the latest"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			sent := eventOn(anna, consentv1.EventKind_EVENT_KIND_USED, 0, news)
			left := eventOn(anna, consentv1.EventKind_EVENT_KIND_WITHDRAWN, 0, news)
			left.Undated = tt.isUndated
			tenant := f.tenant(t, rulingPolicy)
			tenant.Zone = winterZone
			tenant.write(t, proven(2, news), storedAt(t, sent, tt.sent), storedAt(t, left, tt.left))

			report, err := tenant.DecisionReport(t.Context(), anna, news, sent.OccurredAt.AsTime())
			if err != nil {
				t.Fatal(err)
			}
			var letter strings.Builder
			err = report.Letter(&letter, Letter{Language: "en", Zone: winterZone})
			if err != nil {
				t.Fatal(err)
			}
			mustHave(t, letter.String(), "<strong>"+tt.answer+".</strong>", tt.letter)
		})
	}
}

func TestUndatedConsent(t *testing.T) {
	tenant := newFixture(t).tenant(t, rulingPolicy)
	given := proven(2, news)
	given.Undated = true
	tenant.write(t, given)

	report, err := tenant.DecisionReport(t.Context(), anna, news, onDay(20).AsTime())
	if err != nil {
		t.Fatal(err)
	}
	var file strings.Builder
	if err := report.HTML(&file, "de", time.UTC); err != nil {
		t.Fatal(err)
	}
	mustHave(t, file.String(), "<td>spätestens am 3. März 2026</td>",
		"per E-Mail (spätestens am 3. März 2026).")
}
