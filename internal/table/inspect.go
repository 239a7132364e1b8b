package table

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/internal/table/idcell"
	"github.com/consentd/consentd/internal/table/rowerr"
	"github.com/consentd/consentd/internal/table/xlsx"
)

var (
	// ErrEmpty is returned for a file or sheet that has neither a header nor rows.
	ErrEmpty   = textfile.Empty.Wrap(errors.New("the file is empty"))
	errChanged = errors.New(
		"the file's header changed while it was being read: retry without modifying the file")
)

// Inspect finds a file's format and header.
func (f *File) Inspect(o *Options) error {
	start, err := f.Validate(o)
	if err != nil {
		return err
	}
	return f.InspectValid(start)
}

// Validate is the first half of Inspect. It checks the encoding and the checksum of the whole file,
// and returns the start of its text, which is empty for a sheet.
func (f *File) Validate(o *Options) (start []byte, _ error) {
	f.options = o
	switch {
	case f.Err != nil:
		return nil, f.Err
	case f.Sheet != nil:
		return nil, f.Read(f.Sheet.Scan)
	}

	err := f.Read(func(in io.Reader) (err error) {
		f.Encoding, f.traits, err = textfile.Validate(in, o.Encoding)
		return err
	})
	if err != nil {
		return nil, err
	}

	err = f.ReadLines(func(lines *textfile.Lines) (err error) {
		start, err = lines.Start()
		return err
	})
	f.crEndsLine = textfile.HasCRLineEnds(start)
	return start, err
}

// InspectValid is the second half of Inspect, and takes the result of Validate.
func (f *File) InspectValid(start []byte) error {
	switch {
	case f.Sheet != nil:
		return f.Read(f.inspectSheet)
	case IsEmptyArray(start), StartsWithObject(start):
		return f.InspectObjects(start)
	case isArrayOfIDs(start):
		return errArray
	}
	return f.ReadLines(f.inspectTable)
}

// inspectTable finds a text file's header. It takes the delimiter from the
// options or a leading "sep=;" line, and otherwise detects it.
func (f *File) inspectTable(lines *textfile.Lines) error {
	head, sep, err := readHead(lines)
	if err != nil {
		return err
	}

	candidates := delimitersOf(head)
	switch {
	case f.options.Separator != "":
		candidates = []string{f.options.Separator}
	case sep != "":
		candidates = []string{sep}
	}
	rows, best := f.chooseDelimiter(head, candidates)

	if !f.options.NoHeader {
		delimiter, err := rowNamesDelimiter(head)
		if err != nil {
			return err
		}
		if delimiter != "" {
			rows, f.Delimiter = textfile.Split(head, delimiter), delimiter
			best = headerCandidate{row: rows[0], hasRowNames: true}
		}
	}
	if rows == nil {
		return ErrEmpty
	}

	if best.isData && f.options.KeepBlank && sep == "" {
		best.row.Line = 1 // blank lines before the first id are rows too
	}
	f.LineEnd = best.row.End
	if f.crEndsLine {
		f.LineEnd = "\r\n"
	}
	return f.inspectHeader(rows, best)
}

// chooseDelimiter selects the delimiter that yields the most plausible header, and returns the
// parsed rows and header. The rows are nil if no delimiter yields a header.
func (f *File) chooseDelimiter(head []textfile.Line, candidates []string) (
	rows []textfile.Record, best headerCandidate) {
	for _, delimiter := range candidates {
		split := textfile.Split(head, delimiter)
		found, ok := findHeader(f.options, split)
		if !ok {
			continue
		}

		// Pipes often occur inside cells, so prefer any other delimiter that splits the table,
		// unless splitting on pipes yields a known column name.
		isDoubtfulBar := delimiter == idcell.Bar && len(candidates) > 1 && !found.hasKnownColumn
		if isDoubtfulBar && (len(best.row.Cells) > 1 || !hasBarColumns(head)) {
			continue
		}

		if rows == nil || found.isBetterThan(best) {
			rows, best = split, found
			f.Delimiter = delimiter
		}
	}
	return rows, best
}

// inspectSheet finds the header of a sheet. A sheet is written back as CSV.
func (f *File) inspectSheet(in io.Reader) error {
	f.Delimiter, f.LineEnd = cmp.Or(f.options.Separator, ","), "\r\n"

	var rows []textfile.Record
	sheet := &sheetRecords{rows: f.Sheet.Rows(in, 1), file: f}
	err := Each(sheet.Next, func(row textfile.Record) bool {
		rows = append(rows, row)
		return len(rows) < maxHeaderRows
	})
	found, ok := findHeader(f.options, rows)
	if err != nil || !ok {
		return cmp.Or(err, ErrEmpty)
	}
	return f.inspectHeader(rows, found)
}

// inspectHeader sets the file's column names.
func (f *File) inspectHeader(rows []textfile.Record, found headerCandidate) error {
	if err := found.row.Err; err != nil {
		return fmt.Errorf("invalid header in line %d: %w", found.row.Line, rowerr.Unreadable(err))
	}
	f.Sample = slices.DeleteFunc(rows, IsBlank)
	f.StartLine, f.NoHeader = found.row.Line, found.isData
	f.Head, f.Header = found.row.Cells, found.row.Cells
	if found.hasRowNames {
		f.Header = slices.Concat([]string{""}, f.Header)
	}
	if f.NoHeader {
		if err := f.nameByPosition(); err != nil {
			return err
		}
	}
	if f.crEndsLine || !f.traits.HasLoneCR {
		return nil
	}

	var err error
	if f.crEndsLine, err = f.hasMixedLineEnds(); f.crEndsLine {
		return f.ReadLines(f.inspectTable) // again, with the other line ends
	}
	return err
}

// nameByPosition generates the column names of a table without a header.
func (f *File) nameByPosition() error {
	f.Header = nil
	if f.options.isColumnNamed() {
		return ErrNoHeader
	}
	if at := ParsePosition(f.options.Column); int(at) >= len(f.Head) {
		return fmt.Errorf("missing header row, and column %d is out of range (maximum %d): check "+
			"the position and the delimiter", at+1, len(f.Head))
	}

	for i := range f.Head {
		f.Header = append(f.Header, PositionName(Column(i)))
	}
	return f.widenHeader(f.Sample)
}

// Titles returns the records above the header.
func (f *File) Titles() []textfile.Record {
	return slices.DeleteFunc(slices.Clone(f.Sample), func(r textfile.Record) bool {
		return r.Line >= f.StartLine || isRuler(r)
	})
}

// AddMarks adds a column for each kind of row annotation that a sheet uses: comments,
// strikethrough, hiding and color.
func (f *File) AddMarks() error {
	if f.Sheet == nil || !f.Sheet.HasMarks() {
		return nil
	}
	lineAboveRows := f.StartLine
	if f.NoHeader {
		lineAboveRows--
	}

	f.marksAt = len(f.Header)
	return f.Read(func(in io.Reader) error {
		marks, err := f.Sheet.FindMarks(in, lineAboveRows)
		for i, isUsed := range marks {
			if isUsed {
				f.marks = append(f.marks, i)
				f.Header = append(slices.Clip(f.Header), xlsx.MarkNames[i])
			}
		}
		return err
	})
}

// IsBareHeader reports whether a text file has only the header of another part, as Spark writes it
// for an empty partition. Alone, an unusual header would pass for an id.
func (f *File) IsBareHeader(group []*File) bool {
	if f.Sheet != nil || f.IsObjects || len(f.Sample) != 1 {
		return false
	}
	return slices.ContainsFunc(group, func(other *File) bool {
		return !other.NoHeader && len(other.Sample) > 1 && slices.Equal(other.Head, f.Head)
	})
}

// widenHeader extends a generated header to the longest row, for variable-length rows such as "user
// item item …". It does so only if the ids are in the first column, where a stray delimiter can't
// shift them.
func (f *File) widenHeader(head []textfile.Record) error {
	isUneven := slices.ContainsFunc(head, func(r textfile.Record) bool {
		return !IsBlank(r) && len(r.Cells) != len(f.Header)
	})
	if ParsePosition(f.options.Column) != 0 || !isUneven {
		return nil
	}

	return f.EachRecord(func(r textfile.Record) bool {
		for len(f.Header) < len(r.Cells) {
			f.Header = append(f.Header, PositionName(Column(len(f.Header))))
		}
		return true
	})
}

// hasMixedLineEnds reports whether bare carriage returns in the file are line endings rather than
// cell content. It parses the file both ways, and picks the way in which fewer rows differ from the
// header's width.
func (f *File) hasMixedLineEnds() (bool, error) {
	// A single-column file has the same width either way, so also count a row as a mismatch if its
	// only cell contains a carriage return.
	var mismatched [2]int
	for i := range mismatched {
		f.crEndsLine = i == 1
		err := f.EachRecord(func(r textfile.Record) bool {
			isCellWithCR := len(r.Cells) == 1 && strings.Contains(r.Cells[0], "\r")
			if r.Err != nil || len(r.Cells) != len(f.Header) || isCellWithCR {
				mismatched[i]++
			}
			return true
		})
		if err != nil {
			return false, err
		}
	}
	return mismatched[1] < mismatched[0], nil
}
