package lists

import (
	"math"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/consentd/consentd/internal/test/testrapid"
)

func TestColumnByPosition(t *testing.T) {
	for _, tt := range []struct{ name, list, column, separator, want string }{
		{"a rating of 1", "410,242,3\n411,377,1\n412,51,2\n", "1", "", "410 411 412"},
		{"in the first row", "410\t242\t1\n411\t377\t3\n", "1", "", "410 411"},
		{"the first person", "1,2,5\n2,7,3\n", "1", "", "1 2"},
		{"the second column", "7,411\n8,412\n", "2", "", "411 412"},
		{"a word of headers", "411,email\n412,web\n", "1", "", "411 412"},
		{"a header", "item,user_id\n7,411\n", "2", "", "411"},
		{"a word above numbers", "buyer,n\n1,1\n2,1\n3,1\n", "1", "", "1 2 3"},
		{"a word above addresses", "Who,n\na@example.com,1\n", "1", "", "a@example.com"},
		{"the name of addresses", "name,1\nAl,a@example.com\n", "1", "", "a@example.com"},
		{"a generated name", "7,411\n", "column 2", "", "411"},
		{"a generated header", "subject,column 2\n7,411\n", "column 2", "", "411"},
		{"a prefix", "auth0|5f\nauth0|6a\n", "1", "", "auth0|5f auth0|6a"},
		{"colons", "411::F::25\n412::M::35\n", "1", "::", "411 412"},
		{"colons with a header", "n::user_id\n1::411\n", "", "::", "411"},
		{"whitespace", "  7 \t411 \n8  412\n", "2", Whitespace, "411 412"},
		{"uneven rows", "411 7\n412 7 8 9\n413\n", "1", Whitespace, "411 412 413"},
		{"a shifted row", "a,411\nb,c,412\n", "2", "", "411 !"},
	} {
		o := onlyIDs
		o.Column, o.Separator = tt.column, tt.separator
		equal(t, tt.name, idsOf(readList(t, o, tt.list)), tt.want)
	}

	o := onlyIDs
	o.Column, o.NoHeader = "1", true
	equal(t, "no header", idsOf(readList(t, o, "1,2\n3,4\n")), "1 3")
	o.Column = "3"
	hasText(t, "too far", listError(t, o, "1,2\n3,4\n"), "column 3 is out of range")
}

func TestSeparatorsRoundTrip(t *testing.T) {
	cell := rapid.StringMatching(`[a: \t"]{0,4}`)
	testrapid.Check(t, func(rt *rapid.T) {
		o := onlyIDs
		o.Column, o.NoHeader = "1", true
		o.Separator = rapid.SampledFrom([]string{"::", " : ", Whitespace}).Draw(rt, "separator")
		rows := [][]string{{"u1", cell.Draw(rt, "second"), cell.Draw(rt, "third"), "end"}}

		r := openList(t, o, writeList(t, "list.dat", delimited(rows, o.Separator, "\n")))
		var back strings.Builder
		w := must[*Writer](rt)(NewCopyWriter(&back, r))
		w.escape = strings.Clone // escaping would prefix a leading tab with an apostrophe
		writeRows(t, w, r)
		equal(rt, back.String(), cellsOf(t, openList(t, o, writeList(t, "back", back.String()))), rows)
	})
}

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
