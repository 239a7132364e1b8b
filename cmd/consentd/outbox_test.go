package main

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/testwait"
)

// forEachOutbox runs a test with the example outbox of each language.
func forEachOutbox(t *testing.T, test func(*testing.T, *outboxExample)) {
	t.Helper()
	for _, language := range []string{"go", "python", "javascript", "php", "java"} {
		t.Run(language, func(t *testing.T) {
			t.Parallel()
			test(t, startOutboxExample(t, language))
		})
	}
}

func hasConsent(w consent.Write) bool {
	return slices.ContainsFunc(w.Events, func(e consent.SubjectEvent) bool {
		return e.Event.Kind == consent.Granted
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

// errInjected is an error that no client retries by itself, so the outbox has to.
var errInjected = errors.New("injected fault")

func (f *randomFaults) before(w consent.Write) error {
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

// after loses acknowledgements, so that recorded forms are delivered again.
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

// TestOutboxLastClickWins submits random forms for many customers, first during an outage, and then
// while writes fail, acknowledgements are lost and the worker is killed.
func TestOutboxLastClickWins(t *testing.T) {
	t.Parallel()
	const customers, forms = 40, 150
	seed, err := strconv.ParseUint(os.Getenv("CONSENTD_SEED"), 10, 64)
	if err != nil {
		seed = rand.Uint64()
	}
	t.Logf("CONSENTD_SEED=%d", seed)

	forEachOutbox(t, func(t *testing.T, o *outboxExample) {
		t.Helper()
		random := rand.New(rand.NewPCG(seed, 1))
		lastClick := map[[2]string]bool{}
		var byLastForm []string
		submit := func(count int) {
			var customer string
			for i := range count {
				// Half of the forms follow at once on a form of the same customer.
				if i == 0 || random.IntN(2) == 0 {
					customer = fmt.Sprint("customer-", random.IntN(customers))
				}

				var choices []string
				for _, name := range [][]string{{"ads"}, {"stats"}, {"ads", "stats"}}[random.IntN(3)] {
					yes := random.IntN(2) == 0
					lastClick[[2]string{customer, name}] = yes
					choices = append(choices, fmt.Sprint(name, "=", yes))
				}
				o.submit(t, customer, choices...)
				o.runWorker(t)

				byLastForm = slices.DeleteFunc(byLastForm, func(c string) bool { return c == customer })
				byLastForm = append(byLastForm, customer)
			}
		}

		submit(forms / 3)
		testwait.For(t, "a delivery to fail", func() bool {
			return strings.Contains(o.log(t), "form ")
		})

		sdk := o.serve(t, &randomFaults{example: o, random: rand.New(rand.NewPCG(seed, 2))})
		submit(forms - forms/3)

		// Wait in delivery order, so that no single timeout has to cover the whole backlog.
		for _, customer := range byLastForm {
			o.waitUntilPending(t, customer)
		}
		for click, yes := range lastClick {
			want := map[bool]string{true: "CONSENT", false: "REFUSED"}[yes]
			wantAnswer(t, sdk, click[0], click[1], want)
		}
	})
}

// fullDisk rejects consents while it is true.
type fullDisk struct{ atomic.Bool }

func (f *fullDisk) before(w consent.Write) error {
	if f.Load() && hasConsent(w) {
		return consent.ErrStorageFull
	}
	return nil
}

func (*fullDisk) after() error { return nil }

// TestOutboxNeverDelaysOptOuts queues forms that can't be delivered, for a while or for ever.
func TestOutboxNeverDelaysOptOuts(t *testing.T) {
	t.Parallel()
	forEachOutbox(t, func(t *testing.T, o *outboxExample) {
		t.Helper()
		disk := new(fullDisk)
		sdk := o.serve(t, disk)

		o.submit(t, "", "ads=false")
		o.submit(t, "misspelled-no", "adds=false")
		o.submit(t, "misspelled-no", "ads=false", "stats=true")
		o.submit(t, "misspelled-yes", "adds=true", "stats=false")
		o.submit(t, "misspelled-yes", "ads=true")
		o.waitUntilPending(t, "misspelled-yes")

		wantAnswer(t, sdk, "misspelled-yes", "stats", "REFUSED")
		wantAnswer(t, sdk, "misspelled-yes", "ads", "CONSENT")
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
	})
}
