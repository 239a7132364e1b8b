package browser

import (
	"net/http"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// TestWithoutScripts signs in and submits each form with JavaScript disabled.
func TestWithoutScripts(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.record(anna, customer()...)
	b := newTab(t)
	b.disableScripts()
	b.visit(s.team())
	b.enter("#token", s.token("mara.vogel"))
	b.click("main .first")
	path := b.find(anna)
	b.mustSay("Allowed: 4 of 8 permissions.", "Gave consent, with all that it needs.")

	b.click(`a[href$="/record/withdraw"]`)
	b.do(chromedp.Click(chromedp.CSS("#scope0")))
	b.do(chromedp.SendKeys(chromedp.CSS("#method"), "on the phone"))
	b.enter("#proof", "tickets/4471")
	b.click("main .first")
	b.mustSay("Nothing is recorded yet.", "Opted out.")
	if !s.isAllowed(anna, "newsletter/email") {
		t.Fatal("isAllowed(newsletter/email) after previewing a withdrawal = false, want true")
	}
	b.click("main .first")
	b.mustSay("The withdrawal is recorded")
	if s.isAllowed(anna, "newsletter/email") {
		t.Error("isAllowed(newsletter/email) after a withdrawal = true, want false")
	}
	b.click("main .first")
	b.mustSay("Allowed: 3 of 8 permissions.", "on the phone", "tickets/4471", ", by mara.vogel")

	b.click(`a[href$="/record/object"]`)
	b.click("main .first")
	b.click("main .first")
	b.mustSay("The withdrawal is recorded")

	b.open(path + "/record/correct")
	b.do(chromedp.Click(chromedp.CSS("#event0")))
	b.enter("#reason", "another Anna called")
	b.enter("#author", "service desk")
	b.click("main .first")
	b.mustSay("This entry will no longer apply", "Opted out of everything.")
	b.click("main .first")
	b.mustSay("The correction is recorded")

	b.open(path + "/record/erase")
	b.enter("#again", anna)
	b.click("main .danger")
	b.mustSay("The person is erased")
	b.click("main .first")
	b.mustSay("Allowed: 1 of 8 permissions.", "A statute demands it.")
}

// TestMarketing checks that a marketing user can record a withdrawal but can't erase a person.
func TestMarketing(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.record(anna, customer()...)
	b := newTab(t)
	b.visit(s.team())
	b.enter("#token", s.token("jonas.brandt"))
	b.click("main .first")
	path := b.find(anna)
	b.open(path + "/record/withdraw")
	b.do(chromedp.Click(chromedp.CSS("#scope0")))
	b.click("main .first")
	b.click("main .first")
	b.mustSay("The withdrawal is recorded")
	if status := b.open(path + "/record/erase"); status != http.StatusForbidden {
		t.Errorf("erase form status for a marketing user = %d, want 403", status)
	}
	b.mustSay("Your role doesn't allow this")
}

// TestKeyboard records a withdrawal using only the keyboard, and checks that focus stays visible.
func TestKeyboard(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.record(anna, customer()...)
	b := newTab(t)
	b.visit(s.team())
	press := func(selector, keys string) {
		t.Helper()
		b.reach(selector)
		b.do(chromedp.KeyEvent(keys))
	}
	enter := func(selector string) {
		t.Helper()
		b.reach(selector)
		b.follow(chromedp.KeyEvent(kb.Enter))
	}
	press("#token", s.token("mara.vogel"))
	enter("#token")
	press("#id", anna)
	enter("#id")
	press(".skip", kb.Enter)
	b.wait(`location.hash === "#main"`)
	enter(`a[href$="/record/withdraw"]`)
	press("#scope0", " ")
	press("#method", "on the phone")
	enter("main .first")
	enter("main .first")
	b.mustSay("The withdrawal is recorded")
	if s.isAllowed(anna, "newsletter/email") {
		t.Error("isAllowed(newsletter/email) after a withdrawal = true, want false")
	}
	press(".you summary", kb.Enter)
	b.wait(`document.querySelector(".you").open`)
	b.do(chromedp.KeyEvent(kb.Escape))
	b.wait(`!document.querySelector(".you").open`)
	b.reach(".you summary")
}

// TestFormSentTwice checks that double-clicking the submit button records only one event.
func TestFormSentTwice(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.record(anna, customer()...)
	b := s.officer()
	b.open(b.find(anna) + "/record/withdraw")
	b.do(chromedp.Click(chromedp.CSS("#scope0")))
	b.click("main .first")
	b.do(chromedp.DoubleClick(chromedp.CSS("main .first")))
	b.wait(`document.querySelector("h1")?.textContent === "The withdrawal is recorded"`)
	withdrawals := 0
	for _, e := range s.events(anna) {
		if e.GetEvent().GetKind() == consentv1.EventKind_EVENT_KIND_WITHDRAWN {
			withdrawals++
		}
	}
	if withdrawals != 1 {
		t.Errorf("got %d withdrawals after a double click, want 1", withdrawals)
	}
}

// TestTwoPeopleInTwoTabs checks that forms for two people in separate tabs don't interfere.
func TestTwoPeopleInTwoTabs(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	const joerg = "joerg.mueller@example.org"
	s.record(anna, customer()...)
	s.record(joerg, customer()...)
	first := s.officer()
	second := first.another()
	first.open(first.find(anna) + "/record/withdraw")
	second.visit(ask[string](first, "location.origin"))
	second.open(second.find(joerg) + "/record/object")
	first.do(chromedp.Click(chromedp.CSS("#scope0")))
	first.click("main .first")
	second.click("main .first")
	first.click("main .first")
	first.mustSay(anna, "The withdrawal is recorded")
	if !s.isAllowed(joerg, "newsletter/email") {
		t.Error("isAllowed(joerg) after submitting Anna's form in another tab = false, want true")
	}
	second.click("main .first")
	second.mustSay(joerg, "The withdrawal is recorded")
}

// TestBack navigates back through the browser's cached pages after recording a withdrawal.
func TestBack(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.record(anna, customer()...)
	b := s.officer()
	b.find(anna)
	b.click(`a[href$="/record/withdraw"]`)
	b.do(chromedp.Click(chromedp.CSS("#scope0")))
	b.click("main .first")
	b.click("main .first")
	b.mustSay("The withdrawal is recorded")
	for _, page := range []string{"The withdrawal is recorded", "“Stop this”", anna} {
		ask[any](b, "history.back()")
		b.wait(`document.querySelector("h1")?.textContent === "` + page + `"`)
	}
	b.wait(`document.querySelector(".says").textContent === "Allowed: 3 of 8 permissions."`)
}
