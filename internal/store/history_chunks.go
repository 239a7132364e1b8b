package store

import (
	"maps"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// chunkReader streams the ledger's histories in chunks, to bound memory use.
type chunkReader struct {
	from pebble.Reader
	long int // histories with more events are split into chunks
	// handle receives each event once, in history[first:end]. The events outside that range are
	// context: see contextEvents.
	handle func(subject Key, history []storedEvent, first, end int) error

	subject  Key
	events   []storedEvent // the current chunk
	deciding []storedEvent // cached result of contextEvents; nil during the first chunk
}

// add appends the ledger's next event, unless it is only retained as evidence.
func (r *chunkReader) add(key, value []byte) error {
	ev, err := decodeEventValue(key, value)
	if err != nil || ev.retainedUntil != 0 {
		return err
	}

	// Flush the chunk when the subject changes or the chunk is full.
	if subject := decodeKey(key[1:]); subject != r.subject {
		err = r.flush()
		r.subject = subject
		r.deciding = nil
	} else if r.endsChunkBefore(ev.at) {
		err = r.flushPart()
	}
	r.events = append(r.events, ev)
	return err
}

// endsChunkBefore reports whether an event at time next must start a new chunk. Events with the
// same timestamp stay together. Every chunk is emitted with the events from contextEvents, so the
// size limit grows with their number.
func (r *chunkReader) endsChunkBefore(next consent.Time) bool {
	n := len(r.events)
	return n >= r.long+len(r.deciding) && r.events[n-1].at < next
}

// flushPart emits a non-final chunk of a history. On first use, it loads the context from
// contextEvents, which single-chunk histories don't need.
func (r *chunkReader) flushPart() (err error) {
	if r.deciding == nil {
		if r.deciding, err = contextEvents(r.from, r.subject); err != nil {
			return err
		}
	}
	return r.flush()
}

// flush passes the current chunk to r.handle, along with the events from contextEvents that precede
// and follow it.
func (r *chunkReader) flush() error {
	n := len(r.events)
	if n == 0 {
		return nil
	}

	// Avoid duplicates by skipping the entries of r.deciding that fall within the chunk.
	oldest, newest := r.events[0].eventPosition, r.events[n-1].eventPosition
	before, _ := slices.BinarySearchFunc(r.deciding, oldest, storedEvent.compare)
	after, isInChunk := slices.BinarySearchFunc(r.deciding, newest, storedEvent.compare)
	if isInChunk {
		after++
	}

	history := r.events
	r.events = r.events[:0]
	if before > 0 || after < len(r.deciding) {
		history = slices.Concat(r.deciding[:before], history, r.deciding[after:])
	}
	return r.handle(r.subject, history, before, before+n)
}

// contextEvents returns the events that must accompany every chunk of a history, because a restore
// or an erasure consults them to decide which other events to keep (see rules.Survivors and
// rules.ErasureEffects):
//
//   - Attributes: a guardian's authorizations are kept along with a refusal, and a true value
//     along with the false value that follows it.
//   - Links and unlinks: a restore keeps an unlink only after a link that the backup lacks.
//   - Retractions and their targets: whether a restore keeps one depends on the other.
//   - The last use of each permission: a proof's retention period starts at that use.
func contextEvents(from pebble.Reader, subject Key) ([]storedEvent, error) {
	events := eventReader{reader: from}
	first := subjectPrefix(nil, subject)
	decides := func(kind event.Kind) bool {
		return kind == event.AttributesSet || kind == event.Used || kind.ChangesLinks()
	}

	deciding := []storedEvent{} // non-nil, so that an empty result is cached
	retracted := map[event.ID]bool{}
	lastUses := map[string]storedEvent{}
	events.eachEvent(first, decides, func(stored storedEvent) error {
		if stored.event.Kind == event.Used {
			for _, permission := range stored.event.Scope.Permissions {
				lastUses[permission] = stored
			}
			return nil
		}

		deciding = append(deciding, stored)
		if stored.event.Kind == event.Retracted {
			retracted[stored.event.Retraction.Of] = true
		}
		return nil
	})
	deciding = slices.AppendSeq(deciding, maps.Values(lastUses))

	// A retraction sorts after its target, so finding the targets takes a second pass.
	if len(retracted) > 0 {
		events.eachEvent(first, nil, func(stored storedEvent) error {
			if retracted[stored.event.ID()] {
				deciding = append(deciding, stored)
			}
			return nil
		})
	}

	// Remove duplicates. For example, one event may be the last use of two permissions.
	slices.SortFunc(deciding, func(a, b storedEvent) int { return a.compare(b.eventPosition) })
	isSame := func(a, b storedEvent) bool { return a.eventPosition == b.eventPosition }
	return slices.CompactFunc(deciding, isSame), events.err
}
