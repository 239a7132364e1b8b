package client

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// earlyTimer is a context that expires just before other contexts with the same deadline do.
type earlyTimer struct{ context.Context }

func (e earlyTimer) Deadline() (time.Time, bool) {
	deadline, has := e.Context.Deadline()
	return deadline.Add(time.Millisecond), has
}

func TestExpiredWriteIsNotCancelled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		caller, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		c := &Client{shared: &shared{}}
		c.o.writeTimeout = time.Nanosecond

		_, err := writeDetached(earlyTimer{caller}, c, 0, func(
			ctx context.Context, _ consentv1.WaitFor,
		) (bool, error) {
			<-ctx.Done()
			return false, ctx.Err()
		})
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("writeDetached() past its deadline = %v, want DeadlineExceeded", err)
		}
	})
}
