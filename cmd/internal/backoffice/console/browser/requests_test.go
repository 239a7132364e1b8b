package browser

import (
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// request is a data subject request and the steps that an officer takes to handle it.
type request struct {
	action   string
	sentence [2]string // menu label in English and German
	before   []*consentv1.Event
	steps    func(*tab)
	says     [2]string // text expected on the final page
	// The permissions that are allowed before and after the request.
	was, is string
}

const mails = "newsletter/email newsletter/post recommendations/web"

// requests lists the menu actions that TestDataSubjectWorkflows doesn't cover.
var requests = []request{
	{
		action: "move", sentence: [2]string{"“I have a new address”", "„Ich habe eine neue Adresse“"},
		steps: func(b *tab) { b.enter("#address", "Anna <new-anna@example.org>") },
		says:  [2]string{"Only consents that were given for", "Für die neue Adresse gelten nur"},
		was:   mails, is: "newsletter/post recommendations/web",
	},
	{
		action:   "restrict",
		sentence: [2]string{"“Restrict my data”", "„Schränken Sie meine Daten ein“"},
		steps:    func(*tab) {}, was: mails,
	},
	{
		action: "again", sentence: [2]string{"“I want it again”", "„Ich möchte es wieder“"},
		before: []*consentv1.Event{{
			Kind:      consentv1.EventKind_EVENT_KIND_OBJECTED,
			Objection: consentv1.ObjectionKind_OBJECTION_KIND_MARKETING,
		}},
		steps: func(b *tab) {
			b.do(chromedp.Click(chromedp.CSS("#scope0")))
			b.do(chromedp.SetValue(chromedp.CSS("#method"), "METHOD_PHONE"))
			b.enter("#source", "hotline")
			b.enter("#proof", "tickets/4471")
		},
		says: [2]string{"What is still missing", "Was noch fehlt"},
		was:  "", is: "", // the objection also applies to recommendations, which are profiling
	},
}

// TestRequests handles each request and checks the resulting permissions. It runs in English at
// desktop width and in German at phone width.
func TestRequests(t *testing.T) {
	t.Parallel()
	for i, language := range []string{"en", "de"} {
		t.Run(language, func(t *testing.T) {
			t.Parallel()
			s := newShop(t)
			b := s.officer()
			if language == "de" {
				b.do(chromedp.Click(chromedp.CSS(".you summary")))
				b.click(`[value="de"]`)
			}
			for _, r := range requests {
				person := r.action + "@example.org"
				s.record(person, append(customer(), r.before...)...)
				s.mustAllow(person, r.was)
				if language == "de" {
					b.resize(390, 800)
				}
				b.find("<" + person + ">")
				b.mustSay(person)
				link := `aside a[href$="/record/` + r.action + `"]`
				if text := ask[string](b, "document.querySelector('"+link+"').innerText"); !strings.HasPrefix(
					text, r.sentence[i]) {
					t.Errorf("menu label = %q, want prefix %q", text, r.sentence[i])
				}
				b.click(link)
				r.steps(b)
				b.click("main .first")
				if r.action == "move" {
					b.inspect("preview-move")
				}
				s.mustAllow(person, r.was) // the preview records nothing
				b.click("main .first")
				b.mustSay(person, r.says[i])
				if r.says[i] != "" {
					b.inspect("recorded-" + r.action)
				}
				s.mustAllow(person, r.is)
			}
			s.mustAllow("new-anna@example.org", "")

			// The renewed consent still needs its double opt-in confirmation.
			b.find("again@example.org")
			b.open(ask[string](b, "location.pathname") + "/record/confirm")
			b.do(chromedp.Click(chromedp.CSS("#scope0")))
			b.enter("#proof", "tickets/4471")
			b.click("main .first")
			b.click("main .first")
			s.mustAllow("again@example.org", "newsletter/email")
		})
	}
}

// mustAllow checks a person's allowed permissions through the client API.
func (s *shop) mustAllow(person, want string) {
	s.t.Helper()
	var list []string
	for permission := range strings.FieldsSeq(mails) {
		if s.isAllowed(person, permission) {
			list = append(list, permission)
		}
	}
	if got := strings.Join(list, " "); got != want {
		s.t.Errorf("allowed permissions for %s = %q, want %q", person, got, want)
	}
}

// TestUnknownPerson checks that recording an opt-out for an unknown ID requires an explicit
// confirmation.
func TestUnknownPerson(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	b := s.officer()
	b.open(b.find("Ida Kern") + "/record/object")
	b.click("main .first")
	b.mustSay("This is neither an e-mail address nor a phone number.")
	b.inspect("preview-unknown")
	b.do(chromedp.Click(chromedp.CSS("main .first"))) // blocked by the required checkbox
	b.wait(`document.activeElement.id === "unknown"`)
	if n := len(s.events("Ida Kern")); n != 0 {
		t.Fatalf("got %d events before the confirmation, want 0", n)
	}
	b.do(chromedp.Click(chromedp.CSS("#unknown")))
	b.click("main .first")
	b.mustSay("The withdrawal is recorded")
	if n := len(s.events("Ida Kern")); n != 1 {
		t.Errorf("got %d events after the confirmation, want 1", n)
	}
}

// TestMistypedNumber checks that a mistyped customer number gets a "Did you mean" suggestion.
func TestMistypedNumber(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.record("K-4471", customer()...)
	b := s.officer()
	b.find("k 4471")
	b.mustSay("Did you mean K-4471?")
	b.inspect("find-choice")
	b.click("main .first")
	b.mustSay("K-4471", "Understood from “k 4471”", "Allowed: 4 of 8 permissions.")
}

// TestPhoneNumber searches for a phone number without a country code.
func TestPhoneNumber(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	b := s.officer()
	b.open("/people")
	b.enter("#id", "0171/1234567")
	b.click("main .first")
	b.inspect("find-country")
	b.do(chromedp.SetValue(chromedp.CSS("#code"), "+49"))
	b.click("main .first")
	b.mustSay("+491711234567", "Understood from “0171/1234567”")
}

// TestAnotherCustomersAddress checks that linking an address with a history needs a confirmation.
func TestAnotherCustomersAddress(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.record(anna, customer()...)
	const number = "+491711234567"
	s.record(number, customer()[0])
	b := s.officer()

	b.beAsked(anna, "“I have a new address”")
	b.setField("New e-mail address or phone number", number)
	b.goBy("Continue")
	b.mustSay("No address is replaced", "The new address already has entries")
	b.inspect("preview-taken")

	b.tickBy("Yes, the same person uses")
	b.goBy("Record it")
	s.mustAllow(anna, mails)
}
