package testlong

import (
	"flag"
	"strconv"
	"testing"
)

type skipRecorder struct {
	testing.TB
	skipped bool
}

func (r *skipRecorder) Skip(...any) { r.skipped = true }

func TestSkip(t *testing.T) {
	defer flag.Set("test.short", strconv.FormatBool(testing.Short()))

	for _, tt := range []struct {
		long, short string
		want        [2]bool
	}{
		{"", "false", [2]bool{true, true}},
		{"", "true", [2]bool{true, true}},
		{"1", "true", [2]bool{false, true}},
		{"1", "false", [2]bool{false, false}},
	} {
		t.Setenv("LONG", tt.long)
		flag.Set("test.short", tt.short)

		long, full := &skipRecorder{TB: t}, &skipRecorder{TB: t}
		Skip(long)
		SkipUnlessFull(full)
		if got := [2]bool{long.skipped, full.skipped}; got != tt.want {
			t.Errorf("LONG=%s -short=%s: skipped by Skip and SkipUnlessFull = %v, want %v",
				tt.long, tt.short, got, tt.want)
		}
	}
}
