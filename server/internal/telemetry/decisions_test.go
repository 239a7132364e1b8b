package telemetry

import (
	"fmt"
	"sync"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/prometheus/client_golang/prometheus"
)

// TestDecisionLabelsAreBounded checks that the cardinality of the permission label is capped.
func TestDecisionLabelsAreBounded(t *testing.T) {
	var d Decisions
	for i := range maxCountedPermissions + 10 {
		d.Add(fmt.Sprint(i), consent.ReasonConsent)
	}
	collected := make(chan prometheus.Metric, 2*maxCountedPermissions)
	d.Collect(collected)
	if n := len(collected); n != maxCountedPermissions+1 {
		t.Errorf("Collect() returned %d series, want %d", n, maxCountedPermissions+1)
	}
}

// TestDecisionsOfAllGoroutinesAreCounted checks that the striped counters lose no concurrent
// updates.
func TestDecisionsOfAllGoroutinesAreCounted(t *testing.T) {
	var d Decisions
	var all sync.WaitGroup
	for range 100 {
		all.Go(func() {
			d.Add("newsletter/email", consent.ReasonConsent)
			d.AddTally("newsletter/email", &Tally{consent.ReasonConsent: 2})
		})
	}
	all.Wait()
	if got := d.snapshot()["newsletter/email"].byReason(); got[consent.ReasonConsent] != 300 ||
		d.total() != 300 {
		t.Errorf("byReason() = %v, total() = %d, want 300 CONSENT decisions", got, d.total())
	}
}
