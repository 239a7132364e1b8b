package retention

import (
	"testing"

	"github.com/consentd/consentd/internal/rules/event"
)

func TestCounter(t *testing.T) {
	tenant := newTenant(t, purpose("ads", forgets))
	counter := NewCounter(tenant, onDay(100))
	for _, e := range []event.Event{
		refusal("ads", 0), grant("ads", 1), grant("ads", 2, stamped), // deleted
		grant("ads", 3, stamped, noReference),       // deleted
		grant("ads", 4, undated),                    // kept
		grant("ads", 99), grant("ads", 80, undated), // not expired yet
	} {
		counter.Add(fold(t, tenant, e))
	}

	if counter.Deleted != 4 || counter.Kept != 1 {
		t.Errorf("Deleted, Kept = %d, %d, want 4, 1", counter.Deleted, counter.Kept)
	}
}
