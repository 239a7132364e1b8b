package store

import (
	"bytes"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/test/logtest"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testlong"
)

var errBroken = errors.New("injected: the disk is broken")

// breakableFS returns an in-memory file system. While broken is set, writes fail for paths that
// contain part.
func breakableFS(part string) (fs vfs.FS, broken *atomic.Bool) {
	broken = new(atomic.Bool)
	return errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if broken.Load() && strings.Contains(op.Path, part) &&
			op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
			return errBroken
		}
		return nil
	})), broken
}

// TestFailedFlushIsReported checks that Failed reports a failed flush. Pebble retries the flush
// forever and notifies only its event listener. Without the report, a replica would run out of
// memory while persisting nothing.
func TestFailedFlushIsReported(t *testing.T) {
	t.Parallel()
	fs, broken := breakableFS(".sst")
	f := newFeeder(t, openStore(t, Options{FS: fs}))
	f.write(nthKey(1), granted(0, "newsletter/email"))
	broken.Store(true)
	flushed, err := f.store.state.Load().ledger.db.AsyncFlush()
	if err != nil {
		t.Fatal(err)
	}
	select {
	case err := <-f.store.Failed():
		if !errors.Is(err, errBroken) {
			t.Errorf("Failed() delivered %v, want errBroken", err)
		}
	case <-time.After(10 * time.Second):
		t.Error("timed out after 10s waiting for Failed() to report the flush error")
	}
	broken.Store(false) // so that the store can be closed
	<-flushed
}

// TestCloseAfterFailedFlush closes a store whose flush fails either before or during Close. Close
// must return, and the failure must be logged once.
func TestCloseAfterFailedFlush(t *testing.T) {
	t.Parallel()
	for _, early := range []bool{true, false} {
		t.Run(fmt.Sprintf("failed before: %t", early), func(t *testing.T) {
			fs, broken := breakableFS(".sst")
			var logged logtest.Recorder
			s, err := Open(Options{FS: fs, Logger: slog.New(slog.NewTextHandler(&logged, nil))})
			if err != nil {
				t.Fatal(err)
			}
			newFeeder(t, s).write(nthKey(1), granted(0, "newsletter/email"))
			broken.Store(true)
			if early {
				if _, err := s.state.Load().ledger.db.AsyncFlush(); err != nil {
					t.Fatal(err)
				}
				<-s.fatal.occurred
			}
			closed := make(chan error, 1)
			go func() { closed <- s.Close() }()
			select {
			case err := <-closed:
				if !early && !errors.Is(err, errBroken) {
					t.Errorf("Close() = %v, want errBroken", err)
				}
			case <-time.After(10 * time.Second):
				t.Fatal("timed out after 10s waiting for Close()")
			}
			if n := strings.Count(logged.String(), "store failed"); n != 1 {
				t.Errorf("\"store failed\" was logged %d times, want 1", n)
			}
		})
	}
}

func TestClosedStore(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	f.write(nthKey(1), granted(0, "newsletter/email"))
	s, stream := f.store, snapshotOf(t, f.store)
	closeStore(t, s)
	for name, call := range map[string]func() error{
		"Apply":      func() error { _, err := s.Apply(2, f.log[0]); return err },
		"Restore":    func() error { return s.Restore(bytes.NewReader(stream)) },
		"BeginEpoch": func() error { return s.BeginEpoch(9, 9) },
		"Sync":       func() error { _, err := s.Sync(); return err },
		"Snapshot":   func() error { _, err := s.Snapshot(); return err },
		"StateHash":  func() error { _, err := s.StateHash(); return err },
		"Preview":    func() error { _, err := s.Preview(WriteCommand{}, f.stamp); return err },
		"Policy":     func() error { _, err := s.Policy(testTenant, 0); return err },
		"TenantStats": func() error {
			_, err := s.TenantStats(t.Context(), testTenant)
			return err
		},
		"History": func() error {
			_, _, err := s.History(nthKey(1), backend.HistoryPage{Limit: 1})
			return err
		},
		"WaitApplied": func() error { return s.WaitApplied(t.Context(), 9) },
	} {
		if err := call(); !errors.Is(err, ErrClosed) {
			t.Errorf("%s = %v, want ErrClosed", name, err)
		}
	}
	if f.record(nthKey(1)) == nil {
		t.Error("Record() after Close = nil, want the last version")
	}
}

func TestSyncReportsFailure(t *testing.T) {
	t.Parallel()
	f := restoreTarget(t, Options{})
	defer refuseWrites(t, f.store)()
	if synced, err := f.store.Sync(); !errors.Is(err, pebble.ErrReadOnly) {
		t.Errorf("Sync = %d, %v, want %v", synced, err, pebble.ErrReadOnly)
	}
}

// TestFailedManifestEndsTheProcess breaks the disk of a store in another process. The process must
// log the error and exit with status 1, because the state on disk is unknown.
func TestFailedManifestEndsTheProcess(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	const child = "CONSENTD_TEST_FAILED_MANIFEST"
	if os.Getenv(child) != "" {
		fs, broken := breakableFS("MANIFEST")
		s, err := Open(Options{FS: fs, Logger: slog.New(slog.NewTextHandler(os.Stderr, nil))})
		if err != nil {
			t.Fatal(err)
		}
		newFeeder(t, s).write(nthKey(1), granted(0, "newsletter/email"))
		broken.Store(true)
		t.Fatalf("the store goes on: %v", s.state.Load().ledger.db.Flush())
	}
	process := testexec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	process.Env = append(os.Environ(), child+"=1")
	output, err := process.CombinedOutput()
	if process.ProcessState.ExitCode() != 1 ||
		!bytes.Contains(output, []byte("store failed")) ||
		!bytes.Contains(output, []byte(errBroken.Error())) || bytes.Contains(
		output, []byte("goes on"),
	) {
		t.Errorf("child process exited with %v, want status 1 and the disk error logged; "+
			"output:\n%s", err, output)
	}
}
