package server

import (
	"context"
	"encoding/binary"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"github.com/google/uuid"
)

// areIdempotent reports whether a write of the given events may be executed twice.
func areIdempotent(events []event.SubjectEvent) bool {
	return !slices.ContainsFunc(events, func(e event.SubjectEvent) bool {
		return !e.Event.IsSafeToRetry()
	})
}

// requestID returns the caller's request id, or a new one. Unless anyUUID is set, the caller's id
// must be a UUIDv7.
func (c *sharedState) requestID(
	ctx context.Context, text string, anyUUID bool,
) (backend.RequestID, error) {
	if text == "" {
		return c.newRequestID(ctx)
	}

	id, err := uuid.Parse(text)
	switch {
	case err != nil || id == uuid.Nil:
		return backend.RequestID{}, rpcerror.Invalid("request_id",
			"invalid UUID: generate one per request and reuse it for retries, or omit it")
	case !anyUUID && !backend.RequestID(id).HasTime():
		return backend.RequestID{}, rpcerror.Invalid("request_id",
			"this call requires a UUID of version 7: create one with uuid.NewV7() in Go, "+
				"uuid.uuid7() in Python 3.14 or v7() of JavaScript's uuid, or omit it")
	}
	return backend.RequestID(id), nil
}

// requestTime returns the time in a request id, or zero if it isn't a UUIDv7.
func requestTime(id backend.RequestID) consent.Time {
	if !id.HasTime() {
		return 0
	}
	return consent.Time(binary.BigEndian.Uint64(id[:]) >> 16)
}

// newRequestID returns a UUIDv7. It uses cluster time if a view is available, because the local
// clock may be wrong.
func (c *sharedState) newRequestID(ctx context.Context) (backend.RequestID, error) {
	id, err := uuid.NewV7()
	if view, viewErr := c.State.View(ctx, consent.Consistency{}); viewErr == nil {
		// Overwrite the 48-bit millisecond timestamp, preserving the next two bytes.
		now := uint64(c.views.ClusterTime(view))
		binary.BigEndian.PutUint64(id[:], now<<16|uint64(id[6])<<8|uint64(id[7]))
	}
	return backend.RequestID(id), err
}
