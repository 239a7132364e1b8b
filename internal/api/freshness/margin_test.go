package freshness

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
)

func TestReplyMargin(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, tt := range []struct{ deadline, want time.Duration }{
			{0, 2 * time.Second}, {100 * time.Millisecond, 90 * time.Millisecond},
			{time.Minute, time.Minute - 20*time.Millisecond},
		} {
			ctx, cancel := context.WithCancel(t.Context())
			if tt.deadline != 0 {
				ctx, cancel = context.WithTimeout(t.Context(), tt.deadline)
			}
			limited, end := WithReplyMargin(ctx, 2*time.Second)
			if at, _ := limited.Deadline(); time.Until(at) != tt.want {
				t.Errorf("WithReplyMargin(timeout %s) expires in %s, want %s",
					tt.deadline, time.Until(at), tt.want)
			}
			end()
			cancel()
		}
	})
}

func TestProofError(t *testing.T) {
	failed := errors.New("no majority")
	for _, tt := range []struct {
		err       error
		wasProven bool
		want      error
	}{
		{nil, true, nil}, {context.Canceled, true, context.Canceled},
		{consent.ErrNotReady, true, consent.ErrNotReady},
		{context.DeadlineExceeded, true, consent.ErrStale},
		{context.DeadlineExceeded, false, consent.ErrNotReady},
	} {
		got := proofError(tt.err, failed, tt.wasProven)
		isLate := errors.Is(tt.err, context.DeadlineExceeded)
		if !errors.Is(got, tt.want) || errors.Is(got, failed) != isLate {
			t.Errorf("proofError(%v) = %v, want %v, wrapping the cause only after a timeout",
				tt.err, got, tt.want)
		}
	}
}
