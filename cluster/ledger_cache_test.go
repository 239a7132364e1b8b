package cluster

import "testing"

func TestSpareForCache(t *testing.T) {
	t.Parallel()
	const gib = 1 << 30
	for _, tt := range []struct {
		name        string
		used, limit int64
		mayGrow     bool
	}{
		{"unknown limit", gib, 0, true},
		{"half full", 4 * gib, 8 * gib, true},
		{"three quarters full", 6 * gib, 8 * gib, false},
		{"a small limit", gib / 8, gib / 4, false},
	} {
		if spare := spareForCache(tt.used, tt.limit); (spare > 0) != tt.mayGrow {
			t.Errorf("%s: spareForCache() = %d, positive = %t, want %t",
				tt.name, spare, spare > 0, tt.mayGrow)
		}
	}
}
