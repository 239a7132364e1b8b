package store

import (
	"cmp"
	"encoding/binary"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// eraser removes a subject's events that are covered by its latest erasure. Checks don't depend on
// it, because the fold has already erased the record.
type eraser struct {
	txn     *entryTxn
	key     Key
	subject *pendingSubject
	policy  *policy.Policy // determines how long proofs are retained
}

// begin removes the events that a new erasure covers, or defers that to later entries. erasedBefore
// is the record's previous ErasedAt. The erasure itself stays in the history, to show that earlier
// events were removed.
func (e eraser) begin(erasedBefore consent.Time) {
	// An earlier erasure in this entry has already scheduled the incremental removal.
	if e.subject.eraseFrom != 0 {
		return
	}

	atOnce := e.txn.store.options.erasedAtOnce
	if isLong := e.txn.countEvents(e.key, atOnce) == atOnce; isLong {
		// Erase a long history incrementally, starting at the previous erasure if there is one.
		e.subject.eraseFrom = max(erasedBefore, event.MinTime)
		return
	}
	e.eraseAll(false)
}

// extend removes the events that an existing erasure newly covers after another event was added:
// see mayExtendErasure. Nothing in the history shows this removal, so extend marks the time range
// as incomplete for point-in-time checks (see type gap). Incremental erasure can't do that, so all
// events are removed immediately, however long the history is.
func (e eraser) extend() { e.eraseAll(true) }

// storeSaleHashes stores hashes of the sale attributes removed by a new erasure that was sent
// without a timestamp: see internal/rules/erased_sales.go. erasedBefore is the record's previous
// ErasedAt.
func (e eraser) storeSaleHashes(foldCtx *rules.FoldContext, erasedBefore consent.Time) {
	txn, key, s := e.txn, e.key, e.subject
	erasedAt := s.record.ErasedAt()
	if erasedAt == erasedBefore || txn.isVeryLong(key) {
		return
	}

	// Store nothing if the subject has any retraction. An earlier erasure, since retracted, may
	// have removed sale attributes without storing their hashes.
	if len(txn.historyOf(key, s, event.Retracted)) > 0 {
		return
	}

	attributes := txn.plainEvents(txn.historyOf(key, s, event.AttributesSet))
	for _, trace := range foldCtx.ErasedSales(attributes, erasedBefore, erasedAt) {
		if hash := txn.state.pseudonyms.hashForm(key, trace); txn.evidence(key, s, hash) == 0 {
			s.keepEvidence(hash, erasedAt, txn.recordedAt)
		}
	}
}

// finish completes an incremental erasure. It must run before a retraction, because retracting a
// half-finished erasure would revive a partial history, which might allow more than the complete
// one did.
func (e eraser) finish() { e.eraseAll(false) }

// eraseAll removes all events that the subject's newest erasure covers. A retracted erasure covers
// nothing. If leavesGap is set, point-in-time checks that depend on the events report an unknown
// result: see gap.
func (e eraser) eraseAll(leavesGap bool) {
	txn, subject := e.txn, e.subject
	if subject.record.ErasedAt() == 0 {
		return
	}

	txn.loadHistory(e.key, subject)
	if txn.charge(costLoaded*len(subject.history)) != nil {
		return
	}
	subject.history = e.erase(subject.history, leavesGap)
}

// erase removes the erased events from history, and returns the rest. The events in assumed are
// treated as part of the history when deciding what to keep.
func (e eraser) erase(
	history []storedEvent, leavesGap bool, assumed ...event.Event,
) (kept []storedEvent) {
	txn, key, subject, pol := e.txn, e.key, e.subject, e.policy
	erasure := event.Event{Kind: event.Erased, OccurredAt: subject.record.ErasedAt()}
	effects := rules.ErasureEffects(append(txn.plainEvents(history), assumed...), erasure, pol)
	named := retractionsIn(history)

	kept = history[:0]
	for i, stored := range history {
		effect := &effects[i]
		if effect.Folded {
			// Keep blocking events, and events that the erasure doesn't cover.
			kept = append(kept, stored)
			continue
		}

		// Tell point-in-time checks that the history is incomplete here (see type gap). That isn't
		// needed for an event that holds only a guardian's decision, because it stays unchanged.
		if leavesGap && (effect.Answer == nil || effect.Answer.ID() != stored.event.ID()) {
			subject.removed.add(&stored)
		}

		switch {
		case effect.Answer != nil:
			// A guardian's decision is the only attribute that survives an erasure.
			stored.event = effect.Answer
			kept = append(kept, stored)
			subject.changes = append(subject.changes, eventChange{event: stored})
		case effect.RetainedUntil > txn.dueBy:
			// The event must be retained as legal evidence. Remove it from the history that the
			// record is folded from, but keep it on disk.
			eraseEvidence(txn, key, subject, stored.event, named)
			stored.retainedUntil = effect.RetainedUntil
			subject.changes = append(subject.changes, eventChange{event: stored})
		default:
			eraseEvidence(txn, key, subject, stored.event, named)
			subject.changes = append(subject.changes, eventChange{event: stored, removed: true})
		}
	}
	return kept
}

// eraseStep runs one step of an incremental erasure. It removes events, starting at the given
// ledger key, until the current log entry's work budget is spent. A later entry continues from
// there.
func eraseStep(txn *entryTxn, from []byte) {
	key := decodeKey(from[1:])
	subject := txn.subject(key)
	tenant := txn.tenantsByNumber()[subject.record.Tenant()]
	erasedAt := subject.record.ErasedAt()

	txn.fail(scanEvents(txn.reader, from, func(position, value []byte) error {
		// Stop at the first event after the erasure. tenant is nil if the id has no record.
		if tenant == nil || eventTime(position) > erasedAt {
			return errStop
		}
		if hasErasedEnough(txn) {
			txn.eraseLater(position)
			return errStop
		}

		if needsNoErasing(value) {
			return txn.charge(costScanned)
		}
		stored, err := decodeEventValue(position, value)
		if err != nil {
			return err
		}
		e := eraser{txn: txn, key: key, subject: subject, policy: tenant.Policy}
		e.eraseWithoutHistory(stored)
		return txn.charge(costChanged * max(1, len(stored.event.Scope.Permissions)))
	}))
	subject.erasedChanges = len(subject.changes)
}

// needsNoErasing reports whether an erasure can skip an encoded event, because it is a blocking
// event or is only retained as evidence. It returns false for an unreadable value, so that decoding
// reports the error.
func needsNoErasing(value []byte) bool {
	fields, stored, _ := readEventHeader(value)
	if fields.Err != nil {
		return false
	}
	return stored.retainedUntil != 0 || event.EventKindOf(fields.Rest).IsDenial()
}

// eraseWithoutHistory erases one event without reading the rest of the history, so it must be
// conservative. It keeps a guardian's refusal, and retains a proof as if its consent had been used
// right up to the erasure.
func (e eraser) eraseWithoutHistory(stored storedEvent) {
	// Stripped of its other attributes, a guardian's decision might equal a retracted event and be
	// treated as retracted. Change its reference to prevent that.
	attributes := stored.event.Attributes
	onlyAnswer := event.Attributes{GuardianAuthorised: attributes.GuardianAuthorised}
	if attributes.GuardianAuthorised != nil && attributes != onlyAnswer {
		stored.event.Evidence.Reference += " (erased)"
	}

	lastUse := event.Event{
		Kind:       event.Used,
		OccurredAt: e.subject.record.ErasedAt(),
		Scope:      stored.event.Scope,
	}
	e.erase([]storedEvent{stored}, false, lastUse)
}

// maxRemovals limits the expired events that one entry removes, to bound the apply time.
const maxRemovals = 256

// hasErasedEnough reports whether an incremental erasure must pause until a later log entry. Each
// entry may do a tenth of the work of the largest erasure that is applied in one step.
func hasErasedEnough(txn *entryTxn) bool {
	return 10*txn.budget.spent > costChanged*txn.store.options.erasedAtOnce
}

// neverDue is the next due time if there is no retained evidence.
const neverDue = event.MaxTime + 1

// removeDue removes expired evidence from the ledger, and continues incremental erasures. Expiry is
// compared with txn.dueBy, which all replicas' clocks have passed. If work remains, txn.nextDue
// marks where a later entry resumes.
func removeDue(txn *entryTxn) {
	if txn.dueBy < txn.nextDue {
		return
	}

	// Start at nextDue to skip the tombstones of earlier removals.
	first := binary.BigEndian.AppendUint64([]byte{prefixDue}, uint64(txn.nextDue))
	txn.nextDue = neverDue
	removed := 0
	txn.fail(scan(txn.reader, first, prefixEnd(first[:1]), func(key, value []byte) error {
		due, ev, err := parseDueKey(key)
		if err != nil {
			return err
		}

		// Run at most one erasure step per subject and entry, because a step doesn't see
		// uncommitted changes.
		hadStep := txn.subjects[decodeKey(ev[1:])] != nil
		hasDoneEnough := removed == maxRemovals || hasErasedEnough(txn)
		if due > txn.dueBy || hasDoneEnough || hadStep {
			txn.nextDue = min(txn.nextDue, due)
			return errStop
		}

		removed++
		txn.fail(txn.batch.Delete(key, nil))
		if continuesErasure := len(value) > 0; continuesErasure {
			eraseStep(txn, ev)
			return txn.err
		}
		return txn.batch.Delete(ev, nil)
	}))
}

// parseDueKey splits an expiry index key into the due time and the event key.
func parseDueKey(key []byte) (due consent.Time, ev []byte, err error) {
	if len(key) != dueKeyBytes {
		return 0, nil, fmt.Errorf("%w: invalid expiry key %x", errLedger, key)
	}
	return consent.Time(binary.BigEndian.Uint64(key[1:])),
		append([]byte{prefixEvent}, key[1+8:]...), nil
}

// readNextDue returns the earliest due time in the ledger, or neverDue.
func readNextDue(from pebble.Reader) (consent.Time, error) {
	next := neverDue
	err := scanPrefix(from, []byte{prefixDue}, func(key, _ []byte) (err error) {
		next, _, err = parseDueKey(key)
		return cmp.Or(err, errStop)
	})
	return next, err
}
