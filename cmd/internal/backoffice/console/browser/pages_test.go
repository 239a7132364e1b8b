package browser

import (
	_ "embed"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/chromedp/cdproto/emulation"
	"github.com/chromedp/chromedp"
)

// faults is a function that returns what is wrong with a page.
//
//go:embed faults.js
var faults string

// inspect checks the page for layout and accessibility problems in both themes, at desktop and
// phone widths. If $PICTURES is set, it also saves screenshots to that directory.
func (b *tab) inspect(name string) {
	b.t.Helper()
	name = ask[string](b, "document.documentElement.lang") + "-" + name
	for _, width := range []int64{1280, 360} {
		b.resize(width, 800)
		for _, theme := range []string{"light", "dark"} {
			call(b, emulation.SetEmulatedMedia, emulation.SetEmulatedMediaParams{
				Features: []*emulation.MediaFeature{{Name: "prefers-color-scheme", Value: theme}},
			})
			view := fmt.Sprintf("%s-%d-%s", name, width, theme)
			for _, fault := range ask[[]string](b, fmt.Sprintf("(%s)(%d)", faults, width)) {
				b.t.Errorf("layout check failed for %s: page %s", view, fault)
			}
			if folder := os.Getenv("PICTURES"); folder != "" {
				b.resize(width, max(800, ask[int64](b, "document.documentElement.scrollHeight")))
				b.capture(filepath.Join(folder, view+".png"))
				b.resize(width, 800)
			}
		}
	}
	b.resize(1280, 800)
}

// capture saves a screenshot of the window to path.
func (b *tab) capture(path string) {
	b.t.Helper()
	picture, err := chromedp.Run(b.ctx, chromedp.CaptureScreenshot())
	if err != nil {
		b.t.Fatal(err)
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o755); err != nil {
		b.t.Fatal(err)
	}
	if err := os.WriteFile(path, picture, 0o644); err != nil {
		b.t.Fatal(err)
	}
}

// TestPicture takes the screenshot for the README.
func TestPicture(t *testing.T) {
	path := os.Getenv("PICTURE")
	if path == "" {
		t.Skip("PICTURE is not set; run this test with \"make picture\"")
	}
	s := newShop(t)
	s.record(anna, customer()...)
	b := s.officer()
	b.find(anna)
	b.resize(1280, 776)
	b.capture(path)
}

const anna = "anna.berger@example.org"

// TestPages checks the main pages for layout and accessibility problems in both languages.
func TestPages(t *testing.T) {
	inBothLanguages(t, func(b *tab) {
		b.inspectPerson()
		b.inspectForms()
		b.inspectErasure()
		b.inspectOthers()
	})
}

// inBothLanguages runs a test as an officer, once in English and once in German.
func inBothLanguages(t *testing.T, test func(*tab)) {
	t.Helper()
	withShop(t, func(b *tab, _ *shop) { test(b) })
}

// withShop is like inBothLanguages, but also passes the shop so that the test can record events.
func withShop(t *testing.T, test func(*tab, *shop)) {
	t.Helper()
	t.Parallel()
	for _, language := range []string{"en", "de"} {
		t.Run(language, func(t *testing.T) {
			t.Parallel()
			s := newShop(t)
			s.record(anna, customer()...)
			b := s.officer()
			if language == "de" {
				b.do(chromedp.Click(chromedp.CSS(".you summary")))
				b.click(`[value="de"]`)
			}
			test(b, s)
		})
	}
}

// open navigates to a path on the current origin and returns the HTTP status.
func (b *tab) open(path string) (status int64) {
	b.t.Helper()
	return b.visit(ask[string](b, "location.origin") + path)
}

// find opens a person's page and returns its path.
func (b *tab) find(person string) (path string) {
	b.t.Helper()
	b.open("/people")
	b.enter("#id", person)
	b.click("main .first")
	return ask[string](b, "location.pathname")
}

func (b *tab) inspectPerson() {
	b.t.Helper()
	b.inspect("people")
	b.find("nobody@example.org")
	b.inspect("person-unknown")
	path := b.find(anna)
	b.inspect("person")
	b.do(chromedp.Click(chromedp.CSS(".you summary")))
	b.inspect("person-menu")
	b.open(path + "/past?at=" + time.Now().UTC().Format("2006-01-02T15:04:05Z"))
	b.inspect("person-past")
	b.open(path + "/past?at=2099-01-01")
	b.inspect("person-past-mistake")
}

// inspectForms inspects each form, and also submits the withdrawal, objection and correction forms.
func (b *tab) inspectForms() {
	b.t.Helper()
	path := b.find(anna)
	for _, form := range []struct{ action, choice string }{
		{"withdraw", "#scope0"}, {"object", "#marketing"}, {"correct", "#event0"},
	} {
		b.open(path + "/record/" + form.action)
		b.inspect("person-" + form.action)
		b.do(chromedp.Click(chromedp.CSS(form.choice)))
		if form.action == "correct" {
			b.enter("#reason", "It was another Anna, tickets/4471")
			b.enter("#author", "service desk")
		}
		b.click("main .first")
		b.inspect("person-" + form.action + "-preview")
		b.click("main .first")
		b.inspect("person-" + form.action + "-recorded")
	}
	for _, action := range []string{
		"profile", "move", "child", "restrict", "fact", "bounce", "again", "confirm",
	} {
		b.open(path + "/record/" + action)
		b.inspect("person-" + action)
	}
	b.open(path + "/record/withdraw")
	b.click("main .first")
	b.inspect("person-withdraw-mistake")
	b.open(path)
	b.inspect("person-withdrawn")
}

func (b *tab) inspectErasure() {
	b.t.Helper()
	path := b.find(anna)
	b.open(path + "/record/erase")
	b.inspect("person-erase")
	b.enter("#again", "hanna@example.org")
	b.click("main .danger")
	b.inspect("person-erase-mistake")
	b.enter("#again", anna)
	b.click("main .danger")
	b.inspect("person-erased")
}

func (b *tab) inspectOthers() {
	b.t.Helper()
	for name, path := range map[string]string{
		"policy": "/policy", "policy-version": "/policy/1", "cluster": "/cluster", "missing": "/none",
	} {
		b.open(path)
		b.inspect(name)
	}
	b.do(chromedp.Click(chromedp.CSS(".you summary")))
	b.click(`[action="/sign-out"] button`)
	b.inspect("closed")
}
