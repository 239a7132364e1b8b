package store

import (
	"context"
	"encoding/binary"
	"errors"
	"io"
	"sync/atomic"

	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/store/internal/spool"
)

// maxBacklogAtLastStep is the maximum number of queued events at which BuiltRestore reports that
// the restore is ready to finish.
const maxBacklogAtLastStep = 1000

// writeQueue forwards the writes that are accepted during a restore to the restored state. If Anna
// opts out while the backup is being uploaded, the restored state still gets her opt-out. The
// writes are applied one log entry at a time, so the result doesn't depend on how fast the queue is
// drained.
//
// Each queued entry is length-prefixed and has this format:
//
//	index | stamp | now | due by | clocked | for each write: its command, its outcome
//
// The command is stored in its original encoding, because applying it modifies its events' times.
type writeQueue struct {
	entries *spool.Spool

	// current buffers the writes of the entry being applied. It is guarded by Store.applying.
	current []byte

	effective atomic.Uint64 // accepted events, excluding no-ops
	backlog   atomic.Int64  // accepted events not yet in the restored state

	unread []byte // entries read from the spool, but not yet applied
}

// accept buffers a write and its outcome until endEntry enqueues the current log entry.
func (q *writeQueue) accept(command *decodedCommand, result *outcome) {
	q.current = appendBytes(q.current, command.text)
	q.current = appendBytes(q.current, appendOutcome(nil, result))

	q.backlog.Add(int64(len(command.Write.Events)))
	for _, effect := range result.effects {
		if effect != event.Unchanged {
			q.effective.Add(1)
		}
	}
}

// endEntry enqueues the current entry's writes, if any.
func (q *writeQueue) endEntry(index uint64, times EntryTimes, clocked bool) {
	if len(q.current) == 0 {
		return
	}

	entry := binary.AppendUvarint(nil, index)
	entry = appendTime(appendTime(appendTime(entry, times.Stamp), times.Now), times.DueBy)
	entry = append(appendBool(entry, clocked), q.current...)
	q.entries.Add(appendBytes(nil, entry))
	q.current = q.current[:0]
}

func (q *writeQueue) hasSmallBacklog() bool { return q.backlog.Load() <= maxBacklogAtLastStep }

// applyTo applies queued log entries to the restored state until isEnough returns true or the queue
// is closed. It blocks while the queue is empty. It isn't throttled, because it must catch up with
// incoming writes.
func (q *writeQueue) applyTo(
	ctx context.Context, s *Store, restored *state, isEnough func() bool,
) (err error) {
	for !isEnough() {
		if err := ctx.Err(); err != nil {
			return err
		}
		if len(q.unread) == 0 {
			q.unread, err = q.entries.Next()
			if errors.Is(err, io.EOF) {
				return nil
			}
			if err != nil {
				return err
			}
		}

		entries := readFields(q.unread)
		entry := entries.Bytes()
		q.unread = entries.Rest

		events, err := s.applyQueuedEntry(restored, entry)
		if err != nil {
			return err
		}
		q.backlog.Add(-int64(events))
	}
	return nil
}

// applyQueuedEntry applies a writeQueue entry to the restored state, and returns its event count.
func (s *Store) applyQueuedEntry(restored *state, entry []byte) (events int, err error) {
	in := readFields(entry)
	index := in.Uvarint()
	times := EntryTimes{Stamp: in.time(), Now: in.time(), DueBy: in.time()}
	clocked := in.bool()

	// Log entry timestamps must keep increasing, even if the backup comes from a cluster whose
	// clock was ahead.
	times.Stamp = max(times.Stamp, restored.meta.stamp+1)

	txn := s.beginTxn(restored, index, times, clocked, 1)
	defer func() { err = errors.Join(err, txn.batch.Close()) }()

	// An event's key includes its log index and its ordinal within that entry. Restored events use
	// the index of the entry that began the restore, and ordinals from 0. Start that entry's own
	// writes at a high ordinal, so that the keys don't collide.
	if index == restored.meta.applied {
		txn.ordinal = 1 << 31
	}

	for len(in.Rest) > 0 {
		command, commandErr := decodeCommand(in.Bytes(), s.options.Rules.Newest)
		first, outcomeErr := decodeOutcome(nil, in.Bytes())
		if err := errors.Join(commandErr, outcomeErr); err != nil {
			return 0, err
		}
		events += len(command.Write.Events)

		txn.rules = command.Rules
		recordRestores(txn)

		// Reaching the tenant limit doesn't abort the restore.
		if _, err := writeEvents(txn, command.Write); err != nil {
			continue
		}
		// Copy the outcome, so that a retry after the restore still returns the original result.
		txn.outcomes = append(txn.outcomes, executedRequest{command.Write.RequestID, first})
	}
	txn.fail(in.Err)

	if err := mergeAndCommit(txn); err != nil {
		return 0, err
	}
	return events, nil
}
