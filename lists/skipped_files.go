package lists

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/consentd/consentd/lists/internal/textfile"
	"github.com/consentd/consentd/lists/internal/xlsx"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// SkippedFiles returns the names of files that aren't read because they hold no list, such as
// campaign reports. Only files from a folder, ZIP or workbook are skipped.
func (r *Reader) SkippedFiles() []string { return slices.Clone(r.skipped) }

// fileContent classifies a file from a folder, ZIP or workbook.
type fileContent uint8

const (
	contactList fileContent = iota // a list, or a file that can't be classified
	// activityReport lists contacts with their opens and clicks, but nothing about their consent.
	activityReport
	noContacts
	emptyPart // has nothing, or only the header of another file
)

// addInspected adds the files of a source and inspects them. If there are several, files without a
// list are skipped. A file that contains contacts but can't be used is an error, because it may
// contain an opt-out. So is a list in a format that can't be read.
func (r *Reader) addInspected(from source) error {
	before := len(r.files)
	if err := from.add(&r.fileSet); err != nil {
		return err
	}
	if old, hint := r.unreadable(); old != "" && !r.options.SubjectsOnly {
		return fmt.Errorf("%s in %s may say who left, and can't be read: %s, or move it elsewhere",
			old, from.name, hint)
	}
	group := slices.Clone(r.files[before:])
	for i, f := range r.files[before:] {
		for _, other := range r.files[:before+i] {
			if other.fullName() == f.fullName() {
				f.earlier++
			}
		}
		f.list = numbered(f.label(2), f.earlier)
		var err error
		if f.options, err = r.options.forList(f.list); err != nil {
			return f.wrapError(err, len(group))
		}
	}
	if len(group) == 1 {
		return group[0].wrapError(group[0].inspect(), 1)
	}
	contents, failures := make([]fileContent, len(group)), make([]error, len(group))
	for i, f := range group {
		failures[i] = f.wrapError(f.inspect(), len(group))
	}
	for i, f := range group {
		if f.isEmptyPart(failures[i], group) {
			contents[i] = emptyPart
			continue
		}
		contents[i] = f.classify(failures[i])
		if failures[i] != nil && contents[i] == contactList {
			return failures[i]
		}
	}
	hasList := slices.Contains(contents, contactList)
	r.files = r.files[:before]
	for i, f := range group {
		if contents[i] == emptyPart {
			r.skipped = append(r.skipped, f.fullName())
			continue
		}

		// Reports have columns named "subject" or "id" too, as has a generated header of a sheet.
		namesIDs := f.options.Column != "" || slices.ContainsFunc(f.header, func(name string) bool {
			plain := normalizeName(name)
			return plain != "id" && (plain != "subject" || f.noHeader && f.sheet == nil) &&
				isSubjectName(name)
		})
		isOther := contents[i] == activityReport || contents[i] == noContacts && !namesIDs
		if hasList && contents[i] == noContacts && slices.ContainsFunc(f.header,
			func(name string) bool { return namesPeople.MatchString(foldName(name)) }) {
			if _, meaning := f.denialTitle(); meaning.isDenial() {
				return fmt.Errorf("%s says who left, and has no addresses: add a column with them",
					f.label(len(group)))
			}
		}
		if failures[i] != nil || (hasList && isOther) {
			if err := f.checkSkippable(contents[i]); err != nil {
				return err
			}
			r.skip(f)
			continue
		}
		r.files = append(r.files, f)
	}
	if len(r.files) == before {
		return cmp.Or(failures...)
	}
	if lists := r.files[before:]; len(lists) > 1 &&
		r.options.AllRows == consentv1.EventKind_EVENT_KIND_GRANTED { // some may list opt-outs
		return fmt.Errorf("%s and %s both name people, and can't all be consents unseen: save the "+
			"one that is meant as a file of its own, and name that", lists[0].label(len(lists)),
			lists[1].label(len(lists)))
	}
	return nil
}

// namesPeople matches the folded names of columns with names and numbers of people. Reports have
// others: "Reason", "Month".
var namesPeople = regexp.MustCompile(`nam|^p?r?e?nom$|nombre|nome$|imie|navn|^(kund|mitgl|customer|member)`)

// label returns the name of a file in messages, with its folder. Sheets of a workbook with several
// lists include the sheet's name.
func (f *file) label(files int) string {
	if f.sheet == nil || files == 1 {
		return f.folder + f.name
	}
	return fmt.Sprintf("%s, sheet %q", f.folder+f.name, f.sheet.Name)
}

// fullName returns the name of a file, with that of the sheet if its workbook has several.
func (f *file) fullName() string {
	if f.book == nil {
		return f.label(1)
	}
	return f.label(len(f.book.Sheets))
}

// numbered returns the name of a file with a number, if earlier files have the same.
func numbered(name string, earlier int) string {
	if earlier > 0 {
		name += fmt.Sprintf(" (%d)", earlier+1)
	}
	return name
}

// FileError is returned by Open for a file that can't be used.
type FileError struct {
	File    string
	List    string   // as in Schema.List
	Columns []string // the names of its columns, if they could be read
	cause   error
}

// Error returns the file's name and the cause.
func (e *FileError) Error() string { return e.File + ": " + e.cause.Error() }

// Unwrap returns the cause. It is a *RowError if an option could make the file usable.
func (e *FileError) Unwrap() error { return e.cause }

// wrapError adds the file's name to an error.
func (f *file) wrapError(err error, files int) error {
	if err == nil {
		return nil
	}
	return &FileError{File: f.label(files), List: f.list, Columns: f.header, cause: err}
}

// isEmptyPart reports whether a text file is what Spark and the like write for a partition without
// rows: nothing, or the header of the other parts. The error is the result of its inspection.
func (f *file) isEmptyPart(inspected error, group []*file) bool {
	switch {
	case f.sheet != nil:
		return false
	case errors.Is(inspected, errEmpty):
		// An empty unsubscribed.csv is no part: its export may have failed.
		return !statusOfTitle(strings.TrimSuffix(f.name, path.Ext(f.name))).isDenial()
	case f.head == nil, f.noHeader, len(f.titles) > 0, f.hasRecords():
		return false
	}
	return slices.ContainsFunc(group, func(other *file) bool {
		return slices.Equal(other.head, f.head) && other.hasRecords()
	})
}

// hasRecords reports whether a table has anything below its header, or can't be read.
func (f *file) hasRecords() bool {
	found := false
	err := f.eachRecord(func(textfile.Record) bool {
		found = true
		return false
	})
	return found || err != nil
}

// classify looks for contacts in a file. The error is the result of its inspection.
func (f *file) classify(inspected error) fileContent {
	var err error // a file that can't be read may be a list
	hasContact := false
	switch {
	case f.sheet != nil && errors.Is(inspected, errEmpty):
	case inspected != nil && f.isAmongOptOuts() && f.hasRows():
		return contactList
	case errors.Is(inspected, errWatched):
	case f.format == NDJSON && errors.Is(inspected, errNotEvents):
		err = f.eachLine(func(l textfile.Line) bool {
			hasContact = l.TooLong || hasAddress(l.Text)
			return !hasContact
		})
	case f.header == nil:
		return contactList
	default:
		err = f.eachRecord(func(r textfile.Record) bool {
			hasContact = r.Err != nil || slices.ContainsFunc(r.Cells, func(cell string) bool {
				isNote := f.mayHoldNotes() && inspected != nil && countFilled(r.Cells) == 1 &&
					remarkBeside(cell) != ""
				return holdsContact(cell) && !isNote // "Printer: printer@example.org"
			})
			return !hasContact
		})
	}
	// Any column that isn't about something else than opens and clicks makes a report a list.
	saysMore := func(name string) bool {
		return !isActivityColumn(name) && !roleOfName(name).in(subjectRoles|1<<roleOther)
	}
	switch {
	case err == nil && !hasContact && inspected == nil && f.isAmongOptOuts() && f.hasRows():
		return contactList // its ids needn't be addresses
	case err == nil && !hasContact:
		return noContacts
	case err != nil, f.format == NDJSON, !slices.ContainsFunc(f.header, isActivityColumn),
		slices.ContainsFunc(f.header, saysMore),
		statusOfTitle(f.name) != statusMissing, namesSubscribers(f.name), f.hasMeaningfulFolder():
		return contactList
	}
	return activityReport
}

// mayHoldNotes reports whether a file may be a text about people, and no broken table.
func (f *file) mayHoldNotes() bool {
	return f.sheet != nil || strings.EqualFold(path.Ext(f.name), ".txt") ||
		words().parse(f.name+" "+strings.Join(f.header, " ")).has(noteWord)
}

// skip leaves a file out. It is searched for opt-outs, unless a tool wrote it: JSON, or a report of
// opens and clicks, which only counts opt-outs.
func (s *fileSet) skip(f *file) {
	s.skipped = append(s.skipped, f.fullName())
	if f.mayHoldNotes() || f.format != NDJSON && !slices.ContainsFunc(f.header, isActivityColumn) {
		s.unread = append(s.unread, f)
	}
}

// findNotes adds the texts of skipped files that may be an opt-out to the questions about the first
// list.
func (r *Reader) findNotes(found map[questionKey]*waitingRows) error {
	list := r.files[0]
	for _, f := range r.unread {
		look := func(l textfile.Line) bool {
			text := l.Text
			p, key := words().parse(text), questionKey{0, NotesColumn, answerKey(text)}
			isSentence := len(p.words)+p.unknown > 1 && p.has(endedWord|notWord|noWord|limitWord)
			isContact := (f.sheet == nil || !f.sheet.Hidden) && hasAddress(text)
			if (p.has(denialWords) || isSentence || isContact) && found[key] == nil &&
				len(found) < 100*maxWords {
				found[key] = &waitingRows{at: len(list.header), Question: Question{File: list.list,
					Column: NotesColumn, Value: questionValue(text), Rows: 1, Proposal: WantsNoMail,
					Line: l.Number, Examples: []string{f.fullName()}}}
			}
			return true
		}
		if err := f.eachLine(look); err != nil {
			return f.wrapError(err, len(r.files)+1)
		}
	}
	return nil
}

// Notes returns the questions about texts in skipped files, unless their owner has answered that
// they say nothing. They name people, but no ids: nobody but the owner can record their opt-outs.
func (r *Reader) Notes() []Question {
	return slices.DeleteFunc(slices.Clone(r.questions), func(q Question) bool {
		return q.Column != NotesColumn || r.options.Answers != nil &&
			!slices.ContainsFunc(r.options.Answers.listsOf(r, q), func(l *answeredList) bool {
				return l.of(q.Column, q.Value) != SaysNothing
			})
	})
}

// eachLine calls a function for each line of a text or row of a sheet, until it returns false.
func (f *file) eachLine(visit func(textfile.Line) bool) error {
	if f.sheet == nil {
		return f.readLines(func(lines *textfile.Lines) error { return each(lines.Next, visit) })
	}
	return f.read(func(in io.Reader) error {
		return each(f.sheet.Rows(in, 1).Next, func(row xlsx.Row) bool {
			// The name may be in another cell than the opt-out.
			return visit(textfile.Line{Number: row.Line, Text: strings.Join(row.Cells, " ")})
		})
	})
}

var datePattern = regexp.MustCompile(`^\d{1,4}[./-]\d{1,2}[./-]\d{1,4}$`)

// looksLikePrefixedPhone reports whether a cell is written like a phone number with a prefix.
func looksLikePrefixedPhone(cell string) bool {
	cell = strings.TrimSpace(cell)
	if !hasPhoneDigits(cell) || !strings.ContainsRune("+0(", rune(cell[0])) ||
		strings.ContainsAny(cell, ",'E\u00a0") || datePattern.MatchString(cell) {
		return false
	}
	_, err := strconv.ParseFloat(cell, 64)
	return err != nil || !strings.Contains(cell, ".")
}

// activityColumns are the columns of a report of opens and clicks, normalized by normalizeName.
var activityColumns = []string{
	"opens", "opened", "openedat", "totalopens", "uniqueopens", "lastopened", "clicks", "clicked",
	"clickedat", "totalclicks", "uniqueclicks", "clickedurl", "url", "linkurl", "öffnungen",
	"geöffnet", "klicks", "geklickt", "openrate", "clickrate",
}

func isActivityColumn(name string) bool {
	return slices.Contains(activityColumns, normalizeName(name))
}
