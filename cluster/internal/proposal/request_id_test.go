package proposal

import (
	"testing"
	"uuid"

	"github.com/consentd/consentd/internal/api/backend"
)

func TestRetryGetsTheSameDerivedID(t *testing.T) {
	const now = 6_000_000 * derivedIDStep
	id := backend.RequestID(uuid.NewV7()).WithTime(1)
	if id.Time() != 1 {
		t.Fatalf("WithTime(1) = %x (time %d), want time 1", id, id.Time())
	}

	derived := DeriveRequestID(id, now)
	if !derived.HasTime() || derived.Time() != now+derivedIDStep {
		t.Errorf("DeriveRequestID() = %x with time %d, want the time rounded up to the next step",
			derived, derived.Time())
	}
	if DeriveRequestID(id, now+derivedIDStep-1) != derived {
		t.Error("DeriveRequestID() returned a different id for a retry in the same time step")
	}
	if DeriveRequestID(id.WithTime(2), now) == derived {
		t.Error("DeriveRequestID() returned the same id for two different requests")
	}
}
