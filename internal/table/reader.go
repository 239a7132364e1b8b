package table

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/internal/table/colname"
	"github.com/consentd/consentd/internal/table/rowerr"
)

// Row is a row of a table, with its ids.
type Row struct {
	File   string // see File.FullName
	Part   int    // the index in Parts.Files
	Line   int    // the row's first line in the file, starting at 1
	Number uint64 // the row's position across all files, starting at 1

	// Subject is the person's id as it appears in the table. If InvalidSubject is set, it is the
	// text of an invalid cell, such as NULL. Otherwise it was read reliably, even if Err is set.
	Subject        string
	InvalidSubject bool

	// AlsoKnownAs holds the aliases. If an id looks formula-escaped, such as '-7a, it also holds
	// the unescaped form.
	AlsoKnownAs []string

	// Fields are the row's cells, one for each column of Parts.Header. It is nil if the row
	// couldn't be split.
	Fields []string

	// Err is the reason why the row is unusable, or nil. It wraps a *rowerr.Error.
	Err error
}

// Reader reads the ids of a table. It isn't safe for concurrent use.
type Reader struct {
	*Parts
	input   Input
	options Options
	skipped []string

	pass *Pass[Row]
	row  Row // reused to avoid an allocation
}

// Open returns a reader of the tables at the paths: files, ZIPs, directories, or "-" for standard
// input. It inspects every file first, and fails unless it can read all but the metadata.
func Open(paths []string, o Options) (*Reader, error) {
	r := &Reader{input: Input{Stdin: o.Stdin}, options: o}
	if err := r.open(paths); err != nil {
		return nil, errors.Join(err, r.input.Close())
	}
	r.pass = NewPass(r.Parts, r.newIDRows)
	return r, nil
}

func (r *Reader) open(paths []string) (err error) {
	if err := r.options.Validate(); err != nil {
		return err
	}

	var all []*File
	for _, path := range paths {
		files, err := r.input.Path(context.Background(), path)
		if err != nil {
			return err
		}
		if files, err = r.inspectGroup(path, files); err != nil {
			return err
		}
		all = append(all, files...)
	}
	r.Parts, err = Join(all)
	return err
}

// inspectGroup returns the tables among the files at a path.
func (r *Reader) inspectGroup(path string, group []*File) (tables []*File, _ error) {
	noTable := fmt.Errorf("%s contains no table", path)
	for _, f := range group {
		err := f.inspectIDs(&r.options)

		switch {
		case errors.Is(err, ErrEmpty):
			noTable = withName(f.FullName(), err)
		case f.Sheet != nil && f.Sheet.Hidden:
			return nil, withName(f.Name, f.HiddenError())
		case f.IsMetadata() && !f.hasNamedIDs():
			if mayListIDs := f.Err == nil && f.Extension() != ".json"; mayListIDs {
				r.skipped = append(r.skipped, f.FullName())
			}
		case err != nil && f.Header != nil && len(tables) > 0:
			return nil, fmt.Errorf("%s: %w. If it isn't a part of the table, remove it",
				f.FullName(), err)
		case err != nil:
			return nil, withName(f.FullName(), err)
		default:
			tables = append(tables, f)
		}
	}

	if len(tables) == 0 {
		return nil, noTable
	}
	all := slices.Clone(tables)
	return slices.DeleteFunc(tables, func(f *File) bool { return f.IsBareHeader(all) }), nil
}

// HiddenError returns the error for a hidden sheet with rows. Reading it could add people whom the
// user has removed, and skipping it could drop people whose data must be deleted.
func (f *File) HiddenError() error {
	return fmt.Errorf("sheet %q is hidden, and isn't empty: unhide it to include its "+
		"rows, or delete it", f.Sheet.Name)
}

// inspectIDs inspects a file, and finds its id column.
func (f *File) inspectIDs(o *Options) error {
	if err := f.Inspect(o); err != nil || f.IsEmptyArray() {
		return err
	}

	at, err := Column(0), error(nil)
	switch {
	case o.Column != "":
		at, err = RequireColumn(f.Header, o.Column)
	case len(f.Header) > 1 && f.NoHeader:
		err = rowerr.Needs(rowerr.OptionColumn, rowerr.SeveralSubjects,
			"the table has %d columns, and no header", len(f.Header))
	case len(f.Header) > 1:
		err = rowerr.Needs(rowerr.OptionColumn, rowerr.SeveralSubjects,
			"the table has several columns (%s)", rowerr.QuoteAll(f.Header))
	}
	if err != nil {
		return err
	}
	return f.SetIDs(new(f.NewIDColumn(at)))
}

// hasNamedIDs reports whether the header names the file's id column. Such a file is a part of the
// table, even if it is called notes.txt. A schema names that column too, but has no ids.
func (f *File) hasNamedIDs() bool {
	if f.ids == nil || f.NoHeader || strings.EqualFold(f.Stem(), "schema") {
		return false
	}
	return f.options.isColumnNamed() || colname.NamesIDs(f.ids.Name)
}

func (o *Options) isColumnNamed() bool {
	return o.Column != "" && ParsePosition(o.Column) == NoColumn
}

// Notices describes the input that isn't read: metadata that has text, and lines above a header.
func (r *Reader) Notices() (notices []string) {
	for _, name := range r.skipped {
		notices = append(notices, "skipped "+name+", because its name marks it as metadata")
	}

	titled := slices.DeleteFunc(slices.Clone(r.Files),
		func(f *File) bool { return len(f.Titles()) == 0 })
	if len(titled) > 0 {
		notices = append(notices, fmt.Sprintf("skipped the text above the header in line %d of %s "+
			"(such files: %d). If it has rows, move the header to the top", titled[0].StartLine,
			titled[0].FullName(), len(titled)))
	}
	return notices
}

// Next returns the next row, or io.EOF if there are no more. Any other error is fatal. The error of
// a single row is in the Row.
func (r *Reader) Next() (Row, error) {
	number := r.row.Number + 1
	part, err := r.pass.Next(&r.row)
	if err != nil {
		return Row{}, err
	}
	r.row.Part, r.row.Number = part, number
	return r.row, nil
}

// Progress returns the number of bytes read so far, and the size of all files.
func (r *Reader) Progress() (done, total int64) { return r.pass.Progress() }

// Reset makes Next start again at the first row.
func (r *Reader) Reset() error {
	r.row = Row{}
	return r.pass.Reset()
}

// Close closes all files. It must be called whether or not the reader was read to its end.
func (r *Reader) Close() error { return errors.Join(r.pass.Close(), r.input.Close()) }

// idRows reads the ids in the rows of one file.
type idRows struct {
	rows  *Rows
	parts *Parts
	name  string
}

func (r *Reader) newIDRows(part int, in io.Reader) (Source[Row], error) {
	f := r.Files[part]
	rows, err := f.Rows(in, len(f.Header))
	return &idRows{rows: rows, parts: r.Parts, name: f.FullName()}, err
}

// Next implements Source.
func (s *idRows) Next(row *Row) error {
	record, err := s.rows.Next()
	if err != nil {
		return err
	}
	*row = Row{File: s.name, Line: record.Line}
	s.read(row, record)
	row.Fields = s.parts.Align(s.rows, row.Fields)
	return nil
}

func (s *idRows) read(row *Row, record textfile.Record) {
	if record.Err != nil {
		row.Err = rowerr.Unreadable(record.Err)
		return
	}
	f := s.rows.file
	cells := TrimCells(record.Cells, len(f.Header))
	if len(cells) > len(f.Header) || JoinCells(record.Cells, len(f.Header)) != nil {
		row.Err = TooManyCells(len(record.Cells), len(f.Header))
		return
	}
	row.Fields = PadCells(cells, len(f.Header))

	cells = s.rows.Unescape(row.Fields)
	row.Subject, row.Err = f.ids.ReadID(cells)
	row.InvalidSubject = row.Err != nil
	aliases, err := f.ids.ReadAliasColumns(cells)
	row.AlsoKnownAs, row.Err = AppendUnescaped(aliases, row.Subject), cmp.Or(row.Err, err)
}

// HasAliases reports whether Options.Aliases names a column.
func (r *Reader) HasAliases() bool { return len(r.options.Aliases) > 0 }

// LiteralIDs returns the id cell and the alias cells of a row, as they are written. It adds only
// the E.164 form of a number in a phone column, and needs Options.LiteralAliases. The error means
// that the cells may hide further aliases: see idcell.Reader.AppendLiteral.
func (r *Reader) LiteralIDs(row *Row) (subject string, aliases []string, problem error) {
	if row.Fields == nil {
		return "", nil, nil
	}
	f := r.Files[row.Part]
	for i := range f.ids.Aliases {
		c := &f.ids.Aliases[i]
		var err error
		aliases, err = c.AppendLiteral(aliases, row.Fields[f.positions[c.Column]])
		problem = cmp.Or(problem, err)
	}
	return row.Fields[f.positions[f.ids.Column]], aliases, problem
}

// GuessedAliases returns the aliases of a row that are only a guess at the meaning of a cell, such
// as 2 in "MacBook Pro (2)". Such an id may be a stranger's.
func (r *Reader) GuessedAliases(row *Row) (isGuessed map[string]bool) {
	f := r.Files[row.Part]
	cellOf := func(c *IDColumn) string { return row.Fields[f.positions[c.Column]] }
	hasGuess := func(c IDColumn) bool { return c.HasSeveralReadings(cellOf(&c)) }
	if row.Fields == nil || !slices.ContainsFunc(f.ids.Aliases, hasGuess) {
		return nil
	}

	isGuessed = map[string]bool{}
	for _, c := range f.ids.Aliases {
		if hasGuess(c) {
			readings, _ := c.ReadAliases([]string{cellOf(&c)}) // the row has the error
			for _, id := range readings {
				isGuessed[id] = true
			}
		}
	}

	delete(isGuessed, row.Subject)
	for _, c := range f.ids.Aliases {
		for _, id := range c.StatedAliases(cellOf(&c)) {
			delete(isGuessed, id)
		}
	}
	return isGuessed
}

// MayBeUnsplit reports whether an id may really be a line with several fields, because neither a
// header nor the options say where the ids end.
func (r *Reader) MayBeUnsplit() bool {
	o := &r.options
	return o.Separator == "" && !o.isColumnNamed() &&
		slices.ContainsFunc(r.Files, func(f *File) bool { return len(f.Header) == 1 || f.NoHeader })
}
