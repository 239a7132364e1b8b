package event

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

// TestUnlinkModeEncoding pins the encoding that all releases store in the ledger.
func TestUnlinkModeEncoding(t *testing.T) {
	stored := map[UnlinkMode][]string{
		Dissolve: nil, Leave: {"anna"}, LeaveAndShare: {"anna", "anna"},
	}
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

func TestBucket(t *testing.T) {
	for _, tt := range []struct {
		pseudonym Pseudonym
		want      uint32
	}{
		{Pseudonym{0, 1<<64 - 1}, 0},
		{Pseudonym{1<<44 - 1, 0}, 0},
		{Pseudonym{1 << 44, 0}, 1},
		{Pseudonym{1<<64 - 1, 0}, Buckets - 1},
	} {
		if got := tt.pseudonym.Bucket(); got != tt.want {
			t.Errorf("Pseudonym(%x).Bucket() = %d, want %d", tt.pseudonym, got, tt.want)
		}
	}
}
