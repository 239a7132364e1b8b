package store

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
)

// History returns a page of a subject's events in chronological order, and whether more follow.
// Events retained as evidence after an erasure are included only if the page requests them, and
// never after they expire.
func (s *Store) History(
	key Key, page backend.HistoryPage,
) (events []backend.RecordedEvent, more bool, err error) {
	if page.Limit < 1 {
		return nil, false, fmt.Errorf("invalid history page size %d: must be at least 1",
			page.Limit)
	}

	err = s.withState(func(st *state) error {
		dueBy := st.head.Load().DueBy
		return scanEvents(st.ledger.db, pageStart(key, &page), func(key, value []byte) error {
			if page.Kind != 0 && isOfAnotherKind(value, page.Kind) {
				return nil
			}
			stored, err := decodeEventValue(key, value)
			if err != nil {
				return err
			}

			if !stored.isShown(page.IncludeRetained, dueBy) {
				return nil
			}

			// Read one event beyond the limit to learn whether more follow.
			if len(events) == page.Limit {
				more = true
				return errStop
			}
			events = append(events, stored.recorded())
			return nil
		})
	})
	return events, more, err
}

// isShown reports whether History should return the event.
func (e *storedEvent) isShown(includeRetained bool, dueBy consent.Time) bool {
	if isEvidence := e.retainedUntil != 0; !isEvidence {
		return true
	}

	// Hide expired evidence, which stays in the ledger until a log entry removes it.
	return includeRetained && e.retainedUntil > dueBy
}

// pageStart returns the first ledger key of a page of a subject's history.
func pageStart(subject Key, page *backend.HistoryPage) []byte {
	if page.AfterTime == 0 {
		return subjectPrefix(nil, subject)
	}

	// Appending a zero byte yields the key's immediate successor.
	after := eventPosition{page.AfterTime, page.AfterIndex, page.AfterOrdinal}
	return append(eventKey(nil, subject, after), 0)
}

// RecordedSince reports which subjects have events recorded at or after the given time. It ignores
// erased events that are retained as evidence, because they no longer apply.
func (s *Store) RecordedSince(subjects []Key, at consent.Time) (found []bool, err error) {
	found = make([]bool, len(subjects))
	err = s.withState(func(st *state) error {
		return scanSubjects(st.ledger.db, subjects, func(subject int, _, value []byte) error {
			reader, stored, _ := readEventHeader(value)
			if reader.Err != nil {
				return reader.Err
			}
			if stored.recordedAt >= at && stored.retainedUntil == 0 {
				found[subject] = true
				return errStop
			}
			return nil
		})
	})
	return found, err
}

// isOfAnotherKind reports whether a value is an event whose kind isn't among kinds. It returns
// false for an unreadable value, so that decoding it reports the error.
func isOfAnotherKind(value []byte, kinds ...event.Kind) bool {
	reader, _, _ := readEventHeader(value)
	return reader.Err == nil && !slices.Contains(kinds, event.EventKindOf(reader.Rest))
}

// scanEvents is like scan, but visits one subject's events. first is an event key or the subject's
// prefix.
func scanEvents(from pebble.Reader, first []byte, f func(key, value []byte) error) error {
	options := eventOptions
	options.LowerBound = first
	options.UpperBound = prefixEnd(first[:subjectPrefixBytes])
	seek := func(iter *pebble.Iterator) bool { return iter.SeekPrefixGE(first) }
	return iterate(from, &options, seek, f)
}

// eventOptions are the iterator options for reading events. Pebble consults the per-subject bloom
// filters only in SeekPrefixGE, and UseL6Filters enables them for the bottom level, which holds
// most events.
var eventOptions = pebble.IterOptions{
	LowerBound:   []byte{prefixEvent},
	UpperBound:   []byte{prefixEvent + 1},
	UseL6Filters: true,
}

// scanSubjects calls f for all events of the given subjects, with the subject's index. If f returns
// errStop, the scan continues with the next subject. It uses a single iterator, because opening one
// takes longer than reading a short history. It is fastest in key order.
func scanSubjects(
	from pebble.Reader, subjects []Key, f func(subject int, key, value []byte) error,
) (err error) {
	if len(subjects) == 0 {
		return nil
	}

	iter, err := from.NewIter(&eventOptions)
	if err != nil {
		return fmt.Errorf("%w: %w", errLedger, err)
	}
	defer func() { err = closeIter(iter, err) }()

	var prefix []byte
	for i, subject := range subjects {
		prefix = subjectPrefix(prefix[:0], subject)
		err := visit(iter, iter.SeekPrefixGE(prefix), func(key, value []byte) error {
			return f(i, key, value)
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// storedEvent is an event of a subject's history with its metadata.
type storedEvent struct {
	eventPosition
	event      *event.Event
	recordedAt consent.Time
	caller     string // the name of the caller that wrote the event; empty if unknown

	// retainedUntil is the expiry time of an erased event that is retained as evidence, or zero.
	// Retained events don't take part in the fold.
	retainedUntil consent.Time

	// recordings has an entry for each write that sent this event, so that undoing one import keeps
	// an event that others also sent. The first is the write whose copy is stored. It is empty if
	// no undo can remove the event.
	recordings []recording
}

// recorded converts the event to its public representation.
func (e *storedEvent) recorded() backend.RecordedEvent {
	return backend.RecordedEvent{
		Event:         *e.event,
		Stamp:         e.recordedAt,
		Index:         e.index,
		Ordinal:       e.ordinal,
		RetainedUntil: e.retainedUntil,
		Caller:        e.caller,
		Import:        e.importedBy(),
	}
}

// An event's ledger value has this format:
//
//	valueFormat | stamp | end of its retention or 0 | event
//
// Both times are varints. If the caller is known, its name precedes the event:
//
//	callerMarker | length and name | event
//
// The undo metadata (storedEvent.recordings), if any, precedes the caller: see recordingsMarker.
// Markers are unambiguous, because no encoded event starts with a marker byte.
const callerMarker = 0xff

// appendEventValue appends the ledger's value for an event.
func appendEventValue(dst []byte, stored *storedEvent) []byte {
	dst = binary.AppendUvarint(append(dst, valueFormat), uint64(stored.recordedAt))
	dst = binary.AppendUvarint(dst, uint64(stored.retainedUntil))
	dst = appendRecordings(dst, stored.recordings, stored.event.IsDenial())
	if stored.caller != "" {
		dst = appendBytes(append(dst, callerMarker), []byte(stored.caller))
	}
	return event.AppendEvent(dst, *stored.event)
}

// eventHeader holds the encoded optional fields that precede an event in a ledger value. Absent
// fields are nil.
type eventHeader struct{ recordings, replayed, caller []byte }

// readEventHeader decodes the header of an event's ledger value. It returns a reader positioned at
// the event, a storedEvent with only recordedAt and retainedUntil set, and the optional fields.
func readEventHeader(value []byte) (reader fieldReader, stored storedEvent, header eventHeader) {
	reader = readValue(value)
	stored.recordedAt = consent.Time(reader.Uvarint())
	stored.retainedUntil = consent.Time(reader.Uvarint())

	header.recordings = reader.optionalBytes(recordingsMarker)
	header.replayed = reader.optionalBytes(replayedMarker)
	header.caller = reader.optionalBytes(callerMarker)
	return reader, stored, header
}

// decodeEventValue decodes an event from its ledger key and value, or returns errLedger.
func decodeEventValue(key, value []byte) (storedEvent, error) {
	reader, stored, header := readEventHeader(value)
	stored.caller = string(header.caller)
	if reader.Err == nil {
		reader.Err = stored.decodeAfterHeader(key, reader.Rest, header)
	}
	return stored, reader.valueError("the event", key)
}

// decodeAfterHeader decodes the fields that readEventHeader leaves unset: the position, the event
// itself and its undo metadata (e.recordings).
func (e *storedEvent) decodeAfterHeader(key, encoded []byte, header eventHeader) (err error) {
	if len(key) != eventKeyBytes {
		return fmt.Errorf("invalid key length %d, expected %d", len(key), eventKeyBytes)
	}
	e.eventPosition = positionOf(key)

	e.event = new(event.Event)
	if *e.event, err = event.DecodeEvent(encoded); err != nil {
		return err
	}

	// Only events that an undo can remove have undo metadata.
	if header.recordings == nil {
		return nil
	}
	return e.decodeRecordings(header)
}

// requiredRules returns the oldest rules version that can decode the stored event.
func (e *storedEvent) requiredRules() version.Rules {
	rules := e.event.RequiredRules()

	// An import that resent the event may be stored as just its number, which requires
	// SharedUnlinkRules. Such entries have a zero recordedAt: see recording.replayedBy.
	isReplay := func(r recording) bool { return r.recordedAt == 0 }
	switch {
	case slices.ContainsFunc(e.recordings, isReplay):
		return max(rules, version.SharedUnlinkRules)
	case len(e.recordings) > 0:
		return max(rules, version.ImportUndoRules)
	case e.caller != "":
		return max(rules, version.RetractionRules)
	default:
		return rules
	}
}

// eventPosition is the position of an event in its subject's history.
type eventPosition struct {
	at      consent.Time // the time at which the event occurred
	index   uint64       // the index of the log entry that wrote the event
	ordinal uint32       // the number of the event within that entry
}

func (p eventPosition) compare(other eventPosition) int {
	return cmp.Or(cmp.Compare(p.at, other.at), cmp.Compare(p.index, other.index),
		cmp.Compare(p.ordinal, other.ordinal))
}

// eventKey appends the ledger key of a subject's event. Key order matches eventPosition.compare.
func eventKey(dst []byte, key Key, p eventPosition) []byte {
	dst = subjectPrefix(dst, key)
	dst = binary.BigEndian.AppendUint64(dst, uint64(p.at))
	dst = binary.BigEndian.AppendUint64(dst, p.index)
	return binary.BigEndian.AppendUint32(dst, p.ordinal)
}

// positionOf extracts the position from an event key.
func positionOf(key []byte) eventPosition {
	position := key[subjectPrefixBytes:]
	return eventPosition{
		at:      consent.Time(binary.BigEndian.Uint64(position)),
		index:   binary.BigEndian.Uint64(position[8:]),
		ordinal: binary.BigEndian.Uint32(position[16:]),
	}
}

// eventTime extracts the timestamp from an event key.
func eventTime(key []byte) consent.Time {
	return consent.Time(binary.BigEndian.Uint64(key[subjectPrefixBytes:]))
}

// subjectPrefix returns the key prefix of a subject's events.
func subjectPrefix(dst []byte, key Key) []byte { return appendKey(append(dst, prefixEvent), key) }
