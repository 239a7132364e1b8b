// Package testwait polls for asynchronous conditions in tests.
package testwait

import (
	"testing"
	"time"
)

// timeout only ends a hung test. The longest wait takes 12 s on an idle machine, and five times as
// long while other packages compile and run on the same two cores.
const timeout = 3 * time.Minute

// For polls a condition until it is true. After the timeout, it fails the test with the given
// description.
func For(tb testing.TB, what string, holds func() bool) {
	tb.Helper()
	for began := time.Now(); !holds(); time.Sleep(time.Millisecond) {
		if time.Since(began) > timeout {
			tb.Fatalf("timed out waiting for %s", what)
		}
	}
}
