//go:build unix

package callers

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/logtest"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
)

// makeHang replaces path with a named pipe. Reads block, as on an unresponsive mount, until the
// returned file is closed.
func makeHang(t *testing.T, path string) *os.File {
	t.Helper()
	pipe := path + ".pipe"
	err := syscall.Mkfifo(pipe, newFileMode)
	end, openErr := os.OpenFile(pipe, os.O_RDWR, 0)
	if err := errors.Join(err, openErr, os.Rename(pipe, path)); err != nil {
		t.Fatal(err)
	}
	return end
}

// TestHangingFile simulates a mount that hangs while the file is being watched. The path is logged,
// existing callers remain valid until they expire, and new content is applied once the mount
// recovers.
func TestHangingFile(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	f, path, now, log := openFile(t, oneCaller)
	end := makeHang(t, path)
	testwait.For(t, "the error", func() bool { return len(log.Lines("level=ERROR")) > 0 })
	if lines := log.Lines("level=ERROR"); len(lines) != 1 || !strings.Contains(lines[0], path) ||
		!strings.Contains(lines[0], "mount") {
		t.Errorf("error log = %q, want one line that mentions the path and the mount", lines)
	}
	changed := f.Changed()
	if f.List().ByName("a") == nil || f.Err() != nil {
		t.Errorf("while the read is blocked: callers = %v, Err() = %v, want caller a and nil",
			f.List().All(), f.Err())
	}
	expiry := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	now.Store(&expiry)
	testwait.For(t, "the caller to expire", func() bool { return isClosed(changed) })

	file := path + ".new"
	text := []byte("callers:\n  b: {roles: [read], certificate: b}\n")
	err := errors.Join(os.WriteFile(file, text, newFileMode), os.Rename(file, path), end.Close())
	if err != nil {
		t.Fatal(err)
	}
	testwait.For(t, "the new caller", func() bool { return f.List().ByName("b") != nil })
}

// TestHangAtTheStart checks that Open logs why it is blocked, and completes once the mount
// recovers.
func TestHangAtTheStart(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "callers.yaml")
	end := makeHang(t, path)
	var log logtest.Recorder
	opened := make(chan error, 1)
	go func() {
		f, err := Open(path, Options{Logger: log.Logger()})
		if err == nil {
			f.Close()
		}
		opened <- err
	}()
	testwait.For(t, "the error in the log", func() bool { return len(log.Lines(path)) > 0 })
	_, err := end.WriteString(oneCaller)
	if err := errors.Join(err, end.Close(), <-opened); err != nil {
		t.Error(err)
	}
}
