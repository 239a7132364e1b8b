package testrapid

import (
	"os"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

func TestCheckIsRepeatable(t *testing.T) {
	if os.Getenv("RAPID_SEED") == "0" {
		t.Skip("RAPID_SEED=0 asks for random seeds")
	}

	draw := func() (values []int) {
		Check(t, func(t *rapid.T) { values = append(values, rapid.Int().Draw(t, "value")) })
		return values
	}
	if want, got := draw(), draw(); !slices.Equal(got, want) {
		t.Errorf("second Check drew %v, want %v", got, want)
	}
}
