// Package testwait polls for asynchronous conditions in tests.
package testwait

import (
	"testing"
	"time"
)

// For waits until a condition holds, and ends the test if that takes longer than a minute. The text
// names the condition.
func For(tb testing.TB, what string, holds func() bool) {
	tb.Helper()
	for began := time.Now(); !holds(); time.Sleep(time.Millisecond) {
		if time.Since(began) > time.Minute {
			tb.Fatalf("waited a minute for %s", what)
		}
	}
}
