// Package requestid creates the ids that make writes idempotent, and replaces those with a wrong
// time.
//
// A request id contains the time at which it was made, and is valid for ten minutes around that. A
// caller with a wrong clock would be refused until the clock is set. That mustn't happen to a write
// of blocking events, which only take permissions away. So such a write with an id outside this
// time gets another id with a valid time. The new id is derived from the old id and from a time
// step, so that a retry gets the same id, unless a step ends in between: then the events are
// written twice, which does no harm. A consent could do harm, by being applied again after a later
// blocking event, and an erasure removes everything recorded since.
//
// A UUID without a time is replaced by a new id with each call. It may be made from a name, such as
// that of a subject, and then stands for the subject's next blocking event too. Taking that for a
// retry would lose it.
package requestid

import (
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/store"
	"github.com/google/uuid"
)

// step is how long a retry gets the same derived id. The id is valid for at least as long
// after the step.
const step = consent.Time(5 * time.Minute / time.Millisecond)

// New returns a random id with a time.
func New(at consent.Time) (consent.RequestID, error) {
	id, err := uuid.NewV7()
	if err != nil {
		return consent.RequestID{}, fmt.Errorf("no random numbers for a request id: %w", err)
	}
	return withTime(consent.RequestID(id), at), nil
}

// Time returns the time of a request id, which is in the first 48 bits of a UUIDv7.
func Time(id consent.RequestID) consent.Time {
	return consent.Time(binary.BigEndian.Uint64(id[:]) >> 16)
}

// withTime returns a request id with another time in its first 48 bits.
func withTime(id consent.RequestID, at consent.Time) consent.RequestID {
	following := binary.BigEndian.Uint16(id[6:])
	binary.BigEndian.PutUint64(id[:], uint64(at)<<16|uint64(following))
	return id
}

// Derive derives a UUIDv7 from a request id. Its time is the next step after at, since an id
// may be ahead of the clock, while an id behind the clock may be taken as forgotten.
func Derive(id consent.RequestID, at consent.Time) consent.RequestID {
	nextStep := at - at%step + step
	sum := sha256.Sum256(binary.BigEndian.AppendUint64(id[:], uint64(nextStep)))
	derived := withTime(consent.RequestID(sum[:]), nextStep)

	const version, variant = 7, 2 // RFC 9562
	derived[6] = version<<4 | derived[6]&0x0f
	derived[8] = variant<<6 | derived[8]&0x3f
	return derived
}

// IsSafeToReplay reports whether a write does no harm if it is executed again later. Only such a
// write may get another request id. A write without events has no opt-out to save, and gets no
// exception.
func IsSafeToReplay(write *store.WriteCommand) bool {
	harms := func(keyed store.KeyedEvent) bool { return !keyed.Event.IsSafeToRepeat() }
	return len(write.Events) > 0 && !slices.ContainsFunc(write.Events, harms)
}
