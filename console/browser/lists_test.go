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

// checkFiles uploads new files, by name and text, and waits for the result.
func (b *tab) checkFiles(files ...string) {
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
	b.do(chromedp.SetUploadFiles(chromedp.CSS("#file"), paths))
	b.click("main .first")
	b.wait(`!location.pathname.endsWith("/running") && document.readyState === "complete"`)
}

// outcome waits until an import or an undo has ended.
func (b *tab) outcome() {
	b.t.Helper()
	b.wait(`location.pathname.includes("/recorded/") && document.readyState === "complete"`)
}

// TestRecordRefusals records each "no" of a list and undoes it, with scripts off and by keyboard.
func TestRecordRefusals(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.record(anna, customer()...)
	b := s.officer()
	b.checkFiles("liste.csv", "E-Mail;nicht anschreiben\n"+anna+";x\nbert@example.org;\n")
	b.mustSay("The check has recorded nothing")
	b.reach(`[href$="/refusals"]`)
	b.follow(chromedp.KeyEvent(kb.Enter))
	b.mustSay("Record this refusal?", "may no longer be written to")
	b.disableScripts()
	b.reach("main .first")
	b.follow(chromedp.KeyEvent(kb.Enter))
	for range 100 { // without a script, people follow the link
		if !ask[bool](b, `location.pathname.endsWith("/running")`) {
			break
		}
		b.click("main .button")
	}
	b.outcome()
	b.mustSay("1 refusal is recorded")
	if s.isAllowed(anna, "newsletter/email") {
		t.Error("the refusal doesn't count")
	}
	b.follow(chromedp.Reload())
	b.mustSay("1 refusal is recorded")
	b.click("main form button")
	for range 100 {
		if !ask[bool](b, `location.pathname.endsWith("/running")`) {
			break
		}
		b.click("main .button")
	}
	b.mustSay("The import is undone")
	if !s.isAllowed(anna, "newsletter/email") {
		t.Error("the undone refusal counts")
	}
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
	b.click(`[href$="/refusals"]`)
	b.click("main .first")
	b.outcome()
	back()
	b.wait(`document.querySelector("h1").textContent === "This is recorded already"`)
	b.mustSay("1 refusal was recorded")
}

// TestImportList imports a list with consents, and compares what the page promises with the
// records.
func TestImportList(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	b := s.officer()
	b.check("mailchimp.zip")
	allowed := b.sums()[0]
	b.click(`[href$="/import"]`)
	promised := ask[string](b, `document.querySelector("main .facts dd").innerText`)
	if promised != strconv.Itoa(allowed) {
		t.Errorf("the import promises %s people, want %d", promised, allowed)
	}
	b.click("main .first")
	b.outcome()
	b.mustSay("The list is imported")
	b.checkFiles("again.csv", "Email\n"+subscriber+"\n")
	b.mustSay("1 of 1 people may be written to")
}

// TestListPages asks the pages about lists for their faults.
func TestListPages(t *testing.T) {
	inBothLanguages(t, func(b *tab) {
		b.open("/lists")
		b.inspect("lists")
		b.check("mailchimp.zip")
		b.inspect("list")
		b.click(`[href$="/refusals"]`)
		b.inspect("list-record")
		preview := ask[string](b, "location.pathname")
		b.click("main .first")
		b.outcome()
		b.inspect("list-recorded")
		recorded := ask[string](b, "location.pathname")
		b.open(preview)
		b.inspect("list-record-done")
		b.open(recorded)
		b.click("main form button")
		b.wait(`document.querySelector("main dl") !== null && document.querySelector("main form") === null`)
		b.inspect("list-undone")
		b.open("/lists")
		b.do(chromedp.Click(chromedp.CSS("aside .more summary")))
		b.enter("#number", "1700000000000")
		b.click("aside form button")
		b.inspect("list-undo")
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
		b.click("main .first")
		b.wait(`!location.pathname.endsWith("/running") && document.readyState === "complete"`)
		b.inspect("list-column-chosen")
	})
}

// TestQuestionsAboutConsents: they are only shown for a list of people who gave consent.
func TestQuestionsAboutConsents(t *testing.T) {
	t.Parallel()
	b := newShop(t).officer()
	b.checkFiles("fair.csv", "E-Mail\nanna@example.org\n", "bought.csv", "E-Mail\nbert@example.org\n")
	const shown = `[...document.querySelectorAll(".if-consent")].map(e => e.checkVisibility())`
	if got := ask[[]bool](b, shown); !slices.Equal(got, []bool{false, false}) {
		t.Errorf("the questions are shown: %v", got)
	}
	b.answerConsent()
	if got := ask[[]bool](b, shown); !slices.Equal(got, []bool{true, false}) {
		t.Errorf("after the answer, the questions are shown: %v (%s)", got,
			ask[string](b, `document.querySelector("#all").value`))
	}
}

// answerConsent answers that all people on a list gave consent. It uses the arrow key, because a
// browser on a busy machine takes typed letters for the beginnings of several answers.
func (b *tab) answerConsent() {
	b.t.Helper()
	const below = `document.querySelector("#all [value=EVENT_KIND_GRANTED]").index -
		document.querySelector("#all").selectedIndex`
	b.do(chromedp.SendKeys(chromedp.CSS("#all"), strings.Repeat(kb.ArrowDown, ask[int](b, below))))
}

// subscriber is allowed to get the newsletter by mailchimp.zip.
const subscriber = "joerg.mueller@example.org"
