package health

import (
	"maps"
	"testing"
)

// TestOnlyChangesAreReported: callers log a warning when it begins and when it ends.
func TestOnlyChangesAreReported(t *testing.T) {
	var s Warnings
	if !s.Show("disk", "first") || s.Show("disk", "second") || s.ShowOnce("disk", "third") {
		t.Error("only the first call may report a new topic")
	}
	if got := maps.Collect(s.All()); !maps.Equal(got, map[string]string{"disk": "second"}) {
		t.Errorf("the warnings are %v", got)
	}
	if !s.End("disk") || s.End("disk") || s.Text("disk") != "" {
		t.Error("the warning must end once")
	}
}
