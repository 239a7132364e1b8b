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

// TestHangingBackup has a check in a system call that doesn't return. It is one failure, and a slow
// check is none.
func TestHangingBackup(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		s := NewScheduler(SchedulerOptions{
			Dir: "/backup", Warnings: new(health.Warnings),
			Logger: slog.New(slog.NewTextHandler(&log, nil)),
		})
		hangTimer := time.AfterFunc(backupPoll, s.warnHang) // a check begins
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
			t.Errorf("%d lines about it, want one:\n%s", lines, log.String())
		}
	})
}

func TestIsSameDisk(t *testing.T) {
	if dir := t.TempDir(); !isSameDisk(dir, filepath.Dir(dir)) {
		t.Error("a directory and its parent are on different disks")
	} else if runtime.GOOS == "linux" && isSameDisk(dir, "/proc") {
		t.Error("a directory is on the disk of /proc")
	}
}

// wantWarning checks that a scheduler shows one warning with these texts, or none without texts.
func wantWarning(t *testing.T, s *Scheduler, texts ...string) {
	t.Helper()
	got := slices.Collect(maps.Values(maps.Collect(s.warnings.All())))
	if len(got) != min(len(texts), 1) {
		t.Fatalf("the warnings are %q, want one with %q", got, texts)
	}
	for _, text := range texts {
		if !strings.Contains(got[0], text) {
			t.Errorf("the warning is %q, want one with %q", got[0], text)
		}
	}
}
