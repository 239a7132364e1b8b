package store

import (
	"slices"

	"github.com/consentd/consentd/consent"
)

// borrowedEvents decodes events into memory that is reused after reset. It speeds up scans of a
// whole ledger, where allocating an event takes as long as decoding it. An event may alias the
// value that it was decoded from.
type borrowedEvents struct {
	stored []storedEvent
	events []consent.Event // backs the event pointers in stored

	decoder    consent.EventDecoder
	recordings []recording // backs the recordings in stored
	caller     string      // last caller name, reused to avoid an allocation
}

func (b *borrowedEvents) reset() {
	b.stored, b.events, b.recordings = b.stored[:0], b.events[:0], b.recordings[:0]
	b.decoder.Reset()
}

// add decodes and appends an event, and returns it. It rejects the same input as decodeEventValue.
// After an error, the caller must call reset.
func (b *borrowedEvents) add(key, value []byte) (*storedEvent, error) {
	reader, stored, header := readEventHeader(value)
	if reader.err != nil || len(key) != eventKeyBytes {
		_, err := decodeEventValue(key, value)
		return nil, err
	}
	if b.caller != string(header.caller) {
		b.caller = string(header.caller)
	}

	// If the array is replaced, earlier elements of stored still point into the old one.
	b.events = slices.Grow(b.events, 1)[:len(b.events)+1]
	stored.event = &b.events[len(b.events)-1]
	stored.eventPosition = positionOf(key)
	stored.caller = b.caller
	b.stored = append(b.stored, stored)
	added := &b.stored[len(b.stored)-1]

	reader.err = b.decoder.Decode(added.event, reader.rest)
	if reader.err == nil && header.recordings != nil {
		reader.err = b.decodeRecordings(added, header)
	}
	return added, reader.valueError("the event", key)
}

// decodeRecordings is like storedEvent.decodeRecordings, but doesn't allocate for a single
// recording.
func (b *borrowedEvents) decodeRecordings(e *storedEvent, header eventHeader) error {
	in := fieldReader{rest: header.recordings}
	first := recording{
		importNumber: in.uvarint(), row: in.uvarint(),
		at: e.event.OccurredAt, recordedAt: e.recordedAt,
		undated: e.event.Undated, stamped: e.event.Stamped, caller: e.caller,
	}

	isSingle := in.err == nil && first.importNumber != 0 && len(in.rest)+len(header.replayed) == 0
	if !isSingle {
		return e.decodeRecordings(header)
	}
	b.recordings = append(b.recordings, first)
	e.recordings = slices.Clip(b.recordings[len(b.recordings)-1:])
	return nil
}
