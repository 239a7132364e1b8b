package requestid

import "testing"

func TestRetryGetsTheSameDerivedID(t *testing.T) {
	const now = 6_000_000 * step
	id, err := New(1)
	if err != nil || Time(id) != 1 {
		t.Fatalf("the id %x has the time %d: %v", id, Time(id), err)
	}

	derived := Derive(id, now)
	if !derived.HasTime() || Time(derived) != now+step {
		t.Errorf("the derived id %x has the time %d, want the next step", derived, Time(derived))
	}
	if Derive(id, now+step-1) != derived {
		t.Error("a retry within the step gets another id")
	}
	if Derive(withTime(id, 2), now) == derived {
		t.Error("another request gets the same id")
	}
}
