package store

import (
	"github.com/cockroachdb/pebble/v2"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/foldrules"
)

// A release that corrects the fold also keeps the rules of the release before it, because replicas
// of both run together during an upgrade. Once all replicas know the new rules, the leader proposes
// commands that fold all records again. A record that gets a new event before its command arrives
// is folded again with that event.

// RefoldCommand folds the histories of some subjects again, because older rules folded them in
// another way: see consent.Record.NeedsRefold.
type RefoldCommand struct {
	Subjects []Key
}

// rulesOf returns the rules by which the current command folds a subject's events.
func (txn *entryTxn) rulesOf(subject *pendingSubject) consent.Rules {
	// A command may name rules that the fold doesn't have. It then gets the nearest rules.
	ofCommand := max(consent.OldestRules, min(txn.rules, foldrules.Newest))

	// A record never returns to older rules.
	return max(ofCommand, subject.record.FoldedBy())
}

// applyRefold folds the records of a command again. It skips records that no longer need that, so a
// retried command does no harm, and needs no request id.
func applyRefold(txn *entryTxn, command *RefoldCommand) Result {
	prefetchRefold(txn, command.Subjects)

	tenants := txn.tenantsByNumber()
	for _, key := range command.Subjects {
		refoldOlder(txn, key, tenants)
	}
	return Result{Revision: txn.revision(), Stamp: txn.now}
}

// refoldOlder folds a subject's history again if older rules folded its record, and reports whether
// it did.
func refoldOlder(txn *entryTxn, key Key, tenants map[uint32]*consent.Tenant) bool {
	// A subject without a record has no tenant.
	subject := txn.subject(key)
	tenant, hasTenant := tenants[subject.record.Tenant()]
	if !hasTenant || !subject.record.NeedsRefold(txn.rulesOf(subject)) {
		return false
	}

	foldCtx := txn.foldContext(key, subject, tenant)
	if refoldLong(txn, key, subject, foldCtx) {
		return true
	}

	// Any other history is folded as a whole. The transaction keeps an error of the loading.
	const isLate = false
	if txn.loadToFold(key, subject, isLate) != nil {
		return false
	}
	subject.refold(txn.plainEvents(subject.history), foldCtx)
	return true
}

// refoldLong folds a history one event after the other, if all events together would take much
// memory. It reports whether it did. Otherwise the caller has to fold the history as a whole.
func refoldLong(
	txn *entryTxn, key Key, subject *pendingSubject, foldCtx consent.FoldContext,
) bool {
	// A loaded history takes its memory already. Erased evidence changes what earlier events mean,
	// so such a history can't be folded one event after the other.
	if subject.loaded || txn.hasHashes(key, subject) {
		return false
	}

	// The loading succeeds only if the history is short enough.
	txn.loadTogether(maxLateHistory, key)
	if subject.loaded {
		return false
	}

	// A summaryBuilder folds a record along with its summary.
	builder := newSummaryBuilder(&txn.eventReader, key)
	if ok, _ := builder.read(txn, subject, foldCtx, unlimited); !ok {
		return false
	}
	subject.record = builder.record
	subject.setSummary(&builder.historySummary)
	return true
}

// trackRules sets mayNeedRefold if older rules folded a record. The flag is read first, because the
// workers of a start would contend for its cache line if each record wrote it.
func (st *state) trackRules(record consent.Record) {
	if !st.mayNeedRefold.Load() && record.NeedsRefold(consent.NewestRules) {
		st.mayNeedRefold.Store(true)
	}
}

// MayNeedRefold reports whether there may be records that older rules folded.
func (s *Store) MayNeedRefold() bool { return s.state.Load().mayNeedRefold.Load() }

// SubjectsToRefold returns up to limit subjects with records that older rules folded.
// They are in key order and follow after. next is the start of the next page, or nil if there is
// none. A page may be empty, because one call scans a limited number of records. The subjects of a
// page must be folded again before the next page is requested.
func (s *Store) SubjectsToRefold(after *Key, limit int) (subjects []Key, next *Key, err error) {
	err = s.withState(func(st *state) error {
		subjects, next, err = subjectsToRefold(st.ledger.db, consent.NewestRules, after, limit)
		if err != nil {
			return err
		}

		// The earlier pages are folded again by now, so an empty last page shows that none is left.
		st.mayNeedRefold.Store(next != nil || len(subjects) > 0)
		return nil
	})
	return subjects, next, err
}

// subjectsToRefold is SubjectsToRefold for the records that were folded by rules before some rules.
func subjectsToRefold(
	from pebble.Reader, rules consent.Rules, after *Key, limit int,
) (subjects []Key, next *Key, err error) {
	next, err = scanRecords(from, after, func(key Key, record consent.Record) (more bool) {
		if record.NeedsRefold(rules) {
			subjects = append(subjects, key)
		}
		return len(subjects) < limit
	})
	return subjects, next, err
}
