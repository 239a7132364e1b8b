package rules

import (
	"maps"
	"slices"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testrapid"
	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"
)

// TestSummaryFoldsLikeHistory checks that FoldWithSummary gives the same record, effect and keep
// decision as folding with the full history.
func TestSummaryFoldsLikeHistory(t *testing.T) {
	c := foldContext(t)
	enough, late := 0, 0
	testrapid.Check(t, func(t *rapid.T) {
		l := testLedger{c: c}
		known := map[SummaryKey]SummaryEntry{}
		for at := consent.Time(10); at < 250; at += 10 {
			e := drawReplay(t, l.history, at)
			e.Recorded.Index = uint64(at)
			before, history := slices.Clone(l.record), slices.Clone(l.history)
			l.c.StoredTime = l.storedTime
			l.c.ErasedSubmissions = func() []ErasedSubmission { return l.erasedSubmissions }
			wantKeep := true
			var wantRecord Record
			var wantEffect event.Effect
			needsHistory := DependsOnHistory(&e, before)
			if needsHistory {
				wantRecord, wantEffect, wantKeep = FoldLate(before, history, e, l.c)
			} else {
				wantRecord, wantEffect = Fold(before, e, l.c)
			}
			got, effect, recorded, isEnough := before, event.Effect(0), consent.Time(0), false
			if known != nil {
				got, effect, recorded, isEnough = FoldWithSummary(before, e, l.c, known,
					func(at consent.Time) []event.Event {
						return slices.DeleteFunc(slices.Clone(history), func(h event.Event) bool {
							return h.OccurredAt != at
						})
					})
			}
			l.write(e)
			if !isEnough {
				// After an erasure, the record can differ from the remaining history until that
				// history is folded again.
				var folded Record
				if known, folded = Summarize(l.history, l.c); !folded.EqualExceptRevision(l.record) {
					known = nil
				}
				continue
			}
			if enough++; e.OccurredAt <= before.Newest() {
				late++
			}
			if !slices.Equal(got, wantRecord) || effect != wantEffect || (recorded == 0) != wantKeep {
				t.Fatalf("FoldWithSummary(%+v) mismatch\nhistory: %+v\neffect = %d, want %d; "+
					"kept = %t, want %t; record = %x, want %x (-want +got):\n%s",
					e, history, effect, wantEffect, recorded == 0, wantKeep, []uint64(got),
					[]uint64(wantRecord), cmp.Diff(wantRecord.Expand(c.Names), got.Expand(c.Names)))
			}
			original := l.c.IndexOfOriginal(history, e)
			if original >= 0 && history[original].OccurredAt != recorded {
				t.Fatalf("FoldWithSummary(%+v) recorded time = %d, want %d\nhistory: %+v",
					e, recorded, history[original].OccurredAt, history)
			}
			if again, _ := Summarize(l.history, l.c); !maps.Equal(again, known) {
				t.Fatalf("summary mismatch after folding %+v onto history %+v (-want +got):\n%s",
					e, history, cmp.Diff(again, known))
			}
		}
	})
	if enough == 0 || late == 0 {
		t.Errorf("FoldWithSummary() handled %d events, %d of them late, want both counts > 0",
			enough, late)
	}
}

// drawReplay generates an event that may replay an event in history, refer to one, or arrive late.
func drawReplay(t *rapid.T, history []event.Event, at consent.Time) event.Event {
	e := drawEvent(t, at)
	if isAboutConsent(&e) || e.Kind.Lifts() ||
		e.Attributes.GuardianAuthorised != nil {
		e.Evidence.Reference = rapid.SampledFrom([]string{"", "a", "b", "c"}).Draw(t, "reference")
	}
	e.Unique = e.MayBeUnique() && !oneIn(t, 3, "with a shared reference")
	switch rapid.IntRange(0, 6).Draw(t, "time") {
	case 0, 1:
		e.Stamped = !e.IsDenial()
	case 2:
		e.Undated = true
	case 3:
		if len(history) > 0 {
			e = rapid.SampledFrom(history).Draw(t, "again")
			e.OccurredAt, e.Stamped = at, !e.IsDenial()
		}
	case 4:
		e.OccurredAt = max(1, at-consent.Time(rapid.IntRange(1, 60).Draw(t, "late by")))
	case 5:
		if len(history) > 0 {
			of := rapid.SampledFrom(history).Draw(t, "beside")
			e.OccurredAt = of.OccurredAt
			if of.Kind == event.Used || of.IsDenial() && of.Kind != event.Retracted {
				e = of
			}
		}
	}
	if rapid.IntRange(0, 5).Draw(t, "plain and late") == 0 {
		kind := rapid.SampledFrom([]event.Kind{
			event.Withdrawn, event.Withdrawn, event.Objected, event.Refused, event.Used,
		}).Draw(t, "plain")
		e = event.Event{
			Kind: kind, OccurredAt: consent.Time(rapid.IntRange(1, int(at)).Draw(t, "at")),
			Scope: event.Scope{Permissions: []string{"newsletter/email"}},
		}
		if kind == event.Used && rapid.Bool().Draw(t, "plain and dormant") {
			e.Dormant = e.Scope.Permissions
		}
	}
	if e.Terms.ValidFrom != 0 {
		e.Terms.ValidFrom = e.OccurredAt
	}
	if e.Terms.ExpiresAt != 0 && e.Terms.ExpiresAt <= e.OccurredAt {
		e.Terms.ExpiresAt = e.OccurredAt + 5
	}
	if rapid.IntRange(0, 30).Draw(t, "retract") == 0 && len(history) > 0 {
		of := rapid.SampledFrom(history).Draw(t, "retracted")
		e = event.Event{
			Kind: event.Retracted, OccurredAt: at,
			Retraction: event.Retraction{Of: of.ID(), Reason: "r", Author: "a"},
		}
	}
	return e
}
