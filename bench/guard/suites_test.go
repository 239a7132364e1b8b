package main

import (
	"io"
	"testing"
)

func TestOnlyCIRequiresOtherPrograms(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	for ci, want := range map[string]int{"": len(comparisons) - 3, "true": len(comparisons)} {
		t.Setenv("CI", ci)
		if got := len(requiredComparisons(io.Discard)); got != want {
			t.Errorf("requiredComparisons() with CI=%q = %d rows, want %d", ci, got, want)
		}
	}
}
