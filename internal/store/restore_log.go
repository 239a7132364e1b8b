package store

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"hash"
	"runtime"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/version"
)

// RestoreStep is the kind of a RestoreCommand.
type RestoreStep uint8

// The steps of a restore, in order.
const (
	// RestorePiece adds a piece of the stream. An empty piece keeps the restore alive.
	RestorePiece  RestoreStep = iota
	RestoreVerify             // verifies the checksum after the last piece
	RestoreFinish             // replaces the current state
	RestoreAbort              // aborts the restore
	restoreSteps
)

// RestoreCommand is one step of a restore from another cluster's snapshot. All replicas switch to
// the restored state at the index of the last step.
type RestoreCommand struct {
	Epoch uint64 // random; identifies the restore, and becomes the epoch after it
	Step  RestoreStep
	// Replace, if set on the first piece, allows overwriting existing tenants. It isn't needed for
	// tenants that have only blocking events.
	Replace bool
	// KeepDenials preserves the cluster's current blocking events that aren't in the backup.
	KeepDenials bool
	Offset      uint64   // the piece's offset in the stream; 0 begins a restore
	Size        uint64   // the stream's size, for RestoreProgress; 0 if it is unknown
	Sum         [32]byte // the stream's SHA-256, for RestoreVerify
	Piece       []byte
}

// restoreTimeout is how long, in milliseconds, a restore waits for its next step before it assumes
// that the sender has failed, and aborts. It matches the sender's retry timeout.
const restoreTimeout = 30_000

// pendingRestore is a restore in progress on one replica. The new state is built separately, from
// pieces in the log's entries, and replaces the current state at the entry with the last step.
//
// # Why through the log
//
// Raft's built-in Restore installs a snapshot on the leader at an index that no quorum has
// confirmed. If the leader dies before another replica has the snapshot, the next leader continues
// from the old state and reuses that index, so replicas diverge undetected. A restore made of log
// entries takes effect on all replicas once its last entry is committed, or on none.
//
// # Invariants
//
//  1. For the duration of a restore, a frozenLedger holds the state from just before the first
//     piece. After a crash, the replica starts from that state and replays the pieces from the
//     log, so no snapshot may truncate the log during the restore.
//  2. During a restore only terms, stamps and blocking events change. Other commands are rejected,
//     but a retry of an executed request returns its original result. The blocking events are
//     also applied to the restored state: see writeQueue.
//  3. An epoch is never reused. A late retry of a restore's steps must neither restart it
//     without a sender to complete it, nor install a state under an epoch that already has
//     revisions. The most recently ended epochs are remembered.
//  4. The success of a step depends only on the state, the steps and the stamps. The stream is
//     validated as in Inspect, so all replicas reject an invalid one. A replica that fails to
//     build the state from a valid stream must stop, because the others can build it.
//  5. Only the last step waits for the builder: see Store.awaitRestoredState.
//
// If a future release accepts streams that an earlier one rejects, it must use steps that the
// earlier release can't decode. An old replica then stops, instead of rejecting a restore that the
// others accept.
type pendingRestore struct {
	epoch      uint64       // identifies the restore
	isOutdated bool         // the restore began under an outdated rules version
	nextOffset uint64       // the offset of the next piece
	sum        hash.Hash    // the hash of all pieces so far
	complete   bool         // the checksum of all pieces was verified
	lastStep   consent.Time // the time of the newest step
	discarded  bool

	// resolvesDivergence is set if all replicas will build the same state, even if they had
	// diverged: see Agreement.
	resolvesDivergence bool

	replaced *replacedState
	writes   *writeQueue
	builder  *restoreBuilder
}

var errRestoreAborted = errors.New("the restore was aborted")

// restorer executes the restore steps of one log entry, and finalizes the entry if a restore is
// pending. State that spans entries is kept in pendingRestore.
type restorer struct {
	store *Store
	txn   *entryTxn

	// restored is set if the entry finishes a restore. It replaces the current state, including the
	// entry's other changes to that state. The builder writes to it until it is installed.
	restored      *state
	restoredEpoch uint64
}

// isPending reports whether a restore is pending, during which only blocking events are accepted.
func (r *restorer) isPending() bool { return r.txn.state.pendingRestore != nil }

// isFinished reports whether the entry executed the final restore step. If so, the caller must call
// install.
func (r *restorer) isFinished() bool { return r.restored != nil }

// begin starts building the restored state in the background. All log indexes in the backup are
// replaced with that of the current entry: see reindexer. If mustBeEmpty is set, the build fails
// unless the current state has only blocking events.
func (r *restorer) begin(command *RestoreCommand, mustBeEmpty bool) (*pendingRestore, error) {
	s, txn, st := r.store, r.txn, r.txn.state

	// Freeze the ledger, unless it is still frozen from a restore that ended earlier in this entry.
	if s.frozen == nil {
		if err := s.freeze(st); err != nil {
			return nil, err
		}
	}
	snapshot, err := st.snapshot()
	if err != nil {
		return nil, err
	}

	replaced := &replacedState{
		snapshot:  snapshot,
		tenants:   st.tenants(),
		memory:    st.memory,
		retention: st.retention.Load(),
		records:   map[Key]rules.Record{},
	}
	builder := s.startBuilder(replaced, restorePlan{
		epoch:        command.Epoch,
		index:        txn.index,
		size:         command.Size,
		rules:        max(txn.rules, version.OldestFold),
		keepsDenials: command.KeepDenials,
		mustBeEmpty:  mustBeEmpty,
	})

	restore := &pendingRestore{
		epoch:      command.Epoch,
		isOutdated: txn.isOutdated(),
		sum:        sha256.New(),
		// Diverged replicas may still differ afterward if each keeps its own blocking events, or if
		// the command comes from an outdated release.
		resolvesDivergence: !command.KeepDenials && !txn.isOutdated(),
		replaced:           replaced,
		writes:             builder.writes,
		builder:            builder,
	}
	s.restoring.Store(restore)
	return restore, nil
}

// hasExpired reports whether the restore has timed out waiting for its next step.
func (r *pendingRestore) hasExpired(now consent.Time) bool {
	// Use the absolute difference, because the clock may have moved backward since the last step.
	idle := (now - r.lastStep).Abs()
	if r.isOutdated {
		return idle > outdatedRestoreTimeout
	}
	return idle > restoreTimeout
}

// refusal returns errRestoring if a command isn't allowed during the restore. r is nil if no
// restore is pending, and write is nil if the command isn't a write.
func (r *pendingRestore) refusal(write *WriteCommand) error {
	switch {
	case r == nil:
		return nil
	case write == nil || !write.OnlyDenies():
		// Opt-outs can't wait for the restore, and are reapplied to the restored state. Any other
		// change would be lost with the replaced state.
		return errRestoring
	default:
		return nil
	}
}

// discard stops the builder, and returns at once. The new state is removed in the background. r may
// be nil, or discarded already: see restorer.finish.
func (r *pendingRestore) discard() {
	if r == nil || r.discarded {
		return
	}
	r.discarded = true
	r.builder.discard()
}

// abort aborts the restore of an epoch and records that the epoch has ended. Otherwise a late retry
// of its first piece would begin it again, without a sender to complete it.
func (r *restorer) abort(epoch uint64) {
	// A late abort of an earlier restore must not end the pending one.
	if restore := r.txn.state.pendingRestore; restore != nil && restore.epoch == epoch {
		restore.discard()
		r.txn.state.pendingRestore = nil
	}
	r.txn.meta.addEndedEpoch(epoch)
}

// abortIfExpired aborts a pending restore that has timed out.
func (r *restorer) abortIfExpired() {
	if restore := r.txn.state.pendingRestore; restore != nil && restore.hasExpired(r.txn.now) {
		r.abort(restore.epoch)
	}
}

// apply executes one restore step. A step may arrive twice, because the sender retries if the
// response is lost.
func (r *restorer) apply(command *RestoreCommand) error {
	if command.Epoch == 0 {
		return errors.New("invalid restore epoch 0: must be a random nonzero value")
	}

	// A retried step of a finished restore is a no-op. txn.meta keeps the old epoch until the entry
	// ends, so check separately for a restore that finished in this entry.
	finishedInThisEntry := r.isFinished() && r.restoredEpoch == command.Epoch
	if command.Epoch == r.txn.meta.epoch || finishedInThisEntry {
		return nil
	}

	// Accept an abort even if no restore is pending, because it may arrive before the first piece.
	if command.Step == RestoreAbort {
		r.abort(command.Epoch)
		return nil
	}

	restore, err := r.restoreFor(command)
	if err != nil {
		return err
	}
	restore.lastStep = r.txn.now

	switch command.Step {
	case RestoreFinish:
		return r.finish(restore)
	case RestoreVerify:
		return r.verify(restore, command)
	default:
		return restore.addPiece(command)
	}
}

// restoreFor returns the restore that a step belongs to. The first piece begins that restore.
func (r *restorer) restoreFor(command *RestoreCommand) (*pendingRestore, error) {
	st := r.txn.state
	pending := st.pendingRestore
	isFirstPiece := command.Step == RestorePiece && command.Offset == 0
	switch {
	case r.txn.meta.hasEnded(command.Epoch), pending == nil && !isFirstPiece:
		// Epochs are never reused, and only the first piece can begin a restore.
		return nil, errRestoreEnded
	case pending != nil && pending.epoch != command.Epoch:
		// Only one restore runs at a time.
		return nil, errRestoring
	case pending != nil:
		return pending, nil
	}

	mustBeEmpty := false
	if !command.Replace {
		found := r.emptinessAtFirstPiece()
		if found == notEmpty {
			return nil, ErrNotEmpty
		}
		mustBeEmpty = found == perhapsEmpty
	}

	restore, err := r.begin(command, mustBeEmpty)
	if err != nil {
		r.txn.fail(err)
		return nil, err
	}
	st.pendingRestore = restore
	return restore, nil
}

// maxEventsAtFirstPiece limits the events scanned synchronously when a restore begins, to check
// whether the state is empty. The builder completes the check in the background.
const maxEventsAtFirstPiece = 1000

// emptinessAtFirstPiece checks, at the start of a restore, whether the current state holds data
// that may be overwritten only with RestoreCommand.Replace.
func (r *restorer) emptinessAtFirstPiece() emptiness {
	limit := maxEventsAtFirstPiece
	if r.txn.isOutdated() {
		// This entry is from an outdated release, which scanned all events and refused the restore
		// if any was non-blocking. Do the same. Starting a restore that it refused would reject
		// later writes in the log, which it has already acknowledged.
		limit = unlimited
	}

	read := 0
	found, err := emptinessOf(r.txn.state.tenants(), r.txn.state.ledger.db, func() bool {
		read++
		return read <= limit
	})
	r.txn.fail(err)
	return found
}

// addPiece passes the next piece on to the builder.
func (r *pendingRestore) addPiece(c *RestoreCommand) error {
	end := c.Offset + uint64(len(c.Piece))

	// Accept only the next bytes of the backup, and none after its checksum has been verified.
	isNext := len(c.Piece) > 0 && c.Offset == r.nextOffset && !r.complete
	switch {
	case isNext:
		r.sum.Write(c.Piece)
		r.nextOffset = end
		r.builder.pieces.Add(c.Piece) // restorer.finish reports the builder's errors
		return nil
	case c.Offset > r.nextOffset || end > r.nextOffset:
		// The piece is out of order, or arrived after the stream was complete.
		return fmt.Errorf("%w: received a chunk for offset %d, expected offset %d",
			errRestoreEnded, c.Offset, r.nextOffset)
	default:
		// The piece is a retry, or it is empty and only keeps the restore alive.
		return nil
	}
}

// verify closes the stream if its length and checksum match the sender's, and aborts the restore
// otherwise.
func (r *restorer) verify(restore *pendingRestore, c *RestoreCommand) error {
	if c.Offset != restore.nextOffset || [32]byte(restore.sum.Sum(nil)) != c.Sum {
		r.abort(c.Epoch)
		return fmt.Errorf("%w: %w: length or checksum mismatch in the received data",
			consent.ErrBackup, ErrSnapshot)
	}

	restore.complete = true
	restore.builder.pieces.End()
	return nil
}

// awaitRestoredState waits for the builder, without holding a lock, if an entry contains the last
// step of the pending restore. The sender proposes that step only after all responsive members have
// built the state, so this blocks only on a replica that was down or partitioned.
func (s *Store) awaitRestoredState(entry *decodedEntry) {
	restore := s.restoring.Load()
	if restore == nil {
		return
	}
	finishes := func(c decodedCommand) bool {
		return c.Restore != nil && c.Restore.Step == RestoreFinish &&
			c.Restore.Epoch == restore.epoch
	}
	if !slices.ContainsFunc(entry.commands, finishes) {
		return
	}

	// Waiting for an incomplete stream would deadlock, because its builder needs further entries.
	s.applying.Lock()
	isComplete := restore.complete
	s.applying.Unlock()
	if isComplete {
		<-restore.builder.built
	}
}

// finish executes the last restore step. It stores the built state in r.restored, for the install
// method to activate.
func (r *restorer) finish(restore *pendingRestore) error {
	if !restore.complete {
		return fmt.Errorf("%w: the upload is incomplete", errRestoreEnded)
	}

	// A failed snapshot install (Store.Restore) discarded the built state. The other replicas will
	// finish the restore, so this one must stop to avoid diverging.
	if restore.discarded {
		r.txn.fail(errRestoreAborted)
		return errRestoreAborted
	}

	// An unreadable stream, a non-empty cluster and a retention conflict abort the restore on all
	// replicas alike. Any other error is local, so this replica must stop.
	builder := restore.builder
	<-builder.built
	switch err := builder.err; {
	case errors.Is(err, ErrSnapshot):
		r.abort(restore.epoch)
		return fmt.Errorf("%w: %w", consent.ErrBackup, err)
	case errors.Is(err, ErrNotEmpty), errors.Is(err, errRetentionConflict):
		r.abort(restore.epoch)
		return err
	case err != nil:
		r.txn.fail(fmt.Errorf("building the restored state on this replica: %w", err))
		return err
	}

	// Reject a backup made with a different pseudonym key, because no id would match its record.
	// Keys are compared by a fingerprint (keyCheck), which a state lacks until its first TermStart.
	backup := &builder.backupMeta
	haveKeys := r.txn.meta.hasKeyCheck && backup.hasKeyCheck
	if haveKeys && backup.keyCheck != r.txn.meta.keyCheck {
		r.abort(restore.epoch)
		return ErrPseudonymKey
	}
	r.restored, r.restoredEpoch = builder.state.Load(), backup.epoch
	return nil
}

// queueWrites passes the writes that the entry has accepted during a restore on to the builder.
func (r *restorer) queueWrites() {
	if txn := r.txn; r.isPending() {
		times := EntryTimes{Stamp: txn.stamp, Now: txn.now, DueBy: txn.dueBy}
		txn.state.pendingRestore.writes.endEntry(txn.index, times, txn.clocked)
	}
}

// suspendRequestExpiry stops request ids from expiring during a restore, so that their outcomes are
// kept until it completes.
func (r *restorer) suspendRequestExpiry() {
	if r.isPending() {
		r.txn.meta.horizon = r.txn.state.meta.horizon
	}
}

// thawIfAborted undoes Store.freeze if the log entry aborted a restore, so that a restart opens the
// live ledger instead of the pre-restore checkpoint. It is called after the entry is committed.
func (r *restorer) thawIfAborted() error {
	if wasAborted := r.store.frozen != nil && !r.isPending(); wasAborted {
		return r.store.thaw(r.txn.state)
	}
	return nil
}

// install durably replaces the current state with the restored one. It preserves cluster metadata
// that isn't part of a backup: the terms, the learners, the staleness bound, and the key check
// value.
func (r *restorer) install() error {
	txn, restored := r.txn, r.restored
	restore := txn.state.pendingRestore

	if err := restore.builder.finish(); err != nil {
		return fmt.Errorf("writing the blocking events that arrived during the restore: %w", err)
	}

	restored.meta = r.metaAfterRestore(&restored.meta)
	restored.requests.forget(restored.meta.horizon)
	lost := restoreGap(&restore.builder.backupMeta, restore.builder.backupRecordsRestores, txn.now)
	if err := r.commitRestored(lost); err != nil {
		return err
	}

	head := *restored.head.Load()
	head.Revision = consent.Revision{Epoch: restored.meta.epoch, Index: txn.index}
	head.Stamp = restored.meta.stamp
	head.Now = txn.now
	head.DueBy = txn.dueBy
	restored.publishInitial(restored.meta.withBounds(head))
	restored.publishSettings(txn.learners)

	txn.state.pendingRestore = nil
	return r.store.switchTo(restore.builder.ledgerNumber, restored)
}

// metaAfterRestore merges the cluster's metadata with the backup's. It takes the later log entry
// timestamp (stamp), so that timestamps keep increasing, and the later request expiry cutoff
// (horizon), so that no expired request is accepted.
func (r *restorer) metaAfterRestore(backup *meta) meta {
	merged := r.txn.meta
	merged.applied = r.txn.index
	merged.epoch = backup.epoch
	merged.horizon = max(merged.horizon, backup.horizon)
	merged.stamp = max(merged.stamp, backup.stamp+1)

	// If the cluster has no pseudonym key check value yet, adopt the backup's, because the restored
	// records are keyed with that key.
	if !merged.hasKeyCheck {
		merged.hasKeyCheck = backup.hasKeyCheck
		merged.keyCheck = backup.keyCheck
	}
	merged.addEndedEpoch(r.txn.meta.epoch)
	return merged
}

// commitRestored durably writes the cluster's own metadata to the restored ledger. It also records
// the time range whose events were lost by restoring the backup.
func (r *restorer) commitRestored(lost gap) error {
	txn, restored := r.txn, r.restored
	batch := restored.ledger.db.NewBatch()
	defer func() { _ = batch.Close() }() // Close has no error to report after a commit or an abort

	// Delete the backup's expired request ids now, because the regular cleanup covers only ids that
	// have newly expired.
	expiredUntil := purgedUntil(restored.meta.horizon)
	txn.fail(batch.DeleteRange(firstRequestKey(0), firstRequestKey(expiredUntil), nil))

	for id := range txn.learners {
		txn.fail(batch.Set(learnerKey(nil, id), nil, nil))
	}
	txn.fail(batch.Set(gapKey([]byte{prefixRestore}, lost), gapValue(0), nil))
	restored.recordsRestores = true

	// If the replicas may have diverged before the restore, the events that each one keeps from its
	// old state may differ too. So keep the old divergence status (Agreement).
	if !txn.state.pendingRestore.resolvesDivergence {
		restored.agreement = max(restored.agreement, txn.agreement)
		txn.fail(writeAgreement(batch, restored.agreement))
	}
	txn.fail(batch.Set([]byte{prefixMeta}, restored.meta.encode(), nil))

	if txn.err != nil {
		return txn.err
	}
	if err := batch.Commit(pebble.Sync); err != nil {
		return fmt.Errorf("committing the restored state: %w", err)
	}
	return nil
}

// switchTo durably makes a separately built state the current one. The replaced state is released
// in the background.
func (s *Store) switchTo(number uint64, st *state) error {
	if err := s.setCurrentLedger(number); err != nil {
		return err
	}

	// Hold an extra reference across s.install, so that closing and deleting the old ledger happens
	// in the background.
	replaced := s.state.Load().ledger
	isOpen := replaced.acquire()
	s.install(st)

	s.inBackground(func() error {
		if isOpen {
			replaced.release()
		}
		<-replaced.closed

		// Force a collection, so that the old record memory is unmapped now instead of at the next
		// GC cycle.
		runtime.GC()
		return replaced.closeErr
	})
	return nil
}

// Restoring reports whether a restore is pending, in which case the log must not be truncated.
func (s *Store) Restoring() bool {
	s.applying.Lock()
	defer s.applying.Unlock()
	return s.state.Load().pendingRestore != nil
}
