package console

import (
	"archive/zip"
	"bytes"
	"context"
	"fmt"
	"maps"
	"mime/multipart"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/callers"
	"google.golang.org/grpc"
)

// uploadAll uploads several files in one form and returns the result page.
func (b *browser) uploadAll(files ...[2]string) reply {
	b.t.Helper()
	var form bytes.Buffer
	parts := multipart.NewWriter(&form)
	for i := 0; i < len(toNewsletter); i += 2 {
		parts.WriteField(toNewsletter[i], toNewsletter[i+1])
	}
	for _, f := range files {
		file, _ := parts.CreateFormFile("file", f[0])
		file.Write([]byte(f[1]))
	}
	parts.Close()
	r, err := http.NewRequestWithContext(b.t.Context(), http.MethodPost, b.address+"/lists", &form)
	if err != nil {
		b.t.Fatal(err)
	}
	r.Header.Set("Content-Type", parts.FormDataContentType())
	r.Header.Set("Sec-Fetch-Site", "same-origin")
	return b.result(b.do(r, http.StatusOK))
}

// pack returns a ZIP archive of the given files.
func pack(t *testing.T, files ...[2]string) string {
	t.Helper()
	var text bytes.Buffer
	archive := zip.NewWriter(&text)
	for _, f := range files {
		entry, err := archive.Create(f[0])
		if err != nil {
			t.Fatal(err)
		}
		entry.Write([]byte(f[1]))
	}
	if err := archive.Close(); err != nil {
		t.Fatal(err)
	}
	return text.String()
}

// granted returns form values that declare every row of a list to be a consent. The suffix end is
// appended to each field name.
func granted(end string) url.Values {
	return url.Values{
		"all_rows" + end: {"EVENT_KIND_GRANTED"}, "at" + end: {"2026-06-01"},
		"method" + end: {"METHOD_PAPER"}, "source" + end: {"fair"}, "proof" + end: {"o/1"},
		"notice_version" + end: {"3"}, "confirmed" + end: {"yes"},
	}
}

// TestAnswersCountForOneList uploads two lists and checks that form answers for one list don't
// apply to the other.
func TestAnswersCountForOneList(t *testing.T) {
	t.Parallel()
	fair := [2]string{"fair.csv", "E-Mail\nfair@example.org\n"}
	bought := [2]string{"bought.csv", "E-Mail\nstranger@example.org\n"}
	b := open(t, newClient(t))
	for name, files := range map[string][][2]string{
		"files": {fair, bought}, "ZIP": {{"all.zip", pack(t, fair, bought)}},
		"files of one name": {fair, {fair[0], bought[1]}},
	} {
		t.Run(name, func(t *testing.T) {
			page := b.uploadAll(files...)
			page.mustHave(t, "nobody on this list", `<legend class="name">fair.csv</legend>`,
				`name="all_rows"`, `name="all_rows-2"`)
			page = b.result(b.post(page.path, http.StatusOK, granted("")))
			page.mustHave(t, "1 of 2 people may be written to")
			if got := b.get(page.path+"/allowed", http.StatusOK).text; got != fair[1] {
				t.Errorf("download of allowed rows = %q, want %q", got, fair[1])
			}
			page = b.result(b.post(page.path, http.StatusOK, granted("-2")))
			page.mustHave(t, "2 of 2 people may be written to")
		})
	}
}

// TestSameAnswersForAll checks that the "same" option applies the first list's answers to lists
// with the same columns, except for cell values that the first list doesn't contain.
func TestSameAnswersForAll(t *testing.T) {
	t.Parallel()
	b := open(t, newClient(t))
	const header = "E-Mail;Newsletter;Bemerkung\n"
	page := b.uploadAll([2]string{"2024.csv", header + "a@example.org;ja;Barzahler\n"},
		[2]string{"2025.csv", header + "b@example.org;ja;Barzahler\nc@example.org;ja;hat genug\n"},
		[2]string{"other.csv", "E-Mail;Newsletter\nd@example.org;ja\n"})
	answers := granted("")
	answers.Del("all_rows")
	answers.Set("same", "yes")
	answers.Set(regexp.MustCompile(`for="(answer-\w+)">Bemerkung`).FindStringSubmatch(page.text)[1],
		"nothing")
	page = b.result(b.post(page.path, http.StatusOK, answers))
	allowed := b.get(page.path+"/allowed", http.StatusOK).text
	if got := regexp.MustCompile(`\w@`).FindAllString(allowed, -1); fmt.Sprint(got) != "[a@ b@]" {
		t.Errorf("allowed addresses = %v, want [a@ b@]", got)
	}
}

// TestBoughtListAllowsNobody checks that a purchased list never grants consent, regardless of later
// form answers. The same applies if the list's origin is unspecified.
func TestBoughtListAllowsNobody(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	consentTo(t, c, "ilse@example.org")
	b := open(t, c)
	const list = "E-Mail\nilse@example.org\nstranger@example.org\n"
	for _, origin := range []string{"bought", "", "auto"} {
		page := b.result(b.upload(http.StatusOK, "list.csv", list, "permission", "newsletter/email",
			"format", origin))
		answers := granted("")
		if origin == "auto" {
			answers.Set("method", "METHOD_BOUGHT_LIST")
		}
		page = b.result(b.post(page.path, http.StatusOK, answers))
		page.mustHave(t, "1 of 2 people may be written to", "allows nobody")
		if strings.Contains(page.text, "Import this list") {
			t.Errorf("result page for origin %q offers \"Import this list\", want no import option",
				origin)
		}
	}
}

// TestOptOutsOfBoughtList checks that opt-outs in a purchased list are recorded only after a
// confirmation page that lists the affected people.
func TestOptOutsOfBoughtList(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	const ilse, joerg = "ilse@example.org", "joerg@example.org"
	consentTo(t, c, ilse)
	consentTo(t, c, joerg)
	b := open(t, c)
	page := b.result(b.upload(http.StatusOK, "list.csv", "E-Mail;Einwilligung;Abgemeldet\n"+
		ilse+";ja;\n"+joerg+";nein;\nstranger@example.org;ja;ja\n",
		"permission", "newsletter/email", "format", "bought"))
	page.mustHave(t, "2 of 3 people may be written to", "Rows with an opt-out or a bounce: 2.")
	question := b.result(b.get(page.path+"/refusals", http.StatusOK))
	question.mustHave(t, "<li>"+joerg+"</li>")
	if strings.Contains(question.text, ilse) || strings.Contains(question.text, "stranger@") {
		t.Errorf("confirmation page lists unaffected people:\n%s", question.text)
	}
	b.record(question).mustHave(t, "2 opt-outs are recorded")
	b.result(b.upload(http.StatusOK, "own.csv", "E-Mail\n"+ilse+"\n"+joerg+"\n",
		"permission", "newsletter/email", "format", "records")).mustHave(t, "1 of 2 people may be")
}

func TestSecondUndatedOptOutIsReported(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	b := open(t, c)
	recordOptOuts := func() reply {
		page := b.uploadAll([2]string{"list.csv", "email,status\nilse@example.org,unsubscribed\n"})
		return b.record(b.result(b.get(page.path+"/refusals", http.StatusOK)))
	}

	const warning = "or are still allowed: 1"
	if page := recordOptOuts(); strings.Contains(page.text, "Repeated opt-outs") {
		t.Errorf("first import shows a warning, want none:\n%s", page.text)
	}
	consentTo(t, c, "ilse@example.org")
	recordOptOuts().mustHave(t, warning, "The first is in line 2")
}

// TestRetractedOptOutOfListIsReported records a list again after a retraction, and follows the
// advice.
func TestRetractedOptOutOfListIsReported(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	b := open(t, c)
	recordOptOuts := func() reply {
		list := "email,unsubscribed_at\n" + anna + ",2026-01-10\n"
		page := b.uploadAll([2]string{"list.csv", list})
		return b.record(b.result(b.get(page.path+"/refusals", http.StatusOK)))
	}
	recordOptOuts()
	retractAll(t, c, anna)

	recordOptOuts().mustHave(t, "marked as wrong: 1", "<li><bdi>"+anna, "record it on their page")

	b.say(anna, "withdraw", url.Values{"scope": {"newsletter/email"}})
	if page := recordOptOuts(); strings.Contains(page.text, "marked as wrong") {
		t.Errorf("import after the advice shows a warning, want none:\n%s", page.text)
	}
}

func TestIgnoredResubscriberOfListIsReported(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	b := open(t, c)
	record := func(cells string) reply {
		list := "email,consent_date,unsubscribed_at,method,source,proof,notice_version\n" +
			anna + "," + cells + ",web_form,shop,signup,3\n"
		return b.record(b.preview(b.uploadAll([2]string{"list.csv", list}), recordAll))
	}
	const warning = "Some consents have no effect"

	record("2026-01-10,").mustNotSay(t, warning)
	record("2026-03-10,2026-02-10").mustHave(t, warning, "<li><bdi>"+anna)
}

// TestWhomBoughtListBlocks checks that the confirmation page lists the ID that a purchased list
// blocks, but not IDs blocked by the shop's own list in the same upload.
func TestWhomBoughtListBlocks(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	consentTo(t, c, "own@example.org", "second@example.org")
	b := open(t, c)
	page := b.uploadAll([2]string{"own.csv", "E-Mail;Newsletter\nown@example.org;nein\n"},
		[2]string{"agency.csv", "E-Mail;E-Mail 2;Newsletter\nown@example.org;;ja\n" +
			"first@example.org;second@example.org;nein\n"})
	page = b.result(b.post(page.path, http.StatusOK, url.Values{"column": {"E-Mail"}}))
	page = b.result(b.post(page.path, http.StatusOK, url.Values{ // targets the first list in the form
		"column": {"E-Mail"}, "method": {"METHOD_BOUGHT_LIST"},
	}))
	b.result(b.get(page.path+"/refusals", http.StatusOK)).
		mustHave(t, `<ul class="name"><li>second@example.org</li></ul>`)
}

// TestOlderImports checks that the list of imports is paginated.
func TestOlderImports(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	for range 21 {
		_, err := consentv1.NewRecordServiceClient(c.Conn()).BeginImport(t.Context(),
			&consentv1.BeginImportRequest{})
		if err != nil {
			t.Fatal(err)
		}
	}
	b := open(t, c)
	first := b.get("/lists/imports", http.StatusOK).text
	older := regexp.MustCompile(`\?page=[^"]+`).FindString(first)
	second := b.get("/lists/imports"+older, http.StatusOK).text
	n, m := strings.Count(first, "?number="), strings.Count(second, "?number=")
	if n != 20 || m != 1 {
		t.Errorf("got %d imports on page 1 and %d on page 2, want 20 and 1", n, m)
	}
}

// TestConfirmationCountsForOneList checks that the consent proof entered for one list isn't applied
// to another list in the same upload.
func TestConfirmationCountsForOneList(t *testing.T) {
	t.Parallel()
	b := open(t, newClient(t))
	const list = "Email,Subscribed at\n%s@example.org,2024-05-25\n"
	page := b.uploadAll([2]string{"tool.csv", fmt.Sprintf(list, "anna")},
		[2]string{"hand.csv", fmt.Sprintf(list, "berta")})
	page = b.result(b.post(page.path, http.StatusOK, proven))
	page.mustHave(t, "1 of 2 people may be written to")
	b.get(page.path+"/allowed", http.StatusOK).mustHave(t, "anna@example.org")
}

func mayMail(t *testing.T, c *client.Client, person string) bool {
	t.Helper()
	answer, err := c.Check(t.Context(), client.Question{
		Subject: person, Permission: "newsletter/email",
	})
	if err != nil {
		t.Fatal(err)
	}
	return answer.Allowed
}

func consentTo(t *testing.T, c *client.Client, people ...string) {
	t.Helper()
	for _, person := range people {
		write(t, c, &consentv1.Event{
			Subject: person, Kind: consentv1.EventKind_EVENT_KIND_GRANTED,
			Scope: &consentv1.Scope{Permissions: []string{"newsletter/email"}},
			Evidence: &consentv1.Evidence{
				Method: consentv1.Method_METHOD_WEB_FORM, Source: "shop", Reference: "f/1",
				NoticeVersion: 3,
			},
		})
	}
}

// record confirms an import preview and returns the result page.
func (b *browser) record(preview reply) reply {
	b.t.Helper()
	return b.result(b.post(preview.path, http.StatusOK, preview.fields()))
}

var undoLink = regexp.MustCompile(`href="(/lists/undo\?number=[0-9]+)"`)

// askToUndo follows the first "undo import" link on a page.
func (b *browser) askToUndo(page reply) reply {
	b.t.Helper()
	link := undoLink.FindStringSubmatch(page.text)
	if link == nil {
		b.t.Fatalf("page has no undo link:\n%s", page.text)
	}
	return b.get(link[1], http.StatusOK)
}

// TestRefusalsAreRecorded has a marketing user import a list's opt-outs, and a data protection
// officer undo the import.
func TestRefusalsAreRecorded(t *testing.T) {
	t.Parallel()
	text := "callers:\n"
	for name, roles := range map[string]string{
		"officer": "check, record, read, erase", "marketing": "check, refuse, read",
		"reader": "check, read",
	} {
		text += "  " + name + ": {roles: [" + roles + "], token_sha256: " +
			callers.HashToken(name) + "}\n"
	}
	list, err := callers.Parse([]byte(text), time.Now())
	if err != nil {
		t.Fatal(err)
	}
	address := newServer(t, callers.Fixed(list))
	signIn := func(name string) *browser {
		b := newConsole(t, Options{
			SignIn: func(_ context.Context, token string) (*client.Client, error) {
				return dial(t, address, client.WithToken(token)), nil
			},
		})
		b.post("/sign-in", http.StatusOK, url.Values{"token": {name}})
		return b
	}
	c := dial(t, address, client.WithToken("officer"))
	consentTo(t, c, "anna@example.org", "berta@example.org", "carla@example.org")
	said := [2]string{"said.csv", "E-Mail;nicht anschreiben\nanna@example.org;x\n" +
		"berta@example.org;x\ncarla@example.org;\n"}

	if page := signIn("reader").uploadAll(said); strings.Contains(page.text, page.path+"/refusals") {
		t.Error("result page for a read-only user links to /refusals, want no link")
	}
	marketing := signIn("marketing")
	page := marketing.uploadAll(said)
	page.mustHave(t, "Record these 2 opt-outs", "opt-out that isn&#39;t recorded is forgotten")
	marketing.get(page.path+"/import", http.StatusForbidden)
	preview := marketing.preview(page, recordOptOuts)
	preview.mustHave(t, "Record these 2 opt-outs?", "<dd>2</dd>", "can&#39;t undo an import yourself")
	if !mayMail(t, c, "anna@example.org") {
		t.Fatal("mayMail(anna) after previewing the opt-outs = false, want true")
	}
	recorded := marketing.record(preview)
	recorded.mustHave(t, "2 opt-outs are recorded", "can&#39;t undo an import yourself")
	for person, want := range map[string]bool{"anna": false, "berta": false, "carla": true} {
		if got := mayMail(t, c, person+"@example.org"); got != want {
			t.Errorf("mayMail(%s) = %t, want %t", person, got, want)
		}
	}
	again := marketing.record(preview) // simulate a double click or the Back button
	if again.path != recorded.path {
		t.Errorf("resubmitted form redirected to %s, want %s", again.path, recorded.path)
	}
	marketing.get(page.path, http.StatusOK).mustHave(t, "2 opt-outs are recorded")
	marketing.post("/lists/undo", http.StatusForbidden, url.Values{"number": {"1"}})
	if undoLink.MatchString(marketing.get("/lists/imports", http.StatusOK).text) {
		t.Error("imports page for a marketing user has an undo link, want none")
	}

	jar, _ := cookiejar.New(nil)
	session := &http.Client{Jar: jar, Transport: marketing.Transport}
	officer := &browser{session, t, marketing.console, marketing.address}
	officer.post("/sign-in", http.StatusOK, url.Values{"token": {"officer"}})
	write(t, c, &consentv1.Event{ // newer than the import
		Subject: "berta@example.org", Kind: consentv1.EventKind_EVENT_KIND_WITHDRAWN,
		Scope: &consentv1.Scope{Permissions: []string{"newsletter/post"}},
	})
	question := officer.askToUndo(officer.get("/lists/imports", http.StatusOK))
	const ids = "<dt>Addresses and numbers</dt><dd>2</dd>"
	question.mustHave(t, "said.csv", "<bdi>marketing</bdi>", ids,
		"Newsletter by e-mail: become allowed</dt><dd>2<", "may be contacted again")
	if mayMail(t, c, "anna@example.org") {
		t.Fatal("mayMail(anna) before confirming the undo = true, want false")
	}
	officer.record(question).mustHave(t, "The import is undone", ids, "<bdi>berta@example.org</bdi>")
	officer.record(question).mustHave(t, ids) // simulate a double click
	if !mayMail(t, c, "anna@example.org") {
		t.Error("mayMail(anna) after undoing the import = false, want true")
	}
	for _, number := range []string{"x", "1700000000000"} {
		officer.get("/lists/undo?number="+number, http.StatusOK).mustHave(t, "Undone on")
	}
}

// TestListIsImported checks that an import matches its preview, and then undoes the import.
func TestListIsImported(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	consentTo(t, c, "berta@example.com")
	b := open(t, c)
	page := b.uploadAll([2]string{"list.csv", twoStatuses})
	page = b.result(b.post(page.path, http.StatusOK, proven))
	preview := b.preview(page, recordAll)
	preview.mustHave(t, "Import this list?", "e-mail: become allowed</dt><dd>1</dd>",
		"e-mail: no longer allowed</dt><dd>1</dd>", "<dt>Status</dt><dd>status</dd>")
	recorded := b.record(preview)
	recorded.mustHave(t, "The list is imported", "opted out</dt><dd>1</dd>")
	b.get(recorded.path, http.StatusOK).mustHave(t, "The list is imported")
	if !mayMail(t, c, "anna@example.com") || mayMail(t, c, "berta@example.com") {
		t.Error("wrong decisions after the import, want anna allowed and berta denied")
	}
	undone := b.record(b.askToUndo(recorded))
	undone.mustHave(t, "The import is undone")
	if mayMail(t, c, "anna@example.com") || !mayMail(t, c, "berta@example.com") {
		t.Error("wrong decisions after undoing the import, want anna denied and berta allowed")
	}
	b.get(page.path, http.StatusOK).mustHave(t, "The import is undone", "Import this list")
}

// TestListIsntImportedTwice checks that a session runs only one list operation at a time.
func TestListIsntImportedTwice(t *testing.T) {
	t.Parallel()
	b := open(t, newClient(t))
	page := b.uploadAll([2]string{"list.csv", twoStatuses})
	preview := b.preview(page, recordOptOuts)
	c := b.console.checks.all[0]
	if _, err := b.console.checks.reserve(t.Context(), c); err != nil {
		t.Fatal(err)
	}
	running := b.post(preview.path, http.StatusOK, preview.fields())
	if running.path != page.path+"/running" {
		t.Errorf("POST during another operation redirected to %s, want %s/running",
			running.path, page.path)
	}
	b.console.checks.release(c, nil, nil)
	b.console.checks.update(func() { c.files = nil }) // simulate eviction
	b.get(preview.path, http.StatusOK).mustHave(t, "Choose the file again")
	b.post(preview.path, http.StatusBadRequest, preview.fields()).mustHave(t, "choose the file again")
	testwait.For(t, "the list check to finish", func() bool {
		return !b.console.checks.isRunning(c)
	})
}

// TestPreviewHasAllChanges checks that the preview isn't limited to the list's own permission. The
// list has postal opt-outs and a row with several IDs.
func TestPreviewHasAllChanges(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	consentTo(t, c, "anna@example.org", "berta@example.org", "other@example.org")
	for _, person := range []string{"anna@example.org", "berta@example.org"} {
		write(t, c, &consentv1.Event{
			Subject: person, Kind: consentv1.EventKind_EVENT_KIND_GRANTED,
			Scope: &consentv1.Scope{Permissions: []string{"newsletter/post"}},
			Evidence: &consentv1.Evidence{
				Method: consentv1.Method_METHOD_PAPER, Source: "shop", Reference: "l/1", NoticeVersion: 3,
			},
		})
	}
	b := open(t, c)
	page := b.uploadAll([2]string{"list.csv", "E-Mail;Zweite E-Mail;Abgemeldet;Bemerkung\n" +
		"anna@example.org;;;Keine Post\nberta@example.org;other@example.org;ja;\n" +
		"anna@example.org;;;keine Briefpost\n"})
	page = b.result(b.post(page.path, http.StatusOK, url.Values{"column": {"E-Mail"}}))
	page.mustHave(t, "Record these 2 opt-outs")
	preview := b.result(b.get(page.path+"/refusals", http.StatusOK))
	preview.mustHave(t, "e-mail: no longer allowed</dt><dd>1</dd>",
		"Newsletter by post: no longer allowed</dt><dd>1</dd>", "Opt-outs of contact by post: 1.")
	b.record(preview).mustHave(t, "2 opt-outs are recorded")
	if mayMail(t, c, "other@example.org") || !mayMail(t, c, "anna@example.org") {
		t.Error("wrong decisions after the import, want other@example.org denied and anna allowed")
	}
}

// TestPreviewHasCustomers checks that the preview counts an existing customer who has no consent
// but would stop receiving emails about similar goods.
func TestPreviewHasCustomers(t *testing.T) {
	t.Parallel()
	c := newClient(t)
	putPolicy(t, c, strings.Replace(testPolicy, "email: {}",
		"email: {bases: [consent, existing_customer]}", 1))
	write(t, c, &consentv1.Event{
		Subject: "anna@example.org", Kind: consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET,
		Attributes: &consentv1.Attributes{
			Relationship: consentv1.Relationship_RELATIONSHIP_CUSTOMER, AddressFromSale: new(true),
			OptOutNoticeGiven: new(true),
		},
	})
	b := open(t, c)
	page := b.uploadAll([2]string{"list.csv", "E-Mail;Abgemeldet\nanna@example.org;ja\n"})
	b.result(b.get(page.path+"/refusals", http.StatusOK)).
		mustHave(t, "e-mail: no longer allowed</dt><dd>1</dd>")
}

// TestImportOutlivesItsSession checks that a running import completes after its session expires,
// and that the user sees the result after signing in again.
func TestImportOutlivesItsSession(t *testing.T) {
	t.Parallel()
	known, err := callers.Parse([]byte("callers:\n  officer: {roles: [check, record, read], "+
		"token_sha256: "+callers.HashToken("officer")+"}\n"), time.Now())
	if err != nil {
		t.Fatal(err)
	}
	address := newServer(t, callers.Fixed(known))
	began, goOn := make(chan struct{}), make(chan struct{})
	var isPreviewed atomic.Bool // the preview's dry run isn't held
	hold := func(ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string,
		streamer grpc.Streamer, o ...grpc.CallOption) (grpc.ClientStream, error) {
		if method == consentv1.RecordService_ImportEvents_FullMethodName && isPreviewed.Load() {
			close(began)
			<-goOn
		}
		return streamer(ctx, desc, conn, method, o...)
	}
	c := dial(t, address, client.WithToken("officer"))
	consentTo(t, c, "anna@example.org")
	b := newConsole(t, Options{SignIn: func(_ context.Context, token string) (*client.Client, error) {
		return dial(t, address, client.WithToken(token),
			client.WithDialOptions(grpc.WithChainStreamInterceptor(hold))), nil
	}})
	signIn := func() { b.post("/sign-in", http.StatusOK, url.Values{"token": {"officer"}}) }
	signIn()
	page := b.uploadAll([2]string{"list.csv", "E-Mail;nicht anschreiben\nanna@example.org;x\n"})
	preview := b.result(b.get(page.path+"/refusals", http.StatusOK))
	isPreviewed.Store(true)
	running := b.post(preview.path, http.StatusOK, preview.fields())
	<-began
	for id := range maps.Clone(b.console.sessions.open) {
		b.console.sessions.lapse(id)
	}
	close(goOn)
	testwait.For(t, "the import", func() bool { return !mayMail(t, c, "anna@example.org") })
	signIn()
	b.result(running).mustHave(t, "1 opt-out is recorded", "list.csv")
	b.get("/lists", http.StatusOK).mustHave(t, "list.csv")
	undone := b.record(b.askToUndo(b.result(running)))
	undone.mustHave(t, "The import is undone")
}

// TestOtherChannelIsCorrected checks that the user can override a column that was interpreted as
// referring to another channel.
func TestOtherChannelIsCorrected(t *testing.T) {
	t.Parallel()
	b := open(t, newClient(t))
	page := b.uploadAll([2]string{"list.csv", "E-Mail;Abgemeldet;Briefpost\n" +
		"anna@example.org;;nein\nberta@example.org;;ja\n"})
	page.mustHave(t, "Record this opt-out", "read as: another channel")
	_, field, _ := strings.Cut(page.text, "Briefpost: ")
	_, field, _ = strings.Cut(field, `name="`)
	field, _, _ = strings.Cut(field, `"`)
	page = b.result(b.post(page.path, http.StatusOK, url.Values{field: {"nothing"}}))
	if strings.Contains(page.text, "Record this opt-out") {
		t.Error("page still contains \"Record this opt-out\" after the column was ignored")
	}
}

// TestRemarkAppliesOnlyToNamedChannel checks that, by default, a remark about phone calls doesn't
// affect email.
func TestRemarkAppliesOnlyToNamedChannel(t *testing.T) {
	t.Parallel()
	b := open(t, newClient(t))
	page := b.uploadAll([2]string{"list.csv", "E-Mail;Abgemeldet;Bemerkung\n" +
		"anna@example.org;;nicht vor zehn anrufen\n"})
	page.mustHave(t, `value="other" selected`, "only of what it names")
}

// putPhonePolicy applies a policy with a phone channel and records a phone consent for each person.
func putPhonePolicy(t *testing.T, c *client.Client, people ...string) {
	t.Helper()
	putPolicy(t, c, strings.Replace(testPolicy, "post: {}", "phone: {}", 1))
	for _, person := range people {
		write(t, c, &consentv1.Event{
			Subject: person, Kind: consentv1.EventKind_EVENT_KIND_GRANTED,
			Scope: &consentv1.Scope{Permissions: []string{"newsletter/phone"}},
			Evidence: &consentv1.Evidence{
				Method: consentv1.Method_METHOD_PAPER, Source: "shop", Reference: "l/1", NoticeVersion: 3,
			},
		})
		if !mayCall(t, c, person) {
			t.Fatalf("mayCall(%s) after a consent = false, want true", person)
		}
	}
}

func mayCall(t *testing.T, c *client.Client, number string) bool {
	t.Helper()
	answer, err := c.Check(t.Context(), client.Question{
		Subject: number, Permission: "newsletter/phone",
	})
	if err != nil {
		t.Fatal(err)
	}
	return answer.Allowed
}

// TestRefusalOfNationalNumber checks that an opt-out also applies to the phone number in its row. A
// national number can't be parsed without a country, so the console prompts for the country before
// recording.
func TestRefusalOfNationalNumber(t *testing.T) {
	t.Parallel()
	c, numbers := newClient(t), []string{"+491713000002", "+491713000003"}
	putPhonePolicy(t, c, numbers...)
	b := open(t, c)
	page := b.uploadAll([2]string{"list.csv", "Name;E-Mail;Telefon;Newsletter;Anmeldung am;Bemerkung\n" +
		"Kim;kim@firma.de;0171 3000002;ja;14.03.2024;bitte nicht anrufen\n" +
		"Lou;lou@firma.de;0171 3000003;ja;14.03.2024;keine Werbung mehr\n"})
	const asked = "2 opt-outs have phone numbers without a country"
	page.mustHave(t, "Record these 2 opt-outs", asked, `id="more"`, `name="country"`)
	preview := b.result(b.get(page.path+"/refusals", http.StatusOK))
	preview.mustHave(t, asked, page.path+"#more", "Record without these numbers")

	page = b.result(b.post(page.path, http.StatusOK, url.Values{"country": {"DE"}}))
	preview = b.result(b.get(page.path+"/refusals", http.StatusOK))
	if strings.Contains(page.text+preview.text, "without a country") {
		t.Error("console still prompts for a country after it was set to DE")
	}
	b.record(preview).mustHave(t, "2 opt-outs are recorded")
	for _, number := range numbers {
		if mayCall(t, c, number) {
			t.Errorf("mayCall(%s) after importing the opt-outs = true, want false", number)
		}
	}
}

// TestRefusalsOfNationalNumbersAlone checks that the console prompts for a country if a list's only
// IDs are national phone numbers.
func TestRefusalsOfNationalNumbersAlone(t *testing.T) {
	t.Parallel()
	c, numbers := newClient(t), []string{"+491713000005", "+491713000006"}
	putPhonePolicy(t, c, numbers...)
	b := open(t, c)
	page := b.result(b.upload(http.StatusOK, "list.csv", "Name;Telefon;Bemerkung\n"+
		"A;0171 3000005;bitte nicht anrufen\nB;0171 3000006;keine Werbung\n",
		"permission", "newsletter/phone", "format", "auto"))
	page.mustHave(t, "2 opt-outs have phone numbers without a country", `name="country"`)
	if strings.Contains(page.text, "nobody can tell whose") {
		t.Error("page reports national phone numbers as unidentifiable, want only a country prompt")
	}
	page = b.result(b.post(page.path, http.StatusOK, url.Values{"country": {"DE"}}))
	b.record(b.result(b.get(page.path+"/refusals", http.StatusOK))).mustHave(t,
		"2 opt-outs are recorded")
	for _, number := range numbers {
		if mayCall(t, c, number) {
			t.Errorf("mayCall(%s) after importing the opt-outs = true, want false", number)
		}
	}
}

// TestPreviewWarnsOfPossibleOptOuts checks that the import preview warns about unclassified remarks
// that may be opt-outs. Rows that already have an explicit opt-out aren't counted.
func TestPreviewWarnsOfPossibleOptOuts(t *testing.T) {
	t.Parallel()
	b := open(t, newClient(t))
	page := b.uploadAll([2]string{"list.csv", "E-Mail;Newsletter;Anmeldung am;Bemerkung\n" +
		"a@firma.de;ja;14.03.2024;hat am 3.5. geschimpft, will nix mehr hören\n" +
		"b@firma.de;ja;14.03.2024;DSGVO gelöscht\n" +
		"c@firma.de;nein;14.03.2024;DSGVO gelöscht\n" +
		"d@firma.de;nein;14.03.2024;\n"})
	const asked = "2 more rows wait for an answer. Some may be opt-outs"
	page.mustHave(t, "Record these 2 opt-outs", asked, `id="more"`)
	b.result(b.get(page.path+"/refusals", http.StatusOK)).mustHave(t, asked, page.path+"#more")

	answers := url.Values{}
	for _, field := range regexp.MustCompile(`name="(answer-[0-9a-f]+)"`).FindAllStringSubmatch(
		page.text, -1) {
		answers.Set(field[1], "no")
	}
	page = b.result(b.post(page.path, http.StatusOK, answers))
	page.mustHave(t, "Record these 4 opt-outs")
	if strings.Contains(page.text, "Some may be opt-outs") {
		t.Error("page still contains \"Some may be opt-outs\" after all questions were answered")
	}
}
