package server

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
)

// If the cluster rejects a write because its memory or disk is nearly full, the server still
// records the write's blocking events. It completes the write when the caller retries.
//
// The blocking events are written under the caller's request id. Retries are therefore idempotent
// while storage is still full, and fail with consent.ErrRequestReused once it isn't. That error
// tells any replica to look for a partial write, so ordinary writes need no extra lookup.
//
// A simpler design would write the blocking events under a new request id and let the retry write
// everything. However, an opt-out without a timestamp would then be stamped again, and override any
// consent given in between. The retry therefore writes only the remainder, dated as if the first
// attempt had written it.

// eventWriter commits a write atomically.
type eventWriter interface {
	Write(ctx context.Context, w backend.Write) (backend.WriteResult, error)
}

// writeKeepingOptOuts commits all events or none, except that it may commit only the blocking ones
// if it returns consent.ErrStorageFull. The error then says whether it did.
func writeKeepingOptOuts(
	ctx context.Context, records eventWriter, w backend.Write,
) (backend.WriteResult, error) {
	result, err := records.Write(ctx, w)
	isFull := errors.Is(err, consent.ErrStorageFull)
	if !isFull && !errors.Is(err, consent.ErrRequestReused) {
		return result, err
	}

	partial := w
	partial.Events = event.BlockingParts(w.Events)
	if w.Sent != nil {
		partial.Sent = append([]byte("blocking events of "), w.Sent...)
	}
	switch {
	case len(partial.Events) == 0:
		return result, err
	case event.AreBlocking(w.Events):
		return result, partialWriteError(err, err)
	}

	// If the request id was already used, this writes nothing and returns the earlier result.
	first, partialErr := records.Write(ctx, partial)
	switch {
	case isFull:
		return result, partialWriteError(err, partialErr)
	case partialErr != nil:
		return result, partialErr
	}
	return completeWrite(ctx, records, w, first)
}

// partialWriteError returns the error for a rejected write. partialErr is the result of writing
// only its blocking events. The message of a consent.ErrStorageFull says whether they were
// recorded.
func partialWriteError(rejection, partialErr error) error {
	const subject = "Opt-outs and other blocking events"
	isFull := errors.Is(rejection, consent.ErrStorageFull)
	switch {
	case partialErr == nil:
		return fmt.Errorf("%w. %s were recorded: retry the whole write later", rejection, subject)
	case errors.Is(partialErr, consent.ErrStorageFull):
		return fmt.Errorf("%w. %s were not recorded: send them again", partialErr, subject)
	case isFull && errors.Is(partialErr, consent.ErrRequestReused):
		return fmt.Errorf("%w. An earlier write has this request id, so this attempt recorded "+
			"nothing", rejection)
	default:
		// Return the transient error rather than the rejection, so that the client retries.
		return partialErr
	}
}

// completeWrite writes the remainder of w. first is the result of writing its blocking events.
func completeWrite(
	ctx context.Context, records eventWriter, w backend.Write, first backend.WriteResult,
) (backend.WriteResult, error) {
	remainder, positions := remainderOf(w, first.Stamp)
	second, err := records.Write(ctx, remainder)
	if errors.Is(err, consent.ErrStorageFull) {
		return second, partialWriteError(err, nil)
	}
	if err != nil {
		return second, err
	}

	effects := make([]event.Effect, len(w.Events))
	for i, position := range positions {
		effects[position] = second.Effects[i]
	}

	// An event whose attributes are only partly blocking is in both writes: the first, with the
	// blocking events, and the remainder. Report it as applied if the first write applied it.
	partEffects := first.Effects
	for i := range w.Events {
		if _, found := event.BlockingPart(w.Events[i].Event); !found {
			continue
		}
		if effects[i] == 0 || partEffects[0] == event.Applied {
			effects[i] = partEffects[0]
		}
		partEffects = partEffects[1:]
	}
	return backend.WriteResult{Revision: second.Revision, Stamp: first.Stamp, Effects: effects}, nil
}

// remainderOf returns the write that completes w, and the index in w of each remaining event. stamp
// is the time at which the blocking events were written.
func remainderOf(w backend.Write, stamp consent.Time) (remainder backend.Write, positions []int) {
	// Stamp events that lack a timestamp with the first attempt's time, as an unsplit write would.
	// Using the retry's time would let a consent override the opt-outs in its own request, and any
	// recorded since.
	events := slices.Clone(w.Events)
	var isAnyAhead bool
	for i := range events {
		switch ev := &events[i].Event; {
		case event.IsBlocking(ev):
		case ev.OccurredAt == 0, ev.Stamped && ev.OccurredAt > stamp:
			ev.OccurredAt = stamp
			ev.Stamped = true
		case ev.OccurredAt > stamp:
			isAnyAhead = true
		}
	}

	remainder = w
	remainder.RequestID = remainderID(w.RequestID)
	remainder.Events = nil

	// Within one write, an opt-out overrides a later-dated consent that precedes it in the request,
	// or that is dated in the future. To preserve that, repeat such opt-outs in the second write.
	var latest consent.Time // latest event time in the remainder so far
	for i, e := range events {
		hasOlderTime := e.Event.OccurredAt != 0 && e.Event.OccurredAt < latest
		if !event.IsBlocking(&e.Event) {
			latest = max(latest, e.Event.OccurredAt)
		} else if !hasOlderTime && !isAnyAhead {
			continue
		}
		remainder.Events = append(remainder.Events, e)
		positions = append(positions, i)
	}
	return remainder, positions
}

// remainderID derives the request id for the write that completes a partial write. It keeps the
// first nine bytes of the caller's UUID, which hold the timestamp, version and variant.
func remainderID(id backend.RequestID) backend.RequestID {
	sum := sha256.Sum256(id[:])
	copy(id[9:], sum[:])
	return id
}
