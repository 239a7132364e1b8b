package backend

import (
	"errors"
	"strings"
	"testing"

	"github.com/consentd/consentd/consent"
)

// TestRequestTimeError checks that the message contains both timestamps, and reports a specific
// clock as wrong only if the other clock is known to be correct.
func TestRequestTimeError(t *testing.T) {
	const now consent.Time = 1_800_000_000_000
	for _, tt := range []struct {
		name string
		err  RequestTimeError
		says string
	}{
		{
			"a caller that is ahead",
			RequestTimeError{
				Err: consent.ErrRequestFuture, Made: now + 2*RequestWindow, Agreed: true,
			},
			"correct the caller's clock, which is ahead",
		},
		{
			"a caller that is ahead, or a replica that is behind",
			RequestTimeError{Err: consent.ErrRequestFuture, Made: now + 2*RequestWindow},
			"correct whichever clock is wrong",
		},
		{
			"an old id, or a caller that is behind",
			RequestTimeError{
				Err: consent.ErrRequestExpired, Made: now - 2*RequestWindow, Agreed: true,
			},
			"the caller's clock is behind",
		},
		{
			"an old id, or a wrong clock",
			RequestTimeError{Err: consent.ErrRequestExpired, Made: now - 2*RequestWindow},
			"one of the two clocks is wrong",
		},
		{
			"a stamp that is ahead",
			RequestTimeError{Err: consent.ErrRequestExpired, Made: now,
				Stamp: now + 6*RequestWindow, Agreed: true},
			"a replica runs the first release",
		},
		{
			"a leader with another time",
			RequestTimeError{Err: consent.ErrRequestFuture, Made: now, Agreed: true},
			"retry with the same id",
		},
	} {
		tt.err.Now = now
		text := tt.err.Error()
		for _, says := range []string{tt.says, tt.err.Made.String(), now.String()} {
			if !strings.Contains(text, says) {
				t.Errorf("%s: Error() = %q, want it to contain %q", tt.name, text, says)
			}
		}
		if !errors.Is(&tt.err, tt.err.Err) {
			t.Errorf("%s: errors.Is(err, %v) = false, want true", tt.name, tt.err.Err)
		}
	}
}
