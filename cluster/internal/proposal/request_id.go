package proposal

import (
	"crypto/sha256"
	"encoding/binary"
	"slices"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/store"
)

// A request id makes a write idempotent. It embeds its creation time and is valid only within ten
// minutes of that time, so requests from a caller with a wrong clock are rejected. Blocking events
// must not be rejected for that reason, so their write is given a substitute id with a valid time.
//
// The substitute is derived from the original id and the current five-minute interval, so a retry
// gets the same id. A retry in the next interval writes the events twice, which is harmless. Other
// writes get no substitute: a replayed consent could override a later blocking event, and a
// replayed erasure would remove everything recorded since.
//
// A UUID without a timestamp is replaced on every call. It may be derived from a name, such as the
// subject's, and so be reused for the subject's next blocking event. Treating that event as a retry
// would lose it.

// derivedIDStep is the time window within which DeriveRequestID returns the same id. The id remains
// valid for at least one more window.
const derivedIDStep = consent.Time(5 * time.Minute / time.Millisecond)

// DeriveRequestID derives a UUIDv7 from a request id and a time. It rounds the time up to the next
// multiple of derivedIDStep, because the store tolerates ids from the near future, but may reject
// old ids as expired.
func DeriveRequestID(id backend.RequestID, at consent.Time) backend.RequestID {
	nextStep := at - at%derivedIDStep + derivedIDStep
	sum := sha256.Sum256(binary.BigEndian.AppendUint64(id[:], uint64(nextStep)))
	derived := backend.RequestID(sum[:]).WithTime(nextStep)

	const version, variant = 7, 2 // RFC 9562
	derived[6] = version<<4 | derived[6]&0x0f
	derived[8] = variant<<6 | derived[8]&0x3f
	return derived
}

// IsSafeToReplay reports whether executing a write again later is harmless. Only such a write may
// get a substitute request id. It is false for an empty write, which has no opt-out to protect.
func IsSafeToReplay(write *store.WriteCommand) bool {
	harms := func(keyed store.KeyedEvent) bool { return !keyed.Event.IsSafeToRetry() }
	return len(write.Events) > 0 && !slices.ContainsFunc(write.Events, harms)
}
