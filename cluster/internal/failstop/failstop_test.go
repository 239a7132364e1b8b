package failstop

import (
	"bytes"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

func TestRepeatedFatalErrorIsLoggedOnce(t *testing.T) {
	var log bytes.Buffer
	stops := 0
	g := New(slog.New(slog.NewTextHandler(&log, nil)), func(error) { stops++ })
	for range 1000 {
		g.Report(errors.New("no space"))
	}
	g.Report(errors.New("another"))

	if n := strings.Count(log.String(), "\n"); n != 2 {
		t.Errorf("got %d log lines, want 2 (one per distinct error)", n)
	}
	if err := <-g.Fatal(); stops != 1 || err.Error() != "no space" {
		t.Errorf("Fatal() = %v with %d stop calls, want the first error and 1 call", err, stops)
	}
}

// TestFailedWriteStopsBeforeExit checks that a read error only stops the replica, while a write
// error also exits the process.
func TestFailedWriteStopsBeforeExit(t *testing.T) {
	var steps []string
	g := New(slog.New(slog.DiscardHandler), func(error) { steps = append(steps, "stop") })
	broken := errorfs.Wrap(vfs.NewMem(), errorfs.ErrInjected)
	fs := g.Wrap(broken, FSOptions{Exit: func() { steps = append(steps, "exit") }})

	if _, err := fs.List(""); err == nil || !slices.Equal(steps, []string{"stop"}) {
		t.Errorf("List() = %v with steps %q, want an error and [stop]", err, steps)
	}
	err := fs.MkdirAll("dir", 0o750)
	if err == nil || !slices.Equal(steps, []string{"stop", "exit"}) {
		t.Errorf("MkdirAll() = %v with steps %q, want an error and [stop exit]", err, steps)
	}
}

type fakeSpace struct{ isFull bool }

func (s *fakeSpace) IsFull() bool { return s.isFull }

// reservingFS records the size of the most recent Preallocate call.
type reservingFS struct {
	vfs.FS
	reserved *int64
}

func (f reservingFS) Create(name string, c vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := f.FS.Create(name, c)
	return reservingFile{file, f.reserved}, err
}

type reservingFile struct {
	vfs.File
	reserved *int64
}

func (f reservingFile) Preallocate(_, length int64) error {
	*f.reserved = length
	return nil
}

// TestFullDiskReservesLess checks that preallocation is capped on a nearly full disk.
func TestFullDiskReservesLess(t *testing.T) {
	reserved, space := int64(0), new(fakeSpace)
	fs := new(Guard).Wrap(reservingFS{vfs.NewMem(), &reserved}, FSOptions{Space: space})
	f, err := fs.Create("000001.log", vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	const log = 18 << 20
	for _, want := range []int64{log, fullReserve} {
		if err := f.Preallocate(0, log); err != nil || reserved != want {
			t.Errorf("Preallocate() with full=%t: reserved %d bytes, error %v, want %d and nil",
				space.isFull, reserved, err, want)
		}
		space.isFull = true
	}
}
