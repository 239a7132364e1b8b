package store

import (
	"github.com/cockroachdb/pebble/v2"
	"github.com/consentd/consentd/consent"
)

// A release that corrects the fold has the rules of the release before it too. Once all replicas
// know the new rules, the leader has all records folded again through the log. A record that gets
// an event earlier is folded again at that time.

// RefoldCommand folds the histories of some subjects again, because older rules folded them in
// another way: see consent.Record.NeedsRefold.
type RefoldCommand struct {
	Subjects []Key
}

// rulesOf returns the rules by which the entry folds a subject's events. A record never returns to
// older rules.
func (txn *entryTxn) rulesOf(s *pendingSubject) consent.Rules {
	return max(consent.OldestRules, min(txn.rules, consent.NewestRules), s.record.FoldedBy())
}

func (txn *entryTxn) applyRefold(c *RefoldCommand) Result {
	tenants := txn.tenantsByNumber()
	for _, key := range c.Subjects {
		txn.refoldOlder(key, tenants)
	}
	return Result{Revision: txn.revision(), Stamp: txn.now}
}

// refoldOlder folds a subject's history again if its record needs that, and reports whether it did.
func (txn *entryTxn) refoldOlder(key Key, tenants map[uint32]*consent.Tenant) bool {
	s := txn.subject(key)
	t, found := tenants[s.record.Tenant()]
	if !found || !s.record.NeedsRefold(txn.rulesOf(s)) {
		return false
	}

	foldCtx := txn.foldContext(key, s, t)
	if txn.refoldLong(key, s, foldCtx) {
		return true
	}
	if txn.loadToFold(key, s, false) != nil {
		return false
	}
	s.refold(txn.plainEvents(s.history), foldCtx)
	return true
}

// refoldLong folds a history one event after the other, if all events together would take much
// memory. It reports whether it did.
func (txn *entryTxn) refoldLong(key Key, s *pendingSubject, foldCtx consent.FoldContext) bool {
	if s.loaded || txn.hasEvidence(key, s) {
		return false
	}
	txn.loadTogether(maxLateHistory, key)
	if s.loaded {
		return false
	}

	builder := newSummaryBuilder(&txn.eventReader, key)
	ok, _ := builder.read(txn, s, foldCtx, unlimited)
	if ok {
		s.record = builder.record
		s.setSummary(&builder.historySummary)
	}
	return ok
}

// trackRules records whether there are records folded by older rules.
func (st *state) trackRules(r consent.Record) {
	if !st.mayNeedRefold.Load() && r.NeedsRefold(consent.NewestRules) {
		st.mayNeedRefold.Store(true)
	}
}

// MayNeedRefold reports whether SubjectsToRefold may find subjects.
func (s *Store) MayNeedRefold() bool { return s.state.Load().mayNeedRefold.Load() }

// SubjectsToRefold returns up to limit subjects with records that older rules folded.
// They are in key order and follow after. next is the start of the next page, or nil if there is
// none. A page may be empty, because one call scans a limited number of records. The subjects of a
// page must be folded again before the next page is requested.
func (s *Store) SubjectsToRefold(after *Key, limit int) (subjects []Key, next *Key, err error) {
	err = s.withState(func(st *state) error {
		subjects, next, err = subjectsToRefold(st.ledger.db, consent.NewestRules, after, limit)
		if err == nil {
			st.mayNeedRefold.Store(next != nil || len(subjects) > 0)
		}
		return err
	})
	return subjects, next, err
}

func subjectsToRefold(
	from pebble.Reader, by consent.Rules, after *Key, limit int,
) (subjects []Key, next *Key, err error) {
	next, err = scanRecords(from, after, func(key Key, r consent.Record) bool {
		if r.NeedsRefold(by) {
			subjects = append(subjects, key)
		}
		return len(subjects) < limit
	})
	return subjects, next, err
}
