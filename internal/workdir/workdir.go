// Package workdir locks and changes the files of a command that must survive its own crash.
package workdir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/consentd/consentd/internal/durable"
)

// ErrLocked is returned by Lock while another command holds the lock.
var ErrLocked = errors.New("another command is using it")

// Lock creates and locks a file, and returns a function that removes it. The operating system
// releases the lock of a killed process.
func Lock(path string) (unlock func(), err error) {
	lock, err := vfs.Default.Lock(path)
	if _, isFileError := errors.AsType[*fs.PathError](err); isFileError {
		return nil, err
	}
	if err != nil {
		return nil, fmt.Errorf("failed to lock %s (%w): %w", path, err, ErrLocked)
	}

	return func() {
		// Errors are harmless, because a remaining file blocks nobody.
		_ = os.Remove(path)
		_ = lock.Close()
	}, nil
}

// Rename durably renames a file within its directory.
func Rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return durable.SyncDir(vfs.Default, filepath.Dir(to))
}

// Remove durably removes a file.
func Remove(path string) error {
	if err := os.Remove(path); err != nil {
		return err
	}
	return durable.SyncDir(vfs.Default, filepath.Dir(path))
}
