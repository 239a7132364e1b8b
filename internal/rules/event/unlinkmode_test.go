package event

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

// TestStoredFormat pins the encoding that all released versions store in the ledger.
func TestStoredFormat(t *testing.T) {
	stored := map[UnlinkMode][]string{Dissolve: nil, Leave: {"anna"}, LeaveAndShare: {"anna", "anna"}}
	for mode, ids := range stored {
		if diff := cmp.Diff(ids, EncodeUnlinkMode(mode, "anna")); diff != "" {
			t.Errorf("Encode(%d) mismatch (-want +got):\n%s", mode, diff)
		}
		if got := DecodeUnlinkMode(ids); got != mode {
			t.Errorf("Decode(%q) = %d, want %d", ids, got, mode)
		}
	}

	if got := DecodeUnlinkMode(make([]string, 3)); got != LeaveAndShare {
		t.Errorf("Decode(3 ids) = %d, want %d", got, LeaveAndShare)
	}
}
