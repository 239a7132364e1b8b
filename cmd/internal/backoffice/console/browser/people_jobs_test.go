package browser

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// peopleJobs lists data subject requests that a data protection officer handles. The person made a
// purchase, subscribed on 2 March 2026 and received the newsletter on 15 March. The steps locate
// elements only by their visible text.
var peopleJobs = []struct {
	name string
	do   func(b *tab, s *shop, id string)
}{
	{"why.this.mail", func(b *tab, s *shop, id string) {
		b.find(strings.Replace(id, ".org", ".ogr", 1))
		b.goBy("Yes, " + id)
		b.setField("See what was allowed at another time", "2026-03-15")
		b.goBy("Show")
		b.mustSay("Newsletter by e-mail\t\nAllowed")
		b.goBy("Was that allowed, and why?")
		b.mustSay("Yes\n", "Gave consent to Newsletter by e-mail (2 March 2026", "forms/8812")
		b.openLetter(id, "English", "Letter to the person")
		b.mustSay("Was this allowed? Yes.", "You agreed to", "15 March 2026", "forms/8812", noticeText)
		b.mustNotSay("shop-checkout")
	}},
	{"why.without.consent", func(b *tab, s *shop, id string) {
		id = "only." + id
		s.record(id, customer()[0], customer()[4])
		b.find(id)
		b.mustSay("Newsletter by e-mail\t\nOnly for similar goods")
		b.inspect("person-customer")
		b.goBy("Was that allowed, and why?")
		b.openLetter(id, "English", "File for an authority")
		b.mustSay("Only for similar goods.", "rules for existing customers", "Sec. 7(3) UWG",
			"Address from a sale\tyes", "Told how to object\tyes", "Last purchase\t2 March 2026")
	}},
	{"stop.everything", func(b *tab, s *shop, id string) {
		b.beAsked(id, "“Stop everything”")
		b.recordIt()
		s.mustAllow(id, "")
		b.goBy(id)
		b.goBy("Find another person")
		b.goBy(id) // the start page links back to the letter
		b.setField("Name and postal address", "Frau Ida Kern\nRing 2")
		b.openLetter(id, "Deutsch", "Download the letter")
		b.mustSay("Frau Ida Kern\nRing 2", "Sie haben widerrufen: alles.", "„Kundenakte“",
			"per E-Mail\tNein\tSie haben sich davon abgemeldet.")
		b.mustNotSay("widersprochen")
	}},
	{"daughter", func(b *tab, s *shop, id string) {
		b.beAsked(id, "“My child is 13”")
		b.setField("Age or date of birth", "12")
		b.tickBy("They don't agree")
		b.recordIt()
		s.mustAllow(id, "")
		b.goBy("Show them")
		b.mustSay("Not allowed: A parent or guardian refused", "12 years old on")
		b.mustNotSay("Date of birth")
		b.goBy("Was that allowed, and why?")
		b.inspect("ruling-child")
		const answer = "A parent or guardian refused."
		b.mustSay("No\n", answer, "12 years old on")
		b.openLetter(id, "English", "File for an authority")
		b.mustSay(answer, "Art. 8 GDPR", "The age was only recorded on")
	}},
	{"full.copy", func(b *tab, s *shop, id string) {
		b.beAsked(id, "“Prove it, or send me my data”")
		b.openLetter(id, "Deutsch", "Download the letter")
		b.mustSay("Was wir über Sie gespeichert haben", "forms/8812", "campaign-2026-03",
			"unser Versanddienst", "Ihre Rechte")
	}},
	{"forgotten.call", func(b *tab, s *shop, id string) {
		for day := range 3 {
			mail := customer()[4]
			mail.OccurredAt = timestamppb.New(time.Date(2026, 4, 3+day, 8, 0, 0, 0, time.UTC))
			s.record(id, mail)
		}
		b.beAsked(id, "“Stop this”")
		b.tickBy("Newsletter by e-mail")
		b.setField("When did the person say so?", "2026-04-02")
		b.recordIt()
		s.mustAllow(id, "newsletter/post recommendations/web")
		b.mustSay("2 April 2026", "Messages and other uses that weren't allowed: 3.")
		b.goBy("Show them")
		b.mustSay("Not allowed: Opted out of", "(2 April 2026).", "5 April 2026")
		b.mustNotSay("15 March 2026")
	}},
	{"no.profile", func(b *tab, s *shop, id string) {
		ads := customer()[1]
		ads.OccurredAt, ads.Scope.Permissions = nil, []string{"ad_personalization/app"}
		s.record(id, ads)
		b.beAsked(id, "“Don't profile me”")
		b.goBy("Continue")
		b.mustSay("Personalised ads in our app\t\nAllowed")
		b.goBy("Record it")
		s.mustAllow(id, "newsletter/email newsletter/post") // recommendations are profiling too
		if s.isAllowed(id, "ad_personalization/app") {
			b.t.Error("isAllowed(ad_personalization/app) after an objection to profiling = true, " +
				"want false")
		}
	}},
	{"delete.me", func(b *tab, s *shop, id string) {
		b.beAsked(id, "“Delete me”")
		b.setField("Type the address again", id)
		b.goBy("Erase for good")
		b.openLetter(id, "English", "Download the letter")
		b.mustSay("Your data was erased.", "opt-outs, so that no advertising is sent again")
		s.record(id, customer()...) // simulate reimporting an old list
		s.mustAllow(id, "")
	}},
	{"wrong.person", func(b *tab, s *shop, id string) {
		other := "other." + id
		s.record(other, customer()...)
		b.beAsked(id, "“Stop everything”")
		b.recordIt()
		b.beAsked(id, "“That is wrong”")
		b.mustSay(", by mara.vogel")
		b.mustNotSay("Was written to")
		b.tickBy("Opted out of everything")
		b.setField("What is wrong with it", "it was another Anna")
		b.recordIt()
		b.beAsked(other, "“Stop everything”")
		b.recordIt()
		s.mustAllow(id, mails)
		s.mustAllow(other, "")
	}},
	{"prove.it", func(b *tab, s *shop, id string) {
		b.beAsked(id, "“Prove it, or send me my data”")
		b.goBy("Newsletter by e-mail")
		b.mustSay("Yes\n", "(2 March 2026", "forms/8812", "Art. 6(1)(a) GDPR")
		b.openLetter(id, "Deutsch", "File for an authority")
		b.mustSay("Fassung 3", "shop-checkout")
		if link := ask[string](b, `document.querySelector("a").href`); link != noticeText {
			b.t.Errorf("link in the proof letter = %s, want %s", link, noticeText)
		}
	}},
}

func TestDataSubjectWorkflows(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	officer := s.officer()
	start := ask[string](officer, "location.href")
	for _, job := range peopleJobs {
		t.Run(job.name, func(t *testing.T) {
			b, shop, id := &tab{t, officer.ctx}, *s, job.name+"@example.org"
			shop.t = t
			shop.record(id, customer()...)
			if ask[string](b, "location.protocol") == "file:" {
				b.visit(start)
			}
			job.do(b, &shop, id)
		})
	}
}

// beAsked opens a person's page and selects the request labeled sentence.
func (b *tab) beAsked(id, sentence string) {
	b.t.Helper()
	b.find(id)
	b.goBy(sentence)
}

// recordIt submits a form and confirms the preview.
func (b *tab) recordIt() {
	b.t.Helper()
	b.goBy("Continue")
	b.goBy("Record it")
}

// byText marks the first visible element whose text starts with text, and returns a selector for
// it.
func (b *tab) byText(elements, text string) (selector string) {
	b.t.Helper()
	if !ask[bool](b, fmt.Sprintf(`(() => {
		document.querySelector("[data-chosen]")?.removeAttribute("data-chosen");
		const e = [...document.querySelectorAll(%q)].find(e => e.checkVisibility() &&
			e.innerText.trim().startsWith(%q));
		(e?.control ?? e)?.setAttribute("data-chosen", "");
		return e !== undefined;
	})()`, elements, text)) {
		b.t.Fatalf("no visible element starts with %q; page text:\n%s", text, b.text())
	}
	return "[data-chosen]"
}

// goBy clicks the link or button with the given text.
func (b *tab) goBy(text string) {
	b.t.Helper()
	b.click(b.byText("main a, main button", text))
}

// tickBy clicks the checkbox or radio button with the given label.
func (b *tab) tickBy(label string) {
	b.t.Helper()
	b.do(chromedp.Click(chromedp.CSS(b.byText("label", label))))
}

// setField sets the value of the field with the given label.
func (b *tab) setField(label, value string) {
	b.t.Helper()
	b.do(chromedp.SetValue(chromedp.CSS(b.byText("label", label)), value))
}

// openLetter downloads and opens a letter. It checks that the file name contains the person's ID,
// and that the letter has the company address, a date and a signature line.
func (b *tab) openLetter(id, language, button string) {
	b.t.Helper()
	b.tickBy(language)
	path := b.download(b.byText("button", button))
	if !strings.Contains(filepath.Base(path), id) {
		b.t.Errorf("letter file name = %q, want it to contain %q", filepath.Base(path), id)
	}
	b.do(chromedp.Navigate("file://" + path))
	if folder := os.Getenv("PICTURES"); folder != "" {
		b.capture(filepath.Join(folder, "letter-"+id+".png"))
	}
	b.mustSay("Beispiel-Shop GmbH\nMarkt 1", id, b.language()("Name and signature", "Unterschrift"))
	if date := ask[string](b, `document.querySelector(".date").innerText`); date == "" {
		b.t.Error("letter date is empty, want a date")
	}
}

func (b *tab) mustNotSay(text string) {
	b.t.Helper()
	if page := b.text(); strings.Contains(page, text) {
		b.t.Errorf("page unexpectedly contains %q:\n%s", text, page)
	}
}
