package store

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync/atomic"

	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/store/internal/spool"
)

// Queued backup pieces and writes are buffered in memory up to spoolMemoryBytes, and then spill to
// files of at least spoolChunkBytes.
const (
	spoolChunkBytes  = 256 << 10
	spoolMemoryBytes = 8 << 20
)

// restorePlan holds the parameters of a restore, which arrive with the first chunk of the backup.
type restorePlan struct {
	epoch        uint64
	index        uint64 // log index assigned to all restored data
	size         uint64 // the stream's size; 0 if it is unknown
	rules        version.Rules
	keepsDenials bool
	// mustBeEmpty makes the builder verify that the replaced state has only blocking events.
	mustBeEmpty bool
}

// restoreBuilder builds the restored state in a background goroutine. It writes the ledger from the
// pieces, adds the data that survives from the replaced state, and then applies the writes that are
// accepted during the restore.
//
// Entries feed the builder through queues that never block. With a pipe, a slow builder would stall
// the replica's log, including opt-outs. The queues use disk space instead: each compressed piece
// is about as large as the ledger data that it produces, and is deleted once that data is written.
type restoreBuilder struct {
	restorePlan
	store        *Store
	replaced     *replacedState
	ledgerNumber uint64
	progress     *restoreProgress

	pieces *spool.Spool
	writes *writeQueue

	ctx    context.Context // canceled when the restore is discarded
	cancel context.CancelFunc

	// built is closed once the fields below are valid and the write backlog is small.
	built chan struct{}
	// state is the restored state, or nil after an error or discard. The builder goroutine modifies
	// it until it exits.
	state  atomic.Pointer[state]
	report RestoreReport // lacks the newly allowed subjects, which ReportRestore adds
	err    error
	// These fields hold the backup's metadata as it was before any queued write was applied.
	backupMeta            meta
	backupRecordsRestores bool

	// done is closed when the goroutine exits. writeErr is valid from then on.
	done     chan struct{}
	writeErr error
}

// startBuilder starts a builder, which closes the snapshot of the replaced state. The caller holds
// the apply lock, and must call finish or discard.
func (s *Store) startBuilder(replaced *replacedState, plan restorePlan) *restoreBuilder {
	number := s.dir.nextNumber()

	// The directories have the ledger prefix, so that startup removes them after a crash.
	newSpool := func(suffix string) *spool.Spool {
		return spool.New(spool.Options{
			FS:          s.options.FS,
			Dir:         s.dir.ledgerPath(number) + suffix,
			ChunkBytes:  spoolChunkBytes,
			MemoryBytes: spoolMemoryBytes,
		})
	}

	b := &restoreBuilder{
		restorePlan:  plan,
		store:        s,
		replaced:     replaced,
		ledgerNumber: number,
		progress:     &restoreProgress{size: plan.size},
		pieces:       newSpool(".pieces"),
		writes:       &writeQueue{entries: newSpool(".writes")},
		built:        make(chan struct{}),
		done:         make(chan struct{}),
	}
	b.ctx, b.cancel = context.WithCancel(context.Background())
	go b.run()
	return b
}

func (b *restoreBuilder) run() {
	defer close(b.done)
	defer b.removeSpool(b.writes.entries)

	b.err = b.buildState()
	_ = b.replaced.snapshot.Close() // only read from, so an error loses nothing
	b.removeSpool(b.pieces)
	if b.err != nil {
		if b.ctx.Err() == nil {
			b.store.options.Logger.Warn("failed to build the restored state", "error", b.err)
		}
		close(b.built)
		return
	}

	// Save the backup's metadata before queued writes advance its timestamp. That timestamp is the
	// start of the time span whose writes the restore loses: see restoreGap.
	restored := b.state.Load()
	b.backupMeta, b.backupRecordsRestores = restored.meta, restored.recordsRestores

	b.writeErr = b.writes.applyTo(b.ctx, b.store, restored, b.writes.hasSmallBacklog)
	close(b.built)
	if b.writeErr == nil {
		b.writeErr = b.writes.applyTo(b.ctx, b.store, restored, func() bool { return false })
	}
}

func (b *restoreBuilder) removeSpool(queue *spool.Spool) {
	if err := queue.Remove(); err != nil {
		b.store.options.Logger.Warn("failed to remove obsolete files", "error", err)
	}
}

// buildState builds the new state from the backup, and then copies in the current state's events
// and policies that must survive the restore. On error, it removes the new ledger.
func (b *restoreBuilder) buildState() error {
	s := b.store
	if b.mustBeEmpty {
		if err := b.verifyEmpty(); err != nil {
			return err
		}
	}

	dir := s.dir.ledgerPath(b.ledgerNumber)
	restored, err := s.buildReindexed(b.ctx, dir, b.pieces, &b.restorePlan, b.progress)

	// Check for local disk errors first, which s.build would report as an invalid stream. Rejecting
	// the restore for a local error would make this replica diverge.
	if diskErr := b.pieces.Err(); diskErr != nil && err != nil {
		return fmt.Errorf("buffering the backup: %w", diskErr)
	}
	if err != nil {
		return err
	}

	keeper := s.newSurvivorKeeper(b.ctx, b.replaced, restored, &b.restorePlan)
	keeper.progress = b.progress
	if b.report, err = keeper.run(b.keepsDenials); err != nil {
		restored.ledger.discard()
		return err
	}
	b.progress.reach(finalStage, 1)
	b.state.Store(restored)
	return nil
}

// verifyEmpty returns ErrNotEmpty if the state that the restore would replace isn't empty. A state
// with only blocking events counts as empty.
func (b *restoreBuilder) verifyEmpty() error {
	loop := b.store.options.Pacer.Loop()
	found, err := emptinessOf(b.replaced.tenants, b.replaced.snapshot.pinned, func() bool {
		loop.Pace()
		return b.ctx.Err() == nil
	})
	if err := errors.Join(err, b.ctx.Err()); err != nil {
		return err
	}
	if found != knownEmpty {
		return ErrNotEmpty
	}
	return nil
}

// isReady reports whether finish would return promptly.
func (b *restoreBuilder) isReady() bool {
	// A builder that has exited with an error counts as ready, despite its backlog.
	return isClosed(b.done) || (isClosed(b.built) && b.writes.hasSmallBacklog())
}

func isClosed(signal <-chan struct{}) bool {
	select {
	case <-signal:
		return true
	default:
		return false
	}
}

// finish waits until all queued writes are applied to the new state. The caller then owns the
// state.
func (b *restoreBuilder) finish() error {
	b.writes.entries.End()
	<-b.done
	return b.writeErr
}

// discard stops the goroutine, and removes the state in the background.
func (b *restoreBuilder) discard() {
	b.cancel()
	b.pieces.Stop()
	b.writes.entries.Stop()

	b.store.inBackground(func() error {
		<-b.done
		if restored := b.state.Swap(nil); restored != nil {
			restored.ledger.discard()
		}

		// Free the records now, because the next restore may need the memory.
		if b.progress.hasReached(loadingRecords) {
			runtime.GC()
		}
		return nil
	})
}

// BuiltRestore returns the epoch of the pending restore if this replica could apply RestoreFinish
// without waiting, and otherwise 0. It may return 0 again during a burst of opt-outs, until the
// restored state has caught up. It takes no lock.
func (s *Store) BuiltRestore() uint64 {
	if restore := s.restoring.Load(); restore != nil && restore.builder.isReady() {
		return restore.epoch
	}
	return 0
}
