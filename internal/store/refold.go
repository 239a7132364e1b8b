package store

import (
	"github.com/cockroachdb/pebble/v2"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/version"
)

// A record is computed ("folded") from its events under versioned rules. Records with older rules
// are recomputed ("refolded") when a state is opened: see migrate.go.

// RefoldCommand refolds the histories of subjects whose records have older rules: see
// rules.Record.NeedsRefold. It occurs only in the logs of earlier releases.
type RefoldCommand struct {
	Subjects []Key
}

// rulesOf returns the rules version to use for computing a subject's record in the current command.
func (txn *entryTxn) rulesOf(subject *pendingSubject) version.Rules {
	// Clamp the command's rules version to those under which this release can build records.
	ofCommand := max(version.OldestFold, min(txn.rules, version.NewestFold))

	// Never downgrade a record's rules version.
	return max(ofCommand, subject.record.FoldedBy())
}

// applyRefold refolds a command's records. It skips records that are up to date, so the command is
// idempotent and needs no request id.
func applyRefold(txn *entryTxn, command *RefoldCommand) Result {
	tenants := txn.tenantsByNumber()
	for _, key := range command.Subjects {
		refoldOlder(txn, key, tenants)
	}
	return Result{Revision: txn.revision(), Stamp: txn.now}
}

// refoldOlder refolds a subject's history if its record has older rules, and reports whether it
// did.
func refoldOlder(txn *entryTxn, key Key, tenants map[uint32]*policy.Tenant) bool {
	// The tenant lookup fails if the subject has no record.
	subject := txn.subject(key)
	tenant, hasTenant := tenants[subject.record.Tenant()]
	if !hasTenant || !subject.record.NeedsRefold(txn.rulesOf(subject)) {
		return false
	}

	foldCtx := txn.foldContext(key, subject, tenant)
	if refoldLong(txn, key, subject, foldCtx) {
		return true
	}

	// Otherwise, load the whole history. The transaction records any error.
	const isLate = false
	if txn.loadToFold(key, subject, isLate) != nil {
		return false
	}
	subject.refold(txn.plainEvents(subject.history), foldCtx)
	return true
}

// refoldLong streams a long history through the fold to save memory, and reports whether it did. If
// not, the caller must load and fold the whole history.
func refoldLong(
	txn *entryTxn, key Key, subject *pendingSubject, foldCtx rules.FoldContext,
) bool {
	// Don't stream a history that is already loaded, which would save nothing, or one with hashes
	// of erased evidence, which change how earlier events are folded.
	if subject.loaded || txn.hasHashes(key, subject) {
		return false
	}

	// This loads the history only if it is short enough.
	txn.loadHistories(maxLateHistory, key)
	if subject.loaded {
		return false
	}

	// Stream the events through a summaryBuilder, which computes the record as well as the
	// historySummary.
	builder := newSummaryBuilder(&txn.eventReader, key)
	if ok, _ := builder.read(txn, subject, foldCtx, unlimited); !ok {
		return false
	}
	subject.record = builder.record
	subject.setSummary(&builder.historySummary)
	return true
}

// subjectsToRefold returns up to limit subjects whose records are older than the given rules, in
// key order, starting after the given key. next is the cursor for the next page, or nil. A page may
// be empty, because one call scans a limited number of records.
func subjectsToRefold(
	from pebble.Reader, rulesVersion version.Rules, after *Key, limit int,
) (subjects []Key, next *Key, err error) {
	next, err = scanRecords(from, after, func(key Key, record rules.Record) (more bool) {
		if record.NeedsRefold(rulesVersion) {
			subjects = append(subjects, key)
		}
		return len(subjects) < limit
	})
	return subjects, next, err
}
