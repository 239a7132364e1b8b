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

// check uploads one of the example shop's lists and waits for the result.
func (b *tab) check(list string) {
	b.t.Helper()
	b.open("/lists")
	b.choose(list)
	b.click("main .first")
	b.waitForResult()
}

// choose fills in the upload form for a list.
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

// sums returns the four totals shown above the reasons table.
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

// TestMailingList checks that the console's totals for a list match the output of "consentd audit".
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
		t.Errorf("sums() = %v, want %v as reported by consentd audit", got, want)
	}
	b.mustSay(fmt.Sprintf("%d of %d people", audit.Allowed, audit.Allowed+audit.Denied))
}

// TestTwoListsInTwoTabs checks that list uploads in two tabs don't interfere.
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
			t.Errorf("sums() for %s after a reload = %v, want %v", name, after, before)
		}
	}
	if slices.Equal(first.sums(), second.sums()) {
		t.Errorf("sums() = %v in both tabs, want different totals", first.sums())
	}
}

// TestListIsDropped checks drag and drop onto the upload form, which requires JavaScript.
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
		t.Errorf("selected file after the drop = %q, want list.csv", got)
	}
}

// TestDropOutsideForm checks that dropping a file outside the form doesn't navigate to that file.
func TestDropOutsideForm(t *testing.T) {
	t.Parallel()
	b := newShop(t).officer()
	for _, path := range []string{"/lists", "/people"} {
		b.open(path)
		const drop = `!document.querySelector("h1").dispatchEvent(new DragEvent("drop", {
			dataTransfer: new DataTransfer(), bubbles: true, cancelable: true }))`
		if !ask[bool](b, drop) {
			t.Errorf("%s: drop event on the heading was not canceled, so the browser would open "+
				"the file", path)
		}
	}
}

// checkFiles uploads files as the shop's own lists and waits for the result. The arguments are
// pairs of file name and contents.
func (b *tab) checkFiles(files ...string) {
	b.t.Helper()
	b.checkFrom("#auto", files...)
}

// checkFrom is like checkFiles, but selects the given list origin.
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

// proceed clicks an element and waits until list processing has finished.
func (b *tab) proceed(selector string) {
	b.t.Helper()
	b.click(selector)
	b.wait(`!location.pathname.endsWith("/running") && document.readyState === "complete"`)
}

// outcome waits until an import or undo has finished.
func (b *tab) outcome() {
	b.t.Helper()
	b.wait(`location.pathname.includes("/recorded/") && document.readyState === "complete"`)
}

// TestBackFromOutcome checks that the Back button on an outcome page skips the progress page and
// returns to the page that started the operation.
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

// TestListPages checks the list pages for layout and accessibility problems.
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

// answerConsent selects the option that everyone on the list gave consent. It uses the arrow key,
// because type-ahead selection is unreliable on a busy machine.
func (b *tab) answerConsent() {
	b.t.Helper()
	const below = `document.querySelector("#all [value=EVENT_KIND_GRANTED]").index -
		document.querySelector("#all").selectedIndex`
	b.do(chromedp.SendKeys(chromedp.CSS("#all"), strings.Repeat(kb.ArrowDown, ask[int](b, below))))
}

func TestNavigationKeepsWordsWithLargeText(t *testing.T) {
	t.Parallel()
	b := newShop(t).officer()
	b.open("/lists")
	b.resize(360, 800)

	const broken = `(() => {
		document.documentElement.style.fontSize = "200%";
		return [...document.querySelectorAll(".top nav a")].filter((link) => {
			const text = document.createRange();
			text.selectNodeContents(link);
			const lines = text.getClientRects();
			return lines.length > 1 || lines[0].right > 360;
		}).map((link) => link.textContent);
	})()`
	if got := ask[[]string](b, broken); len(got) > 0 {
		t.Errorf("links that are broken or cut off = %q, want none", got)
	}
}

// TestListKeepsAnswers dismisses a misleading file name, and mistypes a year.
func TestListKeepsAnswers(t *testing.T) {
	t.Parallel()
	b := newShop(t).officer()
	b.checkFiles("unsubscribes-removed.csv", "Email\nnew@example.org\n")
	b.mustSay("marks every row as an opt-out")
	b.inspect("list-named")

	b.do(chromedp.Click(chromedp.CSS(`[value="ignore"]`)))
	b.proceed("main form .first")

	ask[string](b, `document.querySelector("#all").value = "EVENT_KIND_GRANTED"`)
	ask[string](b, `document.querySelector("#at").value = "0027-01-04"`)
	b.enter("#proof", "forms/2026")
	b.proceed("main form .first")
	b.wait(`document.activeElement.matches("#at[aria-invalid]")`)
	b.mustSay("all four digits of the year")
	b.inspect("list-rejected")

	const kept = `["#all", "#at", "#proof", "main [type=radio]:checked"].
		map((selector) => document.querySelector(selector).value)`
	want := []string{"EVENT_KIND_GRANTED", "0027-01-04", "forms/2026", "ignore"}
	if got := ask[[]string](b, kept); !slices.Equal(got, want) {
		t.Errorf("answers after the rejection = %q, want %q", got, want)
	}
}
