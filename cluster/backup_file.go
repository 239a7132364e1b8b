package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/internal/durable"
	"github.com/consentd/consentd/internal/owner"
	"github.com/consentd/consentd/internal/pacer"
	"github.com/consentd/consentd/internal/userpath"
)

// WriteBackupFile writes a backup to the file part, compressed, syncs it, verifies it, and renames
// it to path. The verification may read the operating system's cache, and not the disk. It replaces
// existing files, follows a symbolic link at path, and refuses devices and pipes. After an error,
// it has removed part and left path alone.
func WriteBackupFile(
	ctx context.Context, path, part string, write func(io.Writer) error,
) (*BackupInfo, error) {
	return writeBackupFile(ctx, nil, path, part, write)
}

// writeBackupFile implements WriteBackupFile. A replica passes its pacer, and other programs nil.
func writeBackupFile(
	ctx context.Context, pace *pacer.Pacer, path, part string, write func(io.Writer) error,
) (*BackupInfo, error) {
	target, err := userpath.Resolve(path)
	if err != nil {
		return nil, fmt.Errorf("the backup can't be written: %w", err)
	}
	if target.IsStream {
		return nil, fmt.Errorf("%s isn't a regular file: choose another name", path)
	}

	file, err := createBackupFile(part)
	if err != nil {
		return nil, err
	}
	if target.Info != nil {
		// The new file gets the owner of the file that it replaces, if that is possible.
		_ = owner.Keep(file, target.Info)
	}

	info, err := writeVerified(ctx, pace, file, write)
	if err := errors.Join(err, file.Close()); err != nil {
		return nil, errors.Join(err, os.Remove(part))
	}
	if err := os.Rename(part, target.Path); err != nil {
		return nil, errors.Join(err, os.Remove(part))
	}
	return info, durable.SyncDir(vfs.Default, filepath.Dir(target.Path))
}

// writeVerified writes a compressed backup to a file, syncs the file, and reads the backup again.
func writeVerified(
	ctx context.Context, pace *pacer.Pacer, file *os.File, write func(io.Writer) error,
) (*BackupInfo, error) {
	compressed, err := CompressBackup(&syncingFile{File: file})
	if err != nil {
		return nil, err
	}
	if err := write(compressed); err != nil {
		_ = compressed.Close() // the caller removes the file
		return nil, err
	}
	if err := errors.Join(compressed.Close(), file.Sync()); err != nil {
		return nil, fmt.Errorf("the backup can't be written: %w", err)
	}

	fromStart := io.NewSectionReader(file, 0, math.MaxInt64)
	info, _, err := inspect(&guardedReader{ctx, fromStart}, pace)
	return info, errors.Join(err, ctx.Err())
}

// createBackupFile creates a temporary file, or empties the file that an interrupted backup has
// left.
func createBackupFile(path string) (*os.File, error) {
	// Opening a symbolic link would empty its target, and a pipe or device is no file to rename.
	if existing, err := os.Lstat(path); err == nil && !existing.Mode().IsRegular() {
		return nil, fmt.Errorf("the backup needs %s for a temporary file: move what is there, or "+
			"choose another name", path)
	}

	//nolint:gosec // the operator names the directory
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return nil, fmt.Errorf("the backup can't be written: %w", err)
	}
	return file, nil
}

// backupSyncBytes is the size of the pieces in which a backup is synced to disk. Syncing all of it
// at the end would delay the log of a replica whose disk is the same.
const backupSyncBytes = 16 << 20

// syncingFile syncs a file after every backupSyncBytes.
type syncingFile struct {
	*os.File
	unsynced int
}

func (f *syncingFile) Write(p []byte) (int, error) {
	n, err := f.File.Write(p)
	f.unsynced += n
	if err != nil || f.unsynced < backupSyncBytes {
		return n, err
	}

	f.unsynced = 0
	return n, f.Sync()
}

// guardedReader is an io.Reader that fails once a context ends, or a disk is full.
type guardedReader struct {
	guard interface{ Err() error }
	from  io.Reader
}

func (r *guardedReader) Read(p []byte) (int, error) {
	if err := r.guard.Err(); err != nil {
		return 0, err
	}
	return r.from.Read(p)
}
