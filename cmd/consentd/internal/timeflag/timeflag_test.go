package timeflag

import "testing"

// A question on a terminal may be left unanswered after a typing error.
func TestInstantKeepsNoInvalidTime(t *testing.T) {
	var at Instant
	if err := at.Set("yesterday"); err == nil || !at.IsZero() {
		t.Errorf("after an invalid time: error %v, flag %+v", err, at)
	}
}
