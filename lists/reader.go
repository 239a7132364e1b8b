package lists

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/consentd/consentd/internal/table"
	"github.com/consentd/consentd/internal/table/colname"
	"github.com/consentd/consentd/internal/table/rowerr"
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
	// LeftOut is set if the row is partly invalid, and Events contains only its blocking parts. It
	// gives the reason, and wraps a *RowError.
	LeftOut error
	// OtherChannels lists the channels that the row opts out of, other than the channel of
	// Options.Permission. Each has one event, which may cover several channels of that kind: see
	// OtherChannel.
	OtherChannels []string
	// Undecided is set if the invalid part of a row may contain an opt-out from Options.Permission,
	// and the valid part yields only attributes, or events for other channels. The person must not
	// be treated as allowed.
	Undecided bool
	// MissedPhone is set if an opt-out also applies to a phone number in the row that can't be
	// parsed. It gives the reason, and wraps a *RowError.
	MissedPhone error
	// LostOptOut is set if the row has, or may have, an opt-out that is missing from Events or has
	// a mangled id. A birth date and a link count as opt-outs. Err or LeftOut gives the reason.
	LostOptOut bool

	// Repeats are the events in Events that Reader.EndOwnConsents has added.
	Repeats []*consentv1.Event

	consentedAt interval        // the latest consent in the row, even if it has no event
	isOtherID   map[string]bool // OtherIDs as a set, because a row may have thousands
}

// Reader reads the rows of one or several lists. It isn't safe for concurrent use.
type Reader struct {
	options *Options
	input   table.Input
	files   []*file
	parts   *table.Parts // the same files

	skipped []string // the names of the files and sheets without a list
	notes   []*file  // those of them that are searched for opt-outs
	unread  []error  // for each file that may hold opt-outs, why it isn't read

	mixed       *UnclearTableError // a table that mixes purposes; if set, all rows are rejected
	questions   []Question
	endsConsent func(number uint64) bool // see EndOwnConsents

	pass   *table.Pass[Row]
	row    Row    // the current row, reused to avoid an allocation
	number uint64 // rows returned so far

	seen       map[uint64]struct{} // hashes of the ids so far
	seed       maphash.Seed
	duplicates uint64 // rows with an id that was seen before
}

// Open returns a reader of the lists at the paths: files, ZIPs, folders, or "-" for standard input.
// Files may be gzipped, except within a ZIP or with Options.MaxUnpacked. Open inspects every file
// before the first row is read. The error names the file that can't be read, is empty or lacks a
// column.
func Open(paths []string, o Options) (*Reader, error) {
	return open(o, len(paths), func(r *Reader, i int) error { return r.addPath(paths[i]) })
}

// MemoryFile is a file in memory, such as an upload.
type MemoryFile struct {
	Name string
	Data []byte
}

// OpenFiles is like Open for in-memory files. It never writes to disk, and rejects gzipped files.
// Once ctx is done, reads fail with the context's error.
func OpenFiles(ctx context.Context, files []MemoryFile, o Options) (*Reader, error) {
	return open(o, len(files), func(r *Reader, i int) error {
		found, err := r.input.Memory(ctx, files[i].Name, files[i].Data)
		if err != nil {
			return err
		}
		return r.addGroup(files[i].Name, "", found)
	})
}

// open calls add with the index of each source, and prepares the files for reading.
func open(o Options, sources int, add func(*Reader, int) error) (*Reader, error) {
	if err := o.normalize(); err != nil {
		return nil, err
	}
	if sources == 0 {
		return nil, errors.New("no list specified")
	}

	r := &Reader{
		options: &o,
		input:   table.Input{Stdin: o.Stdin, MaxUnpacked: o.MaxUnpacked},
		seen:    map[uint64]struct{}{},
		seed:    maphash.MakeSeed(),
	}
	for i := range sources {
		if err := add(r, i); err != nil {
			return nil, errors.Join(err, r.input.Close())
		}
	}
	if err := r.prepare(); err != nil {
		return nil, errors.Join(err, r.input.Close())
	}
	return r, nil
}

// prepare joins the inspected files, and finds their questions.
func (r *Reader) prepare() (err error) {
	if len(r.unread) > 0 && (len(r.files) == 0 || !r.options.KeepsOptOuts) {
		return r.unread[0]
	}

	files := make([]*table.File, len(r.files))
	for i, f := range r.files {
		files[i] = &f.File
	}
	if r.parts, err = table.Join(files); err != nil {
		return err
	}
	if !slices.ContainsFunc(r.files, func(f *file) bool { return !f.IsEmptyArray() }) {
		r.parts.AddColumns(slices.Sorted(maps.Keys(r.options.ColumnMeanings)))
	}
	r.pass = table.NewPass(r.parts, func(part int, in io.Reader) (table.Source[Row], error) {
		return r.files[part].rows(in, r.parts)
	})

	r.separateAnswers()
	if err := r.limitAllRows(); err != nil {
		return err
	}
	if err := r.findQuestions(); err != nil {
		return err
	}
	r.mixed = r.findMixed()
	return nil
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
			return o != f && slices.Equal(sortedKeys(o.Header), sortedKeys(f.Header))
		})
		if !isShared && r.options.Answers.find(r.options.Permission, f.Header, about) == nil {
			continue
		}
		f.about = about
		f.consent.answers = r.options.Answers.listFor(r.options.Permission, f.Header, f.about)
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
		return f.FullName()
	}
	return strings.TrimPrefix(f.FullName(), f.Folder)
}

// isCalled reports whether name matches the file's name, path or sheet name.
func (f *file) isCalled(name string) bool {
	return slices.ContainsFunc([]string{f.SheetName(), f.Name, f.Folder + f.Name},
		colname.Equal(name))
}

// limitAllRows validates the names in Options.ListRows and Options.ColumnMeanings. If there are
// several tables, it disables Options.AllRows for those with consent columns.
func (r *Reader) limitAllRows() error {
	for name := range r.options.ListRows {
		if !slices.ContainsFunc(r.files, func(f *file) bool { return f.isCalled(name) }) {
			return fmt.Errorf("file or sheet %s not found", rowerr.Quote(name))
		}
	}
	for name := range r.options.ColumnMeanings {
		if len(table.IndexesOf(r.parts.Header, name, colname.Fold)) == 0 {
			return fmt.Errorf("column %s not found (available: %s)",
				rowerr.Quote(name), rowerr.QuoteAll(r.parts.Header))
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

// Header returns the column names of all files, each once, in the order of their first appearance.
// It is nil for NDJSON.
func (r *Reader) Header() []string { return slices.Clone(r.parts.Header) }

// Duplicates returns the number of valid rows read so far that repeat an earlier row's id.
func (r *Reader) Duplicates() uint64 { return r.duplicates }

// Warnings describes the irregularities that may hide an opt-out or apply it to the wrong person,
// although the rows were read. Call it after the last row.
func (r *Reader) Warnings() []string { return r.parts.Warnings() }

// HashedColumns returns the email and phone columns that contained hashes in the rows read so far.
// A hash matches only records stored under the same hash.
func (r *Reader) HashedColumns() []string { return r.parts.HashedColumns() }

// HasFurtherColumns reports whether Options.FurtherColumns names a column.
func (r *Reader) HasFurtherColumns() bool { return len(r.options.FurtherColumns) > 0 }

// UnusedIDColumns returns the columns that appear to hold ids, but aren't read. Without
// Options.SubjectsOnly, there are none.
func (r *Reader) UnusedIDColumns() []string {
	if !r.options.SubjectsOnly {
		return nil
	}
	return r.parts.UnusedIDColumns()
}

// Paths returns the files on disk that are read. An output must not overwrite any of them.
func (r *Reader) Paths() []string { return r.parts.Paths() }

// Unread returns an error for each file that can't be read, or nil: see Options.KeepsOptOuts.
func (r *Reader) Unread() []error { return slices.Clone(r.unread) }

// Progress returns the number of bytes read so far, and the size of all lists.
func (r *Reader) Progress() (done, total int64) { return r.pass.Progress() }

// Next returns the next row, or io.EOF if there are no more. Any other error is fatal: a file
// became unreadable, or changed since it was opened. Per-row errors are reported in the Row.
func (r *Reader) Next() (Row, error) {
	part, err := r.pass.Next(&r.row)
	if err != nil {
		return Row{}, err
	}
	r.completeRow(&r.row, r.files[part])
	return r.row, nil
}

// completeRow sets the fields of a row that depend on the other rows and files.
func (r *Reader) completeRow(row *Row, f *file) {
	r.number++
	row.File = f.FullName()
	row.List = f.list
	row.Number = r.number

	if r.mixed != nil {
		row.Err, row.LeftOut = rowerr.New(reasonUnusableValue, "%w", r.mixed), nil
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
	if r.endsConsent != nil && r.endsConsent(row.Number) {
		row.endOwnConsent(f.options.now())
	}
	if len(r.unread) > 0 {
		row.KeepBlockingParts() // the unread file may withdraw any consent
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
	r.number, r.duplicates = 0, 0
	clear(r.seen)
	return r.pass.Reset()
}

// Close closes all files. It must be called whether or not the reader was read to its end.
func (r *Reader) Close() error { return errors.Join(r.pass.Close(), r.input.Close()) }

// RowError describes why a row is invalid. It is wrapped by Row.Err and Row.LeftOut, and by errors
// from Open that setting an option could fix.
type RowError = rowerr.Error

// Option is the name of a field of Options.
type Option = rowerr.Option

// Options that can resolve a row error.
const (
	OptionAnswers    Option = "Answers" // a value is unrecognized: see Reader.Questions
	OptionAllRows    Option = "AllRows"
	OptionAt         Option = "At"
	OptionColumn            = rowerr.OptionColumn
	OptionCountry           = rowerr.OptionCountry
	OptionDateOrder  Option = "DateOrder"
	OptionNoHeader          = rowerr.OptionNoHeader
	OptionPermission Option = "Permission"
	OptionSeparator         = rowerr.OptionSeparator
)

// Options that supply evidence for a list's consents.
const (
	OptionConfirmed     Option = "Confirmed"
	OptionMethod        Option = "Method" // with Source and Proof
	OptionNoticeVersion Option = "NoticeVersion"
)

// Values of RowError.Reason, in addition to those of package rowerr.
const (
	reasonNoTime         = "NO_TIME"         // the event has no time
	reasonUnreadableTime = "UNREADABLE_TIME" // ambiguous, impossible, or not a time
	reasonFutureTime     = "FUTURE_TIME"     // a consent in the future
	reasonUnusableValue  = "UNUSABLE_VALUE"  // a cell that is invalid for its field
	reasonUnknownStatus  = "UNKNOWN_STATUS"  // a word without a known meaning
	reasonLostDenial     = "LOST_DENIAL"     // an opt-out with an invalid id
	reasonHeldDenial     = "HELD_DENIAL"     // the event could override a stored opt-out
	reasonLeftOut        = "LEFT_OUT"        // the user chose to skip such rows
	reasonNothing        = "NOTHING_TO_RECORD"
)
