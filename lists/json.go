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

	"github.com/consentd/consentd/internal/api/strictjson"
	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/internal/table"
	"github.com/consentd/consentd/internal/table/colname"
	"github.com/consentd/consentd/internal/table/rowerr"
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

// Next is like read, but applies KeepDenials, and prefetches the stored blocking events for
// upcoming rows.
func (e *eventRows) Next(row *Row) (err error) {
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
func (f *file) eventRows(in io.Reader) *eventRows {
	lines := f.Lines(in)
	events := &eventRows{lines: lines, file: f}
	switch f.json {
	case jsonLines:
	case jsonDocuments:
		events.documents = textfile.NewDocuments(lines, documentSubject, documentEvents)
	default:
		events.values = textfile.NewValues(lines, f.json == jsonArray)
	}
	return events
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
			row.rejectEvent(next.text, rowerr.Unreadable(textfile.ErrRowTooLong))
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
		return rowerr.New(reasonUnusableValue, "the event has no kind")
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
		if isNewOptOut {
			event.OccurredAt = o.newOptOutTime()
		}
	}
	switch {
	case isDenial(event):
	case event.OccurredAt == nil:
		return errNoTime
	case !event.OccurredAt.IsValid() || !isRecordable(event.OccurredAt.AsTime()):
		return rowerr.New(reasonUnreadableTime,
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
	return rowerr.New(rowerr.UnreadableRow, "invalid consent.v1.Event JSON: %s",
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
	first, err := firstNonBlankLine(lines)
	text := strings.TrimSpace(first.Text)
	switch {
	case errors.Is(err, io.EOF):
		return table.ErrEmpty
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
	empty := table.ErrEmpty
	err := f.eachRow(func(Row) bool {
		empty = nil
		return true
	})
	return cmp.Or(err, empty)
}

// inspectContacts reads JSON objects as a table, and fails unless they appear to be people.
func (f *file) inspectContacts(start []byte) error {
	o := f.options
	isAudience := o.SubjectsOnly || o.DenialsOnly // consents are ignored
	err := f.InspectObjects(start)
	isOtherJSON := errors.Is(err, table.ErrTooManyKeys) && !isAudience
	if isOtherJSON || errors.Is(err, table.ErrNoObject) {
		return errNotEvents
	}
	if err != nil {
		return err
	}

	lacks := func(name string) bool { return !slices.Contains(f.Header, name) }
	isWatched := !slices.ContainsFunc([]string{"type", "time", "subject", "allowed"}, lacks)
	if isWatched {
		return errWatched
	}

	f.format = o.Format
	switch {
	case o.Column != "", slices.ContainsFunc(f.Header, colname.IsSubject):
	case !isAudience:
		return errNotEvents
	case !slices.ContainsFunc(f.Header, colname.NamesIDs):
		return rowerr.Needs(OptionColumn, rowerr.NoSubject, "no id key found among %s",
			rowerr.QuoteAll(f.Header))
	}
	return nil
}

func scalarText(value json.Token) string {
	if value == nil {
		return ""
	}
	return fmt.Sprint(value)
}
