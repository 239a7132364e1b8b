package main

import (
	"strings"
	"testing"
	"time"
)

// TestChoiceAgreesWithIAB compares encoded TC strings with the output of the IAB's reference
// encoder (npm package @iabtechlabtcf/core, version 1.5.21).
func TestChoiceAgreesWithIAB(t *testing.T) {
	day, vendors := time.Date(2026, 6, 1, 15, 4, 5, 0, time.UTC), []int{2, 32, 52, 755}
	for _, test := range []struct {
		name   string
		choice choice
		want   string
	}{
		{
			"all agreed", choice{
				at: day, purposes: []int{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11},
				interests: []int{2, 7, 8, 9, 10, 11}, features: []int{1, 2}, vendors: vendors,
				disclosed: vendors,
			},
			"CQlH_MAQlH_MAEsACBENAHEsAP_gAEPgAAYgF5wBAABAAgABoAvMC84AgAAgAQAA0AXmAAAA" +
				".IF5wBAABAAgABoAvMAAA",
		},
		{
			"all refused", choice{at: day, disclosed: vendors},
			"CQlH_MAQlH_MAEsACBENAHEgAAAAAAAAAAYgAAAAAAAA.IF5wBAABAAgABoAvMAAA",
		},
	} {
		if got := test.choice.String(); got != test.want {
			t.Errorf("%s: choice.String() mismatch:\n got %s\nwant %s",
				test.name, strings.ReplaceAll(got, ".", "\n     ."),
				strings.ReplaceAll(test.want, ".", "\n     ."))
		}
	}
}
