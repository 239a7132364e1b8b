package store

import (
	"fmt"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/google/go-cmp/cmp"
)

// TestHistoryByPages reads a history with every page size, and compares the result with a
// single-page read.
func TestHistoryByPages(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	key := nthKey(1)
	// The timestamps are out of order and include a duplicate.
	for _, at := range []consent.Time{50, 10, 30, 30, 20} {
		f.write(key, eventAt(event.Used, at, "newsletter/email"), granted(at, "newsletter/email"))
	}
	f.write(nthKey(2), granted(40, "newsletter/email"))
	want := history(t, f.store, key)
	if len(want) != 8 {
		t.Fatalf("history has %d events, want 8 after deduplication", len(want))
	}
	for limit := 1; limit <= len(want)+1; limit++ {
		var got []backend.RecordedEvent
		page := backend.HistoryPage{Limit: limit}
		for more := true; more; {
			var events []backend.RecordedEvent
			var err error
			if events, more, err = f.store.History(key, page); err != nil {
				t.Fatal(err)
			}
			if len(events) > limit || more && len(events) < limit {
				t.Fatalf("History(Limit: %d) = %d events, more = %v, want a full page or a "+
					"shorter last page", limit, len(events), more)
			}
			got = append(got, events...)
			last := events[len(events)-1]
			page.AfterTime, page.AfterIndex, page.AfterOrdinal = last.Event.OccurredAt, last.Index,
				last.Ordinal
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("History(Limit: %d) mismatch (-single page +paginated):\n%s", limit, diff)
		}
	}
}

// TestHistoryUsesBloomFilters checks that History uses the bloom filters to skip files that have no
// events for the subject. This includes the lowest level, which holds most events.
func TestHistoryUsesBloomFilters(t *testing.T) {
	t.Parallel()
	for _, compacted := range []bool{false, true} {
		t.Run(fmt.Sprintf("in the lowest level: %t", compacted), func(t *testing.T) {
			f := newFeeder(t, openStore(t, Options{}))
			db := f.store.state.Load().ledger.db
			const subjects = 100
			for i := range uint64(subjects) {
				f.write(nthKey(2*i), granted(f.stamp, "newsletter/email"))
			}
			err := db.Flush()
			if err == nil && compacted {
				err = db.Compact(t.Context(), []byte{prefixEvent}, []byte{prefixEvent + 1}, false)
			}
			if err != nil {
				t.Fatal(err)
			}
			before := db.Metrics().Filter
			for i := range uint64(2 * subjects) {
				if got, want := len(history(t, f.store, nthKey(i))), int(1-i%2); got != want {
					t.Fatalf("subject %d has %d events, want %d", i, got, want)
				}
			}
			after := db.Metrics().Filter
			if spared := after.Hits - before.Hits; spared < subjects*9/10 {
				t.Errorf("bloom filters avoided %d reads for %d unknown subjects, want at "+
					"least 90%%", spared, subjects)
			}
		})
	}
}

func TestHistoryOfUnknownSubject(t *testing.T) {
	t.Parallel()
	s := openStore(t, Options{})
	if events, more, err := s.History(nthKey(1), backend.HistoryPage{Limit: 1}); len(events) != 0 ||
		more || err != nil {
		t.Errorf("History(unknown subject) = %v, %v, %v, want no events, false, nil",
			events, more, err)
	}
	if _, _, err := s.History(nthKey(1), backend.HistoryPage{}); err == nil {
		t.Error("History(Limit: 0) succeeded, want an error")
	}
}

func TestStoredEventRequiresRulesOfAllParts(t *testing.T) {
	t.Parallel()
	plain := eventAt(event.Withdrawn, firstStamp)
	live := plain
	live.Live = true
	first := recording{importNumber: 1, at: firstStamp, recordedAt: firstStamp}
	once, replayed := []recording{first}, []recording{first, first.replayedBy(2, true)}

	for name, tt := range map[string]struct {
		stored storedEvent
		ofPart version.Rules
	}{
		"no optional part":     {storedEvent{}, version.UnversionedRules},
		"a caller":             {storedEvent{caller: "crm"}, version.RetractionRules},
		"a recording":          {storedEvent{recordings: once}, version.ImportUndoRules},
		"a replayed recording": {storedEvent{recordings: replayed}, version.SharedUnlinkRules},
	} {
		for e, want := range map[*event.Event]version.Rules{
			&plain: tt.ofPart, &live: version.VerbatimRules,
		} {
			tt.stored.event = e
			if got := tt.stored.requiredRules(); got != want {
				t.Errorf("requiredRules() with %s = %d, want %d", name, got, want)
			}
		}
	}
}
