package workdir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
)

func TestLock(t *testing.T) {
	path := filepath.Join(t.TempDir(), "lock")
	unlock, err := Lock(path)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := Lock(path); !errors.Is(err, ErrLocked) {
		t.Errorf("second Lock() = %v, want ErrLocked", err)
	}

	unlock()
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Stat() after unlock = %v, want ErrNotExist", err)
	}
	if _, err := Lock(filepath.Join(path, "lock")); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("Lock() in a missing directory = %v, want ErrNotExist", err)
	}
}
