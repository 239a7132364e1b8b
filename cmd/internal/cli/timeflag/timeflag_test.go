package timeflag

import "testing"

// An invalid value must leave the flag unset, because the user may skip an interactive prompt after
// a typo.
func TestInstantKeepsNoInvalidTime(t *testing.T) {
	var at Instant
	if err := at.Set("yesterday"); err == nil || !at.IsZero() {
		t.Errorf("Set(\"yesterday\") = %v with value %+v, want an error and the zero value",
			err, at)
	}
}
