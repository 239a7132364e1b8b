package lists

import (
	"math"
	"strings"
	"testing"
)

// FuzzPositions checks that the reader terminates with any position and separator.
func FuzzPositions(f *testing.F) {
	f.Add("1::2\n3::\"4\n", "2", "::")
	f.Add(" 1 \t2 \n\n\"\" 3\n", "1", Whitespace)
	f.Add("\"1\n0,1\na@example.com\n", "1", "")
	f.Fuzz(func(t *testing.T, list, position, separator string) {
		o := onlyIDs
		o.Column, o.Separator, o.Stdin = position, separator, strings.NewReader(list)
		r, err := Open([]string{"-"}, o)
		if err != nil {
			return
		}
		defer r.Close()

		if r.ConfirmColumn(t.Context(), &fakeRecords{objectors: "3"}, forReco) == nil {
			fuzzRows(t, r, math.MaxInt)
		}
	})
}
