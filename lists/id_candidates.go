package lists

import (
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/textfile"
)

// This file finds the rivals of a guessed id column. id_column.go compares them with the records.

// idGuess is a file's id column, if the reader had to guess it, with the other candidates.
type idGuess struct {
	column column
	// isBare is set for a name that doesn't say whose ids the column holds, such as "id".
	isBare bool
	rivals []rival
}

// rival is a place in a row that may hold the person's id instead of the guessed column.
type rival struct {
	column column
	// isFields is set if the ids may be fields of the guessed cell, as in 412::F::25.
	isFields bool
	// isPeer is set if the rival matters even if the guessed column has records.
	isPeer bool
	// needsEvidence is set if the guess needs records of its own to win against the rival.
	needsEvidence bool
	// skipsNumbers is set if the column's numbers are amounts, which match records only by chance.
	skipsNumbers bool
	// isPlausible is set if a guess without records deserves a warning that names the rival.
	isPlausible bool
}

// sampledRows is the number of rows that show whether a column can hold ids.
const sampledRows = 1000

// findGuess returns the file's guess. It has no rivals if the column is certain.
func (f *file) findGuess(use ColumnUse) (idGuess, error) {
	subjects := mainSubjectReader(f.layout)
	if subjects == nil {
		return idGuess{}, nil
	}
	o := f.options
	isNamed := o.Column != "" && parsePosition(o.Column) == noColumn
	guess := idGuess{column: subjects.column, isBare: isBareID(subjects.name)}
	if isNamed {
		return guess, nil
	}

	var sample []textfile.Record
	err := f.eachRecord(func(r textfile.Record) bool {
		sample = append(sample, r)
		return len(sample) < sampledRows
	})
	if err != nil {
		return guess, err
	}

	// A message goes to the address in the list, whatever other ids its person has.
	kind := o.kindOf(use.Permission)
	hasAddresses := hasCell(sample, guess.column, hasAddress)
	hasPhones := subjects.isPhone || hasCell(sample, guess.column, looksLikePrefixedPhone)
	isEmailList := kind == consent.KindEmail && hasAddresses
	isPhoneList := reachesPhones(kind) && hasPhones
	if isEmailList || isPhoneList {
		return guess, nil
	}

	if o.Column == "" {
		isMailingList := sendsMessages(kind) && hasAddresses
		guess.rivals = f.otherColumns(subjects, sample, isMailingList, use.IsLasting)
	} else if other := f.otherReading(guess.column); other.column != noColumn {
		guess.rivals = []rival{other}
	}
	if fields, found := f.fieldsRival(subjects, sample); found {
		guess.rivals = append(guess.rivals, fields)
	}
	return guess, nil
}

// otherColumns returns the rivals of a column that was chosen by its name or its addresses.
func (f *file) otherColumns(subjects *subjectReader, sample []textfile.Record,
	isMailingList, isLasting bool) []rival {
	isBare := isBareID(subjects.name)
	isContact := subjects.isContact || hasCell(sample, subjects.column, hasAddress)

	// A name such as user_id says that the column identifies people. "id" and "email" don't say
	// that their records are kept under it.
	isVague := isBare || isContact || f.noHeader

	var rivals []rival
	for i, name := range f.header[:f.width()] {
		c := column(i)
		isUsed := func(s subjectReader) bool { return s.column == c }
		isSomebodyElse := !isBare && namesOtherPerson(name)
		isRowKey := !isVague && foldName(name) == "id"
		if c == subjects.column || slices.ContainsFunc(subjects.further, isUsed) ||
			isSomebodyElse || isRowKey {
			continue
		}

		r := rival{column: c, isPeer: isVague}
		lacksName := f.noHeader || (isContact && isNumber(name)) // the header may be a person's row
		holdsIDs := func(cell string) bool { return len(r.ids(cell, "")) > 0 }

		switch {
		case isBareID(name):
			// Beside an address, it may be the user's id.
			r.needsEvidence = isContact && !isMailingList
		case roleOfName(name).in(subjectRoles):
			r.isPeer = true
		case isPersonalID(name):
			r.isPeer = true
			r.needsEvidence = !isMailingList && (isVague || isSubjectName(name))
		case isVague && (f.noHeader || mayNameIDs(name)):
			r.skipsNumbers = !lacksName && !namesIDsOrPeople(name)
			holdsCodes := hasCell(sample, c, holdsIDs) && !hasCell(sample, c, isWordOrTime)
			r.needsEvidence = isBare && (namesIDs(name) || holdsCodes)
		default:
			r.skipsNumbers = true
		}

		r.isPlausible = isLasting && !isMailingList && f.mayIdentifyPeople(r, sample)

		// A column may be empty in the first rows.
		isEmpty := !hasCell(sample, c, func(cell string) bool { return cell != "" })
		if isEmpty || r.isPlausible || hasCell(sample, c, holdsIDs) {
			rivals = append(rivals, r)
		}
	}
	return rivals
}

// mayIdentifyPeople reports whether a rival's name, or its name and cells, suggest ids of people.
func (f *file) mayIdentifyPeople(r rival, sample []textfile.Record) bool {
	name := f.header[r.column]
	if isPersonalID(name) || ownedID.MatchString(normalizeName(name)) {
		return true
	}

	isCode := func(cell string) bool { return len(r.ids(cell, "")) > 0 && !isWordOrTime(cell) }
	return (f.noHeader || namesIDsOrPeople(name)) && hasCell(sample, r.column, isCode)
}

func isPersonalID(name string) bool {
	return idName.MatchString(foldName(name)) || isSubjectName(name)
}

func namesIDsOrPeople(name string) bool {
	return namesIDs(name) || namesOwner.MatchString(foldName(name)) || namesOtherPerson(name)
}

func isWordOrTime(cell string) bool {
	return !shapeOf(cell).hasDigit || questionValue(cell) == AnyDate
}

// isBareID reports whether a name says that its column holds ids, but not whose.
func isBareID(name string) bool {
	return slices.Contains([]string{"id", "uid", "uuid"}, foldName(name))
}

// mayNameIDs reports whether a column may hold ids for all that its name says. "Age" and "Score"
// don't, and neither does the index of a DataFrame.
func mayNameIDs(name string) bool {
	if indexName.MatchString(strings.TrimSpace(name)) {
		return false
	}
	return roleOfName(name) == roleUnclear || namesIDs(name) || namesOwner.MatchString(foldName(name))
}

var (
	namesOwner = regexp.MustCompile(`^(?:` + idOwners + `)`)
	// ownedID matches normalized names such as those of ga_client_id and fullVisitorId.
	ownedID = regexp.MustCompile(`(?:` + idOwners + `)u*id$`)
)

// otherReading returns the column that the caller's number would mean otherwise: its position if it
// was read as a name, and the first row's cell with that number if it was read as a position. The
// column is noColumn if there is no other reading.
func (f *file) otherReading(chosen column) rival {
	other := rival{column: noColumn}
	named := column(slices.IndexFunc(f.head, equalName(f.options.Column)))
	position := parsePosition(f.options.Column)

	switch {
	case f.options.NoHeader, named == noColumn, int(position) >= f.width():
	case !f.noHeader && numbersColumns(f.head):
		// Even if the column is the same, the header may be a person's row.
		other.column = position
	case named != chosen:
		other.column = named
		other.needsEvidence = f.noHeader
	}
	return other
}

// fieldsRival returns the rival for an id cell that may be several fields, because the caller has
// named no delimiter and the reader has missed it.
func (f *file) fieldsRival(subjects *subjectReader, sample []textfile.Record) (rival, bool) {
	r := rival{column: subjects.column, isFields: true}
	mayBeUnsplit := subjects.isAlone || (f.noHeader && f.options.Column != "")
	hasFields := hasCell(sample, r.column, func(cell string) bool { return len(r.ids(cell, "")) > 0 })

	r.needsEvidence = f.noHeader && hasCell(sample, r.column, func(cell string) bool {
		isJoined := strings.Contains(cell, "::") || strings.ContainsFunc(cell, unicode.IsSpace)
		return isJoined && !holdsContact(cell)
	})
	return r, f.options.separator() == "" && mayBeUnsplit && hasFields
}

// hasCell reports whether a column has a matching cell in some rows.
func hasCell(rows []textfile.Record, c column, matches func(string) bool) bool {
	return slices.ContainsFunc(rows, func(r textfile.Record) bool { return matches(cellOf(r, c)) })
}

// ids returns the ids that a trimmed cell of the rival may hold, as the server stores them.
func (r rival) ids(cell, country string) []string {
	found := []string{cell}
	switch {
	case r.isFields && (isPlainID(cell) || strings.HasPrefix(cell, "+")):
		return nil
	case r.isFields:
		found = slices.DeleteFunc(strings.FieldsFunc(cell, separatesFields), func(field string) bool {
			return field == cell || isPlainAddress(field)
		})
	case isPlainID(cell):
	case hasAddress(cell):
		found = append(found, findAddresses(cell)...)
	case looksLikePrefixedPhone(cell):
		if number, err := parsePhone(cell, country); err == nil {
			found = append(found, number)
		}
	case strings.Contains(cell, " "): // a text or a time
		return nil
	}

	for i, id := range found {
		found[i] = consent.RestoreSubject(id)
	}
	return slices.DeleteFunc(found, func(id string) bool {
		isNumeric := strings.Trim(id, "0123456789.-") == ""
		isFraction := isNumeric && strings.Count(id, ".") == 1 && len(id) < fractionBytes
		isAmount := r.skipsNumbers && !strings.HasPrefix(id, "+") &&
			!strings.ContainsFunc(id, unicode.IsLetter)
		return isAmount || isFraction || checkSubject(id) != nil
	})
}

// fractionBytes separates fractions from longer ids with a dot, such as 1234567890.1699999999.
const fractionBytes = 12

// separatesFields reports whether a character is none of those within ids and addresses.
func separatesFields(c rune) bool { return !isHostLetter(c) && !strings.ContainsRune("-_.@+", c) }

// kindOf returns the kind of a permission's channel: from the policy, or else from its name.
func (o *Options) kindOf(permission string) consent.Kind {
	if o.Policy != nil {
		if p := o.Policy.Permission(permission); p != nil {
			return p.Kind
		}
	}

	_, channel := consent.SplitPermission(permission)
	kind, isKnown := consent.ParseKind(channel)
	if !isKnown && isPhoneChannel(channel) {
		return consent.KindPhone
	}
	return kind
}

func reachesPhones(kind consent.Kind) bool {
	return slices.Contains([]consent.Kind{
		consent.KindSMS, consent.KindMessenger, consent.KindFax, consent.KindAutocall,
		consent.KindPhone,
	}, kind)
}

func sendsMessages(kind consent.Kind) bool {
	return reachesPhones(kind) ||
		slices.Contains([]consent.Kind{consent.KindEmail, consent.KindPost, consent.KindPush}, kind)
}

// IsDataTable reports whether the list is data, such as ratings for training, in which a person may
// have many rows. That is so if Options.Permission has no channel for messages or calls.
func (r *Reader) IsDataTable() bool {
	o := r.options
	return o.Permission != "" && !sendsMessages(o.kindOf(o.Permission))
}
