package proposal

import "testing"

func TestRetryGetsTheSameDerivedID(t *testing.T) {
	const now = 6_000_000 * derivedIDStep
	id, err := NewRequestID(1)
	if err != nil || RequestTime(id) != 1 {
		t.Fatalf("NewRequestID(1) = %x (time %d), %v, want time 1", id, RequestTime(id), err)
	}

	derived := DeriveRequestID(id, now)
	if !derived.HasTime() || RequestTime(derived) != now+derivedIDStep {
		t.Errorf("DeriveRequestID() = %x with time %d, want the time rounded up to the next step",
			derived, RequestTime(derived))
	}
	if DeriveRequestID(id, now+derivedIDStep-1) != derived {
		t.Error("DeriveRequestID() returned a different id for a retry in the same time step")
	}
	if DeriveRequestID(withTime(id, 2), now) == derived {
		t.Error("DeriveRequestID() returned the same id for two different requests")
	}
}
