package table

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
)

// Parts are inspected files that are read as one table.
type Parts struct {
	Files []*File

	// Header has the column names of all files, each once, in the order of their first appearance.
	Header []string

	uneven     unevenRows
	copiesJSON bool // Align appends each object's raw JSON as an extra cell
}

// Join merges the headers of the files. It fails if a file lacks an alias column.
func Join(files []*File) (*Parts, error) {
	if err := checkAliasColumns(files); err != nil {
		return nil, err
	}

	p := &Parts{Files: files}
	for _, f := range files {
		f.positions = p.AddColumns(f.Header)
	}

	// Empty arrays are read and written like a table that has only the named columns.
	if !slices.ContainsFunc(files, func(f *File) bool { return !f.IsEmptyArray() }) {
		o := files[0].options
		p.AddColumns([]string{cmp.Or(o.Column, "id")})
		p.AddColumns(o.Aliases)
	}
	return p, nil
}

// AddColumns adds the new ones of a file's columns to Header, and returns each column's index in
// it. Duplicate names within a file remain separate columns.
func (p *Parts) AddColumns(header []string) []int {
	keyOf := func(name string) string { return strings.ToLower(strings.TrimSpace(name)) }
	free := map[string][]int{}
	for at, name := range p.Header {
		free[keyOf(name)] = append(free[keyOf(name)], at)
	}

	positions := make([]int, len(header))
	for i, name := range header {
		if same := free[keyOf(name)]; len(same) > 0 {
			positions[i], free[keyOf(name)] = same[0], same[1:]
			continue
		}
		positions[i] = len(p.Header)
		p.Header = append(p.Header, name)
	}
	return positions
}

// Align returns the cells of the latest of a file's rows in the order of Header, or nil for nil. It
// also counts the row for Warnings if it is uneven.
func (p *Parts) Align(rows *Rows, cells []string) []string {
	if rows.isUneven {
		p.uneven.add(rows)
	}
	if cells == nil {
		return nil
	}

	if len(p.Files) > 1 {
		aligned := make([]string, len(p.Header))
		for i, at := range rows.file.positions {
			aligned[at] = cells[i]
		}
		cells = aligned
	}
	if p.copiesJSON {
		cells = append(slices.Clip(cells), rows.lastObject())
	}
	return cells
}

// Warnings describes the irregularities that may hide an opt-out or apply it to the wrong person,
// although the rows were read. Call it after the last row.
func (p *Parts) Warnings() []string {
	warnings := []string{p.absentAliasWarning(), p.groupedAliasWarning(), p.uneven.warning()}
	return slices.DeleteFunc(warnings, func(warning string) bool { return warning == "" })
}

// Paths returns the files on disk that are read. An output must not overwrite any of them.
func (p *Parts) Paths() (paths []string) {
	for _, f := range p.Files {
		if f.Path != "" {
			paths = append(paths, f.Path)
		}
	}
	return slices.Compact(paths)
}

// unevenRows counts the rows that are wider or narrower than their header. An unquoted delimiter or
// line break moves ids to other columns.
type unevenRows struct {
	count int
	file  string // of the first row
	line  int
}

func (u *unevenRows) add(rows *Rows) {
	if u.count == 0 {
		u.file, u.line = rows.file.FullName(), rows.line
	}
	u.count++
}

// warning describes the rows, or returns "" if there are none.
func (u *unevenRows) warning() string {
	if u.count == 0 {
		return ""
	}

	rows := "1 row has"
	if u.count > 1 {
		rows = fmt.Sprintf("%d rows have", u.count)
	}
	return fmt.Sprintf("%s more or fewer cells than the header, first in line %d of %s. An id in "+
		"the wrong column may hide an opt-out: quote the cells that contain a delimiter or a line "+
		"break", rows, u.line, u.file)
}

// Source reads the rows of one file.
type Source[Row any] interface {
	// Next overwrites row with the next row. It returns io.EOF at the end of the file.
	Next(row *Row) error
}

// Pass reads the rows of all parts, one file after the other.
type Pass[Row any] struct {
	parts *Parts
	start func(part int, in io.Reader) (Source[Row], error)

	part   int
	source Source[Row] // nil until the current file is opened
	in     io.Closer
	read   int64
}

// NewPass returns a pass that calls start with the index and the content of each file.
func NewPass[Row any](p *Parts, start func(int, io.Reader) (Source[Row], error)) *Pass[Row] {
	return &Pass[Row]{parts: p, start: start}
}

// Next reads the next row, and returns the index of its file. It returns io.EOF after the last row.
// Any other error is fatal: a file became unreadable, or changed since it was inspected.
func (p *Pass[Row]) Next(row *Row) (part int, _ error) {
	for ; p.part < len(p.parts.Files); p.part++ {
		err := p.nextInFile(row)
		if err == nil {
			return p.part, nil
		}

		closeErr := p.Close()
		if errors.Is(err, io.EOF) {
			err = closeErr
		}
		if err != nil {
			return 0, withName(p.parts.Files[p.part].FullName(), err)
		}
	}
	return 0, io.EOF
}

func (p *Pass[Row]) nextInFile(row *Row) error {
	if p.source == nil {
		in, err := p.parts.Files[p.part].openCounted(&p.read)
		if err != nil {
			return err
		}
		source, err := p.start(p.part, in)
		if err != nil {
			return errors.Join(err, in.Close())
		}
		p.source, p.in = source, in
	}
	return p.source.Next(row)
}

// Progress returns the number of bytes read so far, and the size of all files.
func (p *Pass[Row]) Progress() (done, total int64) {
	for _, f := range p.parts.Files {
		total += f.size
	}
	return p.read, total
}

// Reset makes Next start again at the first row.
func (p *Pass[Row]) Reset() error {
	p.part, p.read = 0, 0
	p.parts.uneven = unevenRows{}
	return p.Close()
}

// Close closes the current file.
func (p *Pass[Row]) Close() error {
	if p.source == nil {
		return nil
	}
	p.source = nil
	return p.in.Close()
}
