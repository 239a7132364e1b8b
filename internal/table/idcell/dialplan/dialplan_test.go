package dialplan

import (
	"strings"
	"testing"
)

// The lists package compares Readings with the parser, in TestDialPlanMissesNoNumber.
func TestReadings(t *testing.T) {
	const parse = "needs a parser"
	for _, tt := range []struct{ country, cell, want string }{
		{"DE", "30123456", "+4930123456"},
		{"DE", "4921123456", "+494921123456 +4921123456"},
		{"US", "16505550104", "+16505550104"},
		{"US", "10345678", "+10345678"},
		{"US", "412", ""},
		{"ZW", "41234567", "+26341234567"}, // a retired length
		{"DE", "030123456", parse},
		{"DE", "4903012345", parse},
		{"DE", "447400123456", parse},
		{"DE", "30-123456", parse},
		{"UK", "7400123456", parse},
	} {
		numbers, ok := For(tt.country).Readings(tt.cell)
		got := strings.Join(numbers, " ")
		if !ok {
			got = parse
		}
		if got != tt.want {
			t.Errorf("For(%q).Readings(%q) = %q, want %q", tt.country, tt.cell, got, tt.want)
		}
	}
}
