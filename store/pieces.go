package store

import (
	"maps"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/consentd/consentd/consent"
)

// historyReader hands out the ledger's histories, in pieces that take little memory.
type historyReader struct {
	from pebble.Reader
	long int // the number of events from which on there are several pieces
	// handle gets each event once, in history[first:end], between the events that decide on them.
	handle func(subject Key, history []storedEvent, first, end int) error

	subject  Key
	events   []storedEvent // that weren't handed out yet
	deciding []storedEvent // nil in the first piece
}

// add takes the next event of the ledger, unless that no longer applies.
func (r *historyReader) add(key, value []byte) error {
	event, err := decodeEventValue(key, value)
	if err != nil || event.retainedUntil != 0 {
		return err
	}
	if subject := decodeKey(key[1:]); subject != r.subject {
		err = r.flush()
		r.subject, r.deciding = subject, nil
	} else if n := len(r.events); n >= r.long+len(r.deciding) && r.events[n-1].at < event.at {
		if r.deciding == nil {
			r.deciding, err = decidingEvents(r.from, subject)
		}
		if err == nil {
			err = r.flush()
		}
	}
	r.events = append(r.events, event)
	return err
}

// flush hands out the events since the last piece.
func (r *historyReader) flush() error {
	n := len(r.events)
	if n == 0 {
		return nil
	}
	first, _ := slices.BinarySearchFunc(r.deciding, r.events[0].eventPosition, storedEvent.compare)
	end, isOwn := slices.BinarySearchFunc(r.deciding, r.events[n-1].eventPosition, storedEvent.compare)
	if isOwn {
		end++
	}
	history := r.events
	if r.events = r.events[:0]; first > 0 || end < len(r.deciding) {
		history = slices.Concat(r.deciding[:first], history, r.deciding[end:])
	}
	return r.handle(r.subject, history, first, first+n)
}

// decidingEvents returns the events of a subject that decide on others: attributes, links,
// retractions and what they retract, and the last use of each permission.
func decidingEvents(from pebble.Reader, subject Key) ([]storedEvent, error) {
	deciding := []storedEvent{}
	retracted, uses := map[consent.EventID]bool{}, map[string]storedEvent{}
	e, first := entryTxn{reader: from}, subjectPrefix(nil, subject)
	decides := func(kind consent.EventKind) bool {
		return kind == consent.AttributesSet || kind == consent.Used || kind.ChangesLinks()
	}
	e.eachEvent(first, decides, func(h storedEvent) error {
		if h.event.Kind != consent.Used {
			deciding = append(deciding, h)
		} else {
			for _, name := range h.event.Scope.Permissions {
				uses[name] = h
			}
		}
		if h.event.Kind == consent.Retracted {
			retracted[h.event.Retraction.Of] = true
		}
		return nil
	})
	deciding = slices.AppendSeq(deciding, maps.Values(uses))
	if len(retracted) > 0 {
		e.eachEvent(first, nil, func(h storedEvent) error {
			if retracted[h.event.ID()] {
				deciding = append(deciding, h)
			}
			return nil
		})
	}
	slices.SortFunc(deciding, func(a, b storedEvent) int { return a.compare(b.eventPosition) })
	return slices.CompactFunc(deciding, func(a, b storedEvent) bool {
		return a.eventPosition == b.eventPosition
	}), e.err
}
