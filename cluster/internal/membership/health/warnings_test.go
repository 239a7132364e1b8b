package health

import (
	"maps"
	"testing"
)

// TestOnlyChangesAreReported checks that Show and End return true only on a state change, which
// callers use to log the start and end of a warning.
func TestOnlyChangesAreReported(t *testing.T) {
	var s Warnings
	if !s.Show("disk", "first") || s.Show("disk", "second") || s.ShowOnce("disk", "third") {
		t.Error("Show, Show, ShowOnce on one topic returned unexpected results, want true, " +
			"false, false")
	}
	if got := maps.Collect(s.All()); !maps.Equal(got, map[string]string{"disk": "second"}) {
		t.Errorf("All() = %v, want map[disk:second]", got)
	}
	if !s.End("disk") || s.End("disk") || s.Text("disk") != "" {
		t.Error("End, End, Text on one topic returned unexpected results, want true, false, \"\"")
	}
}
