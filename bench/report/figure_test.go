package report

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestSpread(t *testing.T) {
	tests := []struct {
		values   []float64
		want     Spread
		relative float64
	}{
		{[]float64{7}, Spread{7, 7, 7, 1}, 0},
		{[]float64{9, 11}, Spread{10, 9, 11, 2}, 0.1},
		{[]float64{12, 8, 10}, Spread{10, 8, 12, 3}, 0.2},
		{[]float64{0, 0, 4}, Spread{0, 0, 4, 3}, 0},
	}
	for _, test := range tests {
		got := spreadOf(test.values)
		if diff := cmp.Diff(test.want, got); diff != "" {
			t.Errorf("spreadOf(%v) mismatch (-want +got):\n%s", test.values, diff)
		}
		if got.relative() != test.relative {
			t.Errorf("spreadOf(%v).relative() = %v, want %v",
				test.values, got.relative(), test.relative)
		}
	}
}

func TestSpreadOfMissingMetrics(t *testing.T) {
	r := sampleReport(3)
	if s, unit, found := r.Spread("last-allow"); !found || unit != "µs" || s.Median != 13_500 {
		t.Errorf("Spread(last-allow) = %+v, %s, %v, want median 13500, µs, true", s, unit, found)
	}
	r.Runs[1].Extra = nil
	if s, _, found := r.Spread("last-allow"); found {
		t.Errorf("Spread(metric missing from one run) = %+v, want not found", s)
	}
	if s, _, found := new(Report).Spread("rate"); found {
		t.Errorf("Spread(rate) of an empty report = %+v, want not found", s)
	}
}
