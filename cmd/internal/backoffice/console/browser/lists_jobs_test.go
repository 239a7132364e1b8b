package browser

import (
	"archive/zip"
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/chromedp/chromedp"
	"github.com/chromedp/chromedp/kb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// These tests run the list and policy workflows of a marketing manager and a data protection
// officer through the web UI.

// signedInAs opens a new tab and signs in to the console as caller.
func (s *shop) signedInAs(console, caller string) *tab {
	s.t.Helper()
	b := newTab(s.t)
	b.visit(console)
	b.enter("#token", s.token(caller))
	b.click("main .first")
	return b
}

// fact returns the value that follows the first <dt> element containing term.
func (b *tab) fact(term string) string {
	b.t.Helper()
	return ask[string](b, fmt.Sprintf(`[...document.querySelectorAll("main dt")]
		.find(e => e.innerText.includes(%q))?.nextElementSibling.firstChild.textContent ?? "none"`, term))
}

// mustHaveFacts checks the page's definition list. The arguments are pairs of term and expected
// value.
func (b *tab) mustHaveFacts(facts ...string) {
	b.t.Helper()
	for pair := range slices.Chunk(facts, 2) {
		if got := b.fact(pair[0]); got != pair[1] {
			b.t.Errorf("fact(%q) = %s, want %s; page text:\n%s", pair[0], got, pair[1], b.text())
		}
	}
}

// fill sets form fields. The arguments are pairs of selector and value.
func (b *tab) fill(fields ...string) {
	b.t.Helper()
	for pair := range slices.Chunk(fields, 2) {
		ask[string](b, fmt.Sprintf("document.querySelector(%q).value = %q", pair[0], pair[1]))
	}
}

// workbookOf builds an Excel workbook. The arguments are pairs of sheet name and rows, with cells
// separated by semicolons.
func workbookOf(t *testing.T, sheets ...string) string {
	t.Helper()
	const relations = "http://schemas.openxmlformats.org/officeDocument/2006/relationships"
	var packed bytes.Buffer
	archive := zip.NewWriter(&packed)
	add := func(name, text string) {
		part, err := archive.Create(name)
		if err != nil {
			t.Fatal(err)
		}
		part.Write([]byte(text))
	}
	var names, parts string
	for i := 0; i < len(sheets); i += 2 {
		names += fmt.Sprintf(`<sheet name=%q r:id="s%d"/>`, sheets[i], i)
		parts += fmt.Sprintf(`<Relationship Id="s%d" Type="%s/worksheet" Target="%[1]d.xml"/>`,
			i, relations)
		const begin, end = `<c t="inlineStr"><is><t>`, `</t></is></c>`
		rows := strings.NewReplacer(";", end+begin, "\n", end+"</row><row>"+begin).Replace(sheets[i+1])
		add(fmt.Sprintf("xl/%d.xml", i),
			"<worksheet><sheetData><row>"+begin+rows+end+"</row></sheetData></worksheet>")
	}
	add("[Content_Types].xml", "<Types/>")
	add("_rels/.rels", `<Relationships><Relationship Id="r" Type="`+relations+
		`/officeDocument" Target="xl/workbook.xml"/></Relationships>`)
	add("xl/workbook.xml", `<workbook xmlns:r="`+relations+`"><sheets>`+names+`</sheets></workbook>`)
	add("xl/_rels/workbook.xml.rels", "<Relationships>"+parts+"</Relationships>")
	if err := archive.Close(); err != nil {
		t.Fatal(err)
	}
	return packed.String()
}

// TestJobFairContacts imports 800 contacts from two trade fairs. Only contacts who opted in may be
// emailed. The user answers the questions once for both sheets, and the import must match its
// preview.
func TestJobFairContacts(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	var sheets []string
	for _, year := range []string{"2024", "2025"} {
		rows := "Name;E-Mail;Newsletter\nAnna 🎄;anna" + year + "@example.org;ja"
		for i := 1; i < 400; i++ {
			rows += fmt.Sprintf("\nKim Vogt;%s.%d@example.org;%s", year, i,
				[...]string{"ja", "nein"}[min(i/5, 1)])
		}
		sheets = append(sheets, "Messe "+year, rows)
	}
	b := s.officer()
	b.checkFiles("Messen.xlsx", workbookOf(t, sheets...))
	b.mustSay("Answer these questions first", "10 rows wait for an answer")
	b.do(chromedp.Click(chromedp.CSS("#same")))
	b.inspect("list-fair")
	if ask[bool](b, `document.querySelector(".like").checkVisibility()`) {
		t.Error("questions for the second sheet are visible, want them hidden")
	}
	b.fill(`[name^="answer-"]:has([value="yes"])`, "nothing")
	b.proceed("main form .first")
	b.do(chromedp.Click(chromedp.CSS("#same")), chromedp.Click(chromedp.CSS("#confirmed-yes")))
	b.fill("#at", "2025-10-01", "#method", "METHOD_PAPER", "#source", "fair", "#proof", "cards/fair",
		"#notice", "3")
	b.proceed("main form .first")
	b.mustSay("10 of 800 people may be written to")
	b.proceed(`[href$="/import"]`)
	b.mustHaveFacts("opted out", "790", "by e-mail: become allowed", "10")
	b.proceed("main .first")
	b.mustSay("The list is imported")
	b.checkFrom("#records", "again.csv", "E-Mail\nanna2025@example.org\n2025.5@example.org\n")
	b.mustSay("1 of 2 people may be written to")
}

// TestJobAgencyList checks that consents in a purchased list never allow an unknown person. An
// existing subscriber stays allowed unless the user records the list's opt-outs.
func TestJobAgencyList(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	const joerg = "joerg@example.org"
	s.record(anna, customer()...)
	s.record(joerg, customer()...)
	b := s.signedInAs(s.team(), "jonas.brandt")
	b.open("/lists")
	if ask[bool](b, `document.querySelector("main form input").validity.valid`) {
		t.Error("list origin field is optional, want it to be required")
	}
	const proof = ";2026-05-01;2026-05-02;web_form;MediaLeads;contract/1;3;"
	b.checkFrom("#bought", "MediaLeads.csv",
		"Email;Subscribed at;Confirmed at;Method;Source;Proof;Notice version;Unsubscribed at\n"+
			anna+proof+"\nstranger@example.org"+proof+"\n"+joerg+proof+"2026-06-01\n")
	b.mustSay("2 of 3 people may be written to", "allows nobody", "opt-out or a bounce: 1.")
	b.inspect("list-bought")
	b.proceed(`[href$="/refusals"]`)
	b.mustHaveFacts("by e-mail: no longer allowed", "1")
	b.mustSay("They block these people", joerg)
	b.inspect("list-bought-opt-outs")
	b.proceed("main .first")
	allowed := map[string]bool{anna: true, joerg: false, "stranger@example.org": false}
	for person, want := range allowed {
		if got := s.isAllowed(person, "newsletter/email"); got != want {
			t.Errorf("isAllowed(%s) = %t, want %t", person, got, want)
		}
	}
}

// TestJobSmallerAudience uploads an older mailing list and checks that the result shows who is no
// longer allowed, why, and since when.
func TestJobSmallerAudience(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	list := "E-Mail\n"
	const withdrawn = consentv1.EventKind_EVENT_KIND_WITHDRAWN
	for person, left := range map[string]struct {
		kind   consentv1.EventKind
		months int // offset from the consent in March
	}{
		anna: {}, "left@example.org": {withdrawn, 1}, "may@example.org": {withdrawn, 2},
		"mai@example.org": {withdrawn, 2}, "undated@example.org": {withdrawn, 3},
		"gone@example.org": {consentv1.EventKind_EVENT_KIND_UNDELIVERABLE, 1},
	} {
		events := customer()
		if left.kind != 0 {
			events = append(events, &consentv1.Event{
				Kind: left.kind, Scope: &consentv1.Scope{Channels: []string{"email"}},
				OccurredAt: timestamppb.New(events[0].GetOccurredAt().AsTime().AddDate(0, left.months, 0)),
				Undated:    person == "undated@example.org",
			})
		}
		s.record(person, events...)
		list += person + "\n"
	}
	b := s.signedInAs(s.team(), "jonas.brandt")
	b.mustSay("Is the audience smaller than last time?")
	b.checkFrom("#records", "March.csv", list)
	b.mustSay("1 of 6 people may be written to")
	rows := ask[int](b, `document.querySelectorAll("#reasons + table tbody tr").length`)
	if rows != 3 {
		t.Errorf("got %d rows in the reasons table, want 3:\n%s", rows, b.text())
	}
	b.mustSay("Last opt-out or block")
	since := ask[string](b, `[...document.querySelectorAll("#reasons + table tbody tr")].map(row =>
		[...row.querySelectorAll(".since li")].map(month => month.innerText)).sort().join("|")`)
	if want := "|April 2026: 1|May 2026: 2,April 2026: 1,Date not known: 1"; since != want {
		t.Errorf("monthly counts in the reasons table = %q, want %q", since, want)
	}
	b.inspect("list-smaller")
	b.open(ask[string](b,
		`[...document.links].find(a => a.textContent === "left@example.org").pathname`))
	b.mustSay("2 April 2026")
}

// TestJobUndoImport has a marketing user import opt-outs from the wrong list, after a warning about
// who can undo an import. The officer then finds the import, previews the undo and runs it. The
// marketing user works by keyboard, and the officer has JavaScript disabled.
func TestJobUndoImport(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.record(anna, customer()...)
	console := s.team()
	b := s.signedInAs(console, "jonas.brandt")
	b.checkFiles("liste.csv",
		"E-Mail;Abgemeldet\n"+anna+";ja\nbert@example.org;ja\nkim@example.org;\n")
	b.mustSay("The check has recorded nothing")
	b.reach(`[href$="/refusals"]`)
	b.follow(chromedp.KeyEvent(kb.Enter))
	b.wait(`location.pathname.endsWith("/refusals") && document.readyState === "complete"`)
	b.mustSay("Record these 2 opt-outs?", "You can't undo an import yourself. Ask data protection")
	b.reach("main .first")
	b.follow(chromedp.KeyEvent(kb.Enter))
	b.outcome()
	b.mustSay("2 opt-outs are recorded")

	b = s.signedInAs(console, "mara.vogel")
	b.disableScripts()
	b.open("/lists")
	b.click(`[href="/lists/imports"]`)
	b.mustSay("liste.csv", "jonas.brandt")
	b.click("tbody a")
	b.mustSay("may be contacted again")
	b.mustHaveFacts("Recorded by", "jonas.brandt", "Addresses and numbers", "2",
		"by e-mail: become allowed", "1")
	if s.isAllowed(anna, "newsletter/email") {
		t.Error("isAllowed() before undoing the opt-out import = true, want false")
	}
	b.click("main .first")
	for ask[bool](b, `location.pathname.endsWith("/running")`) { // refresh manually
		b.click("main .button")
	}
	b.mustSay("The import is undone")
	b.mustHaveFacts("Addresses and numbers", "2")
	if !s.isAllowed(anna, "newsletter/email") {
		t.Error("isAllowed() after undoing the opt-out import = false, want true")
	}
}

// TestJobsOfPolicy has the officer preview a policy change, which the policy owner then applies.
// The console must show the change, its author and the number of affected people.
func TestJobsOfPolicy(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.record(anna, customer()...)
	s.record("bert@example.org", customer()[0])
	s.addCaller("lea.roth", "policy")
	testwait.For(t, "the replica to load the new caller", func() bool {
		return consentd(t, "policy", "show", "--addr", s.address, "--token-file",
			s.tokenFile("lea.roth")).Run() == nil
	})
	console := s.team()
	b := s.signedInAs(console, "mara.vogel")
	b.click(`nav [href="/policy"]`)
	b.click(`[href="/policy/try"]`)
	changed := strings.Replace(ask[string](b, `document.querySelector("#document").value`),
		"bases: [legitimate_interest]\n        assessment: LIA-2026-01, letters to customers\n"+
			"        notice_at_collection: true\n        relationships: [customer]", "bases: [consent]", 1)
	b.fill("#document", changed)
	b.click("main .first")
	says := []string{
		"Newsletter by post", "Legal basis: until now legitimate interest, now consent",
		"For whom: until now customers, now everybody",
	}
	b.mustSay(says...)
	b.mustHaveFacts("by post: no longer allowed", "2", "become allowed", "none")
	b.inspect("policy-try")
	if !s.isAllowed(anna, "newsletter/post") {
		t.Fatal("isAllowed(newsletter/post) after a policy preview = false, want true")
	}

	file := filepath.Join(s.dir, "changed.yaml")
	if err := os.WriteFile(file, []byte(changed), 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := consentd(t, "policy", "apply", file, "--addr", s.address, "--token-file",
		s.tokenFile("lea.roth"), "--reason", "The assessment ran out").CombinedOutput(); err != nil {
		t.Fatalf("policy apply failed: %v: %s", err, out)
	}
	s.record("kim@example.org", customer()...) // added after the policy change
	says = append(says, "by lea.roth", "Why: The assessment ran out")
	b.click(`nav [href="/policy"]`)
	b.mustSay(append(says, "ask whoever maintains the policy")...)
	b.inspect("policy-changed")
	b.click(`[href^="/policy/compare"]`)
	b.mustSay(append(says, "The numbers don't change later")...)
	b.mustHaveFacts("by post: no longer allowed", "2")
	b.inspect("policy-compare")
}

// TestImportOverridesOptOut previews a list with three consents dated July. One belongs to Anna,
// whose opt-out of May is recorded while the preview is open.
func TestImportOverridesOptOut(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	list := "Email;Subscribed at;Confirmed at;Method;Source;Proof;Notice version\n"
	for _, person := range []string{anna, "bert@example.org", "kim@example.org"} {
		list += person + ";2026-07-01T10:00:00Z;2026-07-01T10:05:00Z;web_form;shop;forms/july;3\n"
	}

	b := s.officer()
	b.checkFiles("July.csv", list)
	b.proceed(`[href$="/import"]`)
	b.mustHaveFacts("of them had opted out", "0")

	s.record(anna, &consentv1.Event{
		Kind:       consentv1.EventKind_EVENT_KIND_WITHDRAWN,
		Scope:      &consentv1.Scope{Permissions: []string{"newsletter/email"}},
		OccurredAt: timestamppb.New(time.Date(2026, time.May, 10, 9, 0, 0, 0, time.UTC)),
	})
	b.proceed("main .first")
	b.mustHaveFacts("by e-mail: become allowed", "3", "of them had opted out", "1")
	b.mustSay("Nothing was recorded", "The list overrides these opt-outs")
	b.inspect("list-overrides-opt-out")

	b.proceed("main .first")
	b.mustSay("The list is imported")
}
