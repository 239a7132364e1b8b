package people

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/types/known/timestamppb"
)

const hindsightPolicy = `age_of_consent: {default: 14, by_country: {DE: 16}}
controller: "Shop <GmbH>\nMarkt 1"
notice:
  current: 3
  min_material: 0
  texts: {1: "javascript:alert(1)", 2: "archive, folder 7", 3: {de: "https://shop.example/de?v=3"}}
purposes:
  newsletter:
    title: Newsletter
    direct_marketing: true
    channels: {email: {bases: [consent, existing_customer]}}
`

// described returns an ATTRIBUTES_SET event without a timestamp, so the server assigns one.
func described(id string, a *consentv1.Attributes) *consentv1.Event {
	return &consentv1.Event{
		Subject: id, Kind: consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET, Attributes: a,
	}
}

// TestFactsLearnedLater evaluates a past email using attributes that were recorded later.
// Subject.Denied, DecisionReport and AnswersInHindsight must agree, for times both before and after
// the first policy version.
func TestFactsLearnedLater(t *testing.T) {
	f := newFixture(t)
	aged := func(id string, years int) *consentv1.Event {
		born := time.Now().AddDate(-years, 0, 0).Format(time.DateOnly)
		return described(id, &consentv1.Attributes{BirthDate: &born})
	}
	guardian := func(agrees bool) *consentv1.Event {
		return described(anna, &consentv1.Attributes{GuardianAuthorised: &agrees})
	}
	authorised := guardian(true)
	authorised.OccurredAt = onDay(1)
	refusedElsewhere := described("1001", &consentv1.Attributes{GuardianAuthorised: new(false)})
	authorisedElsewhere := described("1001", authorised.GetAttributes())
	authorisedElsewhere.OccurredAt = onDay(1)
	withdrawn := eventOn(anna, consentv1.EventKind_EVENT_KIND_WITHDRAWN, 0, news)
	withdrawn.OccurredAt = nil
	link := eventOn(anna, consentv1.EventKind_EVENT_KIND_LINKED, 1)
	link.Linked = []string{"1001"}
	type events = []*consentv1.Event
	const minor = consent.ReasonMinorNoGuardian
	for _, tt := range []struct {
		name          string
		before, later events
		want          consent.Reason
	}{
		{"a birth date", nil, events{aged(anna, 12)}, minor},
		{"old enough", nil, events{aged(anna, 30)}, consent.ReasonConsent},
		{"a country", events{aged(anna, 15)},
			events{described(anna, &consentv1.Attributes{Country: new("DE")})}, minor},
		{"a guardian's refusal", nil, events{guardian(false)}, minor},
		{"a later authorisation", nil, events{aged(anna, 12), guardian(true)}, minor},
		{"a change of mind", events{authorised}, events{aged(anna, 12), guardian(false)},
			consent.ReasonConsent},
		{"under a linked id", events{link}, events{aged("1001", 12)}, minor},
		{"and a withdrawal", events{link}, events{aged("1001", 12), withdrawn}, minor},
		{"a refusal under a linked id", events{link}, events{refusedElsewhere}, minor},
		{"a change of mind under a linked id", events{link, authorised},
			events{aged(anna, 12), refusedElsewhere}, consent.ReasonConsent},
		{"an authorisation under a linked id", events{link, authorisedElsewhere},
			events{guardian(false)}, consent.ReasonConsent},
		// Deleting a birth date isn't a correction: consents given before the deletion are still
		// denied.
		{"a deleted birth date", nil, events{
			aged(anna, 12), described(anna, &consentv1.Attributes{BirthDate: new("none")}),
		}, minor},
	} {
		t.Run(tt.name, func(t *testing.T) {
			tenant := f.tenant(t, hindsightPolicy)
			early := eventOn(anna, consentv1.EventKind_EVENT_KIND_USED, 20, news)
			late := eventOn(anna, consentv1.EventKind_EVENT_KIND_USED, 0, news)
			late.OccurredAt = nil
			for _, e := range slices.Concat(events{proven(0, news), early}, tt.before, events{late}, tt.later) {
				for written := time.Now(); time.Since(written) < 3*time.Millisecond; {
					time.Sleep(time.Millisecond) // times are recorded in milliseconds
				}
				tenant.write(t, e)
			}
			file := tenant.read(t, anna)
			for _, e := range file.Subjects[0].Events {
				at := e.GetEvent().GetOccurredAt().AsTime()
				isEarly := at.Equal(early.GetOccurredAt().AsTime())
				if e.GetEvent().GetKind() != consentv1.EventKind_EVENT_KIND_USED {
					continue
				}
				marked := file.Subjects[0].Denied[e].reason()
				ruling, err := tenant.DecisionReport(t.Context(), anna, news, at)
				if err != nil {
					t.Fatal(err)
				}
				all, _, err := tenant.AnswersInHindsight(t.Context(), file, at)
				if err != nil {
					t.Fatal(err)
				}
				listed := consent.Reason(all[0].today().Usual.GetReason())
				if marked != tt.want || ruling.Reason != tt.want || listed != tt.want {
					t.Errorf("reason at %s: Denied = %s, DecisionReport() = %s, "+
						"AnswersInHindsight() = %s, want %s",
						at, marked, ruling.Reason, listed, tt.want)
				}
				if !isEarly && !isAllowed(all[0].Usual) {
					t.Errorf("original answer at the time of use = %v, want ALLOW", all[0].Usual)
				}
			}
		})
	}
}

// rulingPages renders the decision report for day 20, both for a supervisory authority and as a
// letter to the person.
func (tenant testTenant) rulingPages(t *testing.T, language string) (file, letter string) {
	t.Helper()
	ruling, err := tenant.DecisionReport(t.Context(), anna, news, onDay(20).AsTime())
	if err != nil {
		t.Fatal(err)
	}
	var first, second strings.Builder
	if err := ruling.HTML(&first, language, time.UTC); err != nil {
		t.Fatal(err)
	}
	if err := ruling.Letter(&second, Letter{Language: language, Addressee: "<Anna>"}); err != nil {
		t.Fatal(err)
	}
	return first.String(), second.String()
}

func mustHave(t *testing.T, page string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(page, part) {
			_, body, _ := strings.Cut(page, "<main>")
			t.Errorf("page doesn't contain %q:\n%s", part, body)
		}
	}
}

func TestGroundsOfCustomer(t *testing.T) {
	tenant := newFixture(t).tenant(t, hindsightPolicy)
	sale := described(anna, &consentv1.Attributes{
		Relationship: consentv1.Relationship_RELATIONSHIP_CUSTOMER, AddressFromSale: new(true),
		OptOutNoticeGiven: new(true), LastSale: new("2026-02-14"),
	})
	sale.OccurredAt = onDay(0)
	tenant.write(t, sale, described(anna, &consentv1.Attributes{LastSale: new("2026-06-01")}))
	file, letter := tenant.rulingPages(t, "en")
	mustHave(t, file, "Only for similar goods.", "The rules for existing customers allowed it.",
		"Sec. 7(3) UWG",
		"Address from a sale</th><td>yes", "Told how to object</th><td>yes",
		"Last purchase</th><td>14 February 2026")
	mustHave(t, letter, "Shop &lt;GmbH&gt;\nMarkt 1", "&lt;Anna&gt;", "Only for similar goods",
		"Your address comes from a sale", "Name and signature")
}

// TestFactsAreShown checks that reports list the person's attributes, because an attribute can
// affect the decision even if the reason doesn't mention it.
func TestFactsAreShown(t *testing.T) {
	f := newFixture(t)
	for want, e := range map[consent.Reason]*consentv1.Event{
		consent.ReasonMinorNoGuardian: proven(0, news),
		consent.ReasonNoConsent: {
			Subject: anna, Kind: consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET, OccurredAt: onDay(0),
			Attributes: &consentv1.Attributes{
				Relationship: consentv1.Relationship_RELATIONSHIP_CUSTOMER, AddressFromSale: new(true),
				OptOutNoticeGiven: new(true),
			},
		},
	} {
		t.Run(want.String(), func(t *testing.T) {
			tenant := f.tenant(t, hindsightPolicy)
			tenant.write(t, e, described(anna, &consentv1.Attributes{
				BirthDate: new("2011-06-01"), Country: new("DE"), Business: new(true),
			}))
			file, letter := tenant.rulingPages(t, "en")
			for _, page := range []string{file, letter} {
				mustHave(t, page, "Date of birth</th><td>1 June 2011", "Country</th><td>DE")
				if strings.Contains(page, "<p>Nothing.") || strings.Contains(page, "business</th>") {
					t.Errorf("want the page to list the events and omit the later business "+
						"attribute, got:\n%s", page)
				}
			}
		})
	}
}

// TestStatedAge checks how each report evaluates an email sent on day 20 when only a stated age is
// known. The age of consent is 14, and the consent or sale occurred on day -400.
func TestStatedAge(t *testing.T) {
	f := newFixture(t)
	const ago = -400 // keeps all dates in the past
	sale := described(anna, &consentv1.Attributes{
		Relationship: consentv1.Relationship_RELATIONSHIP_CUSTOMER, AddressFromSale: new(true),
		OptOutNoticeGiven: new(true),
	})
	sale.OccurredAt = onDay(ago)
	link := eventOn(anna, consentv1.EventKind_EVENT_KIND_LINKED, ago)
	link.Linked = []string{"1001"}
	const unclear, alone, under = "may have been too young", "oo young to agree alone", "nder 18"
	for _, tt := range []struct {
		basis    *consentv1.Event
		age, day int
		want     string
	}{
		{proven(ago, news), 14, ago + 200, unclear},
		{proven(ago, news), 14, ago + 364, unclear},
		{proven(ago, news), 14, ago + 365, alone},
		{proven(ago, news), 13, ago, alone},
		{proven(ago, news), 13, ago + 200, alone},
		{proven(ago, news), 14, 30, alone},
		{proven(ago, news), 15, 30, unclear},
		{sale, 12, 10, under},
		{sale, 12, 30, under},
		{sale, 18, 30, unclear},
		{link, 12, 30, "No consent that applied"}, // an adult would be denied, too
	} {
		for _, id := range []string{anna, "1001"} {
			tenant, stated := f.tenant(t, hindsightPolicy), described(id, &consentv1.Attributes{})
			stated.Evidence, stated.OccurredAt = &consentv1.Evidence{}, onDay(tt.day)
			SetAge(stated, tt.age, time.UTC)
			use := eventOn(anna, consentv1.EventKind_EVENT_KIND_USED, 20, news)
			tenant.write(t, tt.basis, stated, use)
			if id != anna {
				tenant.write(t, link)
			}
			file, letter := tenant.rulingPages(t, "en")
			held := tenant.read(t, anna)
			all, _, err := tenant.AnswersInHindsight(t.Context(), held, onDay(20).AsTime())
			if err != nil {
				t.Fatal(err)
			}
			words, err := newRenderer("en", time.UTC, nil)
			if err != nil {
				t.Fatal(err)
			}
			texts := []string{file, words.Answer(all[0]).Why}
			for _, v := range held.Subjects[0].Denied {
				texts = append(texts, words.DeniedUse(v))
			}
			if tt.basis != link {
				mustHave(t, letter, "too young", fmt.Sprint(tt.age, " years old"))
			}
			var full strings.Builder
			if err := held.HTML(&full, "en"); err != nil {
				t.Fatal(err)
			}
			if len(held.Subjects[0].Denied) != 1 ||
				strings.Contains(full.String(), unclear) != (tt.want == unclear) ||
				strings.Contains(file, "allowed? Unclear.") != (tt.want == unclear) ||
				slices.ContainsFunc(texts, func(s string) bool { return !strings.Contains(s, tt.want) }) {
				_, texts[0], _ = strings.Cut(file, "<h1>")
				t.Errorf("age %d stated on day %d for %s: reports = %.150q, want each to "+
					"contain %q", tt.age, tt.day, id, texts, tt.want)
			}
		}
	}
}

// TestAgeWithGuardianRefusal records an age and a guardian's refusal after an email was sent. The
// refusal alone causes the denial, but the letter must still state the age, even if it was recorded
// under a linked id. A person with a stated age of 15 may have been old enough to consent.
func TestAgeWithGuardianRefusal(t *testing.T) {
	f := newFixture(t)
	const ago = -400 // keeps all dates in the past
	link := eventOn(anna, consentv1.EventKind_EVENT_KIND_LINKED, ago)
	link.Linked = []string{"1001"}
	for age, want := range map[int]string{
		12: "Your parent or guardian refused this.", 15: "may have been too young",
	} {
		for _, id := range []string{anna, "1001"} {
			tenant, stated := f.tenant(t, hindsightPolicy), described(id, &consentv1.Attributes{})
			stated.Evidence, stated.OccurredAt = &consentv1.Evidence{}, onDay(30)
			SetAge(stated, age, time.UTC)
			refused := described(id, &consentv1.Attributes{GuardianAuthorised: new(false)})
			refused.OccurredAt = onDay(30)
			tenant.write(t, proven(ago, news), link,
				eventOn(anna, consentv1.EventKind_EVENT_KIND_USED, 20, news))
			if age == 12 { // this id's own birth date doesn't explain the denial
				adult := described(anna, &consentv1.Attributes{BirthDate: new("1980-05-01")})
				adult.OccurredAt = onDay(ago)
				tenant.write(t, adult)
			}
			tenant.write(t, stated, refused)
			_, letter := tenant.rulingPages(t, "en")
			if !strings.Contains(letter, want) || !strings.Contains(letter, fmt.Sprint(age, " years old")) {
				_, letter, _ = strings.Cut(letter, "<h1>")
				t.Errorf("age %d for %s: letter = %q, want it to contain the age and %q",
					age, id, letter, want)
			}
		}
	}
}

// TestLettersNameGuardiansRefusal checks that each letter distinguishes a guardian's refusal from
// being too young, given a consent on day 0 and an email on day 20.
func TestLettersNameGuardiansRefusal(t *testing.T) {
	const refused, young = "Your parent or guardian refused this.", "too young"
	const child, adult = "2018-05-01", "1980-05-01"
	says := func(id string, day int, agrees bool, permissions ...string) *consentv1.Event {
		e := eventOn(id, consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET, day, permissions...)
		e.Attributes = &consentv1.Attributes{GuardianAuthorised: &agrees}
		return e
	}
	link := eventOn(anna, consentv1.EventKind_EVENT_KIND_LINKED, -9)
	link.Linked = []string{"1001"}

	type events = []*consentv1.Event
	f := newFixture(t)
	for _, tt := range []struct {
		name, born string
		events     events
		want, not  string
	}{
		{"nobody was asked", child, nil, young, refused},
		{"for a child", child, events{says(anna, 5, false)}, refused, young},
		{"for an adult", adult, events{says(anna, 5, false)}, refused, young},
		{"for this permission", adult, events{says(anna, 5, false, news)}, refused, young},
		{"for another permission", child, events{says(anna, 5, false, "other")}, young, refused},
		{"under a linked id", adult, events{link, says("1001", 5, false)}, refused, young},
		{"taken back", child, events{says(anna, -5, false), says(anna, -4, true)}, young, refused},
	} {
		t.Run(tt.name, func(t *testing.T) {
			tenant := f.tenant(t, hindsightPolicy)
			born := described(anna, &consentv1.Attributes{BirthDate: &tt.born})
			born.OccurredAt = onDay(-10)
			mail := eventOn(anna, consentv1.EventKind_EVENT_KIND_USED, 20, news)
			tenant.write(t, append(tt.events, born, proven(0, news), mail)...)

			forStaff, aboutMail := tenant.rulingPages(t, "en")
			if tt.want == refused && !strings.Contains(forStaff, "A parent or guardian refused") {
				t.Errorf("report for the authority doesn't mention the guardian's refusal:\n%s",
					forStaff)
			}

			var full strings.Builder
			if err := tenant.read(t, anna).HTML(&full, "en"); err != nil {
				t.Fatal(err)
			}

			// The full letter states the reason twice: for the current decision and for the past
			// email.
			for letter, times := range map[string]int{aboutMail: 1, full.String(): 2} {
				if strings.Count(letter, tt.want) != times || strings.Contains(letter, tt.not) {
					_, body, _ := strings.Cut(letter, "<main>")
					t.Errorf("want the letter to contain %q %d times and not %q, got:\n%s",
						tt.want, times, tt.not, body)
				}
			}
		})
	}
}

// TestChildAsCustomer checks that the report shows a different original decision only if the
// child's age was recorded after the email was sent.
func TestChildAsCustomer(t *testing.T) {
	f := newFixture(t)
	for _, isLater := range []bool{false, true} {
		tenant := f.tenant(t, hindsightPolicy)
		stated := described(anna, &consentv1.Attributes{GuardianAuthorised: new(false)})
		stated.Evidence, stated.OccurredAt = &consentv1.Evidence{}, timestamppb.Now()
		SetAge(stated, 12, time.UTC)
		mail := eventOn(anna, consentv1.EventKind_EVENT_KIND_USED, 0, news)
		mail.OccurredAt = nil
		events := []*consentv1.Event{described(anna, &consentv1.Attributes{
			Relationship: consentv1.Relationship_RELATIONSHIP_CUSTOMER, AddressFromSale: new(true),
			OptOutNoticeGiven: new(true),
		}), stated, mail}
		if isLater {
			events[1], events[2] = mail, stated
		}
		for _, e := range events {
			for written := time.Now(); time.Since(written) < 3*time.Millisecond; {
				time.Sleep(time.Millisecond) // times are recorded in milliseconds
			}
			tenant.write(t, e)
		}
		held := tenant.read(t, anna)
		if len(held.Subjects[0].Denied) != 1 {
			t.Fatalf("Denied = %v, want 1 entry", held.Subjects[0].Denied)
		}
		for use := range held.Subjects[0].Denied {
			at := use.GetEvent().GetOccurredAt().AsTime()
			ruling, err := tenant.DecisionReport(t.Context(), anna, news, at)
			if err != nil {
				t.Fatal(err)
			}
			words, _ := newRenderer("en", held.Zone, held.policy.Policy)
			text := words.DecisionReport(ruling)
			if text.Answer != "No" || !strings.Contains(fmt.Sprint(text.Facts), "12 years old") ||
				!strings.Contains(text.Source, "recital 38") || (ruling.Then != nil) != isLater {
				t.Errorf("DecisionReport() = %+v, want a denial that cites the age and recital "+
					"38, with Then set: %t", text, isLater)
			}
		}
	}
}

// TestConfirmationClaimsOnlyAnswers checks that the confirmation letter makes no claims beyond the
// decisions it lists. The policy doesn't cover every use of the data, and linked ids have their own
// decisions.
func TestConfirmationClaimsOnlyAnswers(t *testing.T) {
	tenant := newFixture(t).tenant(t, hindsightPolicy)
	link, other := eventOn(anna, consentv1.EventKind_EVENT_KIND_LINKED, 1), proven(0, news)
	link.Linked, other.Subject = []string{"1001"}, "1001"
	contract := described(anna, &consentv1.Attributes{ContractActive: new(true)})
	tenant.write(t, other, link, contract)
	for language, want := range map[string][]string{
		"en": {
			`“Newsletter” by e-mail</th><td class="yes">Yes`, "This applies under another address",
			"your other addresses",
		},
		"de": {
			`„Newsletter“ per E-Mail</th><td class="yes">Ja`, "Das gilt unter einer anderen Adresse",
			"Ihre anderen Adressen",
		},
	} {
		var letter strings.Builder
		err := tenant.read(t, anna).Confirmation(&letter, Letter{Language: language},
			[]*consentv1.Event{contract})
		if err != nil {
			t.Fatal(err)
		}
		mustHave(t, letter.String(), want...)
		if text := letter.String(); strings.Contains(text, "any purpose") ||
			strings.Contains(text, "keinen Zweck") {
			t.Errorf("Confirmation(%s) claims that no purpose is allowed, despite a linked "+
				"consent and a contract", language)
		}
	}
}

// TestWithdrawalIsNotCalledObjection checks that no page describes a withdrawal as an objection.
func TestWithdrawalIsNotCalledObjection(t *testing.T) {
	tenant := newFixture(t).tenant(t, hindsightPolicy)
	stop := eventOn(anna, consentv1.EventKind_EVENT_KIND_WITHDRAWN, 0)
	stop.Scope = &consentv1.Scope{Everything: true}
	tenant.write(t, stop, eventOn(anna, consentv1.EventKind_EVENT_KIND_USED, 20, news))
	file, letter := tenant.rulingPages(t, "de")
	var full strings.Builder
	if err := tenant.read(t, anna).HTML(&full, "de"); err != nil {
		t.Fatal(err)
	}
	for _, page := range []string{file, letter, full.String()} {
		if before, _, found := strings.Cut(page, "widersprochen"); found {
			t.Errorf("page contains \"%swidersprochen\", want no mention of an objection",
				before[len(before)-50:])
		}
	}
}

func TestObjectionToProfiling(t *testing.T) {
	tenant := newFixture(t).tenant(t, strings.Replace(hindsightPolicy, "direct_marketing: true",
		"direct_marketing: true\n    profiling_for_marketing: true", 1))
	e := eventOn(anna, consentv1.EventKind_EVENT_KIND_OBJECTED, 0)
	e.Objection = consentv1.ObjectionKind_OBJECTION_KIND_PROFILING
	e.Scope = &consentv1.Scope{Everything: true}
	tenant.write(t, e)
	file, letter := tenant.rulingPages(t, "de")
	mustHave(t, file, "Hat der Profilbildung für Werbung widersprochen (1. März")
	mustHave(t, letter, "Sie haben der Profilbildung für Werbung widersprochen (1. März")
}

// TestAgeStaysAge checks that a stated age is shown as an age, not as a birth date. It is recorded
// around New Year, when the year depends on the time zone.
func TestAgeStaysAge(t *testing.T) {
	tenant := newFixture(t).tenant(t, hindsightPolicy)
	e := described(anna, &consentv1.Attributes{})
	e.Evidence = &consentv1.Evidence{}
	e.OccurredAt = timestamppb.New(time.Date(2025, 12, 31, 23, 30, 0, 0, time.UTC))
	SetAge(e, 12, time.FixedZone("", 3600))
	use := eventOn(anna, consentv1.EventKind_EVENT_KIND_USED, 20, news)
	tenant.write(t, e, proven(0, news), use)
	var letter strings.Builder
	if err := tenant.read(t, anna).HTML(&letter, "de"); err != nil {
		t.Fatal(err)
	}
	mustHave(t, letter.String(), "Dafür waren Sie zu jung.")
	file, _ := tenant.rulingPages(t, "de")
	for _, page := range []string{letter.String(), file} {
		mustHave(t, page, "Alter</th><td>12 Jahre alt am 1. Januar 2026")
		if strings.Contains(page, "2014") || strings.Contains(page, statedAge) {
			t.Errorf("page contains the derived birth date, want only the stated age:\n%s", page)
		}
	}
}

// TestTextOfNotice checks that a notice text is rendered as a link only if it is a web URL.
func TestTextOfNotice(t *testing.T) {
	f := newFixture(t)
	for version, want := range map[uint32]string{
		1: "<td>javascript:alert(1)</td>",
		2: "<td>archive, folder 7</td>",
		3: `<td><a href="https://shop.example/de?v=3"`,
	} {
		tenant, given := f.tenant(t, hindsightPolicy), proven(0, news)
		given.Evidence.NoticeVersion = version
		tenant.write(t, given)
		file, letter := tenant.rulingPages(t, "de")
		mustHave(t, file, "Text des Hinweises</th>"+want)
		mustHave(t, letter, "Text des Hinweises</th>"+want)
	}
}

func TestSimilar(t *testing.T) {
	tenant := newFixture(t).tenant(t, hindsightPolicy)
	const clara = "clara.voss1@gmail.com"
	tenant.write(t, eventOn(clara, consentv1.EventKind_EVENT_KIND_WITHDRAWN, 0, news))
	for typed, isNear := range map[string]bool{
		"clara.voss1@gmial.com": true, "clara.voss1@gmail.con": true, "klara.voss1@gmail.com": true,
		"clara.vos1@gmail.com": true, "claraa.voss1@gmail.com": true, "claravoss1@gmail.com": true,
		"clara.voss1@gmail.de":  true,
		"clara.voss2@gmail.com": false, "klara.voss1@gmial.com": false, "jörg@gmail.com": false,
	} {
		got, err := tenant.Similar(t.Context(), typed)
		if err != nil || slices.Equal(got, []string{clara}) != isNear || !isNear && got != nil {
			t.Errorf("Similar(%q) = %q, %v: has match = %t, want %t (only %q may match)",
				typed, got, err, got != nil, isNear, clara)
		}
	}
}
