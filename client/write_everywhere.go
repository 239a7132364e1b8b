package client

import (
	"context"
	"errors"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/protobuf/types/known/durationpb"
)

// awaitableReply is the response to a write that can wait until it is in effect everywhere.
type awaitableReply interface {
	GetEverywhereWithin() *durationpb.Duration
}

func waitsEverywhere(r writeRequest) bool {
	return r.GetWaitFor() == consentv1.WaitFor_WAIT_FOR_EVERYWHERE
}

// awaitEverywhere blocks until a committed write is in effect everywhere.
func awaitEverywhere[R awaitableReply](
	ctx context.Context, c *Client, committed R, write writeFunc[R],
) error {
	left := committed.GetEverywhereWithin().AsDuration()

	// If the server didn't report the time, resend the write, which is idempotent. The server then
	// either waits itself, or rejects the deadline and names the time.
	if left == 0 {
		limited, cancel := context.WithTimeout(ctx, c.o.writeTimeout)
		defer cancel()

		_, err := write(limited, consentv1.WaitFor_WAIT_FOR_EVERYWHERE)
		if failed, ok := errors.AsType[*WriteError](err); ok {
			err = failed.Err
		}
		if left = propagationTimeOf(err); left == 0 {
			return err
		}
	}

	select {
	case <-time.After(left):
		return nil
	case <-ctx.Done():
		return asError(ctx.Err())
	case <-c.streams.ctx.Done():
		return asError(ErrClosed)
	}
}

// propagationTimeOf returns the time that an ErrDeadlineTooShort asks for, or 0 for other errors.
func propagationTimeOf(err error) (takes time.Duration) {
	rejection, ok := errors.AsType[*Error](err)
	if !ok || !errors.Is(err, ErrDeadlineTooShort) {
		return 0
	}

	for _, detail := range rejection.status.Details() {
		if info, ok := detail.(*errdetails.ErrorInfo); ok {
			takes, _ = time.ParseDuration(info.GetMetadata()["takes"]) // 0 if it is missing
		}
	}
	return takes
}
