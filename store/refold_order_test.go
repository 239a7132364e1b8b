package store_test

import (
	"flag"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/foldrules"
	"github.com/consentd/consentd/internal/test/randomlog"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/store"
)

var refoldedLogs = flag.Uint64("refolded-logs", 4, "number of random logs that are refolded")

// TestRefoldOrderChangesNoFact checks that refolding a random outdated state gives the same records
// in two orders: in the leader's batches, which group linked ids, and one id at a time.
func TestRefoldOrderChangesNoFact(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	const ids = 16
	for seed := range *refoldedLogs {
		batched, single := oldRandomState(t, seed, ids), oldRandomState(t, seed, ids)

		command, next, err := batched.Store.NextRefold(nil)
		if err != nil || next != nil || len(command.Subjects) == 0 {
			t.Fatalf("seed %d: NextRefold(nil) = %v, %v, %v, want a single non-empty batch",
				seed, command, next, err)
		}
		batched.Apply(store.Command{Refold: command})
		for id := range ids {
			subjects := []store.Key{randomlog.Key(id)}
			single.Apply(store.Command{Refold: &store.RefoldCommand{Subjects: subjects}})
		}

		for id := range ids {
			got := batched.Store.Record(randomlog.Key(id), new(store.Buffer))
			want := single.Store.Record(randomlog.Key(id), new(store.Buffer))
			if got.NeedsRefold(consent.NewestRules) || !got.EqualExceptRevision(want) {
				t.Errorf("seed %d, id %d: the record is\n%x, want\n%x", seed, id, got, want)
			}
		}
	}
}

// oldRandomState returns a log whose records all need a refold.
func oldRandomState(t *testing.T, seed uint64, ids int) *randomlog.Log {
	t.Helper()
	s, err := randomlog.Open(nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})

	log := randomlog.New(s, seed, foldrules.Oldest, ids)
	log.Run(100)
	log.Rules = consent.NewestRules

	var keys []store.Key
	for id := range ids {
		keys = append(keys, randomlog.Key(id))
	}
	store.DowngradeRecords(t, s, keys)
	return log
}
