package store

import (
	"math"
	"slices"
	"testing"

	"github.com/consentd/consentd/internal/rules"
)

func TestSampleRecords(t *testing.T) {
	t.Parallel()
	const large, small = 6000, 20
	f := newFeeder(t, openStore(t, Options{}))
	f.writeInBatches(grantsOf(0, large))
	f.mustApply(Command{Write: &WriteCommand{
		Tenant: "small", RequestID: f.id(), Events: grantsOf(large, large+small),
	}})

	sample := func(tenant string, steps int) (records int, fraction float64) {
		t.Helper()
		shouldStop := func() bool { steps--; return steps < 0 }
		fraction, err := f.store.SampleRecords(f.store.Head().Tenants[tenant], shouldStop,
			func(rules.Record) error { records++; return nil })
		if err != nil {
			t.Fatal(err)
		}
		return records, fraction
	}

	if records, fraction := sample(testTenant, math.MaxInt); records != large || fraction != 1 {
		t.Errorf("SampleRecords(no limit) = %d records, fraction %g, want all records, fraction 1",
			records, fraction)
	}
	records, fraction := sample(testTenant, 1000)
	if estimate := float64(records) / fraction; fraction > 0.5 || math.Abs(estimate/large-1) > 0.1 {
		t.Errorf("SampleRecords() = %d records, fraction %g, want a fraction <= 0.5 and an "+
			"estimate within 10%% of %d", records, fraction, large)
	}
	if _, fraction := sample(testTenant, 0); fraction <= 0 {
		t.Errorf("SampleRecords(zero budget) fraction = %g, want > 0", fraction)
	}

	// Scanning other tenants' records also consumes the budget.
	if records, same := sample("small", 1000); same != fraction || records >= small {
		t.Errorf("SampleRecords(small tenant) = %d records, fraction %g, want a partial sample "+
			"with fraction %g", records, same, fraction)
	}
}

// writeInBatches writes more events than fit into one command.
func (f *feeder) writeInBatches(events []KeyedEvent) {
	f.tb.Helper()
	for batch := range slices.Chunk(events, 1000) {
		f.mustApply(Command{Write: &WriteCommand{
			Tenant: testTenant, RequestID: f.id(), Events: batch,
		}})
	}
}

// grantsOf returns a consent for every id in [first, end).
func grantsOf(first, end uint64) (events []KeyedEvent) {
	for id := first; id < end; id++ {
		grant := granted(firstStamp-hour, benchPermissions[0])
		events = append(events, KeyedEvent{nthKey(id), grant})
	}
	return events
}
