package backups

import (
	"bytes"
	"io"
	"log/slog"
	"maps"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/cluster/internal/membership/health"
)

// TestHangingBackup simulates a backup check that hangs in a system call. The hang must be reported
// exactly once, and a slow check must not be reported.
func TestHangingBackup(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		s := NewScheduler(SchedulerOptions{
			Dir: "/backup", Warnings: new(health.Warnings),
			Logger: slog.New(slog.NewTextHandler(&log, nil)),
		})
		hangTimer := time.AfterFunc(backupPoll, s.warnHang) // simulate the start of a check
		slow := ctxWriter{progressContext{t.Context(), hangTimer}, io.Discard}
		for range 5 {
			time.Sleep(backupPoll - time.Second)
			if _, err := slow.Write(nil); err != nil {
				t.Fatal(err)
			}
		}
		wantWarning(t, s)
		time.Sleep(5 * backupPoll)
		wantWarning(t, s, "backup to /backup failed", "no progress for a minute")
		if lines := strings.Count(log.String(), "scheduled backup failed"); lines != 1 {
			t.Errorf("got %d backup failure log lines, want 1:\n%s", lines, log.String())
		}
	})
}

func TestIsSameDisk(t *testing.T) {
	if dir := t.TempDir(); !IsSameDisk(dir, filepath.Dir(dir)) {
		t.Error("IsSameDisk(dir, parent) = false, want true")
	} else if runtime.GOOS == "linux" && IsSameDisk(dir, "/proc") {
		t.Error("IsSameDisk(dir, /proc) = true, want false")
	}
}

// wantWarning checks that the scheduler has exactly one warning, containing all of texts. If texts
// is empty, it expects no warnings.
func wantWarning(t *testing.T, s *Scheduler, texts ...string) {
	t.Helper()
	got := slices.Collect(maps.Values(maps.Collect(s.warnings.All())))
	if len(got) != min(len(texts), 1) {
		t.Fatalf("warnings = %q, want %d containing %q", got, min(len(texts), 1), texts)
	}
	for _, text := range texts {
		if !strings.Contains(got[0], text) {
			t.Errorf("warning = %q, want it to contain %q", got[0], text)
		}
	}
}
