package browser

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
)

// check uploads a list of the example shop, and waits for its result.
func (b *tab) check(list string) {
	b.t.Helper()
	b.open("/lists")
	b.choose(list)
	b.click("main .first")
	b.waitForResult()
}

// choose fills in the form for a list.
func (b *tab) choose(list string) {
	b.t.Helper()
	path, err := filepath.Abs(shopFiles + list)
	if err != nil {
		b.t.Fatal(err)
	}
	b.do(chromedp.SetUploadFiles(chromedp.CSS("#file"), []string{path}),
		chromedp.Click(chromedp.CSS("#auto")),
		chromedp.Click(chromedp.CSS(".more summary")))
	b.enter("#notice", "3")
}

func (b *tab) waitForResult() {
	b.t.Helper()
	b.wait(`document.querySelector(".sums") !== null`)
}

// sums returns the four numbers above the reasons.
func (b *tab) sums() (sums []int) {
	b.t.Helper()
	for _, text := range ask[[]string](b, `[...document.querySelectorAll(".sums dd")].map(e => e.innerText)`) {
		n, err := strconv.Atoi(text)
		if err != nil {
			b.t.Fatal(err)
		}
		sums = append(sums, n)
	}
	return sums
}

// TestMailingList compares the result of a list with the command's.
func TestMailingList(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	out, err := consentd(t, "audit", shopFiles+"mailchimp.zip", "--format", "mailchimp", "--permission",
		"newsletter/email", "--notice-version", "3", "--addr", s.address, "--token-file",
		s.tokenFile("mara.vogel"), "--output", "json").Output()
	if err != nil {
		t.Fatal(err)
	}
	var audit struct {
		Allowed, Denied, Rejected, Duplicates int
		Reasons                               map[string]int `json:"by_reason"`
	}
	if err := json.Unmarshal(out, &audit); err != nil {
		t.Fatal(err)
	}
	refused := audit.Reasons["WITHDRAWN"] + audit.Reasons["OBJECTED_MARKETING"]
	want := []int{
		audit.Allowed, audit.Denied - refused, refused, audit.Rejected + audit.Duplicates,
	}
	b := s.officer()
	b.check("mailchimp.zip")
	if got := b.sums(); !slices.Equal(got, want) {
		t.Errorf("the page has the numbers %v, and consentd audit %v", got, want)
	}
	b.mustSay(fmt.Sprintf("%d of %d people", audit.Allowed, audit.Allowed+audit.Denied))
}

// TestTwoListsInTwoTabs checks two lists side by side.
func TestTwoListsInTwoTabs(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	first := s.officer()
	second := first.another()
	second.visit(ask[string](first, "location.origin") + "/lists")
	first.open("/lists")
	first.choose("mailchimp.zip")
	second.choose("newsletter.csv")
	first.click("main .first")
	first.waitForResult()
	second.click("main .first")
	second.waitForResult()
	for name, b := range map[string]*tab{"mailchimp.zip": first, "newsletter.csv": second} {
		before := b.sums()
		b.follow(chromedp.Reload())
		b.mustSay(name)
		if after := b.sums(); !slices.Equal(after, before) {
			t.Errorf("%s has the numbers %v, and after reloading %v", name, before, after)
		}
	}
	if slices.Equal(first.sums(), second.sums()) {
		t.Errorf("both tabs show %v", first.sums())
	}
}

// TestListIsDropped drops a file onto the form, which only a script can take.
func TestListIsDropped(t *testing.T) {
	t.Parallel()
	b := newShop(t).officer()
	b.open("/lists")
	const drop = `(() => {
		const dataTransfer = new DataTransfer();
		dataTransfer.items.add(new File(["a@example.org"], "list.csv"));
		document.querySelector("[data-drop]").dispatchEvent(new DragEvent("drop", { dataTransfer, cancelable: true }));
		return document.querySelector("#file").files[0].name;
	})()`
	if got := ask[string](b, drop); got != "list.csv" {
		t.Errorf("the form has the file %q, want list.csv", got)
	}
}

// TestDropBesideTheForm: the file doesn't replace the page.
func TestDropBesideTheForm(t *testing.T) {
	t.Parallel()
	b := newShop(t).officer()
	for _, path := range []string{"/lists", "/people"} {
		b.open(path)
		const drop = `!document.querySelector("h1").dispatchEvent(new DragEvent("drop", {
			dataTransfer: new DataTransfer(), bubbles: true, cancelable: true }))`
		if !ask[bool](b, drop) {
			t.Errorf("%s: the browser opens a file that is dropped on the heading", path)
		}
	}
}

// checkFiles uploads new lists of the shop's own, by name and text, and waits for the result.
func (b *tab) checkFiles(files ...string) {
	b.t.Helper()
	b.checkFrom("#auto", files...)
}

// checkFrom is checkFiles with another answer to where the lists come from.
func (b *tab) checkFrom(origin string, files ...string) {
	b.t.Helper()
	dir := b.t.TempDir()
	var paths []string
	for i := 0; i < len(files); i += 2 {
		path := filepath.Join(dir, files[i])
		if err := os.WriteFile(path, []byte(files[i+1]), 0o600); err != nil {
			b.t.Fatal(err)
		}
		paths = append(paths, path)
	}
	b.open("/lists")
	b.do(chromedp.SetUploadFiles(chromedp.CSS("#file"), paths), chromedp.Click(chromedp.CSS(origin)))
	b.proceed("main .first")
}

// proceed clicks, and waits until the work on a list has ended.
func (b *tab) proceed(selector string) {
	b.t.Helper()
	b.click(selector)
	b.wait(`!location.pathname.endsWith("/running") && document.readyState === "complete"`)
}

// outcome waits until an import or an undo has ended.
func (b *tab) outcome() {
	b.t.Helper()
	b.wait(`location.pathname.includes("/recorded/") && document.readyState === "complete"`)
}

// TestBackFromOutcome: Back leads to the page before the click, and not to one that waits for the
// same outcome.
func TestBackFromOutcome(t *testing.T) {
	t.Parallel()
	b := newShop(t).officer()
	b.checkFiles("liste.csv", "E-Mail;nicht anschreiben\n"+anna+";x\n")
	back := func() {
		t.Helper()
		left := ask[string](b, "location.pathname")
		ask[bool](b, "history.back() === undefined")
		b.wait(fmt.Sprintf(`location.pathname !== %q && document.readyState === "complete"`, left))
	}
	result := ask[string](b, "location.pathname")
	back()
	b.open(result)
	b.proceed(`[href$="/refusals"]`)
	b.click("main .first")
	b.outcome()
	back()
	b.wait(`document.querySelector("h1").textContent === "This is recorded already"`)
	b.mustSay("1 opt-out is recorded")
}

// TestListPages asks the pages about lists for their faults.
func TestListPages(t *testing.T) {
	inBothLanguages(t, func(b *tab) {
		b.open("/lists")
		b.inspect("lists")
		b.check("mailchimp.zip")
		b.inspect("list")
		b.proceed(`[href$="/refusals"]`)
		b.inspect("list-record")
		preview := ask[string](b, "location.pathname")
		b.click("main .first")
		b.outcome()
		b.inspect("list-recorded")
		b.open(preview)
		b.inspect("list-record-done")
		b.open("/lists/imports")
		b.inspect("list-imports")
		b.click("tbody a")
		b.inspect("list-undo")
		b.proceed("main .first")
		b.inspect("list-undone")
		b.check("newsletter.csv")
		b.inspect("list-questions")
		b.checkFiles("fest.csv", "E-Mail\nanna@example.org\n", strings.Repeat("gekauft", 25)+".csv",
			"E-Mail\nfremd@example.org\n")
		b.answerConsent()
		b.inspect("list-two")
		b.checkFiles("leer.csv", "")
		b.inspect("list-unread")
		b.checkFiles("spalten.csv", "Privat;Büro;Remark\na@example.org;b@example.org;\n")
		b.inspect("list-column")
		ask[int](b, `document.querySelector("#column").selectedIndex = 1`)
		b.proceed("main .first")
		b.inspect("list-column-chosen")
	})
}

// answerConsent answers that all people on a list gave consent. It uses the arrow key, because a
// browser on a busy machine takes typed letters for the beginnings of several answers.
func (b *tab) answerConsent() {
	b.t.Helper()
	const below = `document.querySelector("#all [value=EVENT_KIND_GRANTED]").index -
		document.querySelector("#all").selectedIndex`
	b.do(chromedp.SendKeys(chromedp.CSS("#all"), strings.Repeat(kb.ArrowDown, ask[int](b, below))))
}
