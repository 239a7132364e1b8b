package e2e

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testcrash"
	"github.com/consentd/consentd/internal/test/testlong"
)

var outboxLanguages = []string{"go", "python", "javascript", "php", "java"}

// forEachOutbox runs a test with the example outbox of each language.
func forEachOutbox(t *testing.T, test func(*testing.T, *outboxExample)) {
	t.Helper()
	for _, language := range outboxLanguages {
		t.Run(language, func(t *testing.T) {
			t.Parallel()
			o := newOutboxExample(t, language)
			o.start(t)
			test(t, o)
		})
	}
}

func hasConsent(w backend.Write) bool {
	return slices.ContainsFunc(w.Events, func(e event.SubjectEvent) bool {
		return e.Event.Kind == event.Granted
	})
}

func wantAnswer(t *testing.T, sdk *client.Client, customer, permission, want string) {
	t.Helper()
	answer, err := sdk.Check(t.Context(), client.Question{
		Subject: customer, Permission: permission, Consistency: consent.Consistency{Full: true},
	})
	if err != nil || answer.Reason.String() != want {
		t.Errorf("Check(%s, %s) = %v, %v, want %s", customer, permission, answer.Reason, err, want)
	}
}

// randomFaults fails about every third write.
type randomFaults struct {
	example *outboxExample

	mu      sync.Mutex
	random  *rand.Rand
	crashes int
}

// errInjected isn't retried by any client library, so the outbox must retry the write.
var errInjected = errors.New("injected fault")

func (f *randomFaults) before(w backend.Write) error {
	f.mu.Lock()
	defer f.mu.Unlock()

	switch percent := f.random.IntN(100); {
	case percent < 5:
		return errInjected
	case percent < 10:
		return consent.ErrNoLeader
	case percent < 15 && hasConsent(w):
		return consent.ErrStorageFull
	case percent < 20 && hasConsent(w):
		return consent.ErrRestoring
	}
	return nil
}

// after drops acknowledgements, so that recorded forms are redelivered.
func (f *randomFaults) after() error {
	f.mu.Lock()
	defer f.mu.Unlock()

	const maxCrashes = 3 // a restart of the JVM takes seconds
	switch percent := f.random.IntN(100); {
	case percent < 5:
		return errInjected
	case percent < 10:
		return consent.ErrOutcomeUnknown
	case percent < 14 && f.crashes < maxCrashes:
		f.crashes++
		f.example.killWorker()
	}
	return nil
}

// visitors generates random form submissions and tracks the decision expected after each customer's
// last click.
type visitors struct {
	random *rand.Rand
	posted []postedForm
	spent  map[[2]string]bool   // keyed by token and permission
	want   map[[2]string]string // keyed by customer and permission; assumes changedOutboxPolicy
}

// next returns a submission from a page with the given notice and permissions, or from an old page.
func (v *visitors) next(notice int, permissions []string) postedForm {
	const customers = 40
	form := postedForm{
		customer: fmt.Sprint("customer-", v.random.IntN(customers)), notice: notice,
		token: fmt.Sprint("token-", len(v.posted)),
	}

	switch percent := v.random.IntN(100); {
	case len(v.posted) == 0:
	case percent < 20: // page reload
		form = v.posted[v.random.IntN(len(v.posted))]
	case percent < 30: // Back button, then different choices
		form = v.posted[v.random.IntN(len(v.posted))]
		form.choices = nil
	case percent < 65:
		form.customer = v.posted[len(v.posted)-1].customer
	}
	for len(form.choices) == 0 {
		for _, name := range permissions {
			if v.random.IntN(2) == 0 {
				form.choices = append(form.choices, fmt.Sprint(name, "=", v.random.IntN(2) == 0))
			}
		}
	}

	v.track(form)
	return form
}

func (v *visitors) track(form postedForm) {
	v.posted = append(v.posted, form)
	for _, choice := range form.choices {
		name, yes, _ := strings.Cut(choice, "=")
		answer := [2]string{form.customer, name}
		if yes == "false" {
			v.want[answer] = "REFUSED"
			continue
		}

		click := [2]string{form.token, name}
		switch {
		case v.spent[click]:
		case name != "ads" || form.notice == 2:
			v.want[answer] = "CONSENT"
		case v.want[answer] != "CONSENT": // consent to an old notice doesn't replace a valid consent
			v.want[answer] = "NOTICE_OUTDATED"
		}
		v.spent[click] = true
	}
}

func TestOutboxLastClickWins(t *testing.T) {
	t.Parallel()
	forEachOutbox(t, testLastClickWins)
}

// testLastClickWins submits and resubmits random forms for many customers, first during an outage,
// and then while writes fail, acknowledgements are lost and the worker is killed. The page gets a
// new notice and a new purpose before the policy does.
func testLastClickWins(t *testing.T, o *outboxExample) {
	t.Helper()
	seed := testcrash.Seed(t)

	v := visitors{
		random: rand.New(rand.NewPCG(seed, 1)),
		spent:  map[[2]string]bool{}, want: map[[2]string]string{},
	}
	submit := func(notice int, permissions ...string) {
		for range 50 {
			form := v.next(notice, permissions)
			if got := o.post(t, form); slices.Contains(got, "rejected") {
				t.Fatalf("store(%+v) = %v, want it stored", form, got)
			}
			o.runWorker(t)
		}
	}
	waitForLog := func(text string) {
		o.waitFor(t, "the worker to log "+text, func() bool {
			return strings.Contains(o.log(t), text)
		})
	}

	submit(1, "ads", "stats")
	waitForLog("form ")

	sdk := o.serve(t, &randomFaults{example: o, random: rand.New(rand.NewPCG(seed, 2))})
	submit(2, "ads", "stats", "offers")
	waitForLog("offers")

	o.putPolicy(t, changedOutboxPolicy)
	submit(2, "ads", "stats", "offers")

	for _, form := range v.posted {
		o.waitUntilPending(t, form.customer)
	}
	for answer, want := range v.want {
		wantAnswer(t, sdk, answer[0], answer[1], want)
	}
}

// TestOutboxOfLastRelease runs the last release's outbox and client against today's server. Today's
// outbox then takes over its table, and delivers the remaining rows.
func TestOutboxOfLastRelease(t *testing.T) {
	t.Parallel()
	last := lastReleaseTree(t)
	for _, language := range outboxLanguages {
		t.Run(language, func(t *testing.T) {
			t.Parallel()
			old := last.newOutboxExample(t, language)
			old.start(t)
			testLastClickWins(t, old)

			old.killWorker()
			old.post(t, postedForm{
				customer: "zoë", notice: 2, token: "page-1",
				choices: []string{"ads=true", "stats=false"},
			})

			current := newOutboxExample(t, language)
			table := filepath.Join(old.folder, "shop.db")
			if err := os.Symlink(table, filepath.Join(current.folder, "shop.db")); err != nil {
				t.Fatal(err)
			}
			current.start(t)
			sdk := current.serve(t, new(fullDisk))
			current.putPolicy(t, changedOutboxPolicy)

			current.waitUntilPending(t, "zoë")
			wantAnswer(t, sdk, "zoë", "ads", "CONSENT")
			wantAnswer(t, sdk, "zoë", "stats", "REFUSED")
		})
	}
}

// fullDisk rejects writes that contain a consent while its flag is set.
type fullDisk struct{ atomic.Bool }

func (f *fullDisk) before(w backend.Write) error {
	if f.Load() && hasConsent(w) {
		return consent.ErrStorageFull
	}
	return nil
}

func (*fullDisk) after() error { return nil }

// TestOutboxNeverDelaysOptOuts checks that opt-outs aren't blocked by queued forms that are
// temporarily or permanently undeliverable.
func TestOutboxNeverDelaysOptOuts(t *testing.T) {
	t.Parallel()
	forEachOutbox(t, func(t *testing.T, o *outboxExample) {
		t.Helper()
		disk := new(fullDisk)
		sdk := o.serve(t, disk)

		testInvalidForms(t, o, sdk)

		o.submit(t, "misspelled-no", "adds=false")
		o.submit(t, "misspelled-no", "ads=false", "stats=true")
		o.submit(t, "early-yes", "offers=true", "stats=false")
		o.submit(t, "early-yes", "stats=true", "ads=false")
		o.submit(t, "uppercase-no", "Ads=false", "STATS=false", "stats=true")
		o.submit(t, "last", "ads=false")
		o.waitUntilPending(t, "last")

		wantAnswer(t, sdk, "uppercase-no", "ads", "REFUSED")
		wantAnswer(t, sdk, "uppercase-no", "stats", "REFUSED")
		wantAnswer(t, sdk, "early-yes", "stats", "REFUSED")
		wantAnswer(t, sdk, "early-yes", "ads", "REFUSED")
		wantAnswer(t, sdk, "misspelled-no", "ads", "REFUSED")
		wantAnswer(t, sdk, "misspelled-no", "stats", "NO_CONSENT")
		o.waitUntilPending(t, "misspelled-no", "adds=false", "ads=false", "stats=true")

		disk.Store(true)
		o.submit(t, "anna", "ads=true", "stats=true")
		o.submit(t, "anna", "ads=false")
		o.submit(t, "ben", "ads=false")
		o.waitUntilPending(t, "ben")
		wantAnswer(t, sdk, "anna", "ads", "REFUSED")
		wantAnswer(t, sdk, "anna", "stats", "NO_CONSENT")

		disk.Store(false)
		o.waitUntilPending(t, "anna")
		wantAnswer(t, sdk, "anna", "ads", "REFUSED")
		wantAnswer(t, sdk, "anna", "stats", "CONSENT")

		o.putPolicy(t, changedOutboxPolicy)
		o.waitUntilPending(t, "early-yes")
		wantAnswer(t, sdk, "early-yes", "offers", "CONSENT")
		wantAnswer(t, sdk, "early-yes", "stats", "CONSENT")

		o.submit(t, "removed", "surveys/email=true", "stats=true")
		for _, repair := range fragments(t, "docs/outbox.md", "sql")[:2] {
			o.execSQLite(t, repair)
		}
		for _, customer := range []string{"misspelled-no", "removed"} {
			o.waitUntilPending(t, customer)
			wantAnswer(t, sdk, customer, "stats", "CONSENT")
		}
	})
}

// testInvalidForms checks that store rejects invalid forms, and that the worker copes with rows
// that store didn't write.
func testInvalidForms(t *testing.T, o *outboxExample, sdk *client.Client) {
	t.Helper()
	no := []string{"ads=false"}
	forms := []postedForm{
		{customer: "", choices: no},
		{customer: strings.Repeat("x", 257), choices: no},
		{customer: "eva", choices: no, token: strings.Repeat("x", 257)},
		{customer: "eva", choices: []string{"ads=false", "Stats=true"}},
		{customer: "eva", choices: []string{"ads/=false"}},
	}
	if o.language != "go" { // Go's type system rules out these forms
		forms = append(forms,
			postedForm{customer: "eva", choices: []string{"ads=false", "stats=on"}},
			postedForm{customer: "eva", choices: no, notice: -1})
	}
	for _, form := range forms {
		if got := o.post(t, form); !slices.Equal(got, []string{"rejected"}) {
			t.Errorf("store(%+v) = %v, want [rejected]", form, got)
		}
	}

	released := `{"ads": false, "stats": true}` // the format written by the 0.7.0 examples
	if o.language == "java" {
		released = "ads=false stats=true"
	}
	o.insertRow(t, "damaged", "{")
	o.insertRow(t, "damaged", released)
	o.insertRow(t, "upgraded", released)
	o.waitUntilPending(t, "upgraded")

	wantAnswer(t, sdk, "damaged", "ads", "REFUSED")
	wantAnswer(t, sdk, "damaged", "stats", "NO_CONSENT")
	wantAnswer(t, sdk, "upgraded", "ads", "REFUSED")
	wantAnswer(t, sdk, "upgraded", "stats", "CONSENT")
}

// crashAfterConsent kills the worker once the first consent is recorded, and counts later opt-outs.
type crashAfterConsent struct {
	example      *outboxExample
	consents     atomic.Int32
	laterOptOuts atomic.Int32
	crash        sync.Once
}

func (f *crashAfterConsent) before(w backend.Write) error {
	if hasConsent(w) {
		f.consents.Add(1)
	} else if f.consents.Load() > 0 {
		f.laterOptOuts.Add(1)
	}
	return nil
}

func (f *crashAfterConsent) after() error {
	if f.consents.Load() > 0 {
		f.crash.Do(f.example.killWorker)
	}
	return nil
}

// TestOutboxCrashRepeatsNoOlderOptOut kills the worker before it can mark a consent as delivered.
// The restarted worker must not replay an older opt-out.
func TestOutboxCrashRepeatsNoOlderOptOut(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	forEachOutbox(t, func(t *testing.T, o *outboxExample) {
		t.Helper()
		fault := &crashAfterConsent{example: o}
		sdk := o.serve(t, fault)

		o.submit(t, "anna", "ads=false")
		o.submit(t, "anna", "ads=true")
		o.waitUntilPending(t, "anna")

		wantAnswer(t, sdk, "anna", "ads", "CONSENT")
		if got := fault.laterOptOuts.Load(); got != 0 {
			t.Errorf("got %d opt-outs after the consent, want 0", got)
		}
	})
}
