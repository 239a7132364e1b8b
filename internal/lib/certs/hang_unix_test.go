//go:build unix

package certs

import (
	"errors"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/consentd/consentd/internal/test/logtest"
	"github.com/consentd/consentd/internal/test/testca"
	"github.com/consentd/consentd/internal/test/testwait"
)

// TestHangingFiles simulates a hung mount with an empty FIFO. The old certificate must stay in use,
// with one logged error, and the new certificate must be loaded once the mount recovers.
func TestHangingFiles(t *testing.T) {
	t.Parallel()
	ca, log := testca.New(t), &logtest.Recorder{}
	files, next := ca.Issue(t, "api"), ca.Issue(t, "api")
	store := open(t, files, log)
	before := store.Current()
	err := errors.Join(os.Remove(files.Cert), syscall.Mkfifo(files.Cert, 0o600))
	end, openErr := os.OpenFile(files.Cert, os.O_RDWR, 0)
	if err := errors.Join(err, openErr); err != nil {
		t.Fatal(err)
	}
	for range 3 {
		store.Refresh()
	}
	if store.Current() != before {
		t.Error("Current() changed while the file read was blocked, want the old certificate")
	}
	if lines := log.Lines("level=ERROR"); len(lines) != 1 ||
		!strings.Contains(lines[0], files.Cert) {
		t.Errorf("logged errors = %q, want exactly one that mentions %s", lines, files.Cert)
	}
	if err := errors.Join(os.Rename(next.Cert, files.Cert), os.Rename(next.Key, files.Key),
		end.Close()); err != nil {
		t.Fatal(err)
	}
	testwait.For(t, "the new certificate", func() bool {
		store.Refresh()
		return store.Current() != before
	})
}
