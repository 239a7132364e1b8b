package consent

import "testing"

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

// TestDecideWhileStackGrows decides in new goroutines at each depth, so that the runtime moves the
// stack within each condition. The pointer from hidden has to move with it.
func TestDecideWhileStackGrows(t *testing.T) {
	const maxFrames = 256 // of 32 bytes: the stack doubles at least once

	w := newFixture(t, rowsPolicy)
	for _, tt := range ruleCases() {
		p, r := w.permission(t, tt.permission), FoldHistory(tt.history, w.c)
		now := max(tt.now, onDay(30))
		want := Decide(p, r, tt.q, now)

		for frames := range maxFrames {
			decided := make(chan Decision)
			go atDepth(frames, func() { decided <- Decide(p, r, tt.q, now) })
			if got := <-decided; got != want {
				t.Errorf("%s, below %d frames: %+v, want %+v", tt.name, frames, got, want)
				break
			}
		}
	}
}
