package people

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testrapid"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/types/known/timestamppb"
	"pgregory.net/rapid"
)

// TestKindsBehindReasons lists every denial reason with the blocking events that documents may name
// for it. A new reason fails this test until it is listed.
func TestKindsBehindReasons(t *testing.T) {
	want := map[string][]event.Kind{
		"ERASED":             {event.Erased},
		"SUPPRESSED":         {event.Suppressed, event.Erased},
		"RESTRICTED":         {event.Restricted},
		"OBJECTED_MARKETING": {event.Objected},
		"UNDELIVERABLE":      {event.Undeliverable},
		"WITHDRAWN":          {event.Withdrawn, event.Erased},
		"REFUSED":            {event.Refused},
		"OBJECTED":           {event.Objected},
		"INVALIDATED":        {event.Invalidated},
		"UNCLASSIFIED":       {event.Objected, event.Suppressed, event.Erased},
	}
	for name := range strings.FieldsSeq(`MINOR_PROTECTED SPECIAL_CATEGORY AUTOMATED_DECISION
		TERMINAL_CONSENT_REQUIRED MINOR_NO_GUARDIAN CHANNEL_CONSENT_REQUIRED NO_CONSENT PENDING
		UNPROVEN UNCONFIRMED NOT_YET_VALID EXPIRED DORMANT NOTICE_OUTDATED
		EXISTING_CUSTOMER_CONDITIONS INTEREST_UNDOCUMENTED NO_RELATIONSHIP NO_CONTRACT NO_BASIS
		SIGNAL_REFUSED SIGNAL_OBJECTED SIGNAL_INVALID`) {
		want[name] = nil
	}

	for number := range consentv1.Reason_name {
		reason := consent.Reason(number)
		if number == 0 || reason.Allows() {
			continue
		}
		kinds, isListed := want[reason.String()]
		if got := blockingKinds(reason); !isListed || !slices.Equal(got, kinds) {
			t.Errorf("blockingKinds(%s) = %v, want %v (listed: %t)", reason, got, kinds, isListed)
		}

		// A report explains a reason even if it has no event for it.
		report := &DecisionReport{At: onDay(1).AsTime()}
		report.Reason = reason
		for _, tag := range Languages() {
			text := rendererOf(t, rulingPolicy, tag, true).DecisionReport(report)
			if text.why() == "" || len(text.Facts) != 1 {
				t.Errorf("DecisionReport(%s) in %s = %+v, want a reason and only the fact that no "+
					"consent is recorded", reason, tag, text)
			}
		}
	}
}

// TestEveryBlockedAnswerHasItsGround checks on random histories that documents find a recorded
// event for every denial that a blocking event causes.
func TestEveryBlockedAnswerHasItsGround(t *testing.T) {
	f := newFixture(t)
	testrapid.Check(t, func(t *rapid.T) {
		tenant := f.tenant(t, drawPolicy(t))
		h := histories{tenant: tenant}
		for range rapid.IntRange(1, 8).Draw(t, "writes") {
			h.write(t)
		}

		for n := range peopleDrawn {
			for _, permission := range drawnPermissions {
				r, err := tenant.DecisionReport(t.Context(), id(n, 0), permission, time.Time{})
				if err != nil {
					t.Fatalf("DecisionReport(%s): %v", permission, err)
				}
				if isBlockingReason(r.Reason) && len(r.blocks) == 0 {
					t.Fatalf("DecisionReport(%s) has reason %s and no blocking event; history:\n%v",
						permission, r.Reason, h.written[n])
				}
			}
		}
	})
}

// TestDayWithoutTime checks the report on a message that was sent on the day of a withdrawal.
func TestDayWithoutTime(t *testing.T) {
	f := newFixture(t)
	berlin, err := time.LoadLocation("Europe/Berlin")
	if err != nil {
		t.Fatal(err)
	}
	endOf := func(day int, zone *time.Location) time.Time {
		return time.Date(2026, 3, day+1, 0, 0, 0, 0, zone).Add(-time.Millisecond)
	}

	for _, tt := range []struct {
		name, subject, permission string
		at                        time.Time
		answer, shown             string
	}{
		{"same day", anna, news, endOf(21, berlin), "Unclear", "21 March 2026"},
		{"linked id", "1001", news, endOf(21, berlin), "Unclear",
			"21 March 2026, under another id of the person"},
		{"day in UTC", anna, news, endOf(21, time.UTC), "Unclear",
			"21 March 2026 or shortly after"},
		{"unknown zone", anna, news, endOf(21, westmost).Add(-24 * time.Hour), "Unclear",
			"20 March 2026 or shortly after"},
		{"day before", anna, news, endOf(20, berlin), "No", "20 March 2026"},
		{"next day", anna, news, endOf(22, berlin), "Yes", ""},
		{"with a time", anna, news, onDay(20).AsTime().Add(time.Hour), "Yes", ""},
		{"other permission", anna, "reminders/email", endOf(21, berlin), "Yes", ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			tenant := f.tenant(t, rulingPolicy)
			tenant.Zone = berlin
			left := eventOn(tt.subject, consentv1.EventKind_EVENT_KIND_WITHDRAWN, 0, tt.permission)
			left.OccurredAt = timestamppb.New(tt.at)
			tenant.write(t, append(linkedConsent(), proven(2, news), left)...)

			report, err := tenant.DecisionReport(t.Context(), anna, news, onDay(20).AsTime())
			if err != nil {
				t.Fatal(err)
			}
			words, err := tenant.Renderer(t.Context(), 0, "en", berlin)
			if err != nil {
				t.Fatal(err)
			}

			text := words.DecisionReport(report)
			shown := ""
			for _, fact := range text.Facts {
				if fact.Name == "Withdrawal" {
					shown = fact.Value
				}
			}
			if text.Answer != tt.answer || shown != tt.shown {
				t.Errorf("DecisionReport() = %q with a withdrawal on %q, want %q and %q",
					text.Answer, shown, tt.answer, tt.shown)
			}

			var letter strings.Builder
			if err := report.Letter(&letter, Letter{Language: "de", Zone: berlin}); err != nil {
				t.Fatal(err)
			}
			const unclear = "Die Antwort hängt davon ab, was zuerst kam"
			if got := letter.String(); strings.Contains(got, "23:59") ||
				strings.Contains(got, unclear) != (tt.answer == "Unclear") {
				t.Errorf("Letter(de) = %s, want the answer %s and no 23:59", got, tt.answer)
			}
		})
	}
}

// TestErasureLetterOnInvoices checks that the letter makes one statement on invoices, and takes it
// from the decision.
func TestErasureLetterOnInvoices(t *testing.T) {
	f := newFixture(t)
	const invoices = `  invoices:
    title: {en: Invoices, de: Rechnungen}
    bases: [legal_obligation]
    statute: Sec. 147 AO
`
	for exemption, class := range map[string]string{
		"": "no", "    exempt_from: {erasure: legal_obligation}\n": "yes",
	} {
		tenant := f.tenant(t, rulingPolicy+invoices+exemption)
		erasure := eventOn(anna, consentv1.EventKind_EVENT_KIND_ERASED, 1)
		tenant.write(t, proven(0, news), erasure)

		for tag, title := range map[string]string{"en": "Invoices”", "de": "Rechnungen“"} {
			letter := confirmationOf(t, tenant, tag, erasure)
			mustHave(t, letter, title+`</th><td class="`+class)
			if n := strings.Count(strings.ToLower(letter), strings.ToLower(title[:7])); n != 1 {
				t.Errorf("Confirmation(%s) mentions invoices %d times, want once:\n%s",
					tag, n, letter)
			}
		}
	}
}

func confirmationOf(t *testing.T, tenant testTenant, tag string, e *consentv1.Event) string {
	t.Helper()
	var letter strings.Builder
	err := tenant.read(t, anna).Confirmation(&letter, Letter{Language: tag},
		[]*consentv1.Event{e})
	if err != nil {
		t.Fatal(err)
	}
	return letter.String()
}

// TestLiftWithoutEffect checks that no letter claims the end of a blocking event that still denies.
func TestLiftWithoutEffect(t *testing.T) {
	f := newFixture(t)
	lifted := map[event.Kind]event.Kind{
		event.ObjectionLifted: event.Objected,
		event.Unsuppressed:    event.Suppressed,
		event.Deliverable:     event.Undeliverable,
		event.Unrestricted:    event.Restricted,
	}
	for number := range consentv1.EventKind_name {
		kind := event.Kind(number)
		if !kind.EndsDenial() {
			continue
		}

		for day, isBlocked := range map[int]bool{1: true, 3: false} {
			tenant := f.tenant(t, rulingPolicy)
			lift := eventOn(anna, consentv1.EventKind(kind), day)
			tenant.write(t, proven(0, news), eventOn(anna, consentv1.EventKind(lifted[kind]), 2))
			tenant.write(t, lift)

			for letter, however := range map[string]string{
				confirmationOf(t, tenant, "en", lift): "Today, however",
				confirmationOf(t, tenant, "de", lift): "Heute gilt jedoch",
				letterOf(t, tenant.read(t, anna)):     "Today, however",
			} {
				if strings.Contains(letter, however) != isBlocked {
					t.Errorf("%s on day %d: want %q in the letter = %t, got:\n%s",
						kind, day, however, isBlocked, letter)
				}
			}
		}
	}
}

// TestBackdatedErasureKeepsNewerEntries checks that a receipt doesn't call a later consent a
// blocking event.
func TestBackdatedErasureKeepsNewerEntries(t *testing.T) {
	tenant := newFixture(t).tenant(t, rulingPolicy)
	tenant.write(t, proven(5, news))
	_, receipts, err := tenant.Erase(t.Context(), &consentv1.WriteEventsRequest{
		Events: []*consentv1.Event{eventOn(anna, consentv1.EventKind_EVENT_KIND_ERASED, 1)},
	})
	if err != nil {
		t.Fatal(err)
	}

	isNewerConsent := func(k Kept) bool {
		return k.Reason == keptNewer.Reason && k.Events["GRANTED"] == 1
	}
	if kept := receipts[0].Kept; !slices.ContainsFunc(kept, isNewerConsent) {
		t.Errorf("Erase() keeps %+v, want the consent among the newer entries", kept)
	}
}
