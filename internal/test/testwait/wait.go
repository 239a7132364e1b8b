// Package testwait polls for asynchronous conditions in tests.
package testwait

import (
	"testing"
	"time"
)

// For polls a condition until it is true. After a minute, it fails the test with the given
// description.
func For(tb testing.TB, what string, holds func() bool) {
	tb.Helper()
	for began := time.Now(); !holds(); time.Sleep(time.Millisecond) {
		if time.Since(began) > time.Minute {
			tb.Fatalf("timed out waiting for %s", what)
		}
	}
}
