package cluster

import (
	"encoding/binary"
	"errors"
	"testing"
	"time"
	"uuid"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/cluster/internal/proposal"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
)

// An opt-out is accepted regardless of the timestamp in its request id, and retries are idempotent.
// Other writes with a skewed timestamp are rejected with an error that includes the client and
// server times.
func TestRequestIDsWithCallerClockSkew(t *testing.T) {
	n := openNode(t, memoryOptions(t, vfs.NewMem()))
	for _, by := range []time.Duration{
		11 * time.Minute, -20 * time.Minute, 48 * time.Hour, -56 * years,
	} {
		made := consent.TimeOf(time.Now().Add(by))
		timed := func(w backend.Write) backend.Write {
			id := proposal.DeriveRequestID(w.RequestID, made)
			w.RequestID = id
			return w
		}
		w := timed(scopeWithdrawal(t, "anna"))
		first := mustWrite(t, n, w)
		again := mustWrite(t, n, w)
		if again.Revision != first.Revision &&
			again.Stamp/requestIDStep == first.Stamp/requestIDStep {
			t.Errorf("clock skew %s: retry got revision %v, want %v",
				by, again.Revision, first.Revision)
		}
		_, err := n.Write(t.Context(), timed(grant(t, "anna")))
		var timeErr *backend.RequestTimeError
		if !isRequestTimeError(err) || !errors.As(err, &timeErr) ||
			(timeErr.Made-made).Abs() > requestIDStep ||
			(timeErr.Now-first.Stamp).Abs() > requestIDStep {
			t.Errorf("clock skew %s: Write(grant) = %v, want a RequestTimeError with both times",
				by, err)
		}
		mixed := timed(scopeWithdrawal(t, "anna"))
		mixed.Events = append(mixed.Events, grant(t, "anna").Events...)
		if _, err := n.Write(t.Context(), mixed); !isRequestTimeError(err) {
			t.Errorf("clock skew %s: Write(withdrawal and grant) = %v, want a request time error",
				by, err)
		}
	}
}

// TestRequestIDWithoutTime uses request ids that aren't UUIDv7. A caller may derive such ids from
// names, so an opt-out that reuses an id is written again rather than treated as a retry.
func TestRequestIDWithoutTime(t *testing.T) {
	n := openNode(t, memoryOptions(t, vfs.NewMem()))
	for name, id := range map[string]uuid.UUID{
		"random":      uuid.NewV4(),
		"from a name": uuid.MustParse("63ad7e59-8384-53b8-b151-858107d7495f"),
	} {
		for i := range 2 {
			mustWrite(t, n, grant(t, "anna"))
			w := scopeWithdrawal(t, "anna")
			w.RequestID = backend.RequestID(id)
			mustWrite(t, n, w)
			events := historyOf(t, n, "anna")
			if last := events[len(events)-1].Event.Kind; last != event.Withdrawn {
				t.Errorf("%s, opt-out %d: latest event = %s, want Withdrawn", name, i, last)
			}
		}
		another := scopeWithdrawal(t, "bert "+name)
		another.RequestID = backend.RequestID(id)
		mustWrite(t, n, another)
		g := grant(t, "anna")
		g.RequestID = backend.RequestID(id)
		if _, err := n.Write(t.Context(), g); err == nil {
			t.Errorf("%s: Write(grant with a non-v7 request id) succeeded, want an error", name)
		}
	}
}

// A slow clock makes old request ids look recent. A retried grant whose id has expired must still
// be rejected, because the person may have opted out since.
func TestRepeatsWhileTheClockIsSlow(t *testing.T) {
	o, off := wrongClock(t)
	n := openNode(t, o)
	set := func(to time.Duration) {
		off.Store(int64(to))
		closeNode(t, n)
		n = openNode(t, o)
	}
	old := grant(t, "anna")
	mustWrite(t, n, old)
	mustWrite(t, n, scopeWithdrawal(t, "anna"))
	set(15 * time.Minute)
	mustWrite(t, n, scopeWithdrawal(t, "bert"))

	set(-time.Minute)
	if _, err := n.Write(t.Context(), old); !isRequestTimeError(err) {
		t.Errorf("Write(grant with an expired request id) = %v, want a request time error", err)
	}
	checkLastEvent(t, n, "anna", event.Withdrawn, false)
	now := grant(t, "carl")
	now.RequestID = proposal.DeriveRequestID(now.RequestID, 0)
	binary.BigEndian.PutUint32(now.RequestID[:], uint32(n.options.Now().UnixMilli()>>16))
	binary.BigEndian.PutUint16(now.RequestID[4:], uint16(n.options.Now().UnixMilli()))
	first := mustWrite(t, n, now)
	off.Add(int64(time.Minute))
	if again := mustWrite(t, n, now); again.Revision != first.Revision {
		t.Errorf("retried Write() got revision %v, want %v", again.Revision, first.Revision)
	}
}

// An erasure with an expired request id is rejected, because a replay would delete everything
// recorded since the original.
func TestOldErasureIsntRepeated(t *testing.T) {
	n := openNode(t, memoryOptions(t, vfs.NewMem()))
	mustWrite(t, n, grant(t, "anna"))
	erasure := scopeWithdrawal(t, "anna")
	erasure.Events[0].Event = event.Event{Kind: event.Erased}
	erasure.RequestID = proposal.DeriveRequestID(erasure.RequestID,
		consent.TimeOf(time.Now().Add(-time.Hour)))
	if _, err := n.Write(t.Context(), erasure); !errors.Is(err, consent.ErrRequestExpired) {
		t.Errorf("Write(hour-old erasure) = %v, want ErrRequestExpired", err)
	}
	checkLastEvent(t, n, "anna", event.Granted, false)
}

// requestIDStep is the time window within which retries get the same derived id.
const requestIDStep = consent.Time(5 * time.Minute / time.Millisecond)
