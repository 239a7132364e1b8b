package store

import (
	"fmt"
	"testing"

	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/google/go-cmp/cmp"
)

// checkLikeHistory checks that the subject's stored record matches the result of refolding its
// history.
func (f *feeder) checkLikeHistory(key Key) {
	f.tb.Helper()
	want := f.foldAgain(key, f.foldedEvents(key))
	own, _, err := f.store.OwnRecord(f.store.Head().Tenants[testTenant], key)
	if err != nil {
		f.tb.Fatal(err)
	}

	if diff := cmp.Diff(factsOf(want), factsOf(own)); diff != "" {
		f.tb.Errorf("OwnRecord() mismatch (-refolded history +stored):\n%s", diff)
	}
}

// A replica with a summary folds the next event onto the stored record, while other replicas refold
// the history. The results must match, even after an erasure has removed events.
func TestErasedRecordIsLikeHistory(t *testing.T) {
	t.Parallel()
	const email, post = "newsletter/email", "newsletter/post"
	var (
		original    = granted(firstStamp-2*hour, email)
		objection   = eventAt(event.Objected, firstStamp-minute, post)
		erasure     = eventAt(event.Erased, 0)
		lateErasure = eventAt(event.Erased, firstStamp-hour)
	)

	withoutReference := granted(0, email)
	withoutReference.Evidence.Reference = ""
	ignored := granted(firstStamp, post)
	ignored.Undated = true

	for name, events := range map[string][]event.Event{
		"a form without a time":           {granted(0, email), erasure},
		"a consent without a reference":   {withoutReference, erasure},
		"a form with a later replay":      {original, granted(0, email), lateErasure},
		"a form with an ignored replay":   {original, objection, ignored, lateErasure},
		"a form that follows its erasure": {lateErasure, objection, ignored, original},
	} {
		for _, atOnce := range []int{1, MaxUntestedEvents} {
			t.Run(fmt.Sprintf("%s, %d events at once", name, atOnce), func(t *testing.T) {
				f := newFeeder(t, openStore(t, Options{Changes: fewChanges, erasedAtOnce: atOnce}))
				f.mustPutPolicy(shopPolicy(t, 1), "")
				for _, e := range events {
					f.mustApply(f.command(nthKey(1), e))
				}

				// Each additional log entry advances the incremental erasure by one step.
				for range events {
					f.mustApply(f.command(nthKey(2), eventAt(event.Objected, 0)))
				}
				f.checkLikeHistory(nthKey(1))
			})
		}
	}
}

// If a form is erased under one id and replayed under another, the replay takes the original's
// time. This must still hold after the replay is erased too.
func TestErasedReplayKeepsFirstTime(t *testing.T) {
	t.Parallel()
	const email = "newsletter/email"
	customer, address := nthKey(1), nthKey(2)
	f, write := newLinkFeeder(t)

	write(KeyedEvent{customer, granted(firstStamp-hour, email)})
	write(KeyedEvent{customer, eventAt(event.Erased, 0)})
	write(linkEvents(0, customer, address)...)
	write(KeyedEvent{address, granted(0, email)})
	write(KeyedEvent{address, eventAt(event.Erased, 0)})
	f.checkLikeHistory(address)
}

// Anna consents after a backup is taken, and restoring that backup repeatedly discards her consent.
// Her opt-out and a replay of the consent then arrive in one write. The replay must take the time
// of the discarded consent.
func TestSecondRestoreKeepsForms(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	const email = "newsletter/email"
	anna := nthKey(1)

	for restores := uint64(1); restores <= 3; restores++ {
		t.Run(fmt.Sprintf("%d restores", restores), func(t *testing.T) {
			f := newFeeder(t, openStore(t, Options{Changes: fewChanges}))
			f.mustPutPolicy(shopPolicy(t, 1), "")
			backup := snapshotOf(t, f.store)
			f.mustApply(f.command(anna, granted(firstStamp-2*hour, email)))
			for epoch := range restores {
				f.replaceKeeping(t, epoch+1, backup)
			}

			optOut := eventAt(event.Withdrawn, firstStamp-hour, email)
			f.mustApply(f.command(anna, optOut, granted(0, email)))
			if state := f.consent(email).State; state != rules.StateWithdrawn {
				t.Errorf("consent state after the replay = %v, want StateWithdrawn", state)
			}
			f.checkLikeHistory(anna)
		})
	}
}
