package textfile

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

// TestLineEnds compares line splitting with a regular expression, for every kind of line ending and
// for reads that end mid-line.
func TestLineEnds(t *testing.T) {
	ends := regexp.MustCompile("\r\n|\r|\n")
	testrapid.Check(t, func(rt *rapid.T) {
		text := rapid.StringMatching("([ab]{0,20}[\r\n]{0,3}){0,6}").Draw(rt, "text")
		want := ends.Split(text, -1)
		if last := len(want) - 1; want[last] == "" {
			want = want[:last]
		}
		r := NewLines(iotest.OneByteReader(strings.NewReader(text)), UTF8, true)
		var got []string
		l, err := r.Next()
		for ; err == nil; l, err = r.Next() {
			if got = append(got, l.Text); l.Number != len(got) {
				rt.Fatalf("line number = %d, want %d", l.Number, len(got))
			}
		}
		if !errors.Is(err, io.EOF) || !slices.Equal(got, want) {
			rt.Fatalf("lines of %q = %q, %v, want %q, EOF", text, got, err, want)
		}
	})
}

// TestSplitAllocatesLinearly splits quoted rows at the wrong delimiter, as format detection does.
// Every row is then malformed, and those that end in an open quote also push back lines.
func TestSplitAllocatesLinearly(t *testing.T) {
	for _, text := range []string{`"100001","0"`, `"100001,0`, `a";"b`} {
		allocated := func(rows int) uint64 {
			lines := slices.Repeat([]Line{{Text: text, End: "\n"}}, rows)
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			Split(lines, ";")
			runtime.ReadMemStats(&after)
			return after.TotalAlloc - before.TotalAlloc
		}

		if ratio := allocated(5000) / allocated(500); ratio > 30 {
			t.Errorf("Split(%q) allocates %d times as much for 10 times the rows, want at most 30",
				text, ratio)
		}
	}
}

// TestRecordsAreIndependent checks that a failed lookahead doesn't change how later rows are read.
func TestRecordsAreIndependent(t *testing.T) {
	line := rapid.SampledFrom([]string{`a,b`, `"a`, `a"`, `a","b`, `"a",b`, `""`})
	testrapid.Check(t, func(rt *rapid.T) {
		var lines []Line
		for i, text := range rapid.SliceOfN(line, 10, 30).Draw(rt, "lines") {
			lines = append(lines, Line{Number: i + 1, Text: text, End: "\n"})
		}

		for _, got := range Split(lines, ",") {
			want := Split(lines[got.Line-1:], ",")[0]
			if !errors.Is(got.Err, want.Err) || !slices.Equal(got.Cells, want.Cells) {
				rt.Fatalf("Split() has %v, want %v", got, want)
			}
		}
	})
}

// splitText returns the rows in text, each formatted as its line number followed by its cells or
// error.
func splitText(t *testing.T, text, delimiter string) []string {
	t.Helper()
	lines := NewLines(strings.NewReader(text), UTF8, false)
	r := NewRecords(lines, delimiter)

	// Read all records first, to detect a record that overwrites an earlier one.
	var records []Record
	rec, err := r.Next()
	for ; err == nil; rec, err = r.Next() {
		records = append(records, rec)
	}

	var got []string
	for _, rec := range records {
		if rec.Err != nil {
			got = append(got, fmt.Sprintf("%d! %v", rec.Line, rec.Err))
		} else {
			got = append(got, fmt.Sprintf("%d %q", rec.Line, rec.Cells))
		}
	}
	if !errors.Is(err, io.EOF) {
		t.Fatal(err)
	}
	return got
}

func TestRecords(t *testing.T) {
	long := strings.Repeat("x", RowBytes+1)
	malformed, unclosed := "! "+errMalformedQuotes.Error(), "! "+errUnclosedQuote.Error()
	tooLong := "! " + ErrRowTooLong.Error()
	for _, tt := range []struct{ name, text, delimiter, want string }{
		{"nothing", "", ",", ""},
		{"one row without an end", "a,b", ",", `1 ["a" "b"]`},
		{"LF and CRLF", "a,b\r\nc,d\n", ",", `1 ["a" "b"], 2 ["c" "d"]`},
		{"empty cells", ",,\n;\n", ",", `1 ["" "" ""], 2 [";"]`},
		{"semicolons", "a;\"b;c\";d,e\n", ";", `1 ["a" "b;c" "d,e"]`},
		{"tabs", "a\tb\n", "\t", `1 ["a" "b"]`},
		{"a delimiter of several bytes", "a→b→\n", "→", `1 ["a" "b" ""]`},
		{"doubled quotes", `"say ""hi""",""` + "\n", ",", `1 ["say \"hi\"" ""]`},
		{"line ends in cells are kept", "\"a\r\nb\",c\nd\n", ",", `1 ["a\r\nb" "c"], 3 ["d"]`},
		{"quotes within a bare cell", "a\"b\"c,d\n", ",", `1 ["a\"b\"c" "d"]`},
		{"text after a quote", "\"a\"b,c\nd\n", ",", "1" + malformed + `, 2 ["d"]`},
		{"a quote never closed", "a\n\"b,c\nd\ne\n", ",",
			`1 ["a"], 2` + unclosed + `, 3 ["d"], 4 ["e"]`},
		{"a quote closed in the wrong place", "\"b,c\nd\n\"e\",f\ng", ",",
			"1" + malformed + `, 2 ["d"], 3 ["e" "f"], 4 ["g"]`},
		{"a line too long", long + "\nb\n", ",", "1" + tooLong + `, 2 ["b"]`},
		{"a quoted line too long", "\"a\n" + long + "\nb\n", ",",
			"1" + unclosed + ", 2" + tooLong + `, 3 ["b"]`},
		{"a last line too long", "a\n" + long, ",", `1 ["a"], 2` + tooLong},
	} {
		if got := strings.Join(splitText(t, tt.text, tt.delimiter), ", "); got != tt.want {
			t.Errorf("%s: records = %s, want %s", tt.name, got, tt.want)
		}
	}
}

// TestStrayQuoteInvalidatesOneRow checks that any number of lines after a stray quote are reparsed,
// in bounded memory.
func TestStrayQuoteInvalidatesOneRow(t *testing.T) {
	// The quoted field opened by the first quote extends to the second. Neither quote is near the
	// end of the input.
	plain := strings.Repeat("row,x\n", 10_000)
	got := splitText(t, plain+`"`+plain+`"`+strings.Repeat(plain, 4), ",")
	if len(got) != 60_000 {
		t.Fatalf("got %d rows, want 60000", len(got))
	}
	for i, row := range got {
		if isStray := i == 10_000 || i == 20_000; isStray != strings.Contains(row, "!") {
			t.Errorf("row %d = %s, want error: %t", i, row, isStray)
		}
	}
}

// TestRecordsRoundTrip writes quoted and unquoted cells and reads them back. The long cells exceed
// maxSharedBytes and the line buffer.
func TestRecordsRoundTrip(t *testing.T) {
	piece := rapid.SampledFrom([]string{
		"a", "ü", " ", ",", "→", `"`, `""`, "\n", "\r\n", strings.Repeat("x", maxSharedBytes),
	})
	cell := rapid.Map(rapid.SliceOfN(piece, 0, 4), func(p []string) string {
		return strings.Join(p, "")
	})

	testrapid.Check(t, func(rt *rapid.T) {
		delimiter := rapid.SampledFrom([]string{",", "→"}).Draw(rt, "delimiter")
		rows := rapid.SliceOfN(rapid.SliceOfN(cell, 1, 4), 1, 4).Draw(rt, "rows")
		if rapid.Bool().Draw(rt, "long") {
			rows[0][0] += strings.Repeat("y", SampleBytes-rapid.IntRange(0, 4).Draw(rt, "less"))
		}

		var text string
		var want []string
		for _, row := range rows {
			want = append(want, fmt.Sprintf("%d %q", 1+strings.Count(text, "\n"), row))

			written := slices.Clone(row)
			for i, cell := range row {
				needsQuotes := strings.ContainsAny(cell, "\"\r\n"+delimiter)
				if needsQuotes || rapid.Bool().Draw(rt, "quoted") {
					written[i] = `"` + strings.ReplaceAll(cell, `"`, `""`) + `"`
				}
			}
			text += strings.Join(written, delimiter)
			text += rapid.SampledFrom([]string{"\n", "\r\n"}).Draw(rt, "end")
		}

		if got := splitText(t, text, delimiter); !slices.Equal(got, want) {
			rt.Fatalf("records = %.200q, want %.200q", got, want)
		}
	})
}
