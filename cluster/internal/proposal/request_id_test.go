package proposal

import "testing"

func TestRetryGetsTheSameDerivedID(t *testing.T) {
	const now = 6_000_000 * derivedIDStep
	id, err := NewRequestID(1)
	if err != nil || RequestTime(id) != 1 {
		t.Fatalf("the id %x has the time %d: %v", id, RequestTime(id), err)
	}

	derived := DeriveRequestID(id, now)
	if !derived.HasTime() || RequestTime(derived) != now+derivedIDStep {
		t.Errorf("the derived id %x has the time %d, want the next step",
			derived, RequestTime(derived))
	}
	if DeriveRequestID(id, now+derivedIDStep-1) != derived {
		t.Error("a retry within the step gets another id")
	}
	if DeriveRequestID(withTime(id, 2), now) == derived {
		t.Error("another request gets the same id")
	}
}
