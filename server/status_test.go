package server

import (
	"errors"
	"log/slog"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
)

// A status reports a cluster mismatch if either the error or the readiness check has the mark.
func TestStatusMarksOtherCluster(t *testing.T) {
	t.Parallel()
	unreachable := errors.New("no replica is reachable")
	mark := apierrors.MarkOtherCluster

	for _, test := range []struct {
		name       string
		err, ready error
		want       bool
	}{
		{"not ready", consent.ErrNotReady, unreachable, false},
		{"marked error", mark(consent.ErrNotReady), nil, true},
		{"marked error with another cause", mark(consent.ErrNotReady), unreachable, true},
		{"marked cause", consent.ErrNotReady, mark(unreachable), true},
		{"stale with a marked cause", consent.ErrStale, mark(unreachable), true},
		{"internal error", mark(errors.New("unexpected")), nil, false},
	} {
		mapper := statusMapper{
			state: fixedState{},
			ready: func() error { return test.ready },
			log:   slog.New(slog.DiscardHandler),
		}

		got := false
		for _, detail := range mapper.toStatus(t.Context(), "Check", test.err).Details() {
			if info, ok := detail.(*errdetails.ErrorInfo); ok {
				_, got = info.GetMetadata()[apierrors.OtherClusterKey]
			}
		}
		if got != test.want {
			t.Errorf("toStatus(%s) has the mark: %t, want %t", test.name, got, test.want)
		}
	}
}
