package console

import (
	"bytes"
	"errors"
	"fmt"
	"mime/multipart"
	"net/http"
	"net/url"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/testwait"
	"github.com/consentd/consentd/lists"
)

// upload submits a list through the upload form and returns the response.
func (b *browser) upload(status int, name, list string, fields ...string) reply {
	b.t.Helper()
	var form bytes.Buffer
	parts := multipart.NewWriter(&form)
	for i := 0; i < len(fields); i += 2 {
		parts.WriteField(fields[i], fields[i+1])
	}
	if name != "" {
		file, _ := parts.CreateFormFile("file", name)
		file.Write([]byte(list))
	}
	parts.Close()
	r := b.form("/lists", "same-origin", nil)
	next, err := http.NewRequestWithContext(r.Context(), r.Method, r.URL.String(), &form)
	if err != nil {
		b.t.Fatal(err)
	}
	next.Header.Set("Content-Type", parts.FormDataContentType())
	next.Header.Set("Sec-Fetch-Site", "same-origin")
	return b.do(next, status)
}

// result waits until list processing has finished and returns the result page.
func (b *browser) result(running reply) (page reply) {
	b.t.Helper()
	testwait.For(b.t, "the result", func() bool {
		page = b.get(running.path, http.StatusOK)
		return !strings.HasSuffix(page.path, "/running")
	})
	return page
}

const twoStatuses = "Email,Name,Status,Confirmed\n" +
	"anna@example.com,=cmd(),subscribed,2024-05-25 10:11:12\n" +
	"berta@example.com,Berta,unsubscribed,2024-05-25 10:11:12\n"

var toNewsletter = []string{"permission", "newsletter/email", "format", "auto"}

// proven holds the form values that provide proof for a list's consents.
var proven = url.Values{
	"notice_version": {"3"}, "method": {"METHOD_WEB_FORM"}, "source": {"form"}, "proof": {"forms/1"},
}

func TestListAsksForProof(t *testing.T) {
	t.Parallel()
	b := open(t, newClient(t))
	page := b.result(b.upload(http.StatusOK, "list.csv", twoStatuses, toNewsletter...))
	page.mustHave(t, "Answer these questions first", `name="method"`, "Opted out")
	for _, id := range []string{"anna", "berta", "list.csv"} {
		if strings.Contains(page.path, id) {
			t.Errorf("result URL leaks %q: %s", id, page.path)
		}
	}
	b.get(page.path+"/none", http.StatusNotFound)

	page = b.result(b.post(page.path, http.StatusOK, proven))
	page.mustHave(t, "1 of 2 people may be written to", `value="forms/1"`)
	allowed := b.get(page.path+"/allowed", http.StatusOK)
	if want := "Email,Name,Status,Confirmed\nanna@example.com,'=cmd(),subscribed,2024-05-25 10:11:12\n"; allowed.text != want {
		t.Errorf("download of allowed rows = %q, want %q", allowed.text, want)
	}
	all := b.get(page.path+"/all", http.StatusOK)
	all.mustHave(t, "anna@example.com,'=cmd(),subscribed,2024-05-25 10:11:12,yes,",
		"berta@example.com,Berta,unsubscribed,2024-05-25 10:11:12,no,Opted out.,",
		",WITHDRAWN\n")

	link, _ := url.Parse(b.console.Link()) // opens another session
	b.get(link.RequestURI(), http.StatusOK)
	b.get(page.path, http.StatusNotFound)
}

// The lists of an ended session are removed asynchronously. A request that arrives first must not
// keep them in memory.
func TestNewSessionAdoptsNoUnimportedList(t *testing.T) {
	t.Parallel()
	b := open(t, newClient(t))
	page := b.result(b.upload(http.StatusOK, "list.csv", twoStatuses, toNewsletter...))

	checks := &b.console.checks
	checks.update(func() { checks.all[0].unwatch() }) // delays the removal indefinitely
	b.openLink()
	b.get(page.path, http.StatusNotFound)
}

func TestListQuestions(t *testing.T) {
	t.Parallel()
	b := open(t, newClient(t))
	page := b.result(b.upload(http.StatusOK, "list.csv",
		"Private,Office,Subscribed at,Remark\n"+
			"anna@example.com,anna@office.example,2024-05-25,fed up\n"+
			"berta@example.com,berta@office.example,2024-05-25,\n", toNewsletter...))
	page.mustHave(t, "A question about this list", "<option>Private</option>")
	page = b.result(b.post(page.path, http.StatusOK, url.Values{"column": {"Private"}}))
	page.mustHave(t, "Remark: “fed up” (1)", "anna@example.com")
	b.get(page.path+"/all", http.StatusOK).mustHave(t,
		"fed up,no,Something in the row may be an answer about contact.,See the questions on")
	_, field, _ := strings.Cut(page.text, "Remark: “fed up”")
	_, field, _ = strings.Cut(field, `name="answer-`)
	field, _, _ = strings.Cut(field, `"`)
	page = b.result(b.post(page.path, http.StatusOK, url.Values{"answer-" + field: {"no"}}))
	page.mustHave(t, "Opted out", `value="no" selected`)
	page = b.result(b.post(page.path, http.StatusOK, url.Values{"answer-" + field: {"nothing"}}))
	page.mustHave(t, `value="nothing" selected`)
	if strings.Contains(page.text, "Opted out") {
		t.Error("page still contains \"Opted out\" after the answer was changed to \"nothing\"")
	}
}

// TestListsOfTabs checks that each upload has its own result page, and that a session processes one
// list at a time.
func TestListsOfTabs(t *testing.T) {
	t.Parallel()
	b := open(t, newClient(t))
	first := b.result(b.upload(http.StatusOK, "first.csv", twoStatuses, toNewsletter...))
	second := b.result(b.upload(http.StatusOK, "second.csv", twoStatuses, toNewsletter...))
	b.get(first.path, http.StatusOK).mustHave(t, "first.csv")
	b.get(second.path, http.StatusOK).mustHave(t, "second.csv")
	b.get("/lists", http.StatusOK).mustHave(t, first.path, second.path)

	c := &listCheck{owner: b.console.checks.all[0].owner}
	if _, err := b.console.checks.reserve(t.Context(), c); err != nil {
		t.Fatal(err)
	}
	b.upload(http.StatusBadRequest, "third.csv", twoStatuses, toNewsletter...).mustHave(t, "wait for it")
	b.console.checks.release(c, nil, nil)
	b.post("/sign-out", http.StatusOK, nil)
	testwait.For(t, "the results to be discarded", func() bool {
		b.console.checks.mutex.Lock()
		defer b.console.checks.mutex.Unlock()
		return len(b.console.checks.all) == 0
	})
}

// TestListEviction checks that an upload beyond maxUploads evicts the oldest idle list from memory.
func TestListEviction(t *testing.T) {
	t.Parallel()
	c := newConsole(t, Options{Client: unreachable(t)}).console
	var checks []*listCheck
	for range maxUploads + 1 {
		id := c.sessions.begin(nil, false, nil)
		checks = append(checks, &listCheck{owner: c.sessions.find(id, true)})
	}
	last := checks[maxUploads]
	for _, one := range checks[:maxUploads] {
		if _, err := c.checks.reserve(t.Context(), one); err != nil {
			t.Fatal(err)
		}
		one.files = []lists.MemoryFile{{}}
	}
	if _, err := c.checks.reserve(t.Context(), last); !errors.Is(err, errListsRun) {
		t.Fatalf("reserve() with all slots busy = %v, want %v", err, errListsRun)
	}
	c.checks.release(checks[1], &listResult{}, nil)
	if _, err := c.checks.reserve(t.Context(), last); err != nil {
		t.Fatal(err)
	}
	if checks[1].files != nil || checks[0].files == nil {
		t.Error("wrong eviction in reserve(): want the idle list evicted and the running list kept")
	}
}

// TestFailedListHasNoDownload checks that a failed list check offers no download, because partial
// results could miss an opt-out.
func TestFailedListHasNoDownload(t *testing.T) {
	t.Parallel()
	b := newConsole(t, Options{Client: unreachable(t), AnswerTimeout: 50 * time.Millisecond})
	b.openLink()
	page := b.result(b.upload(http.StatusOK, "a.csv", twoStatuses, toNewsletter...))
	page.mustHave(t, "nobody is allowed")
	b.get(page.path+"/allowed", http.StatusNotFound)
	b.get(page.path+"/all", http.StatusNotFound)
}

func TestListsWithoutFile(t *testing.T) {
	t.Parallel()
	b := open(t, newClient(t))
	b.upload(http.StatusBadRequest, "", "", toNewsletter...).mustHave(t, "Choose the file")
	b.post("/lists", http.StatusBadRequest, url.Values{"permission": {"x"}}).mustHave(t, "Choose the file")
	b.result(b.upload(http.StatusOK, "a.csv", "", toNewsletter...)).mustHave(t, "the file is empty")
	b.get("/lists/guess", http.StatusNotFound)
}

// speakGerman switches the console's language to German.
func (b *browser) speakGerman() {
	b.t.Helper()
	b.post("/settings", http.StatusOK, url.Values{"language": {"de"}, "to": {"/"}})
}

// TestUnreadableListsInGerman checks that errors for unreadable lists are translated into German.
func TestUnreadableListsInGerman(t *testing.T) {
	t.Parallel()
	b := open(t, newClient(t))
	b.speakGerman()
	for name, text := range map[string]string{
		"alte Excel-Datei":       "\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1",
		"Das ist ein PDF":        "%PDF-1.4",
		"Das ist ein Adressbuch": "BEGIN:VCARD\nEND:VCARD\n",
		"Die Datei ist leer":     "",
		"Das ist ein Bild":       "\x89PNG\r\n\x1a\n0000",
		"gepackt":                "\x1f\x8b\x08",
		"In diesem ZIP ist":      pack(t, [2]string{"a.jpg", "x"}),
	} {
		page := b.result(b.upload(http.StatusOK, "Liste.csv", text, toNewsletter...))
		page.mustHave(t, "Diese Liste ist nicht lesbar", name)
		if strings.Contains(page.text, "the file") || strings.Contains(page.text, "this is") {
			t.Errorf("%s: German page contains an untranslated error:\n%s", name, page.text)
		}
	}
}

func TestFileNameDoesNotSelectTheMessage(t *testing.T) {
	t.Parallel()
	b := open(t, newClient(t))
	archive := pack(t, [2]string{"a.jpg", "x"})
	page := b.result(b.upload(http.StatusOK, "password-reset.zip", archive, toNewsletter...))
	page.mustHave(t, "There is no list in this ZIP")
}

// TestDownloadInGerman checks that a download keeps the semicolon delimiter and starts with a BOM,
// so that spreadsheets decode umlauts correctly.
func TestDownloadInGerman(t *testing.T) {
	t.Parallel()
	b := open(t, newClient(t))
	b.speakGerman()
	page := b.result(b.upload(http.StatusOK, "Kunden.csv",
		"E-Mail;Name;nicht anschreiben\r\nanna@example.com;Änne;x\r\n", toNewsletter...))
	all := b.get(page.path+"/all", http.StatusOK)
	const want = "\ufeffE-Mail;Name;nicht anschreiben;consentd: erlaubt;consentd: warum;" +
		"consentd: was möglich ist;consentd: reason\r\nanna@example.com;Änne;x;nein;" +
		"Hat der Werbung widersprochen.;Nichts. Dafür nicht kontaktieren.;OBJECTED_MARKETING\r\n"
	if all.text != want {
		t.Errorf("download of all rows = %q, want %q", all.text, want)
	}
	if name := all.header.Get("Content-Disposition"); !strings.Contains(name, "Kunden-alle.csv") {
		t.Errorf("Content-Disposition = %q, want file name Kunden-alle.csv", name)
	}
	again := b.result(b.upload(http.StatusOK, "Kunden.csv", all.text, toNewsletter...))
	if got := b.get(again.path+"/all", http.StatusOK).text; got != want {
		t.Errorf("download after re-uploading the result = %q, want %q", got, want)
	}
}

// TestExpiredListURL checks that the 404 page for an expired list URL refers to a list result,
// not to a person.
func TestExpiredListURL(t *testing.T) {
	t.Parallel()
	b := open(t, newClient(t))
	page := b.get("/lists/guess", http.StatusNotFound)
	page.mustHave(t, "This result isn&#39;t there any more")
	if strings.Contains(page.text, "person") {
		t.Errorf("404 page for a list unexpectedly contains \"person\":\n%s", page.text)
	}
}

// TestWaitingRows checks that rows awaiting user input aren't reported as unreadable.
func TestWaitingRows(t *testing.T) {
	t.Parallel()
	const list = "E-Mail;Newsletter;Bemerkung\nanna@example.org;ja;\nberta@example.org;ja;\n" +
		"carla@example.org;ja;DSGVO gelöscht\n"
	for language, texts := range map[string][]string{
		"en": {"questions first</h1>", "3 rows wait for an answer.", "3 wait for an answer"},
		"de": {"Fragen beantworten</h1>", "3 Zeilen warten auf eine Antwort.",
			"3 warten auf eine Antwort"},
	} {
		b := open(t, newClient(t))
		if language == "de" {
			b.speakGerman()
		}
		page := b.uploadAll([2]string{"list.csv", list})
		page.mustHave(t, texts...)
		for _, wrong := range []string{"unreadable", "unlesbar", "be read", "lesbar waren"} {
			if strings.Contains(page.text, wrong) {
				t.Errorf("page with pending rows unexpectedly contains %q", wrong)
			}
		}
		page = b.uploadAll([2]string{"list.csv", list + "nobody;ja;\n"})
		page.mustHave(t, texts...)
	}
}

// TestOtherTextsAtOnce checks that one answer classifies all values in a column, except for
// possible opt-outs.
func TestOtherTextsAtOnce(t *testing.T) {
	t.Parallel()
	b := open(t, newClient(t))
	list := "E-Mail;Newsletter;Anmeldung am;Bemerkung\n" +
		"no@example.org;ja;14.03.2024;DSGVO gelöscht\n"
	for i, remark := range []string{"Barzahler", "Messe 2019", "Schwester von Kim", "Leiter Einkauf"} {
		list += fmt.Sprintf("a%d@example.org;ja;14.03.2024;%s\n", i, remark)
	}
	page := b.uploadAll([2]string{"list.csv", list})
	page.mustHave(t, "Bemerkung: all 4 other texts", "5 wait for an answer")
	before, _, _ := strings.Cut(page.text, "Bemerkung: all 4 other texts")
	if !strings.Contains(before, "“DSGVO gelöscht” (1)") {
		t.Error("possible opt-out is not listed before the other remarks")
	}
	field := regexp.MustCompile(`for="(answer-[0-9a-f]+)">Bemerkung: all`).
		FindStringSubmatch(page.text)
	if field == nil {
		t.Fatal("page has no form field for \"all 4 other texts\"")
	}
	page = b.result(b.post(page.path, http.StatusOK, url.Values{field[1]: {"nothing"}}))
	page.mustHave(t, "1 waits for an answer", `value="nothing" selected`, "Bemerkung: all 4 other texts")
	one := regexp.MustCompile(`for="(answer-[0-9a-f]+)">Bemerkung: “Barzahler”`).FindStringSubmatch(page.text)
	if one == nil {
		t.Fatal("page has no form field for the remark \"Barzahler\"")
	}
	page = b.result(b.post(page.path, http.StatusOK,
		url.Values{field[1]: {"nothing"}, one[1]: {"no"}}))
	page.mustHave(t, "1 waits for an answer", "Record this opt-out")
	page = b.result(b.post(page.path, http.StatusOK, url.Values{}))
	page.mustHave(t, "5 wait for an answer")
}

// TestQuestionAboutEmptyCells checks that the page asks about empty cells in a column that other
// rows have marked with an "x".
func TestQuestionAboutEmptyCells(t *testing.T) {
	t.Parallel()
	b := open(t, newClient(t))
	page := b.uploadAll([2]string{"list.csv", "E-Mail;Anmeldung am;Karte;Bemerkung\n" +
		"anna@example.org;14.03.2024;;\nberta@example.org;14.03.2024;x;abgemeldet\n"})
	page.mustHave(t, "Karte: “x”</label>", "The column is empty for people such as anna@example.org")
}

// TestDownloadOfSeveralLists checks that each downloaded row includes the name of its source list.
func TestDownloadOfSeveralLists(t *testing.T) {
	t.Parallel()
	b := open(t, newClient(t))
	page := b.uploadAll([2]string{"2023.csv", "E-Mail,Opt-out\nanna@example.org,yes\n"},
		[2]string{"2024.csv", "E-Mail,Opt-out\nberta@example.org,yes\n"})
	b.get(page.path+"/all", http.StatusOK).mustHave(t, ",consentd: list\n",
		"anna@example.org,yes,no,", ",2023.csv\n", "berta@example.org,yes,no,", ",2024.csv\n")
}

// TestSentenceInPlainList checks that a line of free text between rows still needs an answer after
// the user declares all rows to be consents.
func TestSentenceInPlainList(t *testing.T) {
	t.Parallel()
	b := open(t, newClient(t))
	page := b.uploadAll([2]string{"list.csv",
		"E-Mail,Name\nanna@example.org,Anna\nFed up with us:,\nberta@example.org,Berta\n"})
	page = b.result(b.post(page.path, http.StatusOK,
		url.Values{"all_rows": {"EVENT_KIND_GRANTED"}, "at": {"2026-06-01"}}))
	page.mustHave(t, "the people below it? “Fed up with us:”", "for an answer")
}
