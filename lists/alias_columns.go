package lists

import (
	"cmp"
	"errors"
	"fmt"
	"iter"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/consentd/consentd/lists/internal/dialplan"
	"github.com/consentd/consentd/lists/internal/idlist"
)

// This file finds the columns that Options.FurtherColumns names.

// addAliasColumns adds a reader for each of Options.FurtherColumns to subjects.
//
// A missing column in a part of an export isn't an error here, or the part would be skipped with
// all its people. Reader.checkAliasColumns reports it instead.
func (f *file) addAliasColumns(o *Options, subjects *subjectReader) error {
	f.absentAliases = nil
	for _, name := range o.FurtherColumns {
		columns := selectColumns(f.header, name)
		switch {
		case len(columns) == 0 && !f.mayBePart():
			return columnNotFound(f.header, name)
		case len(columns) == 0:
			f.absentAliases = append(f.absentAliases, name)
		case len(columns) == 1 && columns[0] == subjects.column:
			return optionError(OptionColumn, reasonSeveralSubjects, "column %s can't be both "+
				"the id column and an alias column", quoteValue(name))
		}

		for _, c := range columns {
			if c == subjects.column {
				continue
			}
			further := f.newSubjectReader(o, c)
			further.columnGiven = true
			further.channel = "" // aliases needn't match the list's channel
			further.isLiteral = o.LiteralAliases
			further.plan = dialplan.For(strings.ToUpper(further.country))
			subjects.aliases = append(subjects.aliases, further)
		}
	}
	return nil
}

// mayBePart reports whether a file with an id column may be one part of a larger export.
func (f *file) mayBePart() bool {
	switch {
	case f.isObjects:
		return true
	case !f.isInGroup, f.isAuxiliary():
		return false
	}

	// Any text passes for a list without a header, so only the caller can say that it has ids.
	return !f.noHeader || f.options.Column != ""
}

// checkAliasColumns returns an error if a file lacks an alias column. Only JSON may lack a key that
// another file has, because exporters omit empty keys.
func (r *Reader) checkAliasColumns() error {
	isFound := map[string]bool{}
	for _, f := range r.files {
		for _, name := range f.absentAliases {
			isFound[name] = isFound[name] || slices.ContainsFunc(r.files,
				func(other *file) bool { return len(selectColumns(other.header, name)) > 0 })

			if !isFound[name] || !f.isObjects {
				return f.wrapError(columnNotFound(f.header, name), len(r.files))
			}
		}
	}
	return nil
}

// absentAliasWarning describes the files that lack an alias column, or returns "". The column may
// have another name there.
func (r *Reader) absentAliasWarning() string {
	parts := slices.DeleteFunc(slices.Clone(r.files),
		func(f *file) bool { return len(f.absentAliases) == 0 })
	if len(parts) == 0 {
		return ""
	}
	return fmt.Sprintf("%s has no column %s (such files: %d). If the aliases are in another "+
		"column, their opt-outs are missed: rename that column", parts[0].fullName(),
		quoteValue(parts[0].absentAliases[0]), len(parts))
}

// groupedAliasWarning describes the first alias column in which a number such as 12,345 was also
// read as a list, or returns "".
func (r *Reader) groupedAliasWarning() string {
	for _, f := range r.files {
		for _, s := range subjectReadersOf(f.layout) {
			if !s.hasSplitNumber {
				continue
			}
			return fmt.Sprintf("column %s of %s may have numbers with a thousands separator. An "+
				"alias such as 12,345 is also checked as 12 and 345, so other people's opt-outs "+
				"may deny its row: export plain numbers, or write lists in braces, as in {12,345}",
				quoteValue(cmp.Or(s.name, strconv.Itoa(int(s.column)+1))), f.fullName())
		}
	}
	return ""
}

// HasFurtherColumns reports whether Options.FurtherColumns names a column.
func (r *Reader) HasFurtherColumns() bool { return len(r.options.FurtherColumns) > 0 }

// aliasCells yields the reader and the cell of each alias column of the row that Next returned
// last.
func (r *Reader) aliasCells(row *Row) iter.Seq2[*subjectReader, string] {
	return func(yield func(*subjectReader, string) bool) {
		f := r.files[r.current]
		subjects := mainSubjectReader(f.layout)
		if subjects == nil || row.Fields == nil {
			return
		}
		for i := range subjects.aliases {
			s := &subjects.aliases[i]
			if !yield(s, row.Fields[f.positions[s.column]]) {
				return
			}
		}
	}
}

var errAliasList = errors.New("an alias cell may be a list: repeat the row for each alias. If " +
	"the cell is one id, use the Go or Python client instead of this command")

// LiteralIDs returns the id cell and the alias cells of the row that Next returned last, as they
// are written. It adds only the E.164 form of a number in a phone column, and needs
// Options.LiteralAliases. The error means that the cells may hide further aliases. The parts of a
// possible list are then among the aliases, although they may be the ids of strangers.
func (r *Reader) LiteralIDs(row *Row) (subject string, aliases []string, problem error) {
	f := r.files[r.current]
	if s := mainSubjectReader(f.layout); s != nil && row.Fields != nil {
		subject = row.Fields[f.positions[s.column]]
	}

	for s, cell := range r.aliasCells(row) {
		aliases = append(aliases, cell)

		if parts := possibleParts(strings.TrimSpace(cell)); len(parts) > 0 {
			aliases, problem = append(aliases, parts...), errAliasList
		} else if s.isPhone && !namesNobody(cell) {
			numbers, err := s.readAlias([]string{cell})
			aliases, problem = append(aliases, numbers...), cmp.Or(problem, err)
		}
	}
	return subject, aliases, problem
}

// possibleParts returns the ids that a trimmed cell may list.
func possibleParts(cell string) []string {
	if !idlist.MayBeList(cell) || isUUID(strings.Trim(cell, "{}")) {
		return nil
	}

	parts, _ := idlist.Split(cell)
	if !strings.ContainsAny(cell, ",;") && isDamagedValue(cell, parts) {
		return nil // a placeholder such as [object Object]
	}
	return slices.DeleteFunc(append(parts, idlist.Pieces(cell)...), namesNobody)
}

// GuessedAliases returns the aliases of the row that Next returned last that are only a guess at
// the meaning of a cell, such as 2 in "MacBook Pro (2)". Such an id may be a stranger's.
func (r *Reader) GuessedAliases(row *Row) (isGuessed map[string]bool) {
	for s, cell := range r.aliasCells(row) {
		if !s.hasSeveralReadings(strings.TrimSpace(cell)) {
			continue
		}
		if isGuessed == nil {
			isGuessed = map[string]bool{}
		}

		readings, _ := s.readAliasCell([]string{cell}) // the row has the error
		for _, id := range readings {
			isGuessed[id] = true
		}
	}
	if isGuessed == nil {
		return nil
	}

	delete(isGuessed, row.Subject)
	for s, cell := range r.aliasCells(row) {
		for _, id := range s.statedAliases(cell) {
			delete(isGuessed, id)
		}
	}
	return isGuessed
}

// UnusedIDColumns returns the columns whose names suggest that they hold ids, but that neither
// Options.Column nor Options.FurtherColumns selects. It considers only files that are read for
// their ids alone, not for events.
func (r *Reader) UnusedIDColumns() (names []string) {
	for _, f := range r.files {
		l, isList := f.layout.(*subjectLayout)
		if !isList {
			continue
		}
		readers := subjectReadersOf(l)
		for i, name := range f.header {
			used := slices.ContainsFunc(readers,
				func(s subjectReader) bool { return column(i) == s.column })
			mayBeID := !namesOtherPerson(name) &&
				(roleOfName(name).in(subjectRoles) || idName.MatchString(foldName(name)))
			if !used && mayBeID && !slices.Contains(names, name) {
				names = append(names, name)
			}
		}
	}
	return names
}

// idName matches the names of customer and account id columns, as normalized by foldName.
var idName = regexp.MustCompile(`^(?:customer|kunden?|user|` +
	`(?:customer|client|kunden?|klant|member|mitglieds?|user|benutzer|nutzer|account|subscriber|` +
	`contact|person|cookie|device|visitor|distinct|anonymous|userpseudo)` +
	`(?:id|uid|uuid|no|nr|num|number|nummer)|id|uid|uuid)$`)
