package lists

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"slices"
	"strings"

	"github.com/consentd/consentd/internal/lib/textfile"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// Row is a row of a list.
type Row struct {
	File   string // the path within the given directory or ZIP, or else the file name
	List   string // see Schema.List
	Line   int    // the row's first line in the file, starting at 1
	Number uint64 // the row's position across all files, starting at 1
	// Subject is the person's id as it appears in the list. It is also set in invalid rows, if it
	// could be read.
	Subject string
	// InvalidSubject is set if only ids are read, and Subject is the text of an invalid id cell,
	// such as NULL. Otherwise a non-empty Subject was read reliably, even if Err is set.
	InvalidSubject bool
	// AlsoKnownAs holds the aliases from Options.FurtherColumns. If an id looks formula-escaped,
	// such as '-7a, it also holds the unescaped form.
	AlsoKnownAs []string
	// OtherIDs are the person's other addresses and phone numbers. The row's opt-outs are copied to
	// them.
	OtherIDs []string
	// Duplicate is set if an earlier valid row had the same id. Email addresses are compared
	// case-insensitively.
	Duplicate bool
	// Events are the events that the row records. It is empty if only ids are read, and for Mailchimp
	// contacts without a subscription.
	Events []*consentv1.Event
	// Ignored are the events that Options.IgnoreBought keeps out of Events.
	Ignored []*consentv1.Event
	// Fields are the row's cells, one for each column of Reader.Header. It is nil for NDJSON, and
	// if the row couldn't be split.
	Fields []string
	// Err is the reason why the row was rejected, or nil. It wraps a *RowError.
	Err error
	// LeftOut is set if the row is partly invalid, and Events contains only its opt-outs. It gives
	// the reason, and wraps a *RowError.
	LeftOut error
	// OtherChannels lists the channels that the row opts out of, other than the channel of
	// Options.Permission. Each has one event, which may cover several channels of that kind: see
	// OtherChannel.
	OtherChannels []string
	// Undecided is set if the invalid part of a row may contain an opt-out from Options.Permission,
	// and the valid part yields events only for other channels. The person must not be treated as
	// allowed.
	Undecided bool
	// MissedPhone is set if an opt-out also applies to a phone number in the row that can't be
	// parsed. It gives the reason, and wraps a *RowError.
	MissedPhone error
	// LostOptOut is set if the row has, or may have, an opt-out that is missing from Events or has
	// a mangled id. Err or LeftOut gives the reason.
	LostOptOut bool

	isOtherID map[string]bool // OtherIDs as a set, because a row may have thousands
}

// Reader reads the rows of one or several lists. It isn't safe for concurrent use.
type Reader struct {
	fileSet

	mixed      *UnclearTableError // a table that mixes purposes; if set, all rows are rejected
	header     []string           // column names of all files
	questions  []Question
	current    int                 // index of the file that is being read
	rows       rowSource           // reads the current file; nil until it is opened
	row        Row                 // the current row, reused to avoid an allocation
	number     uint64              // rows returned so far
	in         io.Closer           // the current file
	read       int64               // bytes read so far
	seen       map[uint64]struct{} // hashes of the ids so far
	seed       maphash.Seed
	duplicates uint64 // rows with an id that was seen before
	uneven     unevenRows

	// copiesJSON appends each object's raw JSON as an extra cell. NewCopyWriter sets it.
	copiesJSON bool
}

// rowSource reads the rows of one file.
type rowSource interface {
	// next reads the next row into row. It returns io.EOF at the end of the file.
	next(row *Row) error
}

// Open returns a reader of the lists at the paths: files, ZIPs, folders, or "-" for standard input.
// Files may be gzipped, except within a ZIP or with Options.MaxUnpacked. Open inspects every file
// before the first row is read. The error names the file that can't be read, is empty or lacks a
// column.
func Open(paths []string, o Options) (*Reader, error) {
	sources := make([]source, len(paths))
	for i, name := range paths {
		sources[i] = source{name, func(s *fileSet) error { return s.addPath(name) }}
	}
	return open(sources, o)
}

// OpenFiles is like Open for in-memory files. It never writes to disk, and rejects gzipped files.
// Once ctx is done, reads fail with the context's error.
func OpenFiles(ctx context.Context, files []MemoryFile, o Options) (*Reader, error) {
	sources := make([]source, len(files))
	for i, f := range files {
		sources[i] = source{f.Name, func(s *fileSet) error { return s.addMemoryFile(ctx, f) }}
	}
	return open(sources, o)
}

// source is a path or a file in memory.
type source struct {
	name string
	add  func(*fileSet) error
}

func open(sources []source, o Options) (*Reader, error) {
	if err := o.normalize(); err != nil {
		return nil, err
	}
	if len(sources) == 0 {
		return nil, errors.New("no list specified")
	}
	r := &Reader{
		fileSet: fileSet{options: &o},
		seen:    map[uint64]struct{}{},
		seed:    maphash.MakeSeed(),
	}
	for _, from := range sources {
		if err := r.addInspected(from); err != nil {
			return nil, errors.Join(err, r.Close())
		}
	}
	if err := r.checkAliasColumns(); err != nil {
		return nil, errors.Join(err, r.Close())
	}
	for _, f := range r.files {
		f.positions = r.mergeHeader(f.header)
	}
	r.nameColumnsOfEmptyArrays()
	r.separateAnswers()
	if err := r.limitAllRows(); err != nil {
		return nil, errors.Join(err, r.Close())
	}
	if err := r.findQuestions(); err != nil {
		return nil, errors.Join(err, r.Close())
	}

	r.mixed = r.findMixed()
	return r, nil
}

// separateAnswers keeps the user's answers (Options.Answers) per file if several files have the
// same columns, so that an answer about one file doesn't affect another. The answers also apply to
// later files with the same name.
func (r *Reader) separateAnswers() {
	earlier := map[string]int{} // the number of files so far, by name
	for i, f := range r.files {
		name := f.nameInAnswers()
		numberedName := numbered(name, earlier[name])
		earlier[name]++

		if f.consent == nil || f.consent.answers == nil {
			continue
		}
		about := strings.TrimSpace(numberedName + " " + f.about)
		isShared := slices.ContainsFunc(r.files, func(o *file) bool {
			return o != f && slices.Equal(sortedKeys(o.header), sortedKeys(f.header))
		})
		if !isShared && r.options.Answers.find(r.options.Permission, f.header, about) == nil {
			continue
		}
		f.about = about
		f.consent.answers = r.options.Answers.listFor(r.options.Permission, f.header, f.about)
		for j := range r.files[i].schema.Examples {
			row := &f.schema.Examples[j]
			*row = Row{File: row.File, Line: row.Line, Fields: row.Fields}
			f.layout.read(row, row.Fields)
		}
	}
}

// nameInAnswers returns the key under which the user's answers about a file are saved. It omits the
// directory, so that answers carry over between exports in dated directories, unless the directory
// may imply a subscription status, as "unsubscribed/" does.
func (f *file) nameInAnswers() string {
	if f.hasMeaningfulFolder() {
		return f.fullName()
	}
	return strings.TrimPrefix(f.fullName(), f.folder)
}

// isCalled reports whether name matches the file's name, path or sheet name.
func (f *file) isCalled(name string) bool {
	return slices.ContainsFunc([]string{f.sheetName(), f.name, f.folder + f.name}, equalName(name))
}

// limitAllRows validates the names in Options.ListRows and Options.ColumnMeanings. If there are
// several tables, it disables Options.AllRows for those with consent columns.
func (r *Reader) limitAllRows() error {
	for name := range r.options.ListRows {
		if !slices.ContainsFunc(r.files, func(f *file) bool { return f.isCalled(name) }) {
			return fmt.Errorf("file or sheet %s not found", quoteValue(name))
		}
	}
	for name := range r.options.ColumnMeanings {
		if !slices.ContainsFunc(r.header, func(other string) bool { return foldName(other) == foldName(name) }) {
			return fmt.Errorf("column %s not found (available: %s)",
				quoteValue(name), quoteNames(r.header))
		}
	}
	if r.isOneTable() {
		return nil
	}
	for _, f := range r.files {
		l, isAuto := f.layout.(*autoLayout)
		if isAuto && l.allRows == r.options.AllRows && l.consent.showsConsents() {
			l.allRows = 0
		}
	}
	return nil
}

// mergeHeader adds a file's new columns to the common header, and returns each column's index in
// that header. Duplicate names within a file remain separate columns.
func (r *Reader) mergeHeader(header []string) []int {
	keyOf := func(name string) string { return strings.ToLower(strings.TrimSpace(name)) }
	free := map[string][]int{}
	for at, name := range r.header {
		free[keyOf(name)] = append(free[keyOf(name)], at)
	}

	positions := make([]int, len(header))
	for i, name := range header {
		if same := free[keyOf(name)]; len(same) > 0 {
			positions[i], free[keyOf(name)] = same[0], same[1:]
			continue
		}
		positions[i] = len(r.header)
		r.header = append(r.header, name)
	}
	return positions
}

// Header returns the column names of all files, each once, in the order of their first appearance.
// It is nil for NDJSON.
func (r *Reader) Header() []string { return slices.Clone(r.header) }

// Duplicates returns the number of valid rows read so far that repeat an earlier row's id.
func (r *Reader) Duplicates() uint64 { return r.duplicates }

// Warnings describes the irregularities that may hide an opt-out or apply it to the wrong person,
// although the rows were read. Call it after the last row.
func (r *Reader) Warnings() []string {
	warnings := []string{r.absentAliasWarning(), r.groupedAliasWarning(), r.uneven.warning()}
	return slices.DeleteFunc(warnings, func(warning string) bool { return warning == "" })
}

// Progress returns the number of bytes read so far, and the size of all lists. The total is 0 if it
// isn't known.
func (r *Reader) Progress() (done, total int64) {
	for _, f := range r.files {
		if f.size == 0 {
			return r.read, 0
		}
		total += f.size
	}
	return r.read, total
}

// Next returns the next row, or io.EOF if there are no more. Any other error is fatal: a file
// became unreadable, or changed since it was opened. Per-row errors are reported in the Row.
func (r *Reader) Next() (Row, error) {
	for r.current < len(r.files) {
		f := r.files[r.current]
		switch err := r.nextIn(f); {
		case err == nil:
			r.completeRow(&r.row, f)
			return r.row, nil
		case errors.Is(err, io.EOF):
			r.current++
		default:
			return Row{}, fmt.Errorf("%s: %w", f.label(1), err)
		}
	}
	return Row{}, io.EOF
}

// nextIn reads the next row of a file into r.row. It opens the file if necessary, and closes it
// after the last row.
func (r *Reader) nextIn(f *file) error {
	if r.rows == nil {
		in, err := f.open()
		if err != nil {
			return err
		}
		rows, err := f.rows(textfile.CountBytes(in, &r.read))
		if err != nil {
			return errors.Join(err, in.Close())
		}
		r.rows, r.in = rows, in
	}

	err := r.rows.next(&r.row)
	if err == nil {
		return nil
	}
	if closeErr := r.closeRows(); closeErr != nil && errors.Is(err, io.EOF) {
		return closeErr
	}
	return err
}

func (r *Reader) closeRows() error {
	if r.rows == nil {
		return nil
	}
	r.rows = nil
	return r.in.Close()
}

// completeRow sets the fields of a row that depend on the other rows and files.
func (r *Reader) completeRow(row *Row, f *file) {
	r.number++
	row.File = f.fullName()
	row.List = f.list
	row.Number = r.number
	if table, isTable := r.rows.(*tableRows); isTable && table.isUneven {
		r.uneven.add(row)
	}

	// Reorder the cells to match the common header.
	if row.Fields != nil && len(r.files) > 1 {
		cells := make([]string, len(r.header))
		for i, at := range f.positions {
			cells[at] = row.Fields[i]
		}
		row.Fields = cells
	}
	if r.copiesJSON && row.Fields != nil {
		row.Fields = append(slices.Clip(row.Fields), r.lastObject())
	}

	if r.mixed != nil {
		row.Err, row.LeftOut = rowError(reasonUnusableValue, "%w", r.mixed), nil
	}

	// Opt-outs in an ignored list are dropped on purpose, so they don't count as lost.
	isIgnored := r.options.IgnoreBought && f.options.IsBought()
	if isIgnored {
		row.LostOptOut = false
	}
	if row.Err != nil {
		row.Events = nil
		return
	}

	// Filter here rather than in the layout, because NDJSON files have no layout.
	if f.options.DenialsOnly {
		row.Events = slices.DeleteFunc(row.Events, func(e *consentv1.Event) bool {
			if !f.options.IsBought() {
				return isConsent(e)
			}

			// Keep only a bought list's blocking events. Drop its consents, even invalid ones that
			// count as blocking.
			isGrant := e.GetKind() == consentv1.EventKind_EVENT_KIND_GRANTED
			return isGrant || !isDenial(e)
		})
	}
	if isIgnored {
		row.Ignored = row.Events
		row.Events = nil
	}

	if r.options.Unmarked {
		return
	}
	key := maphash.String(r.seed, normalizeSubject(row.Subject))
	_, row.Duplicate = r.seen[key]
	if row.Duplicate {
		r.duplicates++
	}
	r.seen[key] = struct{}{}
}

// Reset makes Next start again at the first row.
func (r *Reader) Reset() error {
	err := r.closeRows()
	r.current, r.number, r.read, r.duplicates = 0, 0, 0, 0
	r.uneven = unevenRows{}
	clear(r.seen)
	return err
}

// Close closes all files. It must be called whether or not the reader was read to its end.
func (r *Reader) Close() error {
	errs := []error{r.closeRows()}
	for _, archive := range r.zips {
		errs = append(errs, archive.Close())
	}
	r.zips = nil
	return errors.Join(errs...)
}

// RowError describes why a row is invalid. It is wrapped by Row.Err and Row.LeftOut, and by errors
// from Open that setting an option could fix.
type RowError struct {
	reason, message string
	missing         Option
	open            []openCell // cells that the user must classify
	columns         []string   // candidate id columns
	cause           error      // underlying error, if any
}

// Option is the name of a field of Options.
type Option string

// Options that can resolve a row error.
const (
	OptionAnswers    Option = "Answers" // a value is unrecognized: see Reader.Questions
	OptionAllRows    Option = "AllRows"
	OptionAt         Option = "At"
	OptionColumn     Option = "Column"
	OptionCountry    Option = "Country"
	OptionDateOrder  Option = "DateOrder"
	OptionNoHeader   Option = "NoHeader"
	OptionPermission Option = "Permission"
	OptionSeparator  Option = "Separator"
)

// Options that supply evidence for a list's consents.
const (
	OptionConfirmed     Option = "Confirmed"
	OptionMethod        Option = "Method" // with Source and Proof
	OptionNoticeVersion Option = "NoticeVersion"
)

// Missing returns the option that can make the row or list usable, or "" if there is none.
func (e *RowError) Missing() Option { return e.missing }

// Columns returns the candidate id columns, if Missing returns OptionColumn.
func (e *RowError) Columns() []string { return e.columns }

// Unwrap returns the cause.
func (e *RowError) Unwrap() error { return e.cause }

// Error returns a message that describes the problem, with a remedy if there is one.
func (e *RowError) Error() string { return e.message }

// Reason returns a stable code in upper snake case, for statistics.
func (e *RowError) Reason() string { return e.reason }

// Values of RowError.Reason.
const (
	reasonUnreadableRow = "UNREADABLE_ROW" // can't be split, decoded or parsed
	reasonNoSubject     = "NO_SUBJECT"     // the id is missing
	// The id is too long, or isn't the required address or phone number.
	reasonUnusableSubject = "UNUSABLE_SUBJECT"
	reasonSeveralSubjects = "SEVERAL_SUBJECTS" // one consent for several people
	reasonNoTime          = "NO_TIME"          // the event has no time
	reasonUnreadableTime  = "UNREADABLE_TIME"  // ambiguous, impossible, or not a time
	reasonFutureTime      = "FUTURE_TIME"      // a consent in the future
	reasonUnusableValue   = "UNUSABLE_VALUE"   // a cell that is invalid for its field
	reasonUnknownStatus   = "UNKNOWN_STATUS"   // a word without a known meaning
	reasonLostDenial      = "LOST_DENIAL"      // an opt-out with an invalid id
	reasonHeldDenial      = "HELD_DENIAL"      // the event could override a stored opt-out
	reasonLeftOut         = "LEFT_OUT"         // the user chose to skip such rows
	reasonNothing         = "NOTHING_TO_RECORD"
)

func rowError(reason, format string, args ...any) error {
	return optionError("", reason, format, args...)
}

// unreadableRow returns the error for a row that can't be split, decoded or parsed.
func unreadableRow(cause error) error { return rowError(reasonUnreadableRow, "%w", cause) }

// optionError returns an error that the caller can fix by setting an option.
func optionError(missing Option, reason, format string, args ...any) error {
	err := fmt.Errorf(format, args...)
	return &RowError{
		reason:  reason,
		missing: missing,
		message: err.Error(),
		cause:   errors.Unwrap(err),
	}
}
