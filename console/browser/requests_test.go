package browser

import (
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// request is something that a person says, with the steps that an officer takes.
type request struct {
	action   string
	sentence [2]string // in English and German, as in the menu
	before   []*consentv1.Event
	steps    func(*tab)
	says     [2]string // on the last page
	// These permissions are allowed before and after it.
	was, is string
}

const mails = "newsletter/email newsletter/post recommendations/web"

// requests are those of the menu that are no job of TestJobsAboutPeople.
var requests = []request{
	{
		action: "move", sentence: [2]string{"“I have a new address”", "„Ich habe eine neue Adresse“"},
		steps: func(b *tab) { b.enter("#address", "Anna <new-anna@example.org>") },
		says:  [2]string{"The new address needs its own consents", "Die neue Adresse braucht eigene"},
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

// TestRequests does what people ask for, and checks what is allowed afterwards: in English on a
// desk, and in German on a phone.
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
					t.Errorf("the menu says %q, want %q", text, r.sentence[i])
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

			// The consent that was given again lacks its confirmation.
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

// mustAllow asks as applications do what is allowed for a person.
func (s *shop) mustAllow(person, want string) {
	s.t.Helper()
	var list []string
	for permission := range strings.FieldsSeq(mails) {
		if s.isAllowed(person, permission) {
			list = append(list, permission)
		}
	}
	if got := strings.Join(list, " "); got != want {
		s.t.Errorf("allowed for %s: %q, want %q", person, got, want)
	}
}

// TestUnknownPerson records an opt-out for somebody who is unknown only after it was confirmed.
func TestUnknownPerson(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	b := s.officer()
	b.open(b.find("Ida Kern") + "/record/object")
	b.click("main .first")
	b.mustSay("This is neither an e-mail address nor a phone number.")
	b.inspect("preview-unknown")
	b.do(chromedp.Click(chromedp.CSS("main .first"))) // the browser asks for the tick
	b.wait(`document.activeElement.id === "unknown"`)
	if n := len(s.events("Ida Kern")); n != 0 {
		t.Fatalf("%d events are recorded, want none yet", n)
	}
	b.do(chromedp.Click(chromedp.CSS("#unknown")))
	b.click("main .first")
	b.mustSay("The withdrawal is recorded")
	if n := len(s.events("Ida Kern")); n != 1 {
		t.Errorf("%d events are recorded, want 1", n)
	}
}

// TestMistypedNumber offers the customer who is probably meant.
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

// TestPhoneNumber finds a number without a country's code.
func TestPhoneNumber(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	b := s.officer()
	for _, code := range []string{"+49", ""} { // the second time it is known
		b.open("/people")
		b.enter("#id", "0171/1234567")
		b.click("main .first")
		if code != "" {
			b.inspect("find-country")
			b.do(chromedp.SetValue(chromedp.CSS("#code"), code))
			b.click("main .first")
		}
		b.mustSay("+491711234567", "Understood from “0171/1234567”")
	}
}
