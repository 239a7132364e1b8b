package e2e

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
)

var drivenLanguages = []string{"go", "python", "asyncio", "javascript", "php", "java"}

// TestDelivery checks the exact requests and the log of each client against a real server.
func TestDelivery(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	scenarios := []struct {
		name string
		run  func(*testing.T, *drivenClient)
	}{
		{"many stuck forms", testManyStuckForms},
		{"later forms wait", testLaterFormsWait},
		{"several unknown permissions", testSeveralUnknownPermissions},
		{"purpose without its channel", testPurposeWithoutChannel},
		{"unacknowledged no", testUnacknowledgedNo},
		{"failures during the release", testFailuresDuringRelease},
		{"changed rows", testChangedRows},
		{"deeply nested row", testDeeplyNestedRow},
		{"placeholder id", testPlaceholderID},
		{"unsendable strings", testUnsendableStrings},
		{"resent no", testResentNo},
	}

	for _, language := range drivenLanguages {
		t.Run(language, func(t *testing.T) {
			t.Parallel()
			d := newDrivenClient(t, language)
			t.Run("swapped arguments", func(t *testing.T) { testSwappedArguments(t, d) })
			t.Run("own failed writes", func(t *testing.T) { testReadsOwnFailedWrites(t, d) })

			d.connect(t, recordOnlyToken)
			for _, scenario := range scenarios {
				t.Run(scenario.name, func(t *testing.T) {
					d.rows = nil
					d.pass(t) // forgets the earlier writes
					d.refuse("")
					d.declare(t)
					scenario.run(t, d)
				})
			}
		})
	}
}

func testManyStuckForms(t *testing.T, d *drivenClient) {
	t.Helper()
	const people = 100
	release := []string{"late ads=false", "probe offers=true", "probe stats=false"}
	for i := range people {
		person, choice := fmt.Sprint("person-", i), fmt.Sprint("offers=", i%2 == 0)
		d.store(t, person, choice, "stats=false")
		release = append(release, person+" "+choice+" stats=false")
	}
	release = slices.Insert(release, 4, "probe offers=false")
	d.pass(t)
	wantAnswer(t, d.checker, "person-0", "stats", "REFUSED")

	before := d.log(t)
	d.store(t, "early", "ads=false")
	d.wantPass(t, people, "early ads=false", "probe offers=true", "probe offers=false")
	logged := strings.TrimPrefix(d.log(t), before)
	const maxLines = 4 // Java writes two lines for each entry
	if !strings.Contains(logged, "offers") || strings.Count(logged, "\n") > maxLines {
		t.Errorf("pass logged %.500q, want one entry for each probe", logged)
	}

	d.declare(t, "offers")
	d.store(t, "late", "ads=false")
	d.wantPass(t, 0, release...)
	wantAnswer(t, d.checker, "person-0", "offers", "CONSENT")
	wantAnswer(t, d.checker, "person-1", "offers", "REFUSED")
	wantAnswer(t, d.checker, "outbox-probe", "offers", "NO_CONSENT")
}

func testLaterFormsWait(t *testing.T, d *drivenClient) {
	t.Helper()
	d.store(t, "anna", "gifts=true", "stats=false")
	d.store(t, "anna", "ads=false", "stats=true")
	d.wantPass(t, 2, "anna gifts=true stats=false", "anna ads=false")
	d.wantPass(t, 2, "probe gifts=true")

	d.store(t, "anna", "ads=true", "gifts=false")
	d.wantPass(t, 3, "anna gifts=false", "probe gifts=true")
	d.wantPass(t, 3, "probe gifts=true")

	// The released yes never overrides the later no, even while that form is still queued.
	d.declare(t, "gifts")
	d.pass(t)
	wantAnswer(t, d.checker, "anna", "gifts", "REFUSED")
	wantAnswer(t, d.checker, "anna", "stats", "REFUSED")

	d.pass(t)
	d.wantPass(t, 0, "anna ads=true gifts=false")
	wantAnswer(t, d.checker, "anna", "ads", "CONSENT")
	wantAnswer(t, d.checker, "anna", "stats", "CONSENT")
}

func testSeveralUnknownPermissions(t *testing.T, d *drivenClient) {
	t.Helper()
	d.store(t, "ben", "ads=true", "polls=true", "tips=false")
	d.store(t, "cleo", "polls=true")
	d.pass(t)
	d.wantPass(t, 2, "probe ads=true", "probe polls=true")
	d.wantPass(t, 2, "probe polls=true")

	d.declare(t, "polls")
	d.wantPass(t, 1, "probe polls=true", "probe tips=false", "cleo polls=true")
	d.declare(t, "polls", "tips")
	d.wantPass(t, 0, "probe tips=false", "ben ads=true polls=true tips=false")
}

// testPurposeWithoutChannel uses a name that is valid for a no, but not for a yes.
func testPurposeWithoutChannel(t *testing.T, d *drivenClient) {
	t.Helper()
	d.store(t, "dan", "news=true")
	d.store(t, "eva", "news=false", "quiz=true")
	d.pass(t)

	d.declare(t, "quiz")
	d.wantPass(t, 1,
		"probe news=true", "probe news=false", "probe quiz=true", "eva news=false quiz=true")
}

// testUnacknowledgedNo resends a form with unknown names until its opt-outs are acknowledged.
func testUnacknowledgedNo(t *testing.T, d *drivenClient) {
	t.Helper()
	d.store(t, "finn", "adds=false", "stats=false", "typo=true")
	const form = "finn adds=false stats=false typo=true"
	d.refuse("finn")
	d.wantPass(t, 1, form)

	d.refuse("")
	d.wantPass(t, 1, form)
	d.wantPass(t, 1, "probe adds=false")
	wantAnswer(t, d.checker, "finn", "stats", "REFUSED")
}

func testFailuresDuringRelease(t *testing.T, d *drivenClient) {
	t.Helper()
	d.store(t, "gus", "deals=true")
	d.store(t, "hana", "deals=true")
	d.pass(t)

	d.declare(t, "deals")
	d.refuse("probe")
	d.wantPass(t, 2, "probe deals=true")
	d.refuse("gus")
	d.wantPass(t, 1, "probe deals=true", "gus deals=true", "hana deals=true")

	d.refuse("")
	d.store(t, "ida", "ads=false")
	d.wantPass(t, 0, "ida ads=false", "gus deals=true")
}

func testChangedRows(t *testing.T, d *drivenClient) {
	t.Helper()
	d.store(t, "jan", "adds=false")
	d.wantPass(t, 1, "jan adds=false")

	// Other tables can have the same id and text.
	d.rows[0].Subject = "kim"
	d.wantPass(t, 1, "kim adds=false")
	d.rows[0].Millis--
	d.wantPass(t, 1, "kim adds=false")

	// A row that was missing from a pass is forgotten.
	rows := d.rows
	d.rows = nil
	d.wantPass(t, 0)
	d.rows = rows
	d.wantPass(t, 1, "kim adds=false")

	// Only in Go do several tenants share a client.
	if sdk := d.sdk; sdk != nil {
		d.sdk = sdk.ForTenant("other")
		d.wantPass(t, 1, "kim adds=false")
		d.sdk = sdk.ForTenant("default")
	}

	d.store(t, "kim", "stats=true")
	d.wantPass(t, 2, "probe adds=false")
	d.rows[0].Text = strings.Replace(d.rows[0].Text, "adds", "ads", 1)
	d.wantPass(t, 1, "kim ads=false")
	d.wantPass(t, 0, "kim stats=true")
}

func testDeeplyNestedRow(t *testing.T, d *drivenClient) {
	t.Helper()
	const depth = 100_000
	d.store(t, "lea")
	d.rows[0].Text = strings.Repeat(`{"choices":`, depth) + "1" + strings.Repeat("}", depth)
	d.store(t, "max", "ads=false")
	d.wantPass(t, 1, "max ads=false")
}

// testPlaceholderID logs forms that no retry can help, and doesn't keep them queued.
func testPlaceholderID(t *testing.T, d *drivenClient) {
	t.Helper()
	before := d.log(t)
	d.store(t, "undefined", "ads=false", "stats=true")
	d.store(t, "null", "ads=false")
	d.store(t, "None", "ads=true")
	d.wantPass(t, 0, "undefined ads=false stats=true", "null ads=false", "None ads=true")

	if logged := strings.TrimPrefix(d.log(t), before); strings.Count(logged, "placeholder") != 3 {
		t.Errorf("pass logged %q, want the placeholder of each form", logged)
	}
}

// testUnsendableStrings damages rows so that the server couldn't decode them as they are.
func testUnsendableStrings(t *testing.T, d *drivenClient) {
	t.Helper()
	huge := strings.Repeat("x", 5<<20)
	d.store(t, "nina", "ads=false", "stats=true")
	d.rows[0].Text = strings.Replace(d.rows[0].Text, "settings", huge, 1)
	d.store(t, "omar", "ads=false", "typo=true")
	d.rows[1].Text = strings.Replace(d.rows[1].Text, "typo", huge, 1)
	d.pass(t)

	wantAnswer(t, d.checker, "nina", "ads", "REFUSED")
	wantAnswer(t, d.checker, "nina", "stats", "NO_CONSENT")
	wantAnswer(t, d.checker, "omar", "ads", "REFUSED")
}

// testResentNo delivers a form again after a newer consent, which stays valid. The form fails
// finally, so its row is logged and done.
func testResentNo(t *testing.T, d *drivenClient) {
	t.Helper()
	d.store(t, "pia", "ads=false")
	refusal := slices.Clone(d.rows)
	d.wantPass(t, 0, "pia ads=false")
	d.store(t, "pia", "ads=true")
	d.wantPass(t, 0, "pia ads=true")

	before := d.log(t)
	d.rows = refusal
	d.wantPass(t, 0, "pia ads=false")
	wantAnswer(t, d.checker, "pia", "ads", "CONSENT")

	const want = "ads has a later consent"
	if logged := strings.TrimPrefix(d.log(t), before); !strings.Contains(logged, want) {
		t.Errorf("pass logged %q, want %q", logged, want)
	}
}

// testReadsOwnFailedWrites checks after a form and a write that fail, but record an opt-out.
func testReadsOwnFailedWrites(t *testing.T, d *drivenClient) {
	t.Helper()
	d.connect(t, formsToken)
	d.store(t, "quinn", "ads=false", "typo=true")
	d.pass(t)
	afterForm := d.check(t, "quinn", "ads")
	if afterForm == "" {
		t.Error("check after a failed form requires no revision, want that of its opt-out")
	}

	d.withdraw(t, "quinn", "stats", strings.Repeat("x", 1000))
	if d.check(t, "quinn", "stats") == afterForm {
		t.Error("check after a rejected write requires no new revision, want that of its opt-out")
	}
	wantAnswer(t, d.checker, "quinn", "stats", "WITHDRAWN")
}

func testSwappedArguments(t *testing.T, d *drivenClient) {
	t.Helper()
	const id = "a3f1c9e2-1111-4222-8333-123456789abc"
	d.connect(t, formsToken)
	if d.sdk != nil {
		d.sdk.Compare(client.Question{Subject: "news/email", Permission: id}, true)
	} else {
		d.call(t, "compare", "news/email", id)
	}
	testwait.For(t, "the failed comparison in the log", func() bool { return d.log(t) != "" })

	for _, args := range [][2]string{
		{"news/email", id}, {"ads", id}, {"ads", id + "@example.com"},
		{id, "adds"}, {"users/7", "news/post"},
	} {
		d.check(t, args[0], args[1])
		d.withdraw(t, args[0], args[1], "settings")
	}

	log := d.log(t)
	for text, want := range map[string]bool{
		id: false, "pass the subject first": true, "adds": true, "news/post": true,
	} {
		if got := strings.Contains(log, text); got != want {
			t.Errorf("log contains %q = %t, want %t", text, got, want)
		}
	}
}
