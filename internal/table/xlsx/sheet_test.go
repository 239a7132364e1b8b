package xlsx

import (
	"errors"
	"io"
	"slices"
	"strings"
	"testing"
)

// TestMergedCells reads a merged cell that spans three rows, below a header cell that spans two.
func TestMergedCells(t *testing.T) {
	const text = `<worksheet><sheetData><row r="1"><c r="A1"><v>1</v></c></row>` +
		`<row r="2"><c r="A2"><v>2</v></c></row><row r="3"><c r="B3"><v>3</v></c></row>` +
		`<row r="4" hidden="1"><c r="A4"><v>4</v></c></row>` +
		`<row r="5"><c r="B5"><v>5</v></c></row></sheetData><mergeCells>` +
		`<mergeCell ref="A1:B2"/><mergeCell ref="A2:A4"/></mergeCells>`
	sheet := &Sheet{book: &Workbook{}}
	if err := sheet.Scan(strings.NewReader(text)); err != nil || !sheet.HasMarks() {
		t.Fatalf("Scan() = %v, HasMarks() = %t, want nil and true for a hidden row",
			err, sheet.HasMarks())
	}
	rows := sheet.Rows(strings.NewReader(text), 1)
	rows.FillMerged(1)
	var got []string
	row, err := rows.Next()
	for ; err == nil; row, err = rows.Next() {
		got = append(got, strings.Join(row.Cells, ",")+row.Marks[hidden])
	}
	want := []string{"1", "2", "2,3", "4hidden", ",5"}
	if !errors.Is(err, io.EOF) || !slices.Equal(got, want) {
		t.Errorf("rows = %q, %v, want %q, EOF", got, err, want)
	}
	cutOff, _, _ := strings.Cut(text, "</sheetData>")
	_, err = sheet.Rows(strings.NewReader(cutOff), 6).Next()
	if !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Errorf("Next() on a truncated sheet = %v, want io.ErrUnexpectedEOF", err)
	}
}
