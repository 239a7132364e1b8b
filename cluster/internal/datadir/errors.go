package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"syscall"

	"github.com/consentd/consentd/cluster/internal/nodeerr"
	"github.com/consentd/consentd/cluster/repair"
	"github.com/consentd/consentd/internal/store"
)

// ErrUnusable is returned when a data directory belongs to another program or node, is in use, or
// is damaged.
//
// The text must not change: stopnotice matches it in LastCopyFile, which another version may have
// written.
var ErrUnusable = errors.New("the data directory can't be used")

// repairAdvice is the advice for a damaged data directory.
const repairAdvice = "the data can't be merged, so any opt-out that only this replica has is " +
	"lost. Move the data directory away, and keep its pseudonym.key. In a cluster, run 'consentd " +
	"cluster remove ID' and restart the replica with an empty directory. That loses nothing, " +
	"unless other voters have lost data or run on old copies. For a single replica, start with a " +
	"directory that contains only that key, run 'consentd cluster restore' with the newest " +
	"backup, and replay the opt-outs since that backup"

// ErrDamaged indicates a damaged data directory. Its message tells the operator how to recover.
var ErrDamaged = errors.New(repairAdvice)

// repairHint classifies a file system error, and returns advice for the operator.
func repairHint(err error) (failure, advice string) {
	switch {
	case nodeerr.IsAny(err, syscall.ENOSPC, syscall.EDQUOT):
		return "the disk is full",
			"free up space and restart this replica; no acknowledged writes are lost"
	case nodeerr.IsAny(err, syscall.EMFILE, syscall.ENFILE):
		return "too many open files",
			"raise the limit (ulimit -n, or LimitNOFILE in systemd) and restart this replica; no " +
				"acknowledged writes are lost"
	case nodeerr.IsAny(err, syscall.EACCES, syscall.EPERM):
		return "the data directory can't be used",
			"run the command as the replica's user or as root. If the replica itself fails, give " +
				"its user read and write access to all files in the directory"
	case nodeerr.IsAny(err, syscall.EROFS):
		return "the disk is read-only",
			"it may be failing, so first back up its data with 'consentd cluster backup FILE " +
				"--data-dir DIR --pseudonym-key-file KEY', which needs no writable disk. Then " +
				"repair it. If you replace it, run '" + repair.Merge("FILE") + "'"
	case nodeerr.IsAny(err, syscall.ENOENT, syscall.EISDIR, syscall.ENOTDIR):
		return "the data directory is damaged", repairAdvice
	default:
		return "disk I/O error",
			"check the disk and its mount, and restart this replica; no acknowledged writes are " +
				"lost. Replace the disk if it has failed"
	}
}

// Explain wraps an error in the data directory as ErrUnusable and adds advice. An error that
// doesn't come from the file system is treated as damage.
func Explain(err error) error {
	_, isFromSystem := errors.AsType[syscall.Errno](err)
	switch {
	case err == nil, errors.Is(err, ErrUnusable), errors.Is(err, ErrKeyUnusable):
		// These errors already include advice.
		return err
	case errors.Is(err, store.ErrFormat):
		// Don't report an unsupported format as damage, because another version can read the data.
		return fmt.Errorf("%w: %w", ErrUnusable, err)
	case isFromSystem:
		_, advice := repairHint(err)
		return fmt.Errorf("%w: %w: %s", ErrUnusable, err, advice)
	default:
		return fmt.Errorf("%w: %w: %w", ErrUnusable, err, ErrDamaged)
	}
}

// ExplainIO adds the operation, the path and advice to the error of a file operation.
func ExplainIO(operation, path string, err error) error {
	if pathErr, ok := errors.AsType[*fs.PathError](err); ok {
		err = pathErr.Err // avoid repeating the operation and path
	}
	failure, advice := repairHint(err)
	return fmt.Errorf("%s: %s %s: %w: %s", failure, operation, path, err, advice)
}
