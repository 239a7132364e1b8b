package store

import (
	"slices"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/store/internal/recordmem"
)

func TestEachChangedRecord(t *testing.T) {
	t.Parallel()
	const old, added = 6000, 20
	f := newFeeder(t, openStore(t, Options{}))
	visit := func(after consent.Revision) (records []rules.Record) {
		t.Helper()
		err := f.store.EachChangedRecord(f.store.Head().Tenants[testTenant], after,
			func(r rules.Record) error {
				records = append(records, slices.Clone(r))
				return nil
			})
		if err != nil {
			t.Fatal(err)
		}
		return records
	}

	f.writeInBatches(grantsOf(0, old))
	before := f.store.Head().Revision
	if got := len(visit(before)); got != 0 {
		t.Errorf("EachChangedRecord(newest revision) visited %d records, want none", got)
	}

	// A new tenant ends a batch of changes, so the scan needs a second one.
	f.mustApply(Command{Write: &WriteCommand{
		Tenant: "other", RequestID: f.id(), Events: grantsOf(old+added, old+2*added),
	}})
	f.writeInBatches(grantsOf(old, old+added))

	visited := visit(before)
	if len(visited) < added || len(visited) > old/10 {
		t.Errorf("EachChangedRecord(before %d writes) visited %d records, want those and few more",
			added, len(visited))
	}
	changed, _ := f.store.state.Load().changedShards(f.store.Head().Tenants[testTenant], before)
	for _, e := range grantsOf(old, old+added) {
		if shard := recordmem.ShardOf(e.Key); !changed[shard] {
			t.Errorf("changedShards() lacks shard %d, which has a new record", shard)
		}
	}

	otherEpoch := consent.Revision{Epoch: before.Epoch + 1, Index: before.Index}
	for _, unknown := range []consent.Revision{{}, otherEpoch} {
		if got := len(visit(unknown)); got != old+added {
			t.Errorf("EachChangedRecord(%v) visited %d records, want %d", unknown, got, old+added)
		}
	}
}
