package store

import (
	"slices"

	"github.com/consentd/consentd/internal/rules/event"
)

// eventArena decodes events into memory that is reused after reset. It speeds up scans of a
// whole ledger, where allocating an event takes as long as decoding it. An event may alias the
// value that it was decoded from.
type eventArena struct {
	stored []storedEvent
	events []event.Event // backs the event pointers in stored

	decoder    event.EventDecoder
	recordings []recording // backing array for each stored[i].recordings
	caller     string      // last caller name, reused to avoid an allocation
}

func (a *eventArena) reset() {
	a.stored, a.events, a.recordings = a.stored[:0], a.events[:0], a.recordings[:0]
	a.decoder.Reset()
}

// add decodes and appends an event, and returns it. It rejects the same input as decodeEventValue.
// After an error, the caller must call reset.
func (a *eventArena) add(key, value []byte) (*storedEvent, error) {
	reader, stored, header := readEventHeader(value)
	if reader.Err != nil || len(key) != eventKeyBytes {
		_, err := decodeEventValue(key, value)
		return nil, err
	}
	if a.caller != string(header.caller) {
		a.caller = string(header.caller)
	}

	// Reallocating a.events is safe: existing pointers in a.stored keep the old array alive.
	a.events = slices.Grow(a.events, 1)[:len(a.events)+1]
	stored.event = &a.events[len(a.events)-1]
	stored.eventPosition = positionOf(key)
	stored.caller = a.caller
	a.stored = append(a.stored, stored)
	added := &a.stored[len(a.stored)-1]

	reader.Err = a.decoder.Decode(added.event, reader.Rest)
	if reader.Err == nil && header.recordings != nil {
		reader.Err = a.decodeRecordings(added, header)
	}
	return added, reader.valueError("the event", key)
}

// decodeRecordings decodes the metadata of the writes that sent e. Unlike
// storedEvent.decodeRecordings, it doesn't allocate for an event that was imported just once.
func (a *eventArena) decodeRecordings(e *storedEvent, header eventHeader) error {
	in := readFields(header.recordings)
	first := recording{
		importNumber: in.Uvarint(),
		row:          in.Uvarint(),
		at:           e.event.OccurredAt,
		recordedAt:   e.recordedAt,
		undated:      e.event.Undated,
		stamped:      e.event.Stamped,
		caller:       e.caller,
	}

	isSingle := in.Err == nil && first.importNumber != 0 && len(in.Rest)+len(header.replayed) == 0
	if !isSingle {
		return e.decodeRecordings(header)
	}
	a.recordings = append(a.recordings, first)
	e.recordings = slices.Clip(a.recordings[len(a.recordings)-1:])
	return nil
}
