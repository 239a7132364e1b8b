package store

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"testing"

	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

const restorePolicy = `
purposes:
  newsletter: {direct_marketing: true, bases: [consent, existing_customer], channels: {email: {}}}
  games:
    profiling_for_marketing: true
    bases: [legitimate_interest]
    assessment: LIA-1
    notice_at_collection: true
`

// replaceKeeping restores stream over the current state, and returns the number of events carried
// over from the replaced state.
func (f *feeder) replaceKeeping(tb testing.TB, epoch uint64, stream []byte) (kept uint64) {
	tb.Helper()
	return f.replace(tb, epoch, stream).Kept
}

// replace restores stream over the current state. It runs the meanwhile callbacks after every step
// except the last.
func (f *feeder) replace(
	tb testing.TB, epoch uint64, stream []byte, meanwhile ...func(),
) RestoreReport {
	tb.Helper()
	step := func(c RestoreCommand) {
		tb.Helper()
		c.Epoch, c.Replace, c.KeepDenials = epoch, true, true
		if r := f.apply(Command{Restore: &c})[0]; r.Err != nil {
			tb.Fatal(r.Err)
		}
		for _, call := range meanwhile {
			if c.Step != RestoreFinish {
				call()
			}
		}
	}
	step(RestoreCommand{Piece: stream})
	step(RestoreCommand{
		Step: RestoreVerify, Offset: uint64(len(stream)), Sum: sha256.Sum256(stream),
	})
	report, err := f.store.ReportRestore(tb.Context(), epoch)
	if err != nil {
		tb.Fatal(err)
	}
	step(RestoreCommand{Step: RestoreFinish})
	return report
}

// TestRestoreAllowsNobodyWhoOptedOut restores a backup over random later states. A person who opted
// out after the backup must be denied, even if the opt-out was later revoked.
func TestRestoreAllowsNobodyWhoOptedOut(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	const subjects = 4
	runs := 0
	testrapid.Check(t, func(rt *rapid.T) {
		runs++
		f := newFeederFor(t, rt)
		c := f.command(nthKey(1))
		f.apply(Command{Policy: &PolicyCommand{
			Tenant: testTenant, RequestID: c.Write.RequestID, Document: []byte(restorePolicy),
		}})
		said := map[Key]map[string]bool{}
		sent := map[Key][]event.Event{}
		write := func(inBetween bool) {
			key := nthKey(uint64(rapid.IntRange(1, subjects).Draw(rt, "subject")))
			e := drawFact(rt)
			effect := f.apply(f.command(key, e))[0].Effects[0]
			sent[key] = append(sent[key], e)

			// A replayed pause has no effect.
			isPause := e.Terms.ValidFrom != 0 && effect == event.Applied
			for permission, notBy := range map[string]bool{
				"newsletter/email": e.Objection == event.ObjectionProfiling,
				"games":            e.Kind == event.Suppressed,
			} {
				isBlocking := e.IsDenial() || isPause && !isOverridden(e, permission, sent[key])
				if inBetween && isBlocking && e.Covers(permission) && !notBy {
					if said[key] == nil {
						said[key] = map[string]bool{}
					}
					said[key][permission] = true
				}
			}
		}
		for range rapid.IntRange(0, 8).Draw(rt, "events before") {
			write(false)
		}
		stream := snapshotOf(t, f.store)
		for range rapid.IntRange(0, 10).Draw(rt, "events since") {
			write(true)
		}
		f.replaceKeeping(t, uint64(1000+runs), stream)
		tenant := f.store.Head().Tenants[testTenant]
		for key, permissions := range said {
			var buf Buffer
			record := f.store.Record(key, &buf)
			for name := range permissions {
				d := rules.Decide(tenant.Policy.Permission(name), record,
					rules.Question{SimilarGoods: true}, f.stamp+1)
				if d.Allowed {
					rt.Fatalf("Decide(%x, %s) = %+v, want DENY from the opt-out after the backup",
						key, name, d)
				}
			}
		}
		if !f.replaysAlike() {
			rt.Fatal("replaying the log produced a different state")
		}
	})
}

// isOverridden reports whether an event in sent overrides the pause. A pause takes the earliest
// timestamp of its form. Any newer form or revocation therefore overrides it, even if the pause was
// requested later.
func isOverridden(pause event.Event, permission string, sent []event.Event) bool {
	known := map[string]bool{}
	for _, e := range sent {
		isNewForm := e.Kind == event.Granted && !known[e.Evidence.Reference]
		lifts := e.Kind == event.ObjectionLifted &&
			slices.Contains(e.Scope.Permissions, permission)
		if known[pause.Evidence.Reference] && (isNewForm || lifts) {
			return true
		}
		known[e.Evidence.Reference] = true
	}
	return false
}

// drawFact generates a random event without a timestamp.
func drawFact(t *rapid.T) event.Event {
	yes := true
	e := event.Event{Kind: rapid.SampledFrom([]event.Kind{
		event.Granted, event.Granted, event.Withdrawn, event.Refused, event.Objected,
		event.ObjectionLifted, event.Suppressed, event.Unsuppressed, event.Erased,
		event.AttributesSet,
	}).Draw(t, "kind")}
	switch e.Kind {
	case event.Granted:
		e = granted(0, "newsletter/email", "games")
		e.Evidence.Reference = fmt.Sprint("form-", rapid.IntRange(1, 3).Draw(t, "form"))
		if rapid.IntRange(0, 3).Draw(t, "a pause") == 3 {
			e.Terms.ValidFrom = event.MaxTime
		}
	case event.Withdrawn, event.Refused, event.ObjectionLifted:
		e.Scope.Permissions = rapid.SampledFrom([][]string{nil, {"newsletter/email"}, {"games"}}).
			Draw(t, "scope")
	case event.Objected:
		e.Objection = event.ObjectionKind(rapid.SampledFrom([]int{0, 1, 3}).Draw(t, "objection"))
	case event.AttributesSet:
		e.Attributes = event.Attributes{
			Relationship:      event.RelationshipCustomer,
			AddressFromSale:   &yes,
			OptOutNoticeGiven: &yes,
		}
	}
	return e
}

// TestRestoreKeepsBlockingEvents checks which events written after a backup survive its restore.
func TestRestoreKeepsBlockingEvents(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	const games = "games"
	lift := eventAt(event.ObjectionLifted, 0, games)
	tests := []struct {
		name  string
		since func(f *feeder)
		kept  uint64
		given bool
	}{
		{"nothing", func(*feeder) {}, 0, true},
		{"a withdrawal", func(f *feeder) {
			f.newest(eventAt(event.Withdrawn, 0, games))
		}, 1, false},
		{"an objection, and its end", func(f *feeder) {
			f.newest(eventAt(event.Objected, 0, games))
			f.newest(lift)
		}, 1, true},
		{"an erasure, and the old form again", func(f *feeder) {
			f.newest(eventAt(event.Erased, 0))
			f.newest(granted(0, games))
		}, 1, false},
		{"a withdrawal by mistake", func(f *feeder) {
			f.newest(eventAt(event.Withdrawn, 0, games))
			f.retractNewest()
		}, 0, true},
		{"a consent by mistake", func(f *feeder) { f.retractNewest() }, 0, false},
		{"a withdrawal, and the old form again with an end", func(f *feeder) {
			f.newest(eventAt(event.Withdrawn, 0, games))
			again := granted(0, games)
			again.Terms.ExpiresAt = f.stamp + 1e9*second
			f.newest(again)
		}, 2, false},
		{"a withdrawal, and a later consent", func(f *feeder) {
			f.newest(eventAt(event.Withdrawn, 0, games))
			again := granted(0, games)
			again.Evidence.Reference = "form-2"
			f.newest(again)
		}, 1, false},
	}
	for i, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			f := newFeeder(t, openStore(t, Options{}))
			f.newest(granted(0, games))
			stream := snapshotOf(t, f.store)
			tt.since(f)
			if kept := f.replaceKeeping(t, uint64(i+1), stream); kept != tt.kept {
				t.Errorf("restore kept %d blocking events, want %d", kept, tt.kept)
			}
			if given := f.consent(games).State == rules.StateGiven; given != tt.given {
				t.Errorf("consent given after the restore = %t, want %t", given, tt.given)
			}
			f.newest(granted(0, games)) // replay a form from before the restore
			if given := f.consent(games).State == rules.StateGiven; given != tt.given {
				t.Errorf("consent given after a replay = %t, want %t", given, tt.given)
			}
			if !f.replaysAlike() {
				t.Error("replaying the log produced a different state")
			}
		})
	}
}

// TestRestoreKnowsLostForms replays a consent that was written after the backup and dropped by the
// restore.
func TestRestoreKnowsLostForms(t *testing.T) {
	t.Parallel()
	const games = "games"
	form := granted(0, games)
	form.Evidence.Reference = "form-2"
	for i, isLater := range []bool{false, true} {
		f := newFeeder(t, openStore(t, Options{}))
		f.newest(granted(0, games))
		stream := snapshotOf(t, f.store)
		if !isLater {
			f.newest(form)
		}
		f.newest(eventAt(event.Withdrawn, 0, games))
		if isLater {
			f.newest(form)
		}
		f.replaceKeeping(t, uint64(i+1), stream)
		if f.consent(games).State == rules.StateGiven {
			t.Error("consent state after the restore = StateGiven, want the withdrawal to apply")
		}
		f.newest(form)
		if given := f.consent(games).State == rules.StateGiven; given != isLater {
			t.Errorf("consent given after a replay = %t, want %t", given, isLater)
		}
	}
}

// TestWithdrawalAfterARestore checks that replaying a consent from before a restore doesn't
// override a withdrawal made after the restore.
func TestWithdrawalAfterARestore(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	f.newest(eventAt(event.Requested, 0, "games"))
	stream := snapshotOf(t, f.store)
	f.newest(granted(0, "games"))
	f.replaceKeeping(t, 1, stream)
	f.newest(eventAt(event.Withdrawn, 0, "games"))
	f.newest(granted(0, "games"))
	if f.consent("games").State == rules.StateGiven {
		t.Error("consent state after a replay = StateGiven, want the withdrawal to apply")
	}
}

// TestLostFormKeepsOriginalTimestamp replays a consent that a restore dropped, for a subject with
// no record in the backup. The consent must keep its original timestamp.
func TestLostFormKeepsOriginalTimestamp(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	f.mustPutPolicy(shopPolicy(t, 1), "")
	stream := snapshotOf(t, f.store)
	first := firstStamp - hour
	f.newest(granted(first, "games"))
	f.replaceKeeping(t, 1, stream)
	f.newest(granted(0, "games"))
	if got := f.consent("games"); got.Since != first {
		t.Errorf("consent Since = %s, want %s", got.Since, first)
	}
}

// newest writes an event for subject 1 under the newest rules.
func (f *feeder) newest(e event.Event) {
	f.tb.Helper()
	if r := f.apply(f.command(nthKey(1), e))[0]; r.Err != nil {
		f.tb.Fatal(r.Err)
	}
}

// retractNewest retracts the newest event of the first subject.
func (f *feeder) retractNewest() {
	f.tb.Helper()
	history, _, err := f.store.History(nthKey(1), backend.HistoryPage{Limit: 100})
	if err != nil || len(history) == 0 {
		f.tb.Fatalf("History() = %d events, %v, want at least 1", len(history), err)
	}
	f.newest(event.Event{Kind: event.Retracted, Retraction: event.Retraction{
		Of: history[len(history)-1].Event.ID(), Reason: "a mistake", Author: "service desk",
	}})
}

// TestRestoreInPieces restores a backup over a history so long that it is compared in several
// batches.
func TestRestoreInPieces(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{minSummarized: 1}))
	f.putRestored(0)
	f.newest(granted(0, "news/email"))
	backup, country := snapshotOf(t, f.store), "PL"
	for i := range 3 * keepBatch {
		e := eventAt(event.Withdrawn, 0, "news/email")
		switch {
		case i%keepBatch == 7:
			attributes := event.Attributes{Country: &country}
			e = event.Event{Kind: event.AttributesSet, Attributes: attributes}
		case i%2 == 0:
			e = granted(0, "news/email")
			e.Evidence.Reference = fmt.Sprint("form-", i)
		}
		f.newest(e)
	}
	f.newest(retractionOf(0, history(t, f.store, nthKey(1))[9].Event))
	f.replaceKeeping(t, 1, backup)
	if got := f.consent("news/email").State; got != rules.StateWithdrawn || !f.replaysAlike() {
		t.Errorf("consent state after the restore = %v, want StateWithdrawn and an identical "+
			"log replay", got)
	}
}

// TestRestoreOverwritesNothing undoes an import after the backup, which leaves a gap in the
// restored event positions. A kept opt-out must not overwrite a restored event with the same
// timestamp.
func TestRestoreOverwritesNothing(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	f.putRestored(0)
	imported, at := f.beginImport(), f.stamp-minute
	f.apply(f.importRows(imported, nthKey(1),
		eventAt(event.Withdrawn, at-1, "news/email")))
	f.newest(granted(at, "news/email"))
	backup := snapshotOf(t, f.store)
	f.undoImport(imported)
	f.newest(eventAt(event.Suppressed, at))
	f.replaceKeeping(t, 1, backup)
	kinds := map[event.Kind]int{}
	for _, e := range history(t, f.store, nthKey(1)) {
		kinds[e.Event.Kind]++
	}
	if kinds[event.Granted] != 1 || kinds[event.Suppressed] != 1 {
		t.Errorf("event counts after the restore = %v, want 1 Granted and 1 Suppressed", kinds)
	}
}

// Two imports record the same opt-out, which is then retracted. A restore starts before the undo of
// the first import has processed the id.
func TestRestoreDuringUndoKeepsRetraction(t *testing.T) {
	t.Parallel()
	anna := nthKey(1)
	f := newFeeder(t, openStore(t, Options{Changes: fewChanges}))
	f.mustPutPolicy([]byte(restorePolicy), "")
	backup := snapshotOf(t, f.store)

	objection := eventAt(event.Objected, 0, "games")
	objection.Undated = true
	first := f.beginImport()
	f.mustApply(f.importRows(first, anna, objection))
	f.mustApply(f.importRows(f.beginImport(), anna, objection))
	f.mustApply(f.command(anna, f.retractionOfLast(anna, event.Objected)))
	f.undoSubjects(first)

	f.replace(t, 1001, backup)
	if !f.allows(anna, "games") {
		t.Error("allows(games) after the restore = false, want true because the objection was " +
			"retracted")
	}
}
