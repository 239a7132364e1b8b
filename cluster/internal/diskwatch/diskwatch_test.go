package diskwatch

import (
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// TestBallastRemovalIsRetried checks that a failed deletion of the ballast file is retried.
func TestBallastRemovalIsRetried(t *testing.T) {
	memory := vfs.NewMem()
	busy := false
	fs := errorfs.Wrap(memory, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if busy && op.Kind == errorfs.OpRemove {
			return errors.New("injected: busy")
		}
		return nil
	}))
	d := &Space{fs: fs, floor: 4 << 20, ballast: 1 << 20, log: slog.New(slog.DiscardHandler)}
	for _, step := range []struct {
		free          uint64
		busy, ballast bool
	}{{10 << 20, false, true}, {0, true, true}, {0, false, false}} {
		memory.TestingSetDiskUsage(vfs.DiskUsage{AvailBytes: step.free, TotalBytes: 100 << 20})
		busy = step.busy
		if err := d.Check(); (err != nil) != busy {
			t.Errorf("step %+v: Check() = %v, want error: %t", step, err, busy)
		}
		if _, err := memory.Stat(ballastFile); (err == nil) != step.ballast {
			t.Errorf("step %+v: Stat(ballast) = %v, want error: %t", step, err, !step.ballast)
		}
	}
}

// TestSuspendedDuringASync checks that suspending the process during a sync isn't reported as a
// disk stall, even repeatedly. An operation that remains blocked is reported.
func TestSuspendedDuringASync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := hangingDisk{operations: map[string]hangingOperation{}}
		report := func(duration time.Duration, want bool) {
			t.Helper()
			slow := vfs.DiskSlowInfo{Path: "data/log/000002.log", Duration: duration}
			if got := h.confirm(slow); got != want {
				t.Errorf("confirm(operation blocked for %s) = %t, want %t", duration, got, want)
			}
		}
		for range 3 {
			report(33*time.Second, false)
			time.Sleep(10 * time.Millisecond)
			report(33*time.Second+10*time.Millisecond, false)
			time.Sleep(time.Minute)
		}
		report(21*time.Second, false)
		time.Sleep(2 * time.Second)
		report(23*time.Second, true)
	})
}
