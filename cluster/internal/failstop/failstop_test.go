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
		t.Errorf("two errors, one of them a thousand times, were logged %d times", n)
	}
	if err := <-g.Fatal(); stops != 1 || err.Error() != "no space" {
		t.Errorf("got %v and %d stops, want the first error and one stop", err, stops)
	}
}

// TestFailedWriteStopsBeforeExit: a failed read only stops the replica, and a failed write also
// ends the process.
func TestFailedWriteStopsBeforeExit(t *testing.T) {
	var steps []string
	g := New(slog.New(slog.DiscardHandler), func(error) { steps = append(steps, "stop") })
	broken := errorfs.Wrap(vfs.NewMem(), errorfs.ErrInjected)
	fs := g.Wrap(broken, FSOptions{Exit: func() { steps = append(steps, "exit") }})

	if _, err := fs.List(""); err == nil || !slices.Equal(steps, []string{"stop"}) {
		t.Errorf("a failed read returned %v after the steps %q", err, steps)
	}
	err := fs.MkdirAll("dir", 0o750)
	if err == nil || !slices.Equal(steps, []string{"stop", "exit"}) {
		t.Errorf("a failed write returned %v after the steps %q", err, steps)
	}
}

type fakeSpace struct{ isFull bool }

func (s *fakeSpace) IsFull() bool { return s.isFull }

// reservingFS notes how much space was last reserved for a file.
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

// TestFullDiskReservesLess: the databases get little space in advance on a nearly full disk.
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
			t.Errorf("with a full disk %t, %d bytes are reserved, want %d: %v",
				space.isFull, reserved, want, err)
		}
		space.isFull = true
	}
}
