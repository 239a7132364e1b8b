// Package testrace keeps slow tests away from the race detector if it can find nothing in them.
//
// Every test runs under the detector unless it calls [Skip], so a forgotten marker costs only time.
// TestRaceDetectorSkipsNoConcurrentTest in internal/test/project rejects a wrong marker.
package testrace

import (
	"runtime/debug"
	"slices"
	"testing"
)

// Enabled reports whether the test binary was built with the race detector.
func Enabled() bool {
	build, _ := debug.ReadBuildInfo()
	return slices.Contains(build.Settings, debug.BuildSetting{Key: "-race", Value: "true"})
}

// Skip skips the test under the race detector. Neither the test nor its helpers may start a
// goroutine or an instrumented server. clitest.Plain and the old releases aren't instrumented.
func Skip(t *testing.T) {
	t.Helper()
	if Enabled() {
		t.Skip("starts no goroutine and no instrumented server: run it without -race")
	}
}
