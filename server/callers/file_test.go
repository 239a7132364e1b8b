package callers

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/internal/test/logtest"
	"github.com/consentd/consentd/internal/test/testwait"
)

const oneCaller = "callers:\n  a: {roles: [check], certificate: a, expires: 2027-01-01}\n"

// openFile writes a callers file and opens it with a fake clock.
func openFile(t *testing.T, text string) (f *File, path string, now *atomic.Pointer[time.Time],
	log *logtest.Recorder) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "callers.yaml")
	replaceFile(t, path, text)
	now, log = new(atomic.Pointer[time.Time]), new(logtest.Recorder)
	now.Store(&testNow)
	f, err := Open(path, Options{
		Logger: log.Logger(), Now: func() time.Time { return *now.Load() },
	})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(f.Close)
	return f, path, now, log
}

func replaceFile(t *testing.T, path, text string) {
	t.Helper()
	err := EditFile(path, func([]byte) ([]byte, error) { return []byte(text), nil })
	if err != nil {
		t.Fatal(err)
	}
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// TestFileIsFollowed checks that a caller added to the file is picked up without an explicit
// Reload.
func TestFileIsFollowed(t *testing.T) {
	t.Parallel()
	f, path, _, _ := openFile(t, oneCaller)
	changed := f.Changed()
	f.Reload()
	if isClosed(changed) {
		t.Error("Changed() fired after reloading an unchanged file, want no notification")
	}
	replaceFile(t, path, oneCaller+"  b: {roles: [read], certificate: b}\n")
	testwait.For(t, "the new caller", func() bool { return f.List().ByName("b") != nil })
	testwait.For(t, "the change notification", func() bool { return isClosed(changed) })
}

// TestBrokenFileKeepsTheCallers checks that the last valid content stays in effect while the file
// is invalid or missing, and that each error is logged once.
func TestBrokenFileKeepsTheCallers(t *testing.T) {
	t.Parallel()
	f, path, _, log := openFile(t, oneCaller)
	for _, text := range []string{"", "callers:\n  a: {roles: [chek], certificate: a}\n"} {
		replaceFile(t, path, text)
		f.Reload()
		f.Reload()
		if f.List().ByName("a") == nil || f.Err() == nil {
			t.Errorf("after reloading %q: callers = %v, Err() = %v, want caller a and an error",
				text, f.List().All(), f.Err())
		}
	}
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	f.Reload()
	if lines := log.Lines("level=ERROR"); len(lines) != 3 ||
		!strings.Contains(lines[1], "did you mean check?") {
		t.Errorf("error log = %q, want 3 lines, the second suggesting the role check", lines)
	}
	replaceFile(t, path, "callers: {}\n")
	f.Reload()
	if f.List().ByName("a") != nil || f.Err() != nil {
		t.Errorf("after fixing the file: callers = %v, Err() = %v, want no callers and nil",
			f.List().All(), f.Err())
	}
}

// TestUnchangedFileIsNotParsed reloads a large unchanged file, both valid and with an error in its
// last line. It counts allocations, because parsing allocates several times per caller.
func TestUnchangedFileIsNotParsed(t *testing.T) {
	const callers = 1000
	var all strings.Builder
	all.WriteString("callers:\n")
	for i := range callers {
		fmt.Fprintf(&all, "  app-%d: {roles: [check], certificate: app-%[1]d}\n", i)
	}
	f, path, _, _ := openFile(t, all.String())
	for _, text := range []string{all.String(), all.String() + "  b: {roles: [chek]}\n"} {
		replaceFile(t, path, text)
		f.Reload()
		if n := testing.AllocsPerRun(3, f.Reload); n > callers {
			t.Errorf("Reload() of an unchanged file (Err: %v) made %.0f allocations, want at "+
				"most %d", f.Err(), n, callers)
		}
	}
}

// TestFileOfTheSameSizeAndTime checks that Reload detects a change that preserves the file's size
// and modification time.
func TestFileOfTheSameSizeAndTime(t *testing.T) {
	t.Parallel()
	f, path, _, _ := openFile(t, oneCaller)
	info, err := os.Stat(path)
	if err != nil {
		t.Fatal(err)
	}
	other := strings.ReplaceAll(oneCaller, "a:", "b:")
	err = errors.Join(os.WriteFile(path, []byte(other), newFileMode),
		os.Chtimes(path, info.ModTime(), info.ModTime()))
	if err != nil {
		t.Fatal(err)
	}
	f.Reload()
	if f.List().ByName("a") != nil {
		t.Error("ByName(a) after removing the caller is non-nil, want nil")
	}
}

// TestExpiry checks that a caller expires on time, even while the file is invalid.
func TestExpiry(t *testing.T) {
	t.Parallel()
	for _, broken := range []bool{false, true} {
		f, path, now, _ := openFile(t, oneCaller)
		if broken {
			replaceFile(t, path, "callers: broken")
			f.Reload()
		}
		changed := f.Changed()
		if f.List().HasExpired(f.List().ByName("a")) {
			t.Error("HasExpired() before the expiry time = true, want false")
		}
		end := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
		now.Store(&end)
		f.Reload()
		if !f.List().HasExpired(f.List().ByName("a")) || !isClosed(changed) {
			t.Errorf("invalid file = %t: at the expiry time, want HasExpired() = true and "+
				"Changed() to fire", broken)
		}
	}
}

// TestExpiryIsAnnounced checks that warnings are logged before a caller expires, and errors
// afterwards.
func TestExpiryIsAnnounced(t *testing.T) {
	t.Parallel()
	f, path, now, log := openFile(t, oneCaller)
	end := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	for _, tt := range []struct {
		left             time.Duration
		warnings, errors int // cumulative counts
	}{
		{15 * 24 * time.Hour, 0, 0}, {14 * 24 * time.Hour, 1, 0}, {13*24*time.Hour + 1, 1, 0},
		{13 * 24 * time.Hour, 2, 0}, {0, 2, 1}, {-time.Hour, 2, 1}, {-24 * time.Hour, 2, 2},
	} {
		at := end.Add(-tt.left)
		now.Store(&at)
		f.Reload()
		warnings, errors := log.Warnings(), log.Lines("level=ERROR")
		if len(warnings) != tt.warnings || len(errors) != tt.errors {
			t.Errorf("%s before expiry: got warnings %q and errors %q, want %d and %d",
				tt.left, warnings, errors, tt.warnings, tt.errors)
		}
	}
	replaceFile(t, path, "callers: {}\n")
	later := end.Add(72 * time.Hour)
	now.Store(&later)
	f.Reload()
	if lines := log.Lines("caller=a"); len(lines) != 4 {
		t.Errorf("log lines about the caller = %q, want 4 and none after its removal", lines)
	}
}

// TestHalfWrittenFile writes the file in two steps, and checks that the partial content is never
// applied.
func TestHalfWrittenFile(t *testing.T) {
	path := filepath.Join(t.TempDir(), "callers.yaml")
	write := func(text string) {
		t.Helper()
		if err := os.WriteFile(path, []byte(text), newFileMode); err != nil {
			t.Fatal(err)
		}
	}
	write(oneCaller)
	const half = "callers:\n  b: {roles: [check], certificate: b}\n"
	synctest.Test(t, func(t *testing.T) {
		f, err := Open(path, Options{})
		if err != nil {
			t.Fatal(err)
		}
		defer f.Close()
		time.Sleep(reloadInterval / 2)
		write(half)
		time.Sleep(reloadInterval)
		if f.List().ByName("a") == nil {
			t.Error("partial content was applied after one poll, want the old callers")
		}
		write(half + "  c: {roles: [check], certificate: c}\n")
		time.Sleep(2 * reloadInterval)
		if f.List().ByName("c") == nil {
			t.Error("ByName(c) after two polls = nil, want the new caller")
		}
	})
}

func TestOpenRefusesUnusableFiles(t *testing.T) {
	missing := filepath.Join(t.TempDir(), "callers.yaml")
	if _, err := Open(missing, Options{}); err == nil || !strings.Contains(err.Error(), missing) {
		t.Errorf("Open(missing file) = %v, want an error containing the path", err)
	}
	replaceFile(t, missing, "callers:\n  a: {}\n")
	if _, err := Open(missing, Options{}); err == nil ||
		!strings.Contains(err.Error(),
			"invalid callers file "+missing+":\nline 2: a has no roles") {
		t.Errorf("Open(invalid file) = %v, want a \"has no roles\" error with the path and line",
			err)
	}
	replaceFile(t, missing, "callers:\n")
	if _, err := Open(missing, Options{}); err == nil ||
		!strings.Contains(err.Error(), "no value") {
		t.Errorf("Open(truncated file) = %v, want a \"no value\" error", err)
	}
	replaceFile(t, missing, oneCaller)
	if err := os.Chmod(missing, 0o666); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(missing, Options{}); err == nil ||
		!strings.Contains(err.Error(), "chmod o-w") {
		t.Errorf("Open(world-writable file) = %v, want an error suggesting chmod o-w", err)
	}
}
