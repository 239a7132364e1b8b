package bench

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/consentd/consentd/internal/lib/ctxsleep"
)

func TestRetryWaitsOnlyForSlowAttempts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := &load{o: &Options{Timeout: time.Minute}}
		slow := func(ctx context.Context) error { return ctxsleep.For(ctx, 50*time.Second) }
		if err := l.retry(t.Context(), slow); err != nil {
			t.Errorf("retry(an attempt within the timeout) = %v, want nil", err)
		}

		down, began := status.Error(codes.Unavailable, "connection refused"), time.Now()
		err := l.retry(t.Context(), func(context.Context) error { return down })
		if took := time.Since(began); !errors.Is(err, down) || took > 11*time.Second {
			t.Errorf("retry(a server that is down) = %v after %v, want its error in 10s", err, took)
		}
	})
}
