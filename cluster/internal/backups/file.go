package backups

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"os"
	"path/filepath"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/internal/lib/atomicfile"
	"github.com/consentd/consentd/internal/lib/codec"
	"github.com/consentd/consentd/internal/lib/durable"
	"github.com/consentd/consentd/internal/lib/fileowner"
	"github.com/consentd/consentd/internal/lib/pacer"
)

// WriteFile writes a compressed backup to the temporary file named by part, syncs and verifies it,
// and renames it to path. If that fails, it removes the temporary file and leaves path unchanged.
// pace throttles the work, and may be nil.
func WriteFile(
	ctx context.Context, pace *pacer.Pacer, path, part string, write func(io.Writer) error,
) (*Info, error) {
	target, err := atomicfile.Resolve(path)
	if err != nil {
		return nil, fmt.Errorf("failed to write the backup: %w", err)
	}
	if target.IsStream {
		return nil, fmt.Errorf("%s isn't a regular file: choose another name", path)
	}

	file, err := createPart(part)
	if err != nil {
		return nil, err
	}
	if target.Info != nil {
		// Preserve the owner of the replaced file, if possible.
		_ = fileowner.Keep(file, target.Info)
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

// writeVerified writes a compressed backup to a file, and syncs it. It validates the backup while
// writing, so the read-back afterward only has to compare a checksum.
func writeVerified(
	ctx context.Context, pace *pacer.Pacer, file *os.File, write func(io.Writer) error,
) (*Info, error) {
	var info *Info
	var inspectErr error
	var inspecting sync.WaitGroup
	inspected, pipe := io.Pipe()
	inspecting.Go(func() {
		info, inspectErr = Inspect(inspected, pace)
		_ = inspected.CloseWithError(inspectErr) // always returns nil; unblocks the writer
	})

	written := crc32.New(codec.Castagnoli)
	err := writeCompressed(io.MultiWriter(&syncingFile{File: file}, written, pipe), write)
	_ = pipe.CloseWithError(err) // always returns nil
	inspecting.Wait()

	// Prefer inspectErr. A write error reaches Inspect through the pipe, so inspectErr is either
	// that error or corruption that was found before it.
	if err := cmp.Or(inspectErr, err); err != nil {
		return nil, err
	}
	if err := file.Sync(); err != nil {
		return nil, fmt.Errorf("failed to write the backup: %w", err)
	}

	stored := crc32.New(codec.Castagnoli)
	fromStart := io.NewSectionReader(file, 0, math.MaxInt64)
	if _, err := io.Copy(stored, &guardedReader{ctx, fromStart}); err != nil {
		return nil, err
	}
	if stored.Sum32() != written.Sum32() {
		return nil, backupError(fmt.Errorf("checksum mismatch after writing %s: check the disk",
			file.Name()))
	}
	return info, nil
}

// writeCompressed compresses the output of write. On error, the output is truncated.
func writeCompressed(to io.Writer, write func(io.Writer) error) error {
	compressed, err := Compress(to)
	if err != nil {
		return err
	}
	if err := write(compressed); err != nil {
		return err
	}
	if err := compressed.Close(); err != nil {
		return fmt.Errorf("failed to write the backup: %w", err)
	}
	return nil
}

// createPart creates a temporary file, or truncates the one left by an interrupted backup.
func createPart(path string) (*os.File, error) {
	// Reject anything but a regular file: opening a symlink would truncate its target, and a pipe
	// or device must not be renamed.
	if existing, err := os.Lstat(path); err == nil && !existing.Mode().IsRegular() {
		return nil, fmt.Errorf("temporary file %s exists and isn't a regular file: move it, or "+
			"choose another name", path)
	}

	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return nil, fmt.Errorf("failed to write the backup: %w", err)
	}
	return file, nil
}

// backupSyncBytes is the number of bytes between syncs of a backup. One large sync at the end would
// stall a Raft log on the same disk.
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

// GuardReader returns a reader that fails once guard.Err returns an error, for example on
// cancellation or a full disk.
func GuardReader(guard interface{ Err() error }, r io.Reader) io.Reader {
	return &guardedReader{guard, r}
}

// guardedReader implements GuardReader.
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
