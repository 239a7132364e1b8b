package impact

import (
	"math"
	"testing"

	"github.com/google/go-cmp/cmp"
)

func TestMayMiss(t *testing.T) {
	t.Parallel()
	for _, f := range []Fraction{1.0 / 4096, 0.01, 0.5, 0.9, 4095.0 / 4096} {
		missed := func(ids int64) float64 { return math.Pow(1-float64(f), float64(ids)) }
		if n := f.MayMiss(); n < 1 || missed(n) > 0.05 || missed(n-1) <= 0.05 {
			t.Errorf("Fraction(%g).MayMiss() = %d (miss probability %g), want the smallest n with "+
				"probability <= 0.05", f, n, missed(n))
		}
	}
}

func TestScale(t *testing.T) {
	t.Parallel()
	flip := Flip{Permission: "ads"}
	c := &Comparison{
		Compared: 10, Opened: People{2, 1}, Flips: map[Flip]People{flip: {3, 1}},
		Retitled: map[string]int64{"ads": 1},
		pairs: []comparedPermission{
			{name: "ads", retitled: true}, {name: "rare", retitled: true}, {name: "same"},
		},
	}
	c.Scale(1)
	if c.Compared != 10 || len(c.Retitled) != 1 {
		t.Errorf("comparison after Scale(1) = %+v, want it unchanged", c)
	}

	c.Scale(0.25)
	got := []any{c.Compared, c.Opened, c.Flips[flip], c.Retitled}
	want := []any{int64(40), People{8, 4}, People{12, 4}, map[string]int64{"ads": 4, "rare": 0}}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("Scale(0.25) mismatch (-want +got):\n%s", diff)
	}
}
