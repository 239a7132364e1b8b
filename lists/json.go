package lists

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"

	"github.com/tidwall/gjson"

	"github.com/consentd/consentd/internal/strictjson"
	"github.com/consentd/consentd/internal/textfile"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// eventRows returns the events of a JSON file.
type eventRows struct {
	lines     *textfile.Lines
	values    *textfile.Values    // nil if each line is an event
	documents *textfile.Documents // nil if the events aren't in documents of people
	file      *file
	held      heldRows
}

// next is like read, and looks up the blocking events of the people of the next rows meanwhile.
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
	err = next.keepHeld()
	*row = next.Row
	return err
}

// readAhead fills the queue of rows, and starts the lookups of their people.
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

// startLookup returns the lookup of a person's blocking events, and starts it if it is new.
func (e *eventRows) startLookup(id string) *heldSubject {
	if subject := e.held.subjects[id]; subject != nil {
		return subject
	}

	held := e.file.options.held
	subject := &heldSubject{read: sync.OnceValues(
		func() ([]*consentv1.RecordedEvent, error) { return held(id) })}
	e.held.subjects[id] = subject
	go subject.read() //nolint:errcheck // keepHeld gets the same results
	return subject
}

// eventRows returns the events of the file.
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

// eventText is the JSON of an event, which may be faulty.
type eventText struct {
	text     json.RawMessage
	line     int
	document string // the id of its document, if it is in one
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

// read returns the next event that applies, with the id of its document if it is in one.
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
		case !textfile.IsValid([]string{string(next.text)}, e.file.encoding):
			row.rejectEvent(next.text, errEncoding)
		case !e.readEvent(&row, next.text):
			continue
		}
		return row, next.document, nil
	}
}

// applyDefaults sets missing fields of an event from the options, and rejects an event without a
// kind. It also rejects one without a usable time, except for a blocking event: the server applies
// that from the time of the import.
func (o *Options) applyDefaults(event *consentv1.Event) error {
	if event.GetKind() == consentv1.EventKind_EVENT_KIND_UNSPECIFIED {
		return rowError(reasonUnusableValue, "the event has no kind")
	}
	if event.OccurredAt == nil && !o.At.IsZero() {
		event.OccurredAt = o.defaultTime().first()
		if isDenial(event) {
			event.OccurredAt = o.defaultTime().last()
		}
		event.Undated = isDenial(event) || (isConsent(event) && !o.NewConsents)
	}
	switch {
	case isDenial(event):
	case event.OccurredAt == nil:
		return errNoTime
	case !event.OccurredAt.IsValid() || !isRecordable(event.OccurredAt.AsTime()):
		return rowError(reasonUnreadableTime,
			"the event's time lies outside the years 1970 to 2248")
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
	return rowError(reasonUnreadableRow, "the line is no event of consent.v1 as JSON: %s",
		strings.TrimPrefix(err.Error(), strictjson.Root+": "))
}

// jsonForm is the arrangement of the events in a JSON file.
type jsonForm uint8

const (
	jsonLines     jsonForm = iota // one per line
	jsonValues                    // one after the other, on several lines each
	jsonArray                     // in one array
	jsonDocuments                 // in an array of each of several objects, one for a person
)

// errNotEvents is returned for JSON with other contents.
var errNotEvents = errors.New("the JSON holds neither contacts nor events of consentd, in an " +
	"array or one a line: export the list as CSV")

// errWatched is returned for the output of consentd watch.
var errWatched = errors.New("the file is the output of 'consentd watch', which says what was " +
	"recorded, and nothing that people said: leave it out")

// inspectEvents detects the arrangement of the events in a JSON file. An incomplete document is
// rejected before its first event is used, unless it is a stream.
func (f *file) inspectEvents(lines *textfile.Lines, start []byte) error {
	if textfile.AreDocuments(start, documentSubject, documentEvents) {
		f.json = jsonDocuments
		if f.stream != nil { // its start may end before the first event
			return nil
		}
		return f.checkDocument()
	}
	isEmpty, isArray := len(start) == 0, bytes.HasPrefix(bytes.TrimSpace(start), []byte("["))
	first, err := firstNonBlankLine(lines) // start isn't valid from here on
	text := strings.TrimSpace(first.Text)
	switch {
	case errors.Is(err, io.EOF) && f.stream != nil && !isEmpty: // more may follow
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

// checkDocument reads a document to its end, or only the first event of a stream.
func (f *file) checkDocument() error {
	empty := errEmpty
	err := f.eachRow(func(Row) bool {
		empty = nil
		return f.stream == nil
	})
	return cmp.Or(err, empty)
}

// maxObjectKeys limits the columns of a table of JSON objects.
const maxObjectKeys = 1000

// isAudience reports whether a list is only checked, so that none of its consents are used.
func (o *Options) isAudience() bool { return o.SubjectsOnly || o.DenialsOnly }

// inspectObjects reads JSON objects as a table: each object is a row, and its keys are columns.
// Keys within an object get the outer key as a prefix.
func (f *file) inspectObjects() error {
	f.header = nil
	err := f.read(func(in io.Reader) error {
		objects, err := f.objects(in)
		if err != nil {
			return err
		}

		// The reader collects the keys in its header.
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
		if f.stream != nil {
			return nil // it may be cut off within an object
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
		return optionError(OptionColumn, reasonNoSubject, "no key is named after ids; there are %s",
			quoteNames(f.header))
	}
	f.layout, err = newLayout(f.options, f)
	return err
}

// objectReader returns the objects of a JSON document as records, below one with their keys.
type objectReader struct {
	values  *textfile.Values
	header  []string       // keys in the order of their first appearance
	columns map[string]int // index in header
	known   int            // the number of keys that the inspection found; 0 while it goes on
	started bool
	options *Options
	text    string // of the last record
}

func (f *file) objects(in io.Reader) (*objectReader, error) {
	lines, err := f.lines(in)
	if err != nil {
		return nil, err
	}
	r := &objectReader{values: textfile.NewValues(lines, f.json == jsonArray),
		header: slices.Clone(f.header[:f.ownColumns()]), columns: map[string]int{},
		known: f.ownColumns(), options: f.options}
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

// lastObject returns the JSON of the row that was just read, or "" if it is no object.
func (r *Reader) lastObject() string {
	if table, isTable := r.rows.(*tableRows); isTable {
		if objects, isJSON := table.records.(*objectReader); isJSON {
			return objects.text
		}
	}
	return ""
}

// readMembers reads each member of an object into a cell, whose name ends with the member's key.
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

// isFlattened reports whether the keys of an inner object are columns. If only named columns are
// read, other objects stay whole, because their keys may be data, such as the ids of items.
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

// readItems reads an array into one cell. It becomes a list of words, unless it is nested or could
// then be taken for an id.
func (r *objectReader) readItems(row *textfile.Record, array gjson.Result, name string) error {
	o := r.options
	var items []string
	for _, item := range array.ForEach {
		isNested := item.Type == gjson.JSON
		switch {
		case o.SubjectsOnly, o.DenialsOnly && (isNested || len(items) > 0 && r.holdsIDs(name)):
			return r.set(row, name, array.Raw)
		case isNested:
			return fmt.Errorf("%s holds a list of objects, which may say anything: export the "+
				"list as CSV", name)
		}
		items = append(items, textfile.ValueText(item))
	}
	return r.set(row, name, strings.Join(items, ", "))
}

// holdsIDs reports whether a key may be that of the ids or aliases.
func (r *objectReader) holdsIDs(name string) bool {
	isNamed := func(column string) bool { return normalizeName(column) == normalizeName(name) }
	return isSubjectName(name) || isNamed(r.options.Column) ||
		slices.ContainsFunc(r.options.FurtherColumns, isNamed)
}

func scalarText(value json.Token) string {
	if value == nil {
		return ""
	}
	return fmt.Sprint(value)
}

// set sets the cell of a key, and adds a column for a new key. It refuses a second value, because
// either may be an opt-out.
func (r *objectReader) set(row *textfile.Record, name, text string) error {
	at, known := r.columns[name]
	if !known && r.known > 0 { // a stream has a key that its beginning lacks
		return fmt.Errorf("the key %q isn't in the objects before it: save the list as a file, "+
			"and name that", name)
	}
	if !known {
		at = len(r.header)
		r.columns[name] = at
		r.header = append(r.header, name)
		row.Cells = append(row.Cells, "")
	}
	if cell := row.Cells[at]; cell != "" && cell != text {
		return fmt.Errorf("the key %q has two values", name)
	}
	row.Cells[at] = text
	return nil
}
