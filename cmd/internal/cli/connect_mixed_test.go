package cli

import (
	"errors"
	"io"
	"log/slog"
	"sync/atomic"
	"testing"

	"github.com/consentd/consentd/internal/api/apierrors"
)

func TestMixedClustersAreDetectedBySentinel(t *testing.T) {
	for message, tt := range map[string]struct {
		err  error
		want bool
	}{
		"any wording":         {apierrors.WithText(apierrors.ErrForeignServer, "n2"), true},
		"not another cluster": {errors.New("timed out"), false},
	} {
		c := new(Context)
		c.Stderr = io.Discard
		c.mixed = new(atomic.Bool)
		slog.New(clusterWarnings{slog.DiscardHandler, c}).Warn(message, "error", tt.err)
		if got := c.mixed.Load(); got != tt.want {
			t.Errorf("after Warn(%q), mixed = %t, want %t", message, got, tt.want)
		}
	}
}
