package store

import (
	"math"
	"testing"

	"github.com/consentd/consentd/consent"
)

func TestSampleRecords(t *testing.T) {
	t.Parallel()
	const large, small = 6000, 20
	f := newFeeder(t, openStore(t, Options{}))
	f.writeOld(grantsOf(0, large, 1))
	f.mustApply(Command{Write: &WriteCommand{
		Tenant: "small", RequestID: f.id(), Events: grantsOf(large, large+small, 1),
	}})

	sample := func(tenant string, steps int) (records int, fraction float64) {
		t.Helper()
		shouldStop := func() bool { steps--; return steps < 0 }
		fraction, err := f.store.SampleRecords(f.store.Head().Tenants[tenant], shouldStop,
			func(consent.Record) error { records++; return nil })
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
