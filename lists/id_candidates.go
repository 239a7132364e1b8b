package lists

import (
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/table"
	"github.com/consentd/consentd/internal/table/colname"
	"github.com/consentd/consentd/internal/table/idcell"
)

// This file finds the alternatives to a guessed id column. id_column.go checks them against the
// stored records.

// idGuess is a file's guessed id column, with its alternatives.
type idGuess struct {
	column column
	// isBare is set for a generic name such as "id", which may not refer to people.
	isBare bool
	rivals []idCandidate
}

// idCandidate is an alternative to the guessed id column: another column, or a field within the
// guessed column's cells.
type idCandidate struct {
	column column
	// isFields is set if the ids may be fields of the guessed cell, as in 412::F::25.
	isFields bool
	// isPeer is set if this column's values must be looked up even if the server knows the ids in
	// the guessed column.
	isPeer bool
	// needsEvidence is set if this candidate is so likely that the guessed column is trusted only
	// if its ids match stored records.
	needsEvidence bool
	// skipsNumbers is set if the column's numbers are quantities, which would match stored ids only
	// by chance.
	skipsNumbers bool
	// isPlausible is set if a warning should suggest this column when the server knows none of the
	// ids in the guessed column.
	isPlausible bool
}

// sampledRows is the number of rows inspected to decide whether a column can hold ids.
const sampledRows = 1000

// findGuess returns the file's id column and, unless that column is certain, the alternative
// candidates.
func (f *file) findGuess(use ColumnUse) (idGuess, error) {
	subjects := f.IDs()
	if subjects == nil {
		return idGuess{}, nil
	}
	o := f.options
	isNamed := o.Column != "" && table.ParsePosition(o.Column) == noColumn
	guess := idGuess{column: subjects.Column, isBare: isBareID(subjects.Name)}
	if isNamed {
		return guess, nil
	}

	var sample []textfile.Record
	err := f.EachRecord(func(r textfile.Record) bool {
		sample = append(sample, r)
		return len(sample) < sampledRows
	})
	if err != nil {
		return guess, err
	}

	// If the guessed column holds the addresses that messages are sent to, it is the correct id
	// column, even if other columns hold ids too.
	kind := o.kindOf(use.Permission)
	hasAddresses := hasCell(sample, guess.column, idcell.HasAddress)
	hasPhones := subjects.IsPhone || hasCell(sample, guess.column, idcell.LooksLikePrefixedPhone)
	isEmailList := kind == event.KindEmail && hasAddresses
	isPhoneList := kind.ReachesPhones() && hasPhones
	if isEmailList || isPhoneList {
		return guess, nil
	}

	if o.Column == "" {
		isMailingList := kind.SendsMessages() && hasAddresses
		guess.rivals = f.otherColumns(subjects, sample, isMailingList, use.IsLasting)
	} else if other := f.otherReading(guess.column); other.column != noColumn {
		guess.rivals = []idCandidate{other}
	}
	if fields, found := f.fieldsRival(subjects, sample); found {
		guess.rivals = append(guess.rivals, fields)
	}
	return guess, nil
}

// otherColumns returns the other candidate id columns, if the id column was detected automatically.
func (f *file) otherColumns(subjects *table.IDColumn, sample []textfile.Record,
	isMailingList, isLasting bool) []idCandidate {
	isBare := isBareID(subjects.Name)
	isContact := subjects.IsContact || hasCell(sample, subjects.Column, idcell.HasAddress)

	// A specific name such as user_id makes the guess reliable. If the name is just "id" or
	// "email", the server may key its records by another column.
	isVague := isBare || isContact || f.NoHeader

	var rivals []idCandidate
	for i, name := range f.Header[:f.width()] {
		c := column(i)
		isUsed := func(s table.IDColumn) bool { return s.Column == c }
		isSomebodyElse := !isBare && namesOtherPerson(name)
		isRowKey := !isVague && colname.Fold(name) == "id"
		if c == subjects.Column || slices.ContainsFunc(subjects.Aliases, isUsed) ||
			isSomebodyElse || isRowKey {
			continue
		}

		r := idCandidate{column: c, isPeer: isVague}
		lacksName := f.NoHeader || (isContact && idcell.IsNumber(name)) // the header may be a data row
		holdsIDs := func(cell string) bool { return len(r.ids(cell, "")) > 0 }

		switch {
		case isBareID(name):
			// If the guessed column holds addresses, a column named "id" may hold the user ids.
			r.needsEvidence = isContact && !isMailingList
		case roleOfName(name).in(subjectRoles):
			r.isPeer = true
		case isPersonalID(name):
			r.isPeer = true
			r.needsEvidence = !isMailingList && (isVague || colname.IsSubject(name))
		case isVague && (f.NoHeader || mayNameIDs(name)):
			r.skipsNumbers = !lacksName && !namesIDsOrPeople(name)
			holdsCodes := hasCell(sample, c, holdsIDs) && !hasCell(sample, c, isWordOrTime)
			r.needsEvidence = isBare && (colname.NamesIDs(name) || holdsCodes)
		default:
			r.skipsNumbers = true
		}

		r.isPlausible = isLasting && !isMailingList && f.mayIdentifyPeople(r, sample)

		// Keep a column that is empty in the sample, because later rows may have ids in it.
		isEmpty := !hasCell(sample, c, func(cell string) bool { return cell != "" })
		if isEmpty || r.isPlausible || hasCell(sample, c, holdsIDs) {
			rivals = append(rivals, r)
		}
	}
	return rivals
}

// mayIdentifyPeople reports whether a candidate column's name and values suggest that it holds
// person ids.
func (f *file) mayIdentifyPeople(r idCandidate, sample []textfile.Record) bool {
	name := f.Header[r.column]
	if isPersonalID(name) || ownedID.MatchString(colname.Normalize(name)) {
		return true
	}

	isCode := func(cell string) bool { return len(r.ids(cell, "")) > 0 && !isWordOrTime(cell) }
	return (f.NoHeader || namesIDsOrPeople(name)) && hasCell(sample, r.column, isCode)
}

func isPersonalID(name string) bool {
	return colname.IDName.MatchString(colname.Fold(name)) || colname.IsSubject(name)
}

func namesIDsOrPeople(name string) bool {
	return colname.NamesIDs(name) || namesOwner.MatchString(colname.Fold(name)) ||
		namesOtherPerson(name)
}

func isWordOrTime(cell string) bool {
	return !table.ShapeOf(cell).HasDigit || questionValue(cell) == AnyDate
}

// isBareID reports whether name is a generic id name that doesn't say what it identifies.
func isBareID(name string) bool {
	return slices.Contains([]string{"id", "uid", "uuid"}, colname.Fold(name))
}

// mayNameIDs reports whether a column with this name could hold ids. It is false for names such as
// "Age" and "Score", and for a DataFrame's index.
func mayNameIDs(name string) bool {
	if colname.IndexName.MatchString(strings.TrimSpace(name)) {
		return false
	}
	return roleOfName(name) == roleUnclear || colname.NamesIDs(name) ||
		namesOwner.MatchString(colname.Fold(name))
}

var (
	namesOwner = regexp.MustCompile(`^(?:` + colname.IDOwners + `)`)
	// ownedID matches normalized column names that say whose id they hold, such as ga_client_id and
	// fullVisitorId.
	ownedID = regexp.MustCompile(`(?:` + colname.IDOwners + `)u*id$`)
)

// otherReading returns the other column that a numeric Options.Column could mean: "2" can be a
// position, or the name of a column in the first row. The result's column is noColumn if there is
// no ambiguity.
func (f *file) otherReading(chosen column) idCandidate {
	other := idCandidate{column: noColumn}
	named := column(slices.IndexFunc(f.Head, colname.Equal(f.options.Column)))
	position := table.ParsePosition(f.options.Column)

	switch {
	case f.options.NoHeader, named == noColumn, int(position) >= f.width():
	case !f.NoHeader && table.NumbersColumns(f.Head):
		// A header of numbers may really be a data row, so return a candidate even if the name and
		// the position select the same column.
		other.column = position
	case named != chosen:
		other.column = named
		other.needsEvidence = f.NoHeader
	}
	return other
}

// fieldsRival returns a candidate for the case that the id is only part of its cell, as in
// 412::F::25. It reports true only if the cells may contain a delimiter that was neither specified
// nor detected.
func (f *file) fieldsRival(subjects *table.IDColumn, sample []textfile.Record) (idCandidate, bool) {
	r := idCandidate{column: subjects.Column, isFields: true}
	mayBeUnsplit := subjects.IsAlone || (f.NoHeader && f.options.Column != "")
	hasFields := hasCell(sample, r.column, func(cell string) bool { return len(r.ids(cell, "")) > 0 })

	r.needsEvidence = f.NoHeader && hasCell(sample, r.column, func(cell string) bool {
		isJoined := strings.Contains(cell, "::") || strings.ContainsFunc(cell, unicode.IsSpace)
		return isJoined && !idcell.HoldsContact(cell)
	})
	return r, f.options.Separator == "" && mayBeUnsplit && hasFields
}

// hasCell reports whether any row has a matching cell in column c.
func hasCell(rows []textfile.Record, c column, matches func(string) bool) bool {
	return slices.ContainsFunc(rows,
		func(r textfile.Record) bool { return matches(table.CellOf(r, c)) })
}

// ids extracts the possible ids from a trimmed cell, in the form that the server stores.
func (r idCandidate) ids(cell, country string) []string {
	found := []string{cell}
	switch {
	case r.isFields && (idcell.IsPlainID(cell) || strings.HasPrefix(cell, "+")):
		return nil
	case r.isFields:
		fields := strings.FieldsFunc(cell, idcell.SeparatesFields)
		found = slices.DeleteFunc(fields, func(field string) bool {
			return field == cell || idcell.IsPlainAddress(field)
		})
	case idcell.IsPlainID(cell):
	case idcell.HasAddress(cell):
		found = append(found, idcell.FindAddresses(cell)...)
	case idcell.LooksLikePrefixedPhone(cell):
		if number, err := idcell.ParsePhone(cell, country); err == nil {
			found = append(found, number)
		}
	case strings.Contains(cell, " "): // free text or a timestamp
		return nil
	}

	for i, id := range found {
		found[i] = subjectid.Restored(id)
	}
	return slices.DeleteFunc(found, func(id string) bool {
		isNumeric := strings.Trim(id, "0123456789.-") == ""
		isFraction := isNumeric && strings.Count(id, ".") == 1 && len(id) < fractionBytes
		isAmount := r.skipsNumbers && !strings.HasPrefix(id, "+") &&
			!strings.ContainsFunc(id, unicode.IsLetter)
		return isAmount || isFraction || idcell.CheckSubject(id) != nil
	})
}

// fractionBytes is the minimum length at which a dotted number, such as 1234567890.1699999999, is
// treated as an id rather than a decimal fraction.
const fractionBytes = 12

// kindOf returns the kind of a permission's channel: from the policy, or else from its name.
func (o *Options) kindOf(permission string) event.ChannelKind {
	if o.Policy != nil {
		if p := o.Policy.Permission(permission); p != nil {
			return p.Kind
		}
	}

	_, channel := event.SplitPermission(permission)
	return event.KindByName(channel)
}

// IsDataTable reports whether the list is a data set, such as ratings for training, in which a
// person may have many rows. This is assumed if Options.Permission has no channel for messages or
// calls.
func (r *Reader) IsDataTable() bool {
	o := r.options
	return o.Permission != "" && !o.kindOf(o.Permission).SendsMessages()
}
