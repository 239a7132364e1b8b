package table

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/consentd/consentd/internal/table/colname"
	"github.com/consentd/consentd/internal/table/idcell"
	"github.com/consentd/consentd/internal/table/rowerr"
)

// IDColumn reads the ids in a column.
type IDColumn struct {
	Column
	idcell.Reader
	Aliases []IDColumn // the alias columns of the file's id column
}

// NewIDColumn returns a reader for the ids in a column.
func (f *File) NewIDColumn(c Column) IDColumn {
	ids := IDColumn{Column: c, Reader: idcell.Reader{
		Country:     f.options.Country,
		ColumnGiven: f.options.Column != "",
		IsAlone:     len(f.Head) == 1,
	}}
	if !f.NoHeader {
		ids.Name = strings.TrimSpace(f.Header[c])
		ids.IsPhone = colname.NamesPhones(ids.Name)
		ids.IsContact = colname.NamesContacts(ids.Name)
	}
	return ids
}

// ReadIDs returns the ids in a row's cell, which may hold several. The result has at least one
// element, even on error. It may alias cells, so callers must not modify it.
func (c *IDColumn) ReadIDs(cells []string) ([]string, error) { return c.Read(c.wholeCell(cells)) }

// ReadID returns the only id in a row's cell. On error, the result is the text of the cell.
func (c *IDColumn) ReadID(cells []string) (string, error) {
	ids, err := c.ReadIDs(cells)
	if err == nil && len(ids) > 1 {
		err = idcell.ErrSeveralSubjects
	}
	return ids[0], err
}

// wholeCell returns the column's cell as a one-element slice, without allocating.
func (c *IDColumn) wholeCell(cells []string) []string {
	return slices.Clip(cells[c.Column : c.Column+1])
}

// ReadAliasColumns returns every form under which the aliases of a row may be stored, and the first
// error.
func (c *IDColumn) ReadAliasColumns(cells []string) (aliases []string, first error) {
	for i := range c.Aliases {
		alias := &c.Aliases[i]
		ids, err := alias.ReadAliases(alias.wholeCell(cells))
		aliases, first = append(aliases, ids...), cmp.Or(first, err)
	}
	return aliases, first
}

// SetIDs makes ids the file's id column, and adds a reader to it for each of Options.Aliases.
//
// A missing column in a part of an export isn't an error here, because another part decides whether
// it is one: see Join.
func (f *File) SetIDs(ids *IDColumn) error {
	f.ids, f.absentAliases = ids, nil

	for _, name := range f.options.Aliases {
		columns := selectColumns(f.Header, name)
		switch {
		case len(columns) == 0 && !f.mayBePart():
			return columnNotFound(f.Header, name)
		case len(columns) == 0:
			f.absentAliases = append(f.absentAliases, name)
		case len(columns) == 1 && columns[0] == ids.Column:
			return rowerr.Needs(rowerr.OptionColumn, rowerr.SeveralSubjects,
				"column %s can't be both the id column and an alias column", rowerr.Quote(name))
		}

		for _, c := range columns {
			if c != ids.Column {
				alias := f.NewIDColumn(c)
				alias.UseForAliases(f.options.LiteralAliases)
				ids.Aliases = append(ids.Aliases, alias)
			}
		}
	}
	return nil
}

// mayBePart reports whether a file with an id column may be one part of a larger export.
func (f *File) mayBePart() bool {
	switch {
	case f.IsObjects:
		return true
	case !f.IsInGroup, f.IsMetadata():
		return false
	}

	// Any text passes for a table without a header, so only the caller can say that it has ids.
	return !f.NoHeader || f.options.Column != ""
}

// IDs returns the argument of SetIDs, or nil.
func (f *File) IDs() *IDColumn { return f.ids }

// idColumns returns the file's id column and its alias columns.
func (f *File) idColumns() []IDColumn {
	if f.ids == nil {
		return nil
	}
	return append([]IDColumn{*f.ids}, f.ids.Aliases...)
}

// checkAliasColumns returns an error if a file lacks an alias column. Only JSON may lack a key that
// another file has, because exporters omit empty keys.
func checkAliasColumns(files []*File) error {
	isFound := map[string]bool{}
	for _, f := range files {
		for _, name := range f.absentAliases {
			isFound[name] = isFound[name] || slices.ContainsFunc(files,
				func(other *File) bool { return len(selectColumns(other.Header, name)) > 0 })
			if !isFound[name] || !f.IsObjects {
				return withName(f.FullName(), columnNotFound(f.Header, name))
			}
		}
	}
	return nil
}

// absentAliasWarning describes the files that lack an alias column, or returns "". The column may
// have another name there.
func (p *Parts) absentAliasWarning() string {
	parts := slices.DeleteFunc(slices.Clone(p.Files),
		func(f *File) bool { return len(f.absentAliases) == 0 })
	if len(parts) == 0 {
		return ""
	}
	return fmt.Sprintf("%s has no column %s (such files: %d). If the aliases are in another "+
		"column, their opt-outs are missed: rename that column", parts[0].FullName(),
		rowerr.Quote(parts[0].absentAliases[0]), len(parts))
}

// groupedAliasWarning describes the first alias column in which a number such as 12,345 was also
// read as a list, or returns "".
func (p *Parts) groupedAliasWarning() string {
	for _, f := range p.Files {
		for _, c := range f.idColumns() {
			if !c.HasSplitNumber {
				continue
			}
			return fmt.Sprintf("column %s of %s may have numbers with a thousands separator. An "+
				"alias such as 12,345 is also checked as 12 and 345, so other people's opt-outs "+
				"may deny its row: export plain numbers, or write lists in braces, as in {12,345}",
				rowerr.Quote(cmp.Or(c.Name, fmt.Sprint(c.Column+1))), f.FullName())
		}
	}
	return ""
}

// HashedColumns returns the email and phone columns that contained hashes in the rows read so far.
// A hash matches only records stored under the same hash.
func (p *Parts) HashedColumns() (names []string) {
	for _, f := range p.Files {
		for _, c := range f.idColumns() {
			if c.HasHashes && !slices.Contains(names, c.Name) {
				names = append(names, c.Name)
			}
		}
	}
	return names
}

// UnusedIDColumns returns the columns that appear to hold ids, but that the options don't select.
func (p *Parts) UnusedIDColumns() (names []string) {
	for _, f := range p.Files {
		used := f.idColumns()
		for i, name := range f.Header {
			isUsed := slices.ContainsFunc(used, func(c IDColumn) bool { return int(c.Column) == i })
			if !isUsed && f.mayHoldIDs(Column(i)) && !slices.Contains(names, name) {
				names = append(names, name)
			}
		}
	}
	return names
}

// mayHoldIDs reports whether a column is named after ids, or has the addresses or phone numbers
// that its name suggests. A column such as email_opens has neither.
func (f *File) mayHoldIDs(c Column) bool {
	name := f.Header[c]
	if colname.IDName.MatchString(colname.Fold(name)) {
		return true
	}
	if !colname.NamesContacts(name) || colname.NamesOtherPerson(name) {
		return false
	}

	isEmpty := true
	for _, r := range f.Sample {
		if cell := CellOf(r, c); r.Line > f.StartLine && !idcell.IsNull(cell) {
			if idcell.MayBeContact(cell) {
				return true
			}
			isEmpty = false
		}
	}
	return isEmpty
}
