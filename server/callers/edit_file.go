package callers

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/consentd/consentd/internal/lib/atomicfile"
	"github.com/consentd/consentd/internal/lib/fileowner"
)

// newFileMode makes the file readable by the server's group.
const newFileMode = 0o640

// lockSuffix is the suffix of the temporary file, which doubles as the edit lock.
const lockSuffix = ".lock"

// EditFile atomically replaces the contents of a callers file, preserving its mode and owner. If
// the file doesn't exist, change receives nil, and the file is created with mode 0640.
func EditFile(path string, change func(text []byte) ([]byte, error)) error {
	target, err := atomicfile.Resolve(path)
	switch {
	case target.IsStream, errors.Is(err, atomicfile.ErrDirectory):
		return fmt.Errorf("%s isn't a regular file", path)
	case err != nil:
		return fmt.Errorf("failed to read the callers file: %w", err)
	}

	lock, err := createLock(target.Path)
	if err != nil {
		return err
	}
	if err := rewriteFile(target.Path, lock, change); err != nil {
		return errors.Join(err, lock.Close(), os.Remove(lock.Name()))
	}
	return nil
}

// createLock creates the lock file for a callers file. It fails if another edit is running.
func createLock(path string) (*os.File, error) {
	lockPath := path + lockSuffix
	lock, err := os.OpenFile(lockPath, os.O_WRONLY|os.O_CREATE|os.O_EXCL, newFileMode)
	switch {
	case errors.Is(err, fs.ErrExist):
		return nil, fmt.Errorf("the callers file is locked (%s exists): try again, or delete "+
			"the lock file if no other command is editing it", lockPath)
	case errors.Is(err, fs.ErrNotExist):
		return nil, fmt.Errorf("directory %s for the callers file doesn't exist: create it, or "+
			"choose another file", filepath.Dir(path))
	case err != nil:
		return nil, fmt.Errorf("failed to write the callers file: %w", err)
	default:
		return lock, nil
	}
}

// rewriteFile writes the new contents to the lock file and renames it to path, which atomically
// replaces the file and releases the lock.
func rewriteFile(path string, lock *os.File, change func(text []byte) ([]byte, error)) error {
	text, before, err := readIfExists(path)
	if err != nil {
		return fmt.Errorf("failed to read the callers file: %w", err)
	}
	text, err = change(slices.Clip(text))
	if err != nil {
		return err
	}

	if err := keepOwnerAndMode(lock, before); err != nil {
		return fmt.Errorf("failed to preserve the owner and mode of %s: run the command as its "+
			"owner or as root: %w", path, err)
	}

	if _, err := lock.Write(text); err != nil {
		return err
	}
	if err := errors.Join(lock.Sync(), lock.Close()); err != nil {
		return err
	}
	return os.Rename(lock.Name(), path)
}

// readIfExists returns a file's contents and FileInfo. Both are nil if the file doesn't exist.
func readIfExists(path string) (text []byte, info fs.FileInfo, err error) {
	info, err = os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil, nil
	}
	if err != nil {
		return nil, nil, err
	}

	text, err = ReadFile(path)
	return text, info, err
}

// keepOwnerAndMode copies the owner and mode of the original file to f. before is nil if there is
// no original.
func keepOwnerAndMode(f *os.File, before fs.FileInfo) error {
	if before == nil {
		fileowner.Inherit(f)
		return f.Chmod(newFileMode)
	}
	return errors.Join(fileowner.Keep(f, before), f.Chmod(before.Mode().Perm()))
}
