package cluster

import (
	"testing"
	"testing/synctest"
	"time"
)

func TestApplyTimer(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var timer applyTimer
		check := func(when string, want time.Duration) {
			t.Helper()
			if got := timer.longest(); got != want {
				t.Errorf("longest() %s = %s, want %s", when, got, want)
			}
		}
		apply := func(took time.Duration) {
			timer.begin()
			time.Sleep(took)
			timer.end()
		}

		check("before the first entry", 0)
		timer.begin()
		time.Sleep(3 * time.Second)
		check("during a stall", 3*time.Second)
		timer.end()

		apply(time.Millisecond)
		time.Sleep(applyWindowMinutes * time.Minute)
		check("at the end of the window", 3*time.Second)

		time.Sleep(time.Minute)
		check("after the window", 0)
		apply(time.Millisecond)
		check("in the same slot again", time.Millisecond)
	})
}
