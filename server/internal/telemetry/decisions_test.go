package telemetry

import (
	"fmt"
	"sync"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/prometheus/client_golang/prometheus"
)

// TestDecisionLabelsAreBounded counts more permissions than have their own series.
func TestDecisionLabelsAreBounded(t *testing.T) {
	var d Decisions
	for i := range maxCountedPermissions + 10 {
		d.Add(fmt.Sprint(i), consent.ReasonConsent)
	}
	collected := make(chan prometheus.Metric, 2*maxCountedPermissions)
	d.Collect(collected)
	if n := len(collected); n != maxCountedPermissions+1 {
		t.Errorf("%d series, want %d", n, maxCountedPermissions+1)
	}
}

// TestDecisionsOfAllGoroutinesAreCounted: the stripes add up.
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
		t.Errorf("%v, %d in total, want 300 consents", got, d.total())
	}
}
