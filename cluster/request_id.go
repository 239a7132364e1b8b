package cluster

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/store"
	"github.com/google/uuid"
)

// A request id contains the time at which it was made, and is valid for ten minutes around that. A
// caller with a wrong clock would be refused until the clock is set. That mustn't happen to a write
// of blocking events, which only take permissions away. So such a write with an id outside this
// time gets another id with a valid time. The new id is derived from the old id and from a time
// step, so that a repeat gets the same id, unless a step ends in between: then the events are
// written twice, which does no harm. A consent could do harm, by being applied again after a later
// blocking event, and an erasure removes everything recorded since.
//
// A UUID without a time is replaced by a new id with each call. It may be made from a name, such as
// that of a subject, and then stands for the subject's next blocking event too. Taking that for a
// repeat would lose it.

// requestIDStep is how long a repeat gets the same derived id. The id is valid for at least as long
// after the step.
const requestIDStep = consent.Time(5 * time.Minute / time.Millisecond)

// maxRequestSkew is how far a request id may be from a clock that may be slow. Callers give up
// sooner.
const maxRequestSkew = consent.Time(10 * time.Second / time.Millisecond)

// NewRequestID returns an id for a write of this process. It contains the time of most clocks,
// because an id with the time of a wrong clock may be refused.
func (n *Node) NewRequestID() (consent.RequestID, error) {
	id, err := uuid.NewV7()
	if err != nil {
		return consent.RequestID{}, fmt.Errorf("no random numbers for a request id: %w", err)
	}
	return withRequestTime(consent.RequestID(id), consent.TimeOf(n.clockMonitor.Time())), nil
}

// requestTime returns the time of a request id, which is in the first 48 bits of a UUIDv7.
func requestTime(id consent.RequestID) consent.Time {
	return consent.Time(binary.BigEndian.Uint64(id[:]) >> 16)
}

// withRequestTime returns a request id with another time in its first 48 bits.
func withRequestTime(id consent.RequestID, at consent.Time) consent.RequestID {
	following := binary.BigEndian.Uint16(id[6:])
	binary.BigEndian.PutUint64(id[:], uint64(at)<<16|uint64(following))
	return id
}

// requestIDAt derives a UUIDv7 from a request id. Its time is the next step after at, since an id
// may be ahead of the clock, while an id behind the clock may be taken as forgotten.
func requestIDAt(id consent.RequestID, at consent.Time) consent.RequestID {
	nextStep := at - at%requestIDStep + requestIDStep
	sum := sha256.Sum256(binary.BigEndian.AppendUint64(id[:], uint64(nextStep)))
	derived := withRequestTime(consent.RequestID(sum[:]), nextStep)

	const version, variant = 7, 2 // RFC 9562
	derived[6] = version<<4 | derived[6]&0x0f
	derived[8] = variant<<6 | derived[8]&0x3f
	return derived
}

// safeToRepeat reports whether a write does no harm if it is executed again later. Only such a
// write may get another request id. A write without events has no opt-out to save, and gets no
// exception.
func safeToRepeat(write *store.WriteCommand) bool {
	harms := func(keyed store.KeyedEvent) bool { return !keyed.Event.IsSafeToRepeat() }
	return len(write.Events) > 0 && !slices.ContainsFunc(write.Events, harms)
}

func isRequestTimeError(err error) bool {
	return errors.Is(err, consent.ErrRequestExpired) || errors.Is(err, consent.ErrRequestFuture)
}

// requestTimeError adds the times to the error of a refused request id.
func (n *Node) requestTimeError(err error, id consent.RequestID) error {
	return &consent.RequestTimeError{
		Err:    err,
		Made:   requestTime(id),
		Now:    consent.TimeOf(n.clockMonitor.Time()),
		Agreed: n.clockMonitor.Agreed(),
		Stamp:  n.store.Head().Stamp,
	}
}

// checkReplay returns an error for a command that may have been executed and forgotten.
//
// Stamps that are far ahead of the clock mean that the clock is slow, or that an earlier clock was
// ahead. If no majority of clocks decides which, a slow clock may make old ids look new. The repeat
// of an old consent would then be applied after a later blocking event, so only new requests are
// accepted.
func (p *writePath) checkReplay(command *store.Command) error {
	var id consent.RequestID
	switch {
	case command.Write != nil && !safeToRepeat(command.Write):
		id = command.Write.RequestID
	case command.Policy != nil:
		id = command.Policy.RequestID
	default:
		// The command is safe to repeat, or has no request id.
		return nil
	}

	// With agreeing clocks, the state machine refuses an old id by itself. If the id can't have
	// been forgotten, the state machine recognizes a repeat.
	if p.clockMonitor.Agreed() || !p.store.MayHaveForgotten(id) {
		return nil
	}

	// Only an id that was made within moments of the present time counts as a new request.
	ahead := requestTime(id) - consent.TimeOf(p.clockMonitor.Time())
	switch {
	case ahead > maxRequestSkew:
		return consent.ErrRequestFuture
	case ahead < -maxRequestSkew:
		return consent.ErrRequestExpired
	default:
		return nil
	}
}
