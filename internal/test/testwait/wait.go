// Package testwait polls for asynchronous conditions in tests.
package testwait

import (
	"testing"
	"time"
)

// For polls until holds returns true, and fails the test after a minute. what describes the
// condition in the failure message.
func For(tb testing.TB, what string, holds func() bool) {
	tb.Helper()
	for began := time.Now(); !holds(); time.Sleep(time.Millisecond) {
		if time.Since(began) > time.Minute {
			tb.Fatalf("waited a minute for %s", what)
		}
	}
}
