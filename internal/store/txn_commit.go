package store

import (
	"encoding/binary"
	"maps"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
)

// commit writes the entry's changes to the ledger. It doesn't sync, because the entry can be
// reapplied from the Raft log after a crash. The records of linked ids must already be merged: see
// mergeAndCommit.
func (txn *entryTxn) commit() error {
	txn.writeSubjects()
	txn.writeTenants()
	for ref, version := range txn.policies {
		txn.set(policyKey(ref.tenant, ref.version), appendPolicy(nil, &version))
	}
	txn.writeOutcomes()
	for number, imported := range txn.imports {
		if imported != nil && imported.changed {
			txn.set(importKey(number), imported.encode())
		}
	}
	txn.retention.write(txn)
	if txn.agreement != txn.state.agreement {
		txn.fail(writeAgreement(txn.batch, txn.agreement))
	}
	txn.set([]byte{prefixMeta}, txn.meta.encode())

	if txn.err != nil {
		return txn.err
	}
	return txn.batch.Commit(pebble.NoSync)
}

// writeSubjects writes all subjects to the batch, in key order: Pebble then inserts faster.
func (txn *entryTxn) writeSubjects() {
	keys := slices.SortedFunc(maps.Keys(txn.subjects), compareKeys)
	for _, key := range keys {
		txn.loop.Pace()
		txn.writeHistory(key, txn.subjects[key])
	}

	for _, key := range keys {
		txn.writeLinks(key, txn.subjects[key])
	}

	for _, key := range keys {
		if s := txn.subjects[key]; s.changed() {
			txn.keyBuf = recordKey(txn.keyBuf[:0], key)
			txn.valueBuf = appendRecordValue(txn.valueBuf[:0], txn.keyBuf, s.served())
			txn.set(txn.keyBuf, txn.valueBuf)
		}
	}
}

// writeHistory writes a subject's changed events, and the evidence hashes and gap left by removed
// events.
func (txn *entryTxn) writeHistory(key Key, s *pendingSubject) {
	for i := range s.changes {
		txn.writeChange(key, &s.changes[i])
	}

	if s.eraseFrom != 0 {
		txn.eraseLater(eventKey(nil, key, eventPosition{at: s.eraseFrom}))
	}
	txn.writeEvidence(key, s)

	// Store the time range in which the removed events applied, because decisions in it can no
	// longer be reconstructed. Events that were recorded just now affected no past decision, so
	// their range is empty.
	if g := (gap{s.removed.first, txn.now}); g.from != 0 && g.from < g.until {
		txn.set(gapKey(subjectGapPrefix(key), g), gapValue(s.removed.importNumber))
	}
}

// eraseLater schedules an incremental erasure, starting at the given event key, by adding an entry
// to the expiry index. Its value is non-empty, unlike those of the entries that expire retained
// evidence.
func (txn *entryTxn) eraseLater(from []byte) {
	due := max(txn.dueBy-60*second, event.MinTime) // in the past, so it is due at once
	txn.nextDue = min(txn.nextDue, due)
	txn.set(dueKey(due, from), []byte{valueFormat})
}

// writeChange writes or removes one event, and updates the import and expiry indexes.
func (txn *entryTxn) writeChange(key Key, change *eventChange) {
	stored := &change.event
	txn.keyBuf = eventKey(txn.keyBuf[:0], key, stored.eventPosition)
	if change.removed || !change.indexed {
		txn.writeImported(change)
	}
	if change.removed {
		txn.fail(txn.batch.Delete(txn.keyBuf, nil))
		return
	}

	// An event that is retained as evidence no longer applies, so there is nothing to undo.
	isRetained := stored.retainedUntil != 0
	if isRetained {
		stored.recordings = nil
	}
	txn.valueBuf = appendEventValue(txn.valueBuf[:0], stored)
	txn.set(txn.keyBuf, txn.valueBuf)

	if isRetained {
		txn.nextDue = min(txn.nextDue, stored.retainedUntil)
		txn.set(dueKey(stored.retainedUntil, txn.keyBuf), nil)
	}
}

// writeImported adds or removes an event's entry in the import index. txn.keyBuf must hold the
// event's key.
func (txn *entryTxn) writeImported(c *eventChange) {
	number := c.event.importedBy()
	if number == 0 {
		return
	}

	key := importedKey(number, txn.keyBuf)

	// An event that is only retained as evidence no longer applies, so an undo needn't find it.
	if c.removed || c.event.retainedUntil != 0 {
		txn.fail(txn.batch.Delete(key, nil))
		return
	}
	txn.set(key, binary.AppendUvarint(nil, c.event.recordings[0].row))
}

// writeLinks writes a subject's links and its unmerged record, which excludes the events of linked
// ids. It deletes both if no link remains.
func (txn *entryTxn) writeLinks(key Key, s *pendingSubject) {
	if !s.changesLinksValue() {
		return
	}

	after := s.linksAfter()
	txn.keyBuf = linksKey(txn.keyBuf[:0], key)
	if after.own == nil {
		txn.fail(txn.batch.Delete(txn.keyBuf, nil))
		return
	}
	txn.valueBuf = appendLinksValue(txn.valueBuf[:0], txn.keyBuf, after)
	txn.set(txn.keyBuf, txn.valueBuf)
}

// publish makes the committed changes visible: the records first, the head last.
func (txn *entryTxn) publish() {
	st := txn.state
	st.histories.publish(txn.index, txn.subjects)
	txn.publishRecords()
	txn.retention.publishRecords(st, txn.index)

	head := txn.meta.withBounds(backend.Head{
		Revision: txn.revision(),
		Stamp:    txn.stamp,
		Now:      txn.now,
		DueBy:    txn.dueBy,
		Tenants:  txn.tenantsAfter(),
	})

	// Make near caches resynchronize, because a migration changes records without a log entry.
	beginsTerm := txn.meta.term != st.meta.term
	if beginsTerm && txn.agreement != Settled {
		st.changes.forgetBefore(head)
	}

	st.meta = txn.meta
	st.agreement = txn.agreement
	st.nextDue = txn.nextDue

	// Notify subscribers of new tenants and policies, but not of additions to a tenant's name
	// table. An addition that affects the policy also replaces tenant.Policy: see
	// policy.Policy.WithNames.
	var changed []tenantChange
	for name, tenant := range txn.tenants {
		if old, found := txn.tenantsBefore[name]; !found || old.Policy != tenant.Policy {
			changed = append(changed, tenantChange{txn.index, tenant})
		}
	}
	changed = txn.retention.withoutPurged(head, changed)
	st.changes.publish(head, changed)
	st.head.Store(head)
	st.publishSettings(txn.learners)
}

// publishRecords puts the changed records into memory, where checks read them.
func (txn *entryTxn) publishRecords() {
	for key, subject := range txn.subjects {
		txn.loop.Pace()
		if !subject.changed() {
			continue
		}

		record := subject.served()
		txn.state.replaceRecord(key, subject.before, record)

		// Invalidate cached copies only if the record's facts changed, in which case its index is
		// that of this log entry.
		if record.Index() == txn.index {
			txn.state.changes.record(txn.index, record.Tenant(), key)
		}
	}
}

// replaceRecord stores a record in memory, and updates derived state such as the checksum.
func (st *state) replaceRecord(key Key, before, record rules.Record) {
	// Save the old record for the pending restore, which compares the backup with the records as of
	// its start.
	if st.pendingRestore != nil {
		st.pendingRestore.replaced.keep(key, before)
	}
	st.updateRecordSum(key, before, record)
	st.memory.Put(key, record)
}
