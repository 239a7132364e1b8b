package store

import (
	"encoding/binary"
	"fmt"
	"maps"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/retention"
)

// Package retention decides which records may be deleted, and retention_pass.go finds them. This
// file applies the commands.
//
// Retention commands run last in an entry, and their deletions come last in its batch, so no other
// code sees a partially deleted subject or tenant.

// retentionChanges holds an entry's deletions, and its changes to the retention state.
type retentionChanges struct {
	// State includes the changes so far. It is the published state until edit copies it.
	*retention.State
	isCopied bool

	deleted map[Key]*deletedSubject
	purged  []policy.Tenant // tenants that this entry starts purging
}

// edit returns the state for modification, copying it on first use.
func (r *retentionChanges) edit() *retention.State {
	if !r.isCopied {
		r.State, r.isCopied = r.Clone(), true
	}
	return r.State
}

// apply executes one step. A step that no longer applies succeeds, and changes nothing.
func (r *retentionChanges) apply(txn *entryTxn, c *retention.Command) Result {
	// Reject a command from another epoch, whose tenant number may now refer to a different tenant.
	if c.Epoch != txn.meta.epoch {
		return Result{Err: errRetentionRestored}
	}

	isPurging := r.Purged[c.Tenant] != ""
	switch {
	case c.Step == retention.Tick:
		r.tick(txn.dueBy)
	case c.Step == retention.DeleteExpired:
		r.deleteExpired(txn, c)
	case c.Step == retention.BeginPurge:
		r.beginPurge(txn, c.Tenant)
	case c.Step == retention.PurgeSubjects && isPurging:
		r.purgeSubjects(txn, c)
	case c.Step == retention.EndPurge && isPurging:
		r.edit().Purged[c.Tenant] = ""
	}
	return Result{Revision: txn.revision(), Stamp: txn.now}
}

func (r *retentionChanges) tick(now consent.Time) {
	tenants := r.edit().Tenants
	for number, t := range tenants {
		t.Clock = t.Clock.Advance(now)
		tenants[number] = t
	}
}

// deleteExpired deletes the subjects that are still expired. The leader selected them outside the
// log, so an opt-out may have arrived since.
func (r *retentionChanges) deleteExpired(txn *entryTxn, c *retention.Command) {
	// Delete nothing if the policy has changed since the leader selected the subjects.
	tenant := txn.tenantsByNumber()[c.Tenant]
	state, hasState := r.Tenants[c.Tenant]
	if !hasState || tenant == nil || tenant.Policy == nil || tenant.Policy.Version != c.Policy {
		return
	}
	expiry := retention.NewRules(tenant, state.Clock.Trusted)

	r.eachSubject(txn, c, func(subject *deletedSubject) bool {
		// Keep a subject that this entry has touched, because its new events aren't in the ledger
		// yet.
		if _, isWritten := txn.subjects[subject.key]; isWritten || !subject.isPlain {
			return false
		}
		if subject.hasUndatedConsent && !txn.hasOldRetention() {
			return false
		}

		// Keep a record that changed after the scan. Rechecking its expiry isn't enough, because it
		// would still look expired after a backdated opt-out.
		if c.Scanned != 0 && subject.record.Index() > c.Scanned {
			return false
		}

		footprint := expiry.Expired(subject.record)
		if footprint != nil {
			state = state.WithDeleted(footprint, tenant.Names, c.Floor, txn.now)
		}
		return footprint != nil
	})
	r.edit().Tenants[c.Tenant] = state
}

// beginPurge removes a tenant. From then on, its checks and writes fail, so its records can be
// deleted in any order.
func (r *retentionChanges) beginPurge(txn *entryTxn, number uint32) {
	tenant := txn.tenantsByNumber()[number]
	if tenant == nil || r.IsPurged(number) {
		return
	}

	state := r.edit()
	state.Purged[number] = tenant.Name
	delete(state.Tenants, number)
	r.purged = append(r.purged, policy.Tenant{
		Name:   tenant.Name,
		Number: number,
		Epoch:  txn.meta.epoch,
	})
}

func (r *retentionChanges) purgeSubjects(txn *entryTxn, c *retention.Command) {
	// Do nothing in the entry that begins the purge, because its writes may change these subjects.
	if txn.state.retention.Load().IsPurged(c.Tenant) {
		r.eachSubject(txn, c, func(subject *deletedSubject) bool {
			txn.fail(subject.addIndexesOfLongHistory(txn.reader))
			return true
		})
	}
}

// eachSubject reads the command's subjects that belong to its tenant, and deletes those for which
// shouldDelete returns true.
func (r *retentionChanges) eachSubject(
	txn *entryTxn, c *retention.Command, shouldDelete func(*deletedSubject) bool,
) {
	reader, err := newDeletionReader(txn.reader)
	if err != nil {
		txn.fail(err)
		return
	}
	defer func() { txn.fail(reader.close()) }()

	if r.deleted == nil {
		r.deleted = map[Key]*deletedSubject{}
	}
	for _, key := range slices.Compact(slices.SortedFunc(slices.Values(c.Subjects), compareKeys)) {
		var buf Buffer
		record := rules.Record(txn.state.memory.Get(key, &buf))
		txn.fail(txn.state.memory.Err()) // an evicted record may be unreadable instead of absent
		if len(record) == 0 || record.Tenant() != c.Tenant {
			continue
		}

		subject, err := reader.read(key, slices.Clone(record))
		txn.fail(err)
		if err == nil && shouldDelete(subject) {
			r.deleted[key] = subject
		}
	}
}

// write adds the changes to the entry's batch, after all other changes.
func (r *retentionChanges) write(txn *entryTxn) {
	for _, subject := range r.deleted {
		txn.fail(subject.deleteFrom(txn.batch))
	}
	for i := range r.purged {
		deleteTenant(txn, &r.purged[i])
	}
	if !r.isCopied {
		return
	}

	before := txn.state.retention.Load()
	for number := range before.Tenants {
		if _, stays := r.Tenants[number]; !stays {
			txn.fail(txn.batch.Delete(tenantKey(prefixRetention, number), nil))
		}
	}
	for number, t := range r.Tenants {
		if old, found := before.Tenants[number]; !found || !old.Equal(t) {
			txn.set(tenantKey(prefixRetention, number), encodeRetention(&t))
		}
	}
	for number, name := range r.Purged {
		if old, found := before.Purged[number]; !found || old != name {
			txn.set(tenantKey(prefixPurged, number), purgedValue(name))
		}
	}
}

// deleteTenant deletes a tenant with its names, policies and imports, but not its subjects.
func deleteTenant(txn *entryTxn, tenant *policy.Tenant) {
	for _, prefix := range []byte{prefixTenant, prefixName, prefixPolicy} {
		txn.fail(deletePrefix(txn.batch, tenantKey(prefix, tenant.Number)))
	}

	deleteImport := func(number uint64) {
		txn.fail(txn.batch.Delete(importKey(number), nil))
		txn.fail(deletePrefix(txn.batch, importedPrefix(number)))
	}
	for number, imported := range txn.imports {
		if imported != nil && imported.tenant == tenant.Name {
			deleteImport(number)
		}
	}
	txn.fail(scanPrefix(txn.reader, []byte{prefixImport}, func(key, value []byte) error {
		imported, err := decodeImport(key, value)
		if err == nil && imported.tenant == tenant.Name {
			deleteImport(binary.BigEndian.Uint64(key[1:]))
		}
		return err
	}))
}

// publishRecords publishes the retention state before removing deleted records from memory, so that
// a reader that misses a purged record also sees the purge.
func (r *retentionChanges) publishRecords(st *state, index uint64) {
	if r.isCopied {
		st.retention.Store(r.State)
	}
	for i := range r.purged {
		st.changes.replaceTenant(&r.purged[i])
	}
	if len(r.deleted) == 0 {
		return
	}

	keys := slices.SortedFunc(maps.Keys(r.deleted), compareKeys)
	for _, key := range keys {
		record := r.deleted[key].record
		st.updateRecordSum(key, record, nil)
		st.changes.record(index, record.Tenant(), key)
	}
	st.histories.drop(keys)
	st.memory.Remove(keys)
	st.deletions.add(len(keys))
}

// withoutPurged removes newly purged tenants from head, and returns the updated changes.
// Subscribers receive a purged tenant without a policy, which makes every release fail closed.
func (r *retentionChanges) withoutPurged(
	head *backend.Head, changes []tenantChange,
) []tenantChange {
	if len(r.purged) == 0 {
		return changes
	}

	head.Tenants = maps.Clone(head.Tenants)
	changes = slices.DeleteFunc(changes, func(c tenantChange) bool {
		return r.IsPurged(c.tenant.Number)
	})
	for i := range r.purged {
		delete(head.Tenants, r.purged[i].Name)
		changes = append(changes, tenantChange{head.Revision.Index, &r.purged[i]})
	}
	return changes
}

// checkName returns a retryable error while the named tenant is being purged. A retry after the
// purge creates a new tenant.
func (r *retentionChanges) checkName(tenant string) error {
	if r.IsPurging(tenant) {
		return fmt.Errorf("%w: tenant %s is being purged: retry when the purge has finished",
			consent.ErrNotWritten, tenant)
	}
	return nil
}

// acceptPolicy returns an error if a tenant's new policy depends on records that were already
// deleted. Otherwise it enables or disables retention for the tenant.
func (r *retentionChanges) acceptPolicy(
	txn *entryTxn, next *policy.Tenant, document []byte, current *policy.Policy,
) error {
	state, hasState := r.Tenants[next.Number]
	if err := state.CheckPolicy(next, document, current); err != nil {
		return err
	}
	if txn.hasOldRetention() {
		if err := state.CheckKeyStays(next); err != nil {
			return err
		}
	}

	isEnabled := retention.IsEnabled(next.Policy)
	switch {
	case isEnabled && !hasState:
		r.edit().Tenants[next.Number] = retention.Tenant{Clock: retention.StartClock(txn.dueBy)}
	case !isEnabled && hasState && state.LastDeletion == 0:
		delete(r.edit().Tenants, next.Number)
	}
	return nil
}

// CheckPolicy returns a *policy.Error if forget_after has deleted records that the parsed
// policy would need.
func (s *Store) CheckPolicy(tenant string, pol *policy.Policy, document []byte) (err error) {
	st := s.state.Load()
	current := st.tenants()[tenant]
	if current == nil {
		return nil
	}

	next := *current
	next.Policy, next.Names, err = pol.Replacing(current.Policy).Bind(0, current.Names)
	if err != nil {
		return err
	}
	return st.retention.Load().Tenants[next.Number].CheckPolicy(&next, document, current.Policy)
}

// CheckPastKnown returns consent.ErrPastUnknown if retention may have deleted a record that an id
// had at the given time. The keys are the pseudonyms of the id's variants. It reads from disk.
func (s *Store) CheckPastKnown(t *policy.Tenant, keys []Key, at consent.Time) error {
	return s.withState(func(st *state) error {
		state := st.retention.Load().Tenants[t.Number]
		if at >= state.LastDeletion {
			return nil
		}

		firstRecorded := event.MaxTime
		err := scanSubjects(st.ledger.db, keys, func(_ int, _, value []byte) error {
			header, stored, _ := readEventHeader(value)
			firstRecorded = min(firstRecorded, stored.recordedAt)
			if header.Err == nil && at >= state.KnownFrom(firstRecorded) {
				return errStop
			}
			return header.Err
		})
		if knownFrom := state.KnownFrom(firstRecorded); err == nil && at < knownFrom {
			return fmt.Errorf("%w: no events found for this id at that time, but "+
				"forget_after may have deleted its record. Use a time at or after %s",
				consent.ErrPastUnknown, knownFrom)
		}
		return err
	})
}
