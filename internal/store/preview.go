package store

import (
	"maps"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/version"
)

// A preview executes a command through the normal apply path without committing, to show what the
// command would do. A dry run is a preview with a cost limit, which the leader uses to detect slow
// commands: see cost.go. The table lists all the ways in which they differ from applying a log
// entry:
//
//	                       entry           preview        dry run
//	begun by               beginTxn        beginPreview   beginDryRun
//	holds Store.applying   yes             only to begin  only to begin
//	reads events from      the ledger      a snapshot     a snapshot
//	reads records from     memory          a snapshot     a snapshot
//	has a batch            yes             no             no
//	rules                  the command's   the newest     the command's
//	fails beyond maxCost   no              no             yes
//
// Entries are applied while a preview runs, so code checks entryTxn.isPreview for two reasons.
// First, memory may be newer than the preview's snapshot. Second, a preview must not modify state
// that entries rely on: the background summaryBuilder, the cached histories and records of former
// links, and Store.LastHistoryRead.

// Preview returns the result that a write would have at the given cluster time, without writing it.
// The request id matters only for Result.Redundant. Preview evaluates the state as of the start of
// the call, and runs concurrently with Apply.
func (s *Store) Preview(write WriteCommand, stamp consent.Time) (Result, error) {
	s.applying.Lock()
	needsEntry := s.state.Load().needsEntry(write.RequestID)
	txn, head, err := s.beginPreviewLocked(stamp)
	s.applying.Unlock()
	if err != nil {
		return Result{}, err
	}
	defer txn.endPreview()

	// Copy the caller's events, because the write sets their timestamps.
	write.Events = slices.Clone(write.Events)
	txn.collectRetractions(&write)
	effects, refused := txn.retention.writeNew(txn, &write)
	if txn.err != nil || refused != nil {
		return Result{Err: refused}, txn.err
	}

	records := previewedRecords(txn)
	return Result{
		Revision:  head.Revision,
		Stamp:     txn.now,
		Effects:   effects,
		Records:   records,
		Redundant: !needsEntry && len(txn.tenants) == 0 && !anyHasChanges(txn.subjects),
	}, txn.err
}

// needsEntry reports whether a write needs a log entry even if its preview shows no change. The
// caller holds Store.applying.
func (st *state) needsEntry(id backend.RequestID) bool {
	// A pending restore must also apply the write to the restored state, and a retry must return
	// its original result.
	return st.pendingRestore != nil || st.requests.has(id)
}

// anyHasChanges reports whether writeSubjects would write anything. Even an event that leaves the
// record unchanged may be added to the history, or may duplicate an imported event, which an undo
// must then keep.
func anyHasChanges(subjects map[Key]*pendingSubject) bool {
	for _, s := range subjects {
		changesHistory := len(s.changes) > 0 || len(s.newHashes) > 0 || s.eraseFrom != 0
		if changesHistory || s.changed() || s.changesLinksValue() {
			return true
		}
	}
	return false
}

// PreviewUndo returns the records that checks would read before and after undoing an import at the
// given time. It covers the command's subjects and their linked ids, and writes nothing.
func (s *Store) PreviewUndo(
	command ImportCommand, stamp consent.Time,
) (map[Key]backend.RecordChange, error) {
	txn, _, err := s.beginPreview(stamp)
	if err != nil {
		return nil, err
	}
	defer txn.endPreview()

	// Include linked ids, because their imported opt-outs also affect the subject.
	subjects := map[Key]bool{}
	for _, key := range command.Subjects {
		subjects[key] = true
		if links := txn.subject(key).links; links != nil {
			for _, other := range links.others {
				subjects[other.Key] = true
			}
		}
	}
	command.Subjects = slices.Collect(maps.Keys(subjects))

	if refused := applyImport(txn, &command).Err; refused != nil {
		return nil, refused
	}
	return previewedRecords(txn), txn.err
}

// previewedRecords returns the record of each subject that a preview read or changed, before and
// after the command. The records are merged with those of linked ids, as for a check.
func previewedRecords(txn *entryTxn) map[Key]backend.RecordChange {
	mergeLinkedRecords(txn)

	records := make(map[Key]backend.RecordChange, len(txn.subjects))
	for key, subject := range txn.subjects {
		records[key] = backend.RecordChange{Before: subject.before, After: subject.served()}
	}
	return records
}

// beginPreview returns a transaction that is never committed, and the head on which it is based.
// The transaction reads a ledger snapshot, so it needs no lock. The caller must call endPreview.
func (s *Store) beginPreview(now consent.Time) (*entryTxn, *backend.Head, error) {
	// Hold the lock so that the snapshot, the metadata and the head are from the same index.
	s.applying.Lock()
	defer s.applying.Unlock()
	return s.beginPreviewLocked(now)
}

// beginPreviewLocked is beginPreview for a caller that holds Store.applying.
func (s *Store) beginPreviewLocked(now consent.Time) (*entryTxn, *backend.Head, error) {
	st, err := s.acquire()
	if err != nil {
		return nil, nil, err
	}

	// Simulate the next log entry, whose timestamp must exceed the previous entry's. If that puts
	// it ahead of the current time, use the entry format that stores both times separately.
	times := EntryTimes{Stamp: max(now, st.meta.stamp+1), Now: now, DueBy: now}
	clocked := times.Stamp != times.Now
	txn := newEntryTxn(st, s.applied.get()+1, times, clocked, 1)
	txn.store = s
	txn.minSummarized = s.options.minSummarized

	txn.isPreview = true
	txn.reader = st.ledger.db.NewSnapshot()
	txn.rules = version.NewestRules
	return txn, st.head.Load(), nil
}

// beginDryRun returns a preview under the given rules that fails with consent.ErrLongHistory once
// it exceeds maxCost. The caller must call endPreview.
func (s *Store) beginDryRun(now consent.Time, rules version.Rules) (*entryTxn, error) {
	txn, _, err := s.beginPreview(now)
	if err != nil {
		return nil, err
	}

	txn.rules = rules
	txn.budget.isLimited = true
	return txn, nil
}

// endPreview releases the snapshot and the ledger of a preview or a dry run.
func (txn *entryTxn) endPreview() {
	_ = txn.reader.Close() // closing a snapshot never fails
	txn.state.ledger.release()
}
