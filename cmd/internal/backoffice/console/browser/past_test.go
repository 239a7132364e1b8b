package browser

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/chromedp/cdproto/browser"
	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

const reader = "rosa.klein@example.org"

// weekly returns the events of a person who subscribed to the newsletter, received it weekly,
// withdrew consent, and then received it once more.
func weekly(weeks int) (events []*consentv1.Event) {
	day := func(n int) *timestamppb.Timestamp {
		return timestamppb.New(time.Date(2019, 1, 7+n, 9, 0, 0, 0, time.UTC))
	}
	add := func(n int, kind consentv1.EventKind, evidence *consentv1.Evidence) {
		events = append(events, &consentv1.Event{
			Kind: kind, OccurredAt: day(n), Evidence: evidence,
			Scope: &consentv1.Scope{Permissions: []string{"newsletter/email"}},
		})
	}
	add(0, consentv1.EventKind_EVENT_KIND_GRANTED, &consentv1.Evidence{
		Method: consentv1.Method_METHOD_WEB_FORM, Source: "checkout", Reference: "forms/8812",
		NoticeVersion: 3,
	})
	add(1, consentv1.EventKind_EVENT_KIND_CONFIRMED, &consentv1.Evidence{Reference: "forms/8812"})
	for week := range weeks {
		add(7*(1+week), consentv1.EventKind_EVENT_KIND_USED, &consentv1.Evidence{
			Reference: fmt.Sprint("campaigns/", week),
		})
	}
	last := 7 * (1 + weeks)
	add(last, consentv1.EventKind_EVENT_KIND_WITHDRAWN, &consentv1.Evidence{
		Method: consentv1.Method_METHOD_EMAIL, Reference: "tickets/4471",
	})
	add(last+14, consentv1.EventKind_EVENT_KIND_USED, nil)
	return events
}

// TestWasThatAllowed checks the explanation for a message that was sent after an opt-out.
func TestWasThatAllowed(t *testing.T) {
	withShop(t, func(b *tab, s *shop) {
		say := b.language()
		s.record(reader, weekly(350)...)
		path := b.find(reader)
		b.inspect("person-weekly")
		if height := ask[int](b, "document.documentElement.scrollHeight"); height > 3000 {
			t.Errorf("page height with 350 weekly messages = %d px, want at most 3000", height)
		}
		b.mustSay(say("350 times", "350-mal"), say(
			"Not allowed: Opted out of Newsletter by e-mail (29 September 2025",
			"Nicht erlaubt: Hat widerrufen: Newsletter per E-Mail (29. September 2025"))
		b.click(`.events > li:first-child a`)
		b.inspect("ruling-denied")
		b.mustSay(say("No\n", "Nein\n"), say("(29 September 2025", "(29. September 2025"),
			"forms/8812", "tickets/4471", say("Art. 7(3) GDPR", "Art. 7 Abs. 3 DSGVO"))
		b.open(path + "?show=answers")
		b.mustSay("forms/8812", "tickets/4471")
		b.inspect("person-weekly-answers")
	})
}

// TestProfiledUnderAnotherID looks up a person by email address when her consent to ads is recorded
// under a linked customer number. It also previews a full opt-out and downloads a letter in the
// default language.
func TestProfiledUnderAnotherID(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	agreed := weekly(0)[0]
	agreed.Scope = &consentv1.Scope{Permissions: []string{"ad_personalization/web"}}
	s.record("customer-1001", agreed, &consentv1.Event{
		Kind: consentv1.EventKind_EVENT_KIND_LINKED, Linked: []string{reader},
	})
	b := s.officer()

	path := b.find(reader)
	b.inspect("person-linked")
	b.mustSay("Allowed under another id", "Under other ids of the person: 1 more.")

	b.open(path + "/allowed/ad_personalization:web/2020-03-15")
	b.inspect("ruling-linked")
	b.mustSay("Not under this id", "Under another id of the person: Allowed.",
		"today's applies (version 1)")

	b.open(path + "/record/object")
	b.click("main .first")
	b.mustSay("What will be recorded", "Under another id of this person")

	b.open(path + "/letter")
	b.do(chromedp.Navigate("file://" + b.download("main .first")))
	b.mustSay("What we hold on you", "This applies under another address or number of yours.")
}

// TestLetter generates a letter for a person with two IDs, using the keyboard with JavaScript
// disabled.
func TestLetter(t *testing.T) {
	withShop(t, func(b *tab, s *shop) {
		say := b.language()
		s.record("customer-1001", weekly(1)...)
		b.disableScripts()
		b.find(anna)
		b.click(`main [href$="/letter"]`)
		b.inspect("letter")
		b.reach("#also")
		b.do(chromedp.KeyEvent("customer-1001\rcustomer-1002"))

		// Tab moves focus to the preselected radio button, which is the page's language.
		b.reach("#language-" + say("en", "de"))
		b.do(chromedp.KeyEvent(say(kb.ArrowUp, " ")))
		b.reach("main .first")
		b.follow(chromedp.KeyEvent(kb.Enter))
		b.inspect("letter-unknown")
		b.mustSay(say("Nothing is recorded under customer-1002", "Nichts ist erfasst unter customer-1002"))
		b.do(chromedp.Navigate("file://" + b.download("main .first")))
		for _, width := range []int64{1280, 1000, 600, 390} {
			b.resize(width, 800)
			const broken = `[...document.querySelectorAll("thead th, .yes, .no")].filter(e => {
				const text = document.createRange();
				text.selectNodeContents(e);
				return text.getClientRects().length > 1;
			}).map(e => e.textContent)`
			if words := ask[[]string](b, broken); len(words) > 0 {
				t.Errorf("labels that wrap at width %d px = %q, want none", width, words)
			}
			if wide := ask[int64](b, "document.documentElement.scrollWidth"); wide > width {
				t.Errorf("letter width = %d px, want at most %d", wide, width)
			}
		}
		b.mustSay("Was wir über Sie gespeichert haben", anna, "customer-1001", "unser Versanddienst",
			"Das war nicht erlaubt. Sie haben widerrufen", "(21. Januar 2019")
	})
}

// download clicks an element that starts a download, and returns the downloaded file's path.
func (b *tab) download(selector string) (path string) {
	b.t.Helper()
	dir := b.t.TempDir()
	call(b, browser.SetDownloadBehavior, browser.SetDownloadBehaviorParams{
		Behavior: "allow", DownloadPath: dir,
		BrowserContextID: chromedp.FromContext(b.ctx).BrowserContextID,
	})
	b.do(chromedp.Click(chromedp.CSS(selector)))
	testwait.For(b.t, "the file", func() bool {
		// During the download, the browser writes to a temporary file and the target file is empty.
		files, err := os.ReadDir(dir)
		if err != nil || len(files) != 1 {
			return false
		}
		path = filepath.Join(dir, files[0].Name())
		info, err := os.Stat(path)
		return err == nil && info.Size() > 0 && filepath.Ext(path) == ".html"
	})
	return path
}

// language returns a function that chooses the text in the page's language.
func (b *tab) language() (say func(english, german string) string) {
	b.t.Helper()
	isGerman := ask[string](b, "document.documentElement.lang") == "de"
	return func(english, german string) string {
		if isGerman {
			return german
		}
		return english
	}
}
