package lists

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/tidwall/gjson"

	"github.com/consentd/consentd/internal/api/strictjson"
	"github.com/consentd/consentd/internal/lib/textfile"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// eventRows iterates over the events in a JSON file.
type eventRows struct {
	lines     *textfile.Lines
	values    *textfile.Values    // nil for JSON Lines
	documents *textfile.Documents // nil unless the file contains subject documents
	file      *file
	held      heldRows
}

// next is like read, but applies KeepDenials, and prefetches the stored blocking events for
// upcoming rows.
func (e *eventRows) next(row *Row) (err error) {
	if e.documents == nil || e.file.options.held == nil {
		*row, _, err = e.read()
		return err
	}

	e.readAhead()
	queue := &e.held
	if len(queue.rows) == 0 {
		return queue.end
	}

	next := queue.rows[0]
	queue.rows = queue.rows[1:]
	err = next.rejectOverrides()
	*row = next.Row
	return err
}

// readAhead fills the row queue, and starts a lookup for each new person.
func (e *eventRows) readAhead() {
	queue := &e.held
	for queue.end == nil && len(queue.rows) < heldRowsAhead {
		row, document, err := e.read()
		if err != nil {
			queue.end = err
			return
		}

		next := heldRow{Row: row}
		if row.Err == nil {
			// The rows of a person share one lookup within a document.
			if queue.subjects == nil || queue.document != document {
				queue.document = document
				queue.subjects = map[string]*heldSubject{}
			}
			next.subject = e.startLookup(row.Subject)
		}
		queue.rows = append(queue.rows, next)
	}
}

// startLookup starts fetching a person's stored blocking events in the background, or returns the
// existing lookup.
func (e *eventRows) startLookup(id string) *heldSubject {
	if subject := e.held.subjects[id]; subject != nil {
		return subject
	}

	held := e.file.options.held
	subject := &heldSubject{read: sync.OnceValues(
		func() ([]*consentv1.RecordedEvent, error) { return held(id) })}
	e.held.subjects[id] = subject
	go subject.read() //nolint:errcheck // rejectOverrides gets the same results
	return subject
}

// eventRows returns an iterator over the file's events.
func (f *file) eventRows(in io.Reader) (*eventRows, error) {
	lines, err := f.lines(in)
	if err != nil {
		return nil, err
	}

	events := &eventRows{lines: lines, file: f}
	switch f.json {
	case jsonLines:
	case jsonDocuments:
		events.documents = textfile.NewDocuments(lines, documentSubject, documentEvents)
	default:
		events.values = textfile.NewValues(lines, f.json == jsonArray)
	}
	return events, nil
}

// eventText is the raw JSON of an event, which may be invalid.
type eventText struct {
	text     json.RawMessage
	line     int
	document string // the subject of the enclosing document, if any
	isLong   bool   // text is missing, because the line is too long
}

// nextText returns the JSON of the next event, and io.EOF after the last.
func (e *eventRows) nextText() (next eventText, err error) {
	switch {
	case e.documents != nil:
		next.document, next.text, next.line, err = e.documents.Next()
	case e.values != nil:
		next.text, next.line, err = e.values.Next()
	default:
		var l textfile.Line
		l, err = firstNonBlankLine(e.lines)
		next = eventText{text: json.RawMessage(l.Text), line: l.Number, isLong: l.TooLong}
	}
	return next, err
}

// read returns the next event to import, and the subject of its enclosing document, if any.
func (e *eventRows) read() (row Row, document string, err error) {
	for {
		next, err := e.nextText()
		if err != nil {
			return Row{}, "", err
		}

		row := Row{Line: next.line, Subject: next.document}
		switch {
		case next.isLong || len(next.text) > textfile.RowBytes:
			row.rejectEvent(next.text, unreadableRow(textfile.ErrRowTooLong))
		case !e.readEvent(&row, next.text):
			continue
		}
		return row, next.document, nil
	}
}

// applyDefaults fills in an event's missing fields from the options. It returns an error if the
// event has no kind or no valid time. Blocking events need no time, because the server defaults to
// the import time.
func (o *Options) applyDefaults(event *consentv1.Event) error {
	if event.GetKind() == consentv1.EventKind_EVENT_KIND_UNSPECIFIED {
		return rowError(reasonUnusableValue, "the event has no kind")
	}
	if event.OccurredAt == nil && !o.At.IsZero() {
		event.OccurredAt = o.defaultTime().first()
		if isDenial(event) {
			event.OccurredAt = o.defaultTime().last()
		}
		isNewOptOut := takesNewDate(event) && o.NewOptOuts
		isUndatedDenial := isDenial(event) && !isNewOptOut
		isUndatedConsent := isConsent(event) && !o.NewConsents
		event.Undated = isUndatedDenial || isUndatedConsent
	}
	switch {
	case isDenial(event):
	case event.OccurredAt == nil:
		return errNoTime
	case !event.OccurredAt.IsValid() || !isRecordable(event.OccurredAt.AsTime()):
		return rowError(reasonUnreadableTime,
			"the event's time is outside the years 1970 to 2248")
	}
	if event.GetKind() == consentv1.EventKind_EVENT_KIND_GRANTED &&
		event.GetEvidence().GetNoticeVersion() == 0 &&
		o.NoticeVersion != 0 {
		event.Evidence = cmp.Or(event.Evidence, &consentv1.Evidence{})
		event.Evidence.NoticeVersion = o.NoticeVersion
	}
	return rejectFuture(event, o)
}

// jsonError returns the error for an invalid line.
func jsonError(err error) error {
	return rowError(reasonUnreadableRow, "invalid consent.v1.Event JSON: %s",
		strings.TrimPrefix(err.Error(), strictjson.Root+": "))
}

// jsonForm is the arrangement of the events in a JSON file.
type jsonForm uint8

const (
	jsonLines     jsonForm = iota // one event per line
	jsonValues                    // concatenated multi-line values
	jsonArray                     // a single array of events
	jsonDocuments                 // one object per person, with the id and an array of events
)

// errNotEvents is returned for JSON that contains neither events nor contacts.
var errNotEvents = errors.New("unsupported JSON (expected contacts or consentd events, in an " +
	"array or one per line): export the list as CSV")

// errWatched rejects an attempt to import the output of "consentd watch".
var errWatched = errors.New("the file is the output of 'consentd watch', which contains " +
	"decisions, not events: omit it")

// inspectEvents detects the layout of a JSON event file, such as an array or JSON Lines. It rejects
// a truncated document up front.
func (f *file) inspectEvents(lines *textfile.Lines, start []byte) error {
	if textfile.AreDocuments(start, documentSubject, documentEvents) {
		f.json = jsonDocuments
		return f.checkDocument()
	}
	isArray := bytes.HasPrefix(bytes.TrimSpace(start), []byte("["))
	first, err := firstNonBlankLine(lines) // may overwrite the bytes in start
	text := strings.TrimSpace(first.Text)
	switch {
	case errors.Is(err, io.EOF):
		return errEmpty
	case err != nil:
		return err
	case isArray:
		f.json = jsonArray
		return f.checkDocument()
	case strings.HasPrefix(text, "{") && !json.Valid([]byte(text)):
		f.json = jsonValues
		if f.checkDocument() != nil {
			f.json = jsonLines // a broken first line invalidates only that line
		}
	}
	return nil
}

// checkDocument verifies that the whole file can be read and isn't empty.
func (f *file) checkDocument() error {
	empty := errEmpty
	err := f.eachRow(func(Row) bool {
		empty = nil
		return true
	})
	return cmp.Or(err, empty)
}

// emptyArray matches the list that an API returns on a day without rows.
var emptyArray = regexp.MustCompile(`^\x{feff}?\s*\[\s*\]\s*$`)

// inspectEmptyArray reports whether the text is an empty JSON array, and if so sets the file's
// format. Such a file fits all options, because no row lacks a column.
func (f *file) inspectEmptyArray(start []byte) bool {
	if !emptyArray.Match(start) {
		return false
	}

	f.format = NDJSON
	f.json = jsonArray
	f.isObjects = true
	f.delimiter = ","
	f.lineEnd = "\r\n"
	return true
}

// isEmptyArray reports whether the file is [], which is both a list of events and a table.
func (f *file) isEmptyArray() bool { return f.format == NDJSON && f.isObjects }

// nameColumnsOfEmptyArrays gives a list that has only empty arrays the columns that the options
// name, so that it is read and written like a table with only a header.
func (r *Reader) nameColumnsOfEmptyArrays() {
	if slices.ContainsFunc(r.files, func(f *file) bool { return !f.isEmptyArray() }) {
		return
	}

	r.mergeHeader([]string{cmp.Or(r.options.Column, "id")})
	r.mergeHeader(r.options.FurtherColumns)
	r.mergeHeader(slices.Sorted(maps.Keys(r.options.ColumnMeanings)))
}

// maxObjectKeys limits the number of columns in a JSON table.
const maxObjectKeys = 1000

// isAudience reports whether the list is read only for its ids or opt-outs, ignoring its consents.
func (o *Options) isAudience() bool { return o.SubjectsOnly || o.DenialsOnly }

// inspectObjects reads JSON objects as a table: each object is a row, and its keys are columns.
// Nested keys are prefixed with their parent key.
func (f *file) inspectObjects() error {
	f.header = nil
	err := f.read(func(in io.Reader) error {
		objects, err := f.objects(in)
		if err != nil {
			return err
		}

		// Reading the objects accumulates their keys in objects.header.
		err = each(objects.Next, func(textfile.Record) bool {
			return len(objects.header) <= maxObjectKeys
		})
		f.header = objects.header
		switch {
		case len(f.header) <= maxObjectKeys:
		case f.options.isAudience():
			return fmt.Errorf("the objects have more than %d different keys: export only the "+
				"needed ones, such as with jq -c '{user_id}'", maxObjectKeys)
		default:
			return errNotEvents
		}
		return err
	})
	if err != nil {
		return err
	}

	lacks := func(name string) bool { return !slices.Contains(f.header, name) }
	isWatched := !slices.ContainsFunc([]string{"type", "time", "subject", "allowed"}, lacks)
	if isWatched {
		return errWatched
	}

	f.format = f.options.Format
	f.isObjects = true
	f.delimiter = ","
	f.lineEnd = "\r\n"
	f.startLine = 1

	switch {
	case f.options.Column != "", slices.ContainsFunc(f.header, isSubjectName):
	case !f.options.isAudience():
		return errNotEvents
	case !slices.ContainsFunc(f.header, namesIDs):
		return optionError(OptionColumn, reasonNoSubject, "no id key found among %s",
			quoteNames(f.header))
	}
	f.layout, err = newLayout(f.options, f)
	return err
}

// objectReader converts JSON objects into records. The first record is a header with their keys.
type objectReader struct {
	values  *textfile.Values
	header  []string       // keys in the order of their first appearance
	columns map[string]int // index in header
	known   int            // number of keys found by the initial scan; 0 during that scan
	started bool
	options *Options
	text    string // raw JSON of the last record
}

func (f *file) objects(in io.Reader) (*objectReader, error) {
	lines, err := f.lines(in)
	if err != nil {
		return nil, err
	}
	r := &objectReader{
		values:  textfile.NewValues(lines, f.json == jsonArray),
		header:  slices.Clone(f.header[:f.ownColumns()]),
		columns: map[string]int{},
		known:   f.ownColumns(),
		options: f.options,
	}
	for i, name := range r.header {
		r.columns[name] = i
	}
	return r, nil
}

// Next returns the next object, and io.EOF after the last.
func (r *objectReader) Next() (textfile.Record, error) {
	if r.known > 0 && !r.started {
		r.started = true
		return textfile.Record{Line: 1, Cells: r.header}, nil
	}

	text, line, err := r.values.Next()
	if err != nil {
		return textfile.Record{}, err
	}
	row := textfile.Record{Line: line}
	if len(text) > textfile.RowBytes {
		row.Err = textfile.ErrRowTooLong
		return row, nil
	}
	if text[0] != '{' {
		return textfile.Record{}, errNotEvents
	}

	r.text = string(text)
	row.Cells = make([]string, len(r.header))
	if row.Err = r.readMembers(&row, gjson.Parse(r.text), ""); row.Err != nil {
		row.Cells = nil
	}
	return row, nil
}

// lastObject returns the raw JSON of the last row read, or "" if the list isn't a JSON table.
func (r *Reader) lastObject() string {
	if table, isTable := r.rows.(*tableRows); isTable {
		if objects, isJSON := table.records.(*objectReader); isJSON {
			return objects.text
		}
	}
	return ""
}

// readMembers reads each member of an object into a cell. name is the column prefix for a nested
// object.
func (r *objectReader) readMembers(row *textfile.Record, object gjson.Result, name string) error {
	for member, value := range object.ForEach {
		key := member.Str
		if name != "" {
			key = name + " " + key
		}

		var err error
		switch {
		case value.IsObject() && r.isFlattened(key):
			err = r.readMembers(row, value, key)
		case value.IsArray():
			err = r.readItems(row, value, key)
		default:
			err = r.set(row, key, textfile.ValueText(value))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// isFlattened reports whether a nested object is expanded into columns. If only specific id columns
// are read, objects that don't contain them aren't expanded, because their keys may be arbitrary
// data such as item ids.
func (r *objectReader) isFlattened(name string) bool {
	o := r.options
	if !o.SubjectsOnly || o.Column == "" {
		return true
	}

	isInside := func(column string) bool {
		rest, found := strings.CutPrefix(normalizeName(column), normalizeName(name))
		return found && rest != ""
	}
	return isInside(o.Column) || slices.ContainsFunc(o.FurtherColumns, isInside)
}

// readItems stores an array in one cell as a comma-separated list, and rejects nested values. With
// SubjectsOnly, it stores any non-empty array as raw JSON instead. With DenialsOnly, it stores raw
// JSON if the array has nested values, or holds several ids. Several aliases are always stored as
// raw JSON, because an alias may contain a comma.
func (r *objectReader) readItems(row *textfile.Record, array gjson.Result, name string) error {
	o := r.options
	var items []string
	for _, item := range array.ForEach {
		isNested := item.Type == gjson.JSON
		isSecond := len(items) == 1
		switch {
		case o.SubjectsOnly, isSecond && r.holdsAliases(name),
			o.DenialsOnly && (isNested || isSecond && r.holdsIDs(name)):
			return r.set(row, name, array.Raw)
		case isNested:
			return fmt.Errorf("%s contains an unsupported nested array: export the "+
				"list as CSV", name)
		}
		items = append(items, textfile.ValueText(item))
	}
	return r.set(row, name, strings.Join(items, ", "))
}

// holdsIDs reports whether the key name may be the id column.
func (r *objectReader) holdsIDs(name string) bool {
	return isSubjectName(name) || normalizeName(r.options.Column) == normalizeName(name)
}

// holdsAliases reports whether the key name is an alias column.
func (r *objectReader) holdsAliases(name string) bool {
	return slices.ContainsFunc(r.options.FurtherColumns,
		func(column string) bool { return normalizeName(column) == normalizeName(name) })
}

func scalarText(value json.Token) string {
	if value == nil {
		return ""
	}
	return fmt.Sprint(value)
}

// set stores a key's value in the row, adding a column if the key is new. It rejects a duplicate
// key with a different value, because dropping either value could lose an opt-out.
func (r *objectReader) set(row *textfile.Record, name, text string) error {
	at, known := r.columns[name]
	if !known && r.known > 0 {
		return errChanged
	}
	if !known {
		at = len(r.header)
		r.columns[name] = at
		r.header = append(r.header, name)
		row.Cells = append(row.Cells, "")
	}
	if cell := row.Cells[at]; cell != "" && cell != text {
		return fmt.Errorf("duplicate key %q", name)
	}
	row.Cells[at] = text
	return nil
}
