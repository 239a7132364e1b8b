package store

import (
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/lib/pacer"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/version"
)

// entryTxn is the transaction of one log entry. It collects the entry's changes, and its reads
// include them. The changes become visible only after the ledger's batch is committed: records
// first, then the head.
//
// The transaction contains no domain logic. That lives in functions and types that take a
// transaction, so that entries, previews, restores and migrations share it.
type entryTxn struct {
	// eventReader reads the ledger as it was before the entry. It also holds the transaction's
	// first error, after which the entry must not be committed.
	eventReader

	store *Store
	state *state
	loop  pacer.Loop // throttles imports: see Store.loopFor
	// isPreview means that the transaction is never committed. preview.go lists what differs.
	isPreview bool
	// minSummarized is the number of events at which a history is summarized, so that writes
	// needn't read all of it. The value unlimited disables summaries.
	minSummarized int

	// The entry's log index and timestamps.
	index   uint64
	stamp   consent.Time
	now     consent.Time // the cluster's clock
	dueBy   consent.Time // evidence whose retention ends by this time may be deleted
	clocked bool         // the entry stores now and dueBy; if false, both equal txn.stamp
	// recordedAt is stored with new events and evidence hashes as the time when they were written.
	// It equals txn.now, except for events carried over by a restore.
	recordedAt consent.Time

	rules    version.Rules     // the rules of the current command
	ordinal  uint32            // the next event's sequence number within the entry
	retracts map[event.ID]bool // targets of the entry's retractions

	// These fields reflect the changes that the log entry has made so far.
	meta          meta
	agreement     Agreement
	nextDue       consent.Time
	learners      learners
	tenantsBefore map[string]*policy.Tenant // all tenants before the entry, by name
	tenants       map[string]*policy.Tenant // new or changed tenants, by name
	nextTenant    uint32                    // the number for the next new tenant
	policies      map[policyRef]backend.PolicyVersion
	outcomes      []executedRequest
	outcomeAt     map[backend.RequestID]int // each request's index in txn.outcomes
	subjects      map[Key]*pendingSubject
	imports       map[uint64]*importState // imports by number; nil if the number is unknown
	retention     retentionChanges

	batch *pebble.Batch

	// Scratch space.
	keyBuf, valueBuf []byte
	wordBuf          []uint64
	linkBuf          []event.Event
	recordBuf        Buffer
}

// beginTxn returns a transaction that can be committed to a state. commands is the expected number
// of commands. The caller must close the transaction's batch.
func (s *Store) beginTxn(
	st *state, index uint64, times EntryTimes, clocked bool, commands int,
) *entryTxn {
	txn := newEntryTxn(st, index, times, clocked, commands)
	txn.store = s
	txn.minSummarized = s.options.minSummarized
	txn.batch = st.ledger.db.NewBatch()
	return txn
}

// newEntryTxn returns a transaction that can only read st: its store and batch fields are unset.
// See beginTxn and beginPreview.
func newEntryTxn(st *state, index uint64, times EntryTimes, clocked bool, commands int) *entryTxn {
	txn := &entryTxn{
		eventReader: eventReader{reader: st.ledger.db},
		state:       st,

		index:      index,
		stamp:      times.Stamp,
		now:        times.Now,
		dueBy:      times.DueBy,
		clocked:    clocked,
		recordedAt: times.Now,
		rules:      version.OldestFold,

		meta:          st.meta,
		agreement:     st.agreement,
		nextDue:       st.nextDue,
		learners:      st.settings.Load().learners,
		tenantsBefore: st.tenants(),
		tenants:       map[string]*policy.Tenant{},
		nextTenant:    uint32(len(st.tenants()) + 1),
		policies:      map[policyRef]backend.PolicyVersion{},
		outcomes:      make([]executedRequest, 0, commands),
		outcomeAt:     make(map[backend.RequestID]int, commands),
		subjects:      make(map[Key]*pendingSubject, commands),
		imports:       map[uint64]*importState{},
		retention:     retentionChanges{State: st.retention.Load()},
	}
	txn.nextTenant += uint32(len(txn.retention.Purged))
	txn.meta.applied = index
	txn.meta.stamp = times.Stamp

	if clocked {
		// Request ids dated at or before meta.horizon are rejected as expired. Keep it behind the
		// cluster time, or a value set by a fast clock would reject all requests until real time
		// caught up. The max prevents underflow.
		now := uint64(max(times.Now, (horizonLag+1)*second)) / second
		txn.meta.horizon = min(txn.meta.horizon, now-horizonLag)
	} else {
		// The entry carries no separate cluster time, so expire request ids based on its timestamp.
		txn.meta.horizon = max(txn.meta.horizon, horizonAt(times.Stamp))
	}
	return txn
}

func (txn *entryTxn) revision() consent.Revision {
	return consent.Revision{Epoch: txn.meta.epoch, Index: txn.index}
}

// subject returns the transaction's working copy of a subject, loading it on first use.
func (txn *entryTxn) subject(key Key) *pendingSubject {
	if s, found := txn.subjects[key]; found {
		return s
	}

	var words []uint64
	if txn.isPreview { // read the ledger snapshot, because the in-memory record may be newer
		txn.keyBuf = recordKey(txn.keyBuf[:0], key)
		value, err := get(txn.reader, txn.keyBuf)
		if err == nil && value != nil {
			words, err = decodeRecordValue(nil, txn.keyBuf, value)
		}
		txn.fail(err)
	} else {
		words = txn.state.memory.Get(key, &txn.recordBuf)
		txn.fail(txn.state.memory.Err()) // Get may have failed to read an evicted record
	}

	// Treat a purged tenant's subject as absent, because its linked ids may already be deleted.
	if txn.retention.IsPurged(rules.Record(words).Tenant()) {
		words = nil
	}

	// Copy the record out of recordBuf, which is reused. Larger records are already allocated.
	record := rules.Record(slices.Clip(words))
	if len(words) <= len(txn.recordBuf) {
		from := len(txn.wordBuf)
		txn.wordBuf = append(txn.wordBuf, words...)
		record = slices.Clip(txn.wordBuf[from:])
	}

	s := &pendingSubject{before: record, record: record}
	s.summary, s.summaryLinks = txn.state.histories.summaryBefore(txn.index, key)
	txn.subjects[key] = s

	// A linked id's in-memory record includes the other ids' blocking events. New events must be
	// applied to the record of this id alone, so load that from the ledger.
	if record.HasLinks() {
		stored, err := readLinks(txn.reader, key)
		txn.fail(err)
		s.record = stored.own
		s.links = &linkState{stored: stored, others: stored.others, served: s.before}
	}
	return s
}

// historyOf returns a subject's events of the given kinds, including this transaction's changes.
func (txn *entryTxn) historyOf(
	key Key, s *pendingSubject, kinds ...event.Kind,
) []storedEvent {
	isWanted := func(kind event.Kind) bool { return slices.Contains(kinds, kind) }
	all := s.history
	if !s.loaded {
		all = withChanges(txn.eventsOfKind(key, isWanted), s.changes)
	}
	return ofKinds(all, isWanted)
}

// eachEventAfterChanges calls visit for a subject's events of the wanted kinds at or after from,
// including the entry's changes. It visits the ledger's unchanged events in order until visit
// returns false, and then all changed events.
func (txn *entryTxn) eachEventAfterChanges(
	key Key, from consent.Time, isWanted func(event.Kind) bool,
	visit func(*storedEvent) bool,
) {
	changes := txn.subject(key).changes
	isChanged := map[eventPosition]bool{}
	for i := range changes {
		isChanged[changes[i].event.eventPosition] = true
	}

	txn.eachEventFrom(key, from, isWanted, func(stored storedEvent) error {
		if !isChanged[stored.eventPosition] && !visit(&stored) {
			return errStop
		}
		return nil
	})

	for _, stored := range withChanges(nil, changes) {
		if stored.at >= from && isWanted(stored.event.Kind) {
			visit(&stored)
		}
	}
}

// set adds a pair to the entry's batch, and records any error in the transaction.
func (txn *entryTxn) set(key, value []byte) { txn.fail(txn.batch.Set(key, value, nil)) }
