package people

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"
	"uuid"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/types/known/timestamppb"
)

const (
	anna = "anna@example.com"
	news = "newsletter/email"
)

const rulingPolicy = `purposes:
  newsletter:
    title: {en: Newsletter, de: Newsletter}
    direct_marketing: true
    bases: [consent]
    channels: {email: , phone: }
  back_in_stock: {bases: [consent], once: true, channels: {email: }}
  reminders: {bases: [consent], dormant_after: 30d, channels: {email: }}
`

// proven returns a consent with proof.
func proven(day int, permissions ...string) *consentv1.Event {
	e := eventOn(anna, consentv1.EventKind_EVENT_KIND_GRANTED, day, permissions...)
	e.Evidence = &consentv1.Evidence{
		Method: consentv1.Method_METHOD_WEB_FORM, Source: "checkout",
		Reference: fmt.Sprint("forms/", day), NoticeVersion: 3,
	}
	return e
}

// TestRuling checks decision reports for times before the first policy version, which is the usual
// case for complaints in the first months.
func TestRuling(t *testing.T) {
	f := newFixture(t)
	const (
		withdrawn  = consentv1.EventKind_EVENT_KIND_WITHDRAWN
		objected   = consentv1.EventKind_EVENT_KIND_OBJECTED
		used       = consentv1.EventKind_EVENT_KIND_USED
		refused    = consentv1.EventKind_EVENT_KIND_REFUSED
		suppressed = consentv1.EventKind_EVENT_KIND_SUPPRESSED
	)
	link := eventOn(anna, consentv1.EventKind_EVENT_KIND_LINKED, 30)
	link.Linked = []string{"1001"}
	tests := []struct {
		name, permission string
		events           []*consentv1.Event
		want, german     string // the report for day 20
		unallowed        string // days on which a use was denied
	}{
		{
			"allowed", news, []*consentv1.Event{proven(6, news), eventOn("", used, 20, news)},
			"Yes: Gave consent to Newsletter by e-mail (7 March 2026, 09:30).",
			"Ja: Hat eingewilligt: Newsletter per E-Mail (7. März 2026, 09:30 Uhr).", "",
		},
		{
			"withdrawn", news, []*consentv1.Event{
				proven(0, news), eventOn("", used, 1, news), eventOn("", withdrawn, 6, news),
				eventOn("", used, 20, news),
			},
			"No: Opted out of Newsletter by e-mail (7 March 2026, 09:30).",
			"Nein: Hat widerrufen: Newsletter per E-Mail (7. März 2026, 09:30 Uhr).", "20",
		},
		{
			"never agreed", news, []*consentv1.Event{
				eventOn("", withdrawn, 19, news), eventOn("", used, 20, news),
			},
			"No: Opted out of Newsletter by e-mail (20 March 2026, 09:30).",
			"Nein: Hat widerrufen: Newsletter per E-Mail (20. März 2026, 09:30 Uhr).", "20",
		},
		{
			"agreed again", news, []*consentv1.Event{
				proven(0, news), eventOn("", withdrawn, 6, news), eventOn("", used, 7, news),
				proven(13, news), eventOn("", used, 20, news),
			},
			"Yes: Gave consent to Newsletter by e-mail (14 March 2026, 09:30).",
			"Ja: Hat eingewilligt: Newsletter per E-Mail (14. März 2026, 09:30 Uhr).",
			"7",
		},
		{
			"objected", news, []*consentv1.Event{
				proven(0, news), eventOn("", objected, 10), eventOn("", used, 20, news),
			},
			"No: Objected to advertising, and the use of the data without consent " +
				"(11 March 2026, 09:30).",
			"Nein: Hat der Werbung und der Nutzung der Daten ohne Einwilligung widersprochen " +
				"(11. März 2026, 09:30 Uhr).", "20",
		},
		{
			"suppressed", news, []*consentv1.Event{
				proven(0, news), eventOn("", suppressed, 10), eventOn("", used, 20, news),
			},
			"No: Was put on the suppression list (11 March 2026, 09:30).",
			"Nein: Wurde auf die Sperrliste gesetzt (11. März 2026, 09:30 Uhr).", "20",
		},
		{
			"refused under another id", news, []*consentv1.Event{
				proven(0, news), link, eventOn("1001", refused, 18, news),
				eventOn("", used, 20, news),
			},
			"No: Refused Newsletter by e-mail (19 March 2026, 09:30, under another id of the " +
				"person).",
			"Nein: Hat abgelehnt: Newsletter per E-Mail (19. März 2026, 09:30 Uhr, unter einer " +
				"anderen Kennung der Person).", "20",
		},
		{
			"never asked", news, []*consentv1.Event{eventOn("", used, 20, news)},
			"No: No consent that applied at that time is recorded.",
			"Nein: Es ist keine Einwilligung erfasst, die damals galt.", "20",
		},
		{
			"a consent to one message", "back_in_stock/email", []*consentv1.Event{
				proven(0, "back_in_stock/email"), eventOn("", used, 20, "back_in_stock/email"),
				eventOn("", used, 21, "back_in_stock/email"),
			},
			"Yes: Gave consent to Back in stock by e-mail (1 March 2026, 09:30).",
			"Ja: Hat eingewilligt: Back in stock per E-Mail (1. März 2026, 09:30 Uhr).", "21",
		},
		{
			"dormant", "reminders/email", []*consentv1.Event{
				proven(-40, "reminders/email"), eventOn("", used, 20, "reminders/email"),
			},
			"No: Gave consent to Reminders by e-mail (20 January 2026, 09:30). The consent " +
				"hadn't been used for too long.",
			"Nein: Hat eingewilligt: Reminders per E-Mail (20. Januar 2026, 09:30 Uhr). Die " +
				"Einwilligung war zu lange nicht genutzt worden.", "20",
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			tenant := f.tenant(t, rulingPolicy)
			for _, e := range tt.events {
				if e.Subject == "" {
					e.Subject = anna
				}
				tenant.write(t, e)
			}
			at := onDay(20).AsTime()
			ruling, err := tenant.DecisionReport(t.Context(), anna, tt.permission, at)
			if err != nil {
				t.Fatal(err)
			}
			for language, want := range map[string]string{"en": tt.want, "de": tt.german} {
				words, err := tenant.Renderer(t.Context(), 0, language, time.UTC)
				if err != nil {
					t.Fatal(err)
				}
				text := words.DecisionReport(ruling)
				if got := text.Answer + ": " + text.why(); got != want {
					t.Errorf("DecisionReport() in %s = %q, want %q", language, got, want)
				}
			}
			if !ruling.ByLaterRules || ruling.source == "" {
				t.Errorf("DecisionReport() = %+v, want ByLaterRules and Source set", ruling)
			}
			if got := tenant.read(t, anna).unallowed(); got != tt.unallowed {
				t.Errorf("days with denied uses = %q, want %q", got, tt.unallowed)
			}
		})
	}
}

// unallowed returns the days on which a recorded use wasn't allowed.
func (f *File) unallowed() string {
	var days []string
	for _, e := range f.Subjects[0].Events {
		if f.Subjects[0].Denied[e] != nil {
			since := e.GetEvent().GetOccurredAt().AsTime().Sub(onDay(0).AsTime())
			days = append(days, fmt.Sprint(int(since.Hours()/24)))
		}
	}
	return strings.Join(days, " ")
}

// TestRulingSincePolicy requests decision reports for the current time, for a past time, and for a
// past decision that a backdated event has changed.
func TestRulingSincePolicy(t *testing.T) {
	tenant := newFixture(t).tenant(t, rulingPolicy)
	tenant.write(t, proven(0, news))
	use := eventOn(anna, consentv1.EventKind_EVENT_KIND_USED, 0, news)
	use.OccurredAt = nil
	tenant.write(t, use)
	used := tenant.read(t, anna).Subjects[0].Events[1].GetEvent().GetOccurredAt().AsTime()
	ask := func(at time.Time) (*DecisionReport, *DecisionReportText) {
		t.Helper()
		ruling, err := tenant.DecisionReport(t.Context(), anna, news, at)
		if err != nil {
			t.Fatal(err)
		}
		words, err := tenant.Renderer(t.Context(), 0, "en", time.UTC)
		if err != nil {
			t.Fatal(err)
		}
		return ruling, words.DecisionReport(ruling)
	}
	if now, text := ask(time.Time{}); !now.Allowed || !strings.Contains(text.why(), "(1 March") {
		t.Errorf("DecisionReport(now) reason = %q, want ALLOW by the consent of 1 March 2026",
			text.Why)
	}
	if then, text := ask(used); !then.Allowed || then.ByLaterRules || then.Then != nil {
		t.Errorf("DecisionReport(time of use) = %q with notes %q, want ALLOW under the policy at "+
			"that time", text.Why, text.Notes)
	}
	tenant.write(t, eventOn(anna, consentv1.EventKind_EVENT_KIND_WITHDRAWN, 1, news))
	then, text := ask(used)
	if then.Allowed || !strings.HasPrefix(text.why(), "Opted out of Newsletter") ||
		len(text.Notes) != 1 || !strings.Contains(text.Notes[0], "consentd allowed it") {
		t.Errorf("DecisionReport() after a backdated withdrawal = %q with notes %q, want DENY "+
			"with a note about the original decision", text.Why, text.Notes)
	}
	tenant.write(t, eventOn(anna, consentv1.EventKind_EVENT_KIND_ERASED, 2))
	erased := eventOn(anna, consentv1.EventKind_EVENT_KIND_ERASED, 2)
	erased.OccurredAt = nil
	tenant.write(t, erased)
	if then, text := ask(used); then.Allowed || text.Answer != "Not known" {
		t.Errorf("DecisionReport() after an erasure = %q (%s), want \"Not known\"",
			text.Answer, text.Why)
	}
}

// TestUsesByRulesOfTheirTime checks that each use is evaluated under the policy in force at the
// time. The second policy invalidates consents to the old notice.
func TestUsesByRulesOfTheirTime(t *testing.T) {
	f := newFixture(t)
	tenant := f.tenant(t, rulingPolicy)
	tenant.write(t, proven(0, news))
	use := func() {
		t.Helper()
		e := eventOn(anna, consentv1.EventKind_EVENT_KIND_USED, 0, news)
		e.OccurredAt = nil
		tenant.write(t, e)
	}
	use()
	const step = 2 * time.Millisecond // times are recorded in milliseconds
	time.Sleep(step)
	between := time.Now()
	time.Sleep(step)
	_, _, err := f.node.PutPolicy(context.Background(), backend.PolicyPut{
		Tenant: tenant.Name, RequestID: backend.RequestID(uuid.NewV7()),
		Document: []byte("notice: {current: 4, min_material: 4}\n" + rulingPolicy +
			"  lottery: {bases: [consent]}\n"),
	})
	if err != nil {
		t.Fatal(err)
	}
	use()
	early := eventOn(anna, consentv1.EventKind_EVENT_KIND_USED, 0, "lottery")
	early.OccurredAt = timestamppb.New(between)
	tenant.write(t, early)
	file := tenant.read(t, anna)
	events := file.Subjects[0].Events
	if v := file.Subjects[0].Denied[events[2]]; v.reason() != consent.ReasonNoBasis {
		t.Errorf("denial for the use of a not yet declared permission = %+v, want ReasonNoBasis", v)
	}
	if v := file.Subjects[0].Denied[events[1]]; v != nil {
		t.Errorf("denial for the use under the first policy = %s, want none", v.reason())
	}
	if v := file.Subjects[0].Denied[events[3]]; v.reason() != consent.ReasonNoticeOutdated {
		t.Errorf("denial for the use under the second policy = %+v, want ReasonNoticeOutdated", v)
	}
}

// TestRulingPage checks the HTML report for a supervisory authority, with markup in every
// user-controlled field.
func TestRulingPage(t *testing.T) {
	tenant := newFixture(t).tenant(t, rulingPolicy)
	const markup = "<b>\u202eforms/1</b>"
	given := proven(0, news, "newsletter/phone")
	given.Evidence.Source, given.Evidence.Reference = markup, markup
	tenant.write(t, given, eventOn(anna, consentv1.EventKind_EVENT_KIND_WITHDRAWN, 6, news))
	ruling, err := tenant.DecisionReport(t.Context(), anna, news, onDay(20).AsTime())
	if err != nil {
		t.Fatal(err)
	}
	for _, language := range Languages() {
		var page strings.Builder
		if err := ruling.HTML(&page, language, time.UTC); err != nil {
			t.Fatal(err)
		}
		for _, part := range []string{"<b>", "\u202e", "<script", "https:", "url(", "phone", "Telefon"} {
			if strings.Contains(page.String(), part) {
				t.Errorf("HTML(%s) contains %q, want it absent", language, part)
			}
		}
		wanted := map[string][]string{
			"en": {
				"Was this allowed? No.", "Opted out of Newsletter by e-mail (7 March",
				"Art. 7(3) GDPR",
			},
			"de": {
				"War das erlaubt? Nein.", "Hat widerrufen: Newsletter per E-Mail (7. März",
				"Art. 7 Abs. 3 DSGVO",
			},
		}
		for _, part := range append(wanted[language], anna, "&lt;b&gt;\ufffdforms/1") {
			if !strings.Contains(page.String(), part) {
				t.Errorf("HTML(%s) doesn't contain %q:\n%s", language, part, &page)
			}
		}
	}
}

// TestCustomerOptsOut checks that a customer's withdrawal from the newsletter also stops the offers
// that she received without consent.
func TestCustomerOptsOut(t *testing.T) {
	const offers = "offers/email"
	tenant := newFixture(t).tenant(t, `purposes:
  newsletter: {direct_marketing: true, bases: [consent, existing_customer], channels: {email: }}
  offers: {direct_marketing: true, bases: [consent, existing_customer], channels: {email: }}
`)
	sale := eventOn(anna, consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET, 0)
	sale.Attributes = &consentv1.Attributes{
		Relationship:    consentv1.Relationship_RELATIONSHIP_CUSTOMER,
		AddressFromSale: new(true), OptOutNoticeGiven: new(true),
	}
	left := eventOn(anna, consentv1.EventKind_EVENT_KIND_WITHDRAWN, 6, news)
	tenant.write(t, sale, proven(1, news), left)

	file := tenant.read(t, anna)
	words, err := newRenderer("en", file.Zone, file.policy.Policy)
	if err != nil {
		t.Fatal(err)
	}
	for _, answer := range file.Subjects[0].Answers {
		if got := words.Answer(answer); got.Why != "Opted out." || got.Allowed || got.Partly {
			t.Errorf("Answer() = %+v, want a denial with reason \"Opted out.\"", got)
		}
	}

	for _, tt := range []struct{ permission, source string }{
		{news, "Art. 7(3)"}, {offers, "Art. 21(2)"},
	} {
		for _, at := range []time.Time{{}, onDay(20).AsTime()} {
			report, err := tenant.DecisionReport(t.Context(), anna, tt.permission, at)
			if err != nil {
				t.Fatal(err)
			}

			got := words.DecisionReport(report)
			const why = "Opted out of Newsletter by e-mail (7 March 2026, 09:30)."
			if got.why() != why || !strings.HasPrefix(got.Source, tt.source) {
				t.Errorf("DecisionReport(%s, %v) reason, source = %q, %q, want %q, %q",
					tt.permission, at, got.Why, got.Source, why, tt.source)
			}
		}
	}
}

func (text *DecisionReportText) why() string { return strings.Join(text.Why, " ") }

// reason returns the reason for a use's first denied permission, or ReasonConsent for nil.
func (u *DeniedUse) reason() consent.Reason {
	if u == nil {
		return consent.ReasonConsent
	}
	return u.decisions[0].Reason
}
