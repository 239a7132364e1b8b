package server

import (
	"context"
	"slices"
	"uuid"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"google.golang.org/protobuf/proto"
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
		return c.newRequestID(ctx), nil
	}

	id, err := uuid.Parse(text)
	switch {
	case err != nil || id == uuid.Nil():
		return backend.RequestID{}, rpcerror.Invalid("request_id",
			"invalid UUID: generate one per request and reuse it for retries, or omit it")
	case !anyUUID && !backend.RequestID(id).HasTime():
		return backend.RequestID{}, rpcerror.Invalid("request_id",
			"this call requires a UUID of version 7: create one with uuid.NewV7() in Go, "+
				"uuid.uuid7() in Python 3.14 or v7() of JavaScript's uuid, or omit it")
	}
	return backend.RequestID(id), nil
}

// encodeSent returns the backend.Write.Sent of a request. The request must omit the fields that a
// retry may change, such as wait_for.
func encodeSent(request proto.Message) []byte {
	// Only invalid UTF-8 fails, and the store then compares the events instead.
	options := proto.MarshalOptions{Deterministic: true}
	sent, err := options.MarshalAppend([]byte(proto.MessageName(request)), request)
	if err != nil {
		return nil
	}
	return sent
}

// requestTime returns the time in a request id, or zero if it isn't a UUIDv7.
func requestTime(id backend.RequestID) consent.Time {
	if !id.HasTime() {
		return 0
	}
	return id.Time()
}

// newRequestID returns a UUIDv7. It uses cluster time if a view is available, because the local
// clock may be wrong.
func (c *sharedState) newRequestID(ctx context.Context) backend.RequestID {
	id := backend.RequestID(uuid.NewV7())
	if view, err := c.State.View(ctx, consent.Consistency{}); err == nil {
		return id.WithTime(c.views.ClusterTime(view))
	}
	return id
}
