// Package atomicfile replaces and removes files at user-supplied paths. A blind rename or unlink
// could destroy a special file: as root, --ready-file /dev/null would delete the device. Code that
// modifies such a path therefore calls Resolve first.
package atomicfile

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"syscall"
	"time"
)

// ErrDirectory is returned when a path names a directory instead of a file.
var ErrDirectory = errors.New("is a directory: specify a file")

// maxLinks limits the length of a symlink chain, matching Linux.
const maxLinks = 40

// descriptors matches file descriptor directories, such as /dev/fd and /proc/PID/fd.
var descriptors = regexp.MustCompile(`^(/dev|/proc/\d+(/task/\d+)?)/fd$`)

// Target is a resolved path.
type Target struct {
	// Path is the path after following symlinks. It needn't exist.
	Path string
	// Info is nil if the target doesn't exist.
	Info fs.FileInfo
	// IsStream is true for devices, pipes, sockets, and output file descriptors such as
	// /dev/stdout. A stream is written in place, and never replaced or removed.
	IsStream bool
}

// Resolve follows the symlinks of a path, including a dangling one.
func Resolve(path string) (Target, error) {
	// Stat first, so that the kernel rejects loops, and other users' symlinks in /tmp.
	info, err := os.Stat(path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return Target{}, err
	}
	if info != nil && info.IsDir() {
		return Target{}, fmt.Errorf("%s %w", path, ErrDirectory)
	}

	end, isDescriptor := followLinks(path)
	isSpecial := info != nil && !info.Mode().IsRegular()
	return Target{Path: end, Info: info, IsStream: isSpecial || isDescriptor}, nil
}

// followLinks resolves a symlink chain. It stops at a file descriptor path, such as /dev/fd/1.
func followLinks(path string) (end string, isDescriptor bool) {
	for followed := range maxLinks {
		dir, name := filepath.Split(path)
		dir, err := filepath.EvalSymlinks(dir + ".")
		if err != nil {
			break // the error will surface when the file is created
		}
		if followed > 0 {
			path = filepath.Join(dir, name) // resolve the directory, as callers use filepath.Dir
		}
		if descriptors.MatchString(dir) && !isInputFile(path) {
			return path, true
		}

		next, err := os.Readlink(path)
		if err != nil {
			break // it isn't a link
		}
		if !filepath.IsAbs(next) {
			next = dir + string(filepath.Separator) + next // Join would misread ".." after a link
		}
		path = next
	}
	return path, false
}

// isInputFile reports whether a descriptor refers to a regular file that is open read-only.
func isInputFile(descriptor string) bool {
	link, err := os.Lstat(descriptor) // the link's permissions reflect the open mode
	if err != nil || link.Mode().Perm()&0o200 != 0 {
		return false
	}
	file, err := os.Stat(descriptor)
	return err == nil && file.Mode().IsRegular()
}

// HoldsData reports whether writing would overwrite something: a file, or a disk.
func (t Target) HoldsData() bool {
	if t.Info == nil {
		return false
	}
	isDisk := t.Info.Mode().Type() == fs.ModeDevice
	return isDisk || !t.IsStream
}

// OpenStream opens a stream for writing. For a pipe, it waits until there is a reader.
func (t Target) OpenStream() (*os.File, error) {
	flags := os.O_WRONLY
	if t.Info != nil && t.Info.Mode().IsRegular() {
		flags |= os.O_APPEND // stdout may be redirected to a log file
	}
	return os.OpenFile(t.Path, flags, 0)
}

// AwaitReader waits until a named pipe has a reader, or fails after the timeout. The reader sees no
// EOF until release is called. For other targets, it returns immediately.
func (t Target) AwaitReader(timeout time.Duration) (release func(), err error) {
	if t.Info == nil || t.Info.Mode().Type() != fs.ModeNamedPipe {
		return func() {}, nil
	}

	for end := time.Now().Add(timeout); time.Now().Before(end); time.Sleep(timeout / 100) {
		pipe, err := os.OpenFile(t.Path, os.O_WRONLY|syscall.O_NONBLOCK, 0)
		if errors.Is(err, syscall.ENXIO) {
			continue
		}
		if err != nil {
			return nil, err
		}
		return func() { _ = pipe.Close() }, nil
	}
	return nil, fmt.Errorf("timed out waiting for a reader on pipe %s", t.Path)
}

// Remove removes the regular file that path resolves to, if it exists. It never removes a symlink,
// device, pipe or socket.
func Remove(path string) error {
	target, err := Resolve(path)
	if err != nil || target.IsStream {
		return err
	}

	if err := os.Remove(target.Path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

// File is an atomic output file: it is written to a temporary file in the target's directory, which
// Commit renames. A stream is written directly.
type File struct {
	*os.File
	target Target
}

// Create opens a temporary file next to the target, or the target itself if it is a stream.
func (t Target) Create() (*File, error) {
	if t.IsStream {
		file, err := t.OpenStream()
		if err != nil {
			return nil, err
		}
		return &File{File: file, target: t}, nil
	}

	dir, name := filepath.Split(t.Path)
	file, err := os.CreateTemp(dir+".", "."+name+".*")
	if err != nil {
		return nil, fmt.Errorf("failed to create %s: %w", t.Path, err)
	}
	return &File{File: file, target: t}, nil
}

// Commit closes the file, and renames it to its target.
func (f *File) Commit() error {
	err := f.Close()
	if f.target.IsStream {
		return err
	}

	if err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	if err := os.Rename(f.Name(), f.target.Path); err != nil {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return nil
}

// Discard removes the file unless it was committed. A nil file is allowed.
func (f *File) Discard() {
	if f != nil && f.Close() == nil && !f.target.IsStream {
		_ = os.Remove(f.Name()) // a leftover temporary file is harmless
	}
}

// Write replaces the target atomically, or writes to it if it is a stream.
func (t Target) Write(text []byte) error {
	file, err := t.Create()
	if err != nil {
		return err
	}
	defer file.Discard()

	if _, err := file.Write(text); err != nil {
		return err
	}
	if !t.IsStream {
		if err := file.Sync(); err != nil {
			return err
		}
	}
	return file.Commit()
}
