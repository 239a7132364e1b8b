package cli

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
)

// AtomicFile is a file that appears complete or not at all: it is written to a temporary file in
// the same directory, which commit renames. Pipes, terminals and other special files are written
// directly.
type AtomicFile struct {
	*os.File
	path string // the final path; empty for a special file
}

// CreateAtomic creates the file. It refuses to overwrite an input.
func CreateAtomic(path string, inputs ...string) (*AtomicFile, error) {
	info, err := os.Stat(path)
	switch {
	case err == nil && info.IsDir():
		return nil, UsageErrorf("%s is a directory: name a file", path)
	case err == nil && !info.Mode().IsRegular():
		file, err := os.OpenFile(path, os.O_WRONLY, 0)
		return &AtomicFile{File: file}, err
	case err == nil:
		for _, input := range inputs {
			if read, err := os.Stat(input); err == nil && os.SameFile(info, read) {
				return nil, UsageErrorf("%s is an input file: choose another output file", path)
			}
		}
	}
	file, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+".*")
	if err != nil {
		return nil, fmt.Errorf("%s can't be written: %w", path, err)
	}
	return &AtomicFile{File: file, path: path}, nil
}

// Commit renames the file to its final path.
func (f *AtomicFile) Commit() error {
	if err := f.Close(); err != nil || f.path == "" {
		return err
	}
	if err := os.Rename(f.Name(), f.path); err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return nil
}

// Discard removes the file unless it was committed. A nil file is allowed.
func (f *AtomicFile) Discard() {
	if f != nil && f.Close() == nil && f.path != "" {
		_ = os.Remove(f.Name()) // a leftover temporary file is harmless
	}
}

// OpenInput opens a file; "-" is standard input. The size is 0 if it isn't known.
func (c *Context) OpenInput(path string) (in io.ReadCloser, size int64, err error) {
	if path == "-" {
		return io.NopCloser(c.Stdin), 0, nil
	}
	file, err := os.Open(path) //nolint:gosec // the user names the file
	if err != nil {
		return nil, 0, err
	}
	if info, err := file.Stat(); err == nil {
		size = info.Size()
	}
	return file, size, nil
}

// SpoolStdin copies standard input to a file if a path names it, for lists that are read several
// times. Call remove once they are read.
func (c *Context) SpoolStdin(paths []string) (kept []string, remove func(), err error) {
	at := slices.Index(paths, "-")
	if at < 0 {
		return paths, func() {}, nil
	}
	folder, err := os.MkdirTemp("", "consentd-")
	if err != nil {
		return nil, nil, fmt.Errorf("standard input can't be kept: %w", err)
	}
	remove = func() { _ = os.RemoveAll(folder) } // the system cleans up temporary files
	kept = slices.Clone(paths)
	kept[at] = filepath.Join(folder, "standard input") // the name that messages show
	file, err := os.OpenFile(kept[at], os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err == nil {
		_, err = io.Copy(file, c.Stdin)
		err = errors.Join(err, file.Close())
	}
	if err != nil {
		remove()
		return nil, nil, fmt.Errorf("standard input can't be kept: %w", err)
	}
	return kept, remove, nil
}
