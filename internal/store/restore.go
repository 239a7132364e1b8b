package store

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/consentd/consentd/internal/lib/pacer"
	"github.com/consentd/consentd/internal/store/internal/bulkload"
)

// incomingDir is the staging directory for a new ledger's tables.
const incomingDir = "incoming"

// build creates a state from a stream in a new directory, and removes the directory after an error.
// If reindex isn't nil, the stream comes from another cluster.
func (s *Store) build(
	ctx context.Context, dir string, stream io.Reader, reindex *reindexer,
) (st *state, err error) {
	if err := s.options.FS.RemoveAll(dir); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, s.options.FS.RemoveAll(dir))
		}
	}()

	if err := s.writeLedger(ctx, dir, stream, reindex); err != nil {
		return nil, err
	}
	return s.loadState(ctx, dir, reindex.restoreProgress())
}

// buildReindexed is like build, but gives all data the plan's log index and epoch. progress may be
// nil.
func (s *Store) buildReindexed(
	ctx context.Context, dir string, stream io.Reader, plan *restorePlan, progress *restoreProgress,
) (*state, error) {
	inspector, err := newInspector(s.options.Rules)
	if err != nil {
		return nil, err
	}
	defer inspector.ledger.release()

	return s.build(ctx, dir, stream, &reindexer{
		index:     plan.index,
		epoch:     plan.epoch,
		inspector: inspector,
		progress:  progress,
	})
}

// writeLedger writes a stream to a new ledger, and closes it once all of it is durable. Later reads
// are verified by Pebble's checksums.
func (s *Store) writeLedger(
	ctx context.Context, dir string, stream io.Reader, reindex *reindexer,
) (err error) {
	fs := s.options.FS
	target, err := openLedger(fs, dir, s.options.Logger, s.options.Pacer, s.fail)
	if err != nil {
		return err
	}
	defer func() {
		target.release()
		err = cmp.Or(err, target.closeErr)
	}()

	incoming := fs.PathJoin(dir, incomingDir)
	if err := fs.MkdirAll(incoming, 0o700); err != nil {
		return err
	}
	options := ledgerOptions(fs, s.options.Logger, s.fail)
	out := &ledgerWriter{
		ctx:      ctx,
		loop:     s.options.Pacer.Loop(),
		progress: reindex.restoreProgress(),
		tables:   bulkload.NewTables(target.db, options, incoming),
		unsorted: bulkload.NewSorter(fs, incoming),
	}
	defer func() { err = errors.Join(err, out.tables.Close(), fs.RemoveAll(incoming)) }()

	if reindex != nil {
		err = reindex.copy(out, stream)
	} else {
		err = readSnapshot(stream, out.write)
	}
	if err != nil {
		return err
	}
	return out.tables.Ingest(ctx)
}

// ledgerWriter writes the pairs of a new ledger.
type ledgerWriter struct {
	ctx      context.Context
	loop     pacer.Loop
	progress *restoreProgress // nil outside a restore through the log
	tables   *bulkload.Tables
	// unsorted sorts the pairs whose keys are produced out of order.
	unsorted *bulkload.Sorter
}

// pace yields the CPU to checks, and returns the context's error.
func (w *ledgerWriter) pace() error {
	w.loop.Pace()
	return w.ctx.Err()
}

// write adds a key-value pair. Keys of the same type must be written consecutively, in ascending
// order.
func (w *ledgerWriter) write(key, value []byte) error {
	if err := w.pace(); err != nil {
		return err
	}
	w.progress.addWritten(len(key) + len(value))
	return w.tables.Add(key, value)
}

// reindexer replaces every log index in another cluster's snapshot with a single index of this
// cluster's log, preserving the order of each subject's events. The old indexes could collide with
// those of new events, or produce revisions that this cluster never reaches.
type reindexer struct {
	index uint64
	epoch uint64

	// inspector verifies every pair first, so that later errors can't be caused by the stream.
	inspector *inspector
	progress  *restoreProgress

	// lastPrefix is the current subject's key prefix, and ordinal is its next event ordinal.
	// Ordinals restart at zero for each subject.
	lastPrefix []byte
	ordinal    uint32

	// The fields below are scratch space.
	key, importedKey, value []byte
}

// restoreProgress returns the progress of the restore, or nil if r is nil.
func (r *reindexer) restoreProgress() *restoreProgress {
	if r == nil {
		return nil
	}
	return r.progress
}

// copy verifies a stream and writes its pairs to out, rewriting their log indexes. It returns
// ErrSnapshot for an invalid stream, but never for a failed write.
func (r *reindexer) copy(out *ledgerWriter, stream io.Reader) error {
	// The expiry and import indexes are rebuilt from the events. Write them right after the events,
	// so that their temporary files are deleted before the ledger reaches its full size.
	hasIndexes := false
	writeIndexes := func() error {
		if hasIndexes {
			return nil
		}
		hasIndexes = true
		return out.unsorted.Drain(out.write)
	}

	err := readSnapshot(stream, func(key, value []byte) error {
		if err := r.inspector.add(key, value); err != nil {
			return snapshotError(err)
		}
		if key[0] > prefixEvent {
			if err := writeIndexes(); err != nil {
				return err
			}
		}
		return r.write(out, key, value)
	})
	if err != nil {
		return err
	}

	if err := r.inspector.finish(); err != nil {
		return snapshotError(err)
	}
	return writeIndexes()
}

// write reindexes and writes the pair that the inspector has just verified.
func (r *reindexer) write(out *ledgerWriter, key, value []byte) error {
	switch key[0] {
	case prefixEvent:
		return r.writeEvent(out, key, value)
	case prefixDue:
		return r.writeDue(out, key, value)
	case prefixImported:
		// Skip import index entries. They embed an event's old key, and writeEvent recreates them.
		return out.pace()
	case prefixLearner:
		// Don't restore the source cluster's membership.
		return out.pace()
	}

	value, err := r.withNewIndex(key, value)
	if err != nil {
		return snapshotError(err)
	}
	return out.write(key, value)
}

// withNewIndex rewrites the log index in a ledger value. Values without an index are returned
// unchanged. The result is valid until the next call.
func (r *reindexer) withNewIndex(key, value []byte) ([]byte, error) {
	switch key[0] {
	case prefixLinks:
		links := r.inspector.last.links
		links.own.SetIndex(r.index)
		r.value = appendLinksValue(r.value[:0], key, links)
		return r.value, nil
	case prefixMeta:
		metadata, err := decodeMeta(value)
		metadata.applied = r.index
		metadata.epoch = r.epoch
		return metadata.encode(), err
	case prefixPolicy:
		policy, err := decodePolicy(policyRef{}, value, 0)
		policy.Revision.Index = r.index
		return appendPolicy(nil, &policy), err
	case prefixRequest:
		result, err := decodeOutcome(key, value)
		result.index = r.index
		return appendOutcome(nil, &result), err
	case prefixRecord:
		record := r.inspector.last.record
		record.SetIndex(r.index)
		r.value = appendRecordValue(r.value[:0], key, record)
		return r.value, nil
	default:
		return value, nil
	}
}

// writeDue writes an expiry index entry (prefixDue), if it is still needed.
func (r *reindexer) writeDue(out *ledgerWriter, key, value []byte) error {
	// Skip entries with an empty value. They refer to retained evidence by its old key, and
	// writeEvent recreates them.
	if len(value) == 0 {
		return out.pace()
	}

	// The entry marks the event at which an incremental erasure resumes. The restore renumbers
	// events, so zero the index and ordinal to resume at the first event with that timestamp.
	const indexAndOrdinalBytes = 8 + 4
	r.key = append(r.key[:0], key[:dueKeyBytes-indexAndOrdinalBytes]...)
	r.key = append(r.key, make([]byte, indexAndOrdinalBytes)...)
	return out.unsorted.Add(r.key, value)
}

// writeEvent rekeys an event with the restore's log index and the next ordinal, and writes it along
// with its expiry and import index entries.
func (r *reindexer) writeEvent(out *ledgerWriter, key, value []byte) error {
	stored := r.inspector.last.event

	if prefix := key[:subjectPrefixBytes]; !bytes.Equal(r.lastPrefix, prefix) {
		r.lastPrefix = append(r.lastPrefix[:0], prefix...)
		r.ordinal = 0
	}
	r.key = eventKey(r.key[:0], decodeKey(key[1:]), eventPosition{stored.at, r.index, r.ordinal})
	r.ordinal++
	if hasOverflowed := r.ordinal == 0; hasOverflowed {
		return snapshotError(fmt.Errorf("%w: too many events for one id (2^32)", errLedger))
	}

	if stored.retainedUntil != 0 {
		if err := out.unsorted.Add(dueKey(stored.retainedUntil, r.key), nil); err != nil {
			return err
		}
	}
	if number := stored.importedBy(); number != 0 {
		r.value = binary.AppendUvarint(r.value[:0], stored.recordings[0].row)
		r.importedKey = appendImportedKey(r.importedKey[:0], number, r.key)
		if err := out.unsorted.Add(r.importedKey, r.value); err != nil {
			return err
		}
	}
	return out.write(r.key, value)
}

// appendImportedKey is like importedKey, but appends to dst to avoid allocations.
func appendImportedKey(dst []byte, number uint64, eventKey []byte) []byte {
	dst = binary.BigEndian.AppendUint64(append(dst, prefixImported), number)
	return append(dst, eventKey[1:]...)
}
