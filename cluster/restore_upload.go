package cluster

import (
	"bufio"
	"context"
	"crypto/sha256"
	"fmt"
	"io"
	"runtime"
	"sync"

	"github.com/consentd/consentd/cluster/internal/backups"
	"github.com/consentd/consentd/cluster/internal/datadir"
	"github.com/consentd/consentd/cluster/internal/restore"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/store"
)

var errBackupKey = fmt.Errorf("%w: pseudonym key mismatch: restore the backup into a new cluster "+
	"that has --pseudonym-key-file set to the original key", consent.ErrBackup)

// storedBackup is a verified backup, spooled to local disk for a restore.
type storedBackup struct {
	file *restore.Spool // the compressed backup
	info *BackupInfo
	size restore.Size
	// sum is the SHA-256 of the verified stream. Members check the replicated data against it, to
	// detect corruption of the spooled file.
	sum [sha256.Size]byte
}

// discard deletes any remaining spooled data. If that fails, the data is deleted at the next
// startup.
func (b *storedBackup) discard() { _ = b.file.Close() }

// prepareBackup stores and verifies an upload, and checks that it fits on every member. A backup
// from an older release is migrated here, once, because replicas of different versions would
// migrate it differently. The caller must discard the result.
func (n *Node) prepareBackup(ctx context.Context, upload io.Reader) (*storedBackup, error) {
	defer n.restoreActivity.setStage("")

	announced := announcedSize(upload)
	buffered := bufio.NewReader(n.diskGuardedReader(ctx, upload))
	isCompressed, err := backups.IsCompressed(buffered)
	if err != nil {
		return nil, err
	}

	// Fail before the upload if possible. The compressed backup's size is a lower bound on the
	// space that the restored ledger needs.
	least := restore.Size{Stream: announced, IsLowerBound: true}
	if isCompressed {
		least.Ledger = announced
	}
	if _, err := n.checkFit(ctx, least, 0); err != nil {
		return nil, err
	}

	n.restoreActivity.setStage("verifying the backup")
	backup, err := n.storeBackup(buffered, isCompressed)
	if err != nil {
		return nil, err
	}

	// This check also covers the migration below, which needs no more resources than the restore.
	if err := n.admitRestore(ctx, backup.size, backup.file.Size()); err != nil {
		backup.discard()
		return nil, err
	}
	if backup.info.Outdated == 0 {
		return backup, nil
	}

	defer backup.discard()
	n.restoreActivity.setStage("migrating the backup of an older version")
	migrated, err := n.migrateBackup(ctx, backup)
	if err != nil {
		return nil, fmt.Errorf("migrating the backup of an older version: %w", err)
	}

	// Check capacity again, because the backup's size and the free resources may have changed.
	runtime.GC() // free the memory used by the migration
	if err := n.admitRestore(ctx, migrated.size, migrated.file.Size()); err != nil {
		migrated.discard()
		return nil, err
	}
	return migrated, nil
}

// announcedSize returns the upload's size in bytes, or 0 if unknown.
func announcedSize(upload io.Reader) int64 {
	if sized, ok := upload.(interface{ Size() int64 }); ok {
		return max(sized.Size(), 0)
	}
	return 0
}

// diskGuardedReader wraps r so that reads fail once ctx is done or the disk is nearly full.
func (n *Node) diskGuardedReader(ctx context.Context, r io.Reader) io.Reader {
	return backups.GuardReader(ctx, backups.GuardReader(n.space, r))
}

// storeBackup spools a backup to disk in compressed form, verifying it in the same pass.
func (n *Node) storeBackup(from io.Reader, isCompressed bool) (_ *storedBackup, err error) {
	name := fmt.Sprintf("backup-%016x", randomEpoch())
	prefix := n.dir.FS().PathJoin(n.dir.Join(datadir.SnapshotsDir), name)
	backup := &storedBackup{file: restore.NewSpool(n.dir.FS(), prefix)}
	defer func() {
		if err != nil {
			backup.discard()
		}
	}()

	if isCompressed {
		return backup, n.verifyUpload(io.TeeReader(from, backup.file), backup)
	}

	compressed, err := CompressBackup(backup.file)
	if err != nil {
		return nil, err
	}
	if err := n.verifyUpload(io.TeeReader(from, compressed), backup); err != nil {
		return nil, err
	}
	return backup, compressed.Close()
}

// verifyUpload reads and verifies an upload, and fills in the info, sum and size fields of backup.
func (n *Node) verifyUpload(upload io.Reader, backup *storedBackup) error {
	reader, err := backups.NewReader(upload)
	if err != nil {
		return err
	}
	if reader.Origin().KeyCheck != n.pseudonyms.CheckValue() {
		return errBackupKey
	}

	sum := sha256.New()
	var meter restore.Meter
	info, err := reader.Verify(io.MultiWriter(sum, &meter, &n.restoreActivity), n.pacer)
	if err != nil {
		return err
	}

	backup.info = backupInfoOf(info)
	backup.sum = [sha256.Size]byte(sum.Sum(nil))
	backup.size = restore.Size{
		Stream:  meter.Stream(),
		Records: info.Contents.RecordBytes,
		Ledger:  meter.Ledger(),
	}
	return nil
}

// scratchStore returns the options of a temporary store, and a function that removes its directory.
// If the process is killed, the next startup removes it.
func (n *Node) scratchStore(purpose string) (options store.Options, remove func()) {
	name := fmt.Sprintf("%s-%016x", purpose, randomEpoch())
	dir := n.dir.FS().PathJoin(n.dir.Join(datadir.OfflineDir), name)

	// Count disk I/O as progress, because the work has phases without any input or output.
	options = n.storeOptions(dir)
	options.FS = activeFS{options.FS, &n.restoreActivity}
	return options, func() { _ = n.dir.FS().RemoveAll(dir) }
}

// migrateBackup consumes a backup, and returns a copy without outdated records.
func (n *Node) migrateBackup(ctx context.Context, old *storedBackup) (*storedBackup, error) {
	options, removeScratch := n.scratchStore("restore")
	defer removeScratch()

	migrated, out := io.Pipe()
	var migrating sync.WaitGroup
	migrating.Go(func() {
		// Copy the header to the output unchanged.
		in := UncompressBackup(n.diskGuardedReader(ctx, old.file))
		if err := backups.SkipHeader(io.TeeReader(in, out)); err != nil {
			_ = out.CloseWithError(err) // always returns nil
			return
		}
		_ = out.CloseWithError(store.MigrateStream(options, in, out))
	})
	defer migrating.Wait()
	defer migrated.Close() //nolint:errcheck // always returns nil; unblocks the writer

	return n.storeBackup(n.diskGuardedReader(ctx, migrated), false)
}
