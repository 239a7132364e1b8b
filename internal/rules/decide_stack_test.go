package rules

import (
	"testing"

	"github.com/consentd/consentd/consent"
)

// atDepth calls a function below some frames of the stack.
//
//go:noinline
func atDepth(frames int, f func()) {
	if frames == 0 {
		f()
		return
	}
	atDepth(frames-1, f)
}

// TestDecideWhileStackGrows calls Decide in a new goroutine at each stack depth, so that the
// runtime relocates the stack during every condition. The pointer returned by the hidden function
// must be relocated too.
func TestDecideWhileStackGrows(t *testing.T) {
	const maxFrames = 256 // 32 bytes each, so the stack doubles at least once

	w := newFixture(t, rowsPolicy)
	for _, tt := range ruleCases() {
		p, r := w.permission(t, tt.permission), FoldHistory(tt.history, w.c)
		now := max(tt.now, onDay(30))
		want := Decide(p, r, tt.q, now)

		for frames := range maxFrames {
			decided := make(chan consent.Decision)
			go atDepth(frames, func() { decided <- Decide(p, r, tt.q, now) })
			if got := <-decided; got != want {
				t.Errorf("%s: Decide() at stack depth %d = %+v, want %+v",
					tt.name, frames, got, want)
				break
			}
		}
	}
}
