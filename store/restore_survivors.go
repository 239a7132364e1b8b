package store

import (
	"bytes"
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/pacer"
)

// A restore keeps every event that the backup lacks if losing it could turn a DENY into an ALLOW:
// see consent.Survivors. It also keeps newer policies, because an older one may allow more. Both
// are written to the restored state before the switch, so no check is answered without them.
//
// Each replica copies this data locally, from its ledger as of the start of the restore (see
// replacedState), so all replicas fold the same events onto the same state. Sending the events
// through the log would take a second pass, and a leader failure between the passes would lose
// them.
//
// Revocations of blocking events aren't carried over, because the restore may be meant to undo a
// mistaken bulk revocation.

// survivorKeeper copies events that may cause a denial from the replaced state to the restored
// state.
type survivorKeeper struct {
	from     *replacedState
	to       *state
	store    *Store
	index    uint64 // log index assigned to all restored events
	rules    consent.Rules
	ctx      context.Context
	loop     pacer.Loop
	progress *restoreProgress

	backupReader *backupReader

	// Tests can override the constants of the same names. If maxCopiedBytes is 0, no history is
	// skipped.
	keepBatch, maxCopiedBytes int

	txn     *entryTxn         // the current batch of subjects
	kept    uint64            // number of kept events, excluding links and retractions
	tenants map[uint32]string // the names of the replaced state's tenants
	hashed  []Key             // the subjects whose hashes keepEvidence has copied

	// The subject most recently passed to add, its record in the backup, and its next event
	// ordinal.
	subject Key
	backup  consent.Record
	next    uint32

	// Scratch space.
	replacedBuf, restoredBuf Buffer
}

const (
	// keepBatch is the number of subjects whose events are written in one batch.
	keepBatch = 256
	// hashBatchBytes is the size of a batch of copied hashes.
	hashBatchBytes = 4 << 20
)

// newSurvivorKeeper returns a keeper that writes to a state that isn't in use yet.
func (s *Store) newSurvivorKeeper(
	ctx context.Context, from *replacedState, to *state, plan *restorePlan,
) *survivorKeeper {
	k := &survivorKeeper{
		from: from, to: to, store: s, index: plan.index, rules: plan.rules,
		ctx: ctx, loop: s.options.Pacer.Loop(),
		backupReader: newBackupReader(to.ledger.db),
		keepBatch:    keepBatch, maxCopiedBytes: maxCopiedBytes,
		tenants: map[uint32]string{},
	}
	for name, t := range from.tenants {
		k.tenants[t.Number] = name
	}
	return k
}

// run copies the events and policies that are missing from the restored state and may cause a
// denial. If keep is false, it only compares the policies.
func (k *survivorKeeper) run(keep bool) (report RestoreReport, err error) {
	defer func() {
		// Fail if an evicted record was unreadable, because it was then treated as absent.
		err = errors.Join(err, k.backupReader.rewind(), k.from.memory.Err())
		if k.txn != nil {
			_ = k.txn.batch.Close() // discard the uncommitted batch after an error
		}
	}()

	if err := k.finishPurges(); err != nil {
		return report, err
	}

	report.Policies, err = k.comparePolicies(keep)
	if err != nil || !keep {
		return report, err
	}

	stages := []func() error{
		k.keepRetention, k.keepEvidence, k.keepImports, k.keepEvents, k.applyCopiedHashes,
	}
	for _, stage := range stages {
		if err := errors.Join(stage(), k.backupReader.rewind()); err != nil {
			return report, err
		}
	}
	report.Kept = k.kept
	return report, nil
}

// keepRetention carries over the metadata about records deleted by retention.
func (k *survivorKeeper) keepRetention() error {
	if len(k.from.retention.Tenants)+len(k.to.retention.Load().Tenants) == 0 {
		return nil
	}

	if err := mergeRetention(k.from, k.begin()); err != nil {
		return err
	}
	return k.commit()
}

// pace yields the CPU to checks, and returns the context's error. Each loop over subjects calls it.
func (k *survivorKeeper) pace(stage restoreStage, current Key) error {
	k.loop.Pace()
	k.progress.reachSubject(stage, current)
	return k.ctx.Err()
}

// keepEvents compares all histories of the replaced state with the backup's, in one ordered pass.
func (k *survivorKeeper) keepEvents() error {
	histories := chunkReader{from: k.from.snapshot.pinned, long: k.chunkLength(), handle: k.add}

	// Each history is buffered, so that it can be skipped if it is unchanged. A history that
	// exceeds the buffer is streamed to the chunk reader instead.
	var current Key
	var copied historyCopy
	isWhole := true
	passOn := func() error {
		defer copied.reset()
		return copied.each(histories.add)
	}
	endHistory := func() error {
		if isWhole && len(copied.data) > 0 {
			if isSkipped, err := k.maySkip(current, &copied); isSkipped || err != nil {
				copied.reset()
				return err
			}
		}
		if err := passOn(); err != nil {
			return err
		}
		return histories.flush()
	}

	err := scanPrefix(histories.from, []byte{prefixEvent}, func(key, value []byte) error {
		subject := decodeKey(key[1:])
		if err := k.pace(comparingHistories, subject); err != nil {
			return err
		}
		if subject != current {
			if err := endHistory(); err != nil {
				return err
			}
			current, isWhole = subject, true
		}

		copied.add(key, value)
		if len(copied.data) <= k.maxCopiedBytes {
			return nil
		}
		isWhole = false
		return passOn()
	})
	if err != nil {
		return err
	}

	if err := endHistory(); err != nil {
		return err
	}
	return k.commit()
}

// applyCopiedHashes updates the records of the subjects whose hashes were copied. keepEvents misses
// subjects without events, which an earlier restore or undo can leave behind.
func (k *survivorKeeper) applyCopiedHashes() error {
	for _, subject := range k.hashed {
		if err := k.pace(finalStage, subject); err != nil {
			return err
		}

		var buf Buffer
		replaced := k.from.recordOf(subject, k.from.memory.Get(subject, &buf))
		tenant := k.to.tenants()[k.tenants[replaced.Tenant()]]
		if len(replaced) == 0 || tenant == nil {
			continue
		}

		txn := k.begin()
		s := txn.subject(subject)
		s.assumeHashes()
		foldCtx := txn.foldContext(subject, s, tenant)

		// Create an empty record, because writes look up hashes only for subjects with a record.
		if len(s.record) == 0 {
			s.record = consent.EmptyRecord(foldCtx)
		}
		s.record = s.record.WithErasedForms(foldCtx)
		if !txn.isVeryLong(subject) {
			redateReplays(txn, subject, s)
		}

		// Regroup so that dateUnlinks runs again: the copied unlink times may be based on links
		// that the restore dropped.
		if s.links != nil && s.record.MayBeGivenUp() {
			regroupFrom(txn, []Key{subject}, consent.MinTime)
		}

		if len(txn.subjects) < k.keepBatch {
			continue
		}
		if err := k.commit(); err != nil {
			return err
		}
	}
	return k.commit()
}

// chunkLength returns the number of events above which a history is split into chunks.
func (k *survivorKeeper) chunkLength() int { return keepBatch * k.store.options.minSummarized }

// add writes the surviving events of one chunk of a history: see chunkReader.handle.
func (k *survivorKeeper) add(subject Key, history []storedEvent, first, end int) error {
	txn := k.begin()
	chunk := history[first:end]
	plain := k.blankUndone(history)

	replaced, restored := k.recordsOf(subject)
	if k.from.retention.IsPurged(replaced.Tenant()) {
		return nil
	}

	isFirstChunk := subject != k.subject
	if isFirstChunk {
		k.subject = subject
		k.backup = slices.Clone(restored)
	}

	survivors := survivorsIn(plain, replaced, k.backup, first, end)
	isShort := len(chunk) < k.chunkLength()
	if len(survivors) == 0 && isShort && hasSameFacts(replaced, restored) {
		return txn.err
	}
	if isFirstChunk {
		k.readNextOrdinal()
	}

	// keepEvidence may have copied hashes for the subject, even if it has no record.
	s := txn.subject(subject)
	s.assumeHashes()

	// Store hashes of the events that the backup lacks, so that their replays are recognized.
	inBackup := k.restoredEventsDuring(chunk)
	named := retractionsIn(history)
	for i := range chunk {
		event := chunk[i].event
		if _, found := inBackup[event.ID()]; !found {
			why := consent.Removal{HasRetraction: named.has(event)}
			keepHashes(txn, subject, s, event, why, chunk[i].recordedAt)
		}
	}
	tenant := k.tenants[replaced.Tenant()]
	k.addLostSubmissions(subject, s, tenant)

	txn.ordinal = k.next
	for _, survivor := range survivors {
		k.writeSurvivor(tenant, survivor.Event, &history[survivor.Of], inBackup)
	}
	k.next = txn.ordinal

	// Skip redateReplays for a multi-chunk history, because it would load the whole history.
	if isWholeHistory := len(chunk) == len(history); isWholeHistory && isShort {
		redateReplays(txn, subject, s)
	}

	// A full chunk is committed at once, like a full batch, so the transaction stays small.
	if len(txn.subjects) >= k.keepBatch || !isShort {
		return k.commit()
	}
	return txn.err
}

// recordsOf returns the records of a subject in both states. They are valid until the next call.
func (k *survivorKeeper) recordsOf(subject Key) (replaced, restored consent.Record) {
	replaced = k.from.recordOf(subject, k.from.memory.Get(subject, &k.replacedBuf))
	return replaced, k.to.memory.Get(subject, &k.restoredBuf)
}

// hasSameFacts reports whether two records have the same facts and newest timestamp. If they
// differ, the backup lacks events, and the restore must keep hashes of those events.
func hasSameFacts(replaced, restored consent.Record) bool {
	return replaced.Newest() == restored.Newest() && replaced.EqualFacts(restored)
}

// blankUndone replaces the events of undone imports with empty ones, which keeps slice indexes
// valid. This is needed because the undo may not have processed this subject yet. It returns the
// events without their metadata.
func (k *survivorKeeper) blankUndone(history []storedEvent) []consent.Event {
	named := retractionsIn(history)
	plain := make([]consent.Event, len(history))
	for i := range history {
		stored, isRecorded := withoutUndone(k.txn, history[i])
		isNamedBlocking := history[i].event.IsDenial() && named.has(history[i].event)

		switch {
		case !isRecorded:
			stored.event = &consent.Event{}
		case isNamedBlocking:
			// A retracted blocking event stays retracted, as in removeUndone.
			stored.keepIdentityOf(&history[i])
		}
		history[i] = stored
		plain[i] = *stored.event
	}
	return plain
}

// readNextOrdinal sets k.next to the current subject's highest ordinal plus one. That keeps event
// positions unique even if an undone import has left holes in the sequence.
func (k *survivorKeeper) readNextOrdinal() {
	k.next = 0
	first := subjectPrefix(nil, k.subject)
	k.txn.fail(scanEvents(k.txn.reader, first, func(key, _ []byte) error {
		k.next = max(k.next, positionOf(key).ordinal+1)
		return k.ctx.Err()
	}))
}

// survivorsIn returns the events in history[first:end] that must survive the restore. It takes the
// subject's records from both the replaced state and the backup.
func survivorsIn(
	history []consent.Event, replaced, backup consent.Record, first, end int,
) []consent.Survivor {
	survivors := consent.Survivors(history, backup)

	survivors = withRetracted(survivors, history)
	survivors = append(survivors, consent.LostHandovers(history, replaced, survivors)...)
	return slices.DeleteFunc(survivors, func(survivor consent.Survivor) bool {
		return survivor.Of < first || survivor.Of >= end
	})
}

// restoredEventsDuring returns the current subject's events in the restored state that fall within
// the chunk's time range.
func (k *survivorKeeper) restoredEventsDuring(chunk []storedEvent) map[consent.EventID]storedEvent {
	byTime := func(a, b storedEvent) int { return cmp.Compare(a.at, b.at) }
	first := eventKey(nil, k.subject, eventPosition{at: slices.MinFunc(chunk, byTime).at})
	until := slices.MaxFunc(chunk, byTime).at

	events := map[consent.EventID]storedEvent{}
	k.txn.eachEvent(first, nil, func(stored storedEvent) error {
		if stored.at > until {
			return errStop
		}
		events[stored.event.ID()] = stored
		return nil
	})
	return events
}

// addLostSubmissions adds the hashes of lost consents to a subject's record.
func (k *survivorKeeper) addLostSubmissions(key Key, s *pendingSubject, tenantName string) {
	foldCtx := consent.FoldContext{
		Index: k.index, Rules: k.txn.rulesOf(s), ErasedForms: k.txn.erasedForms(key, s),
	}

	// Create an empty record if the subject isn't in the backup, because hasHashes skips subjects
	// without a record.
	if tenant := k.to.tenants()[tenantName]; tenant != nil && len(s.record) == 0 {
		if len(s.newHashes) > 0 || len(foldCtx.ErasedForms()) > 0 {
			foldCtx.Tenant = tenant.Number
			s.record = consent.EmptyRecord(foldCtx)
		}
	}
	s.record = s.record.WithErasedForms(foldCtx)
}

// writeSurvivor writes an event of the current subject as it was recorded in the replaced state. If
// the backup already has the event, only the newer recordings are added.
func (k *survivorKeeper) writeSurvivor(
	tenant string, event consent.Event, original *storedEvent,
	inBackup map[consent.EventID]storedEvent,
) {
	txn := k.txn

	k.takeTimesOf(&event, original)
	w := pendingWrite{original: original, WriteCommand: &WriteCommand{
		Tenant: tenant, Events: []KeyedEvent{{k.subject, event}}, Import: true,
		Caller: original.caller,
	}}

	if existing, found := inBackup[original.event.ID()]; found {
		txn.subject(k.subject).addRecordings(&existing, w.recordings(0, txn.now)...)
		return
	}

	// A rejected event doesn't stop the restore. For example, the backup's links may leave no room
	// in a group for another link.
	_, err := w.apply(txn)
	if err == nil && !event.Kind.ChangesLinks() {
		k.kept++
	}
}

// takeTimesOf sets the transaction's times so that a kept event is written with its original
// timestamp and recording time.
func (k *survivorKeeper) takeTimesOf(event *consent.Event, original *storedEvent) {
	// Keep txn.now at or after the event's timestamp, or the write would treat the event as
	// future-dated and replace the timestamp.
	k.txn.now = max(original.recordedAt, original.at, event.OccurredAt)
	k.txn.recordedAt = cmp.Or(original.recordedAt, k.txn.now)
}

// lacksOwnTime reports whether an event was sent without a time.
func lacksOwnTime(stored storedEvent) bool { return stored.event.Stamped || stored.event.Undated }

// redateReplays refolds a restored history if it has events without a timestamp, which may be
// replays of an event that the restore dropped.
func redateReplays(txn *entryTxn, key Key, s *pendingSubject) {
	t := txn.tenantsByNumber()[s.record.Tenant()]

	if t == nil || len(s.record) == 0 {
		return
	}
	if txn.loadToFold(key, s, false) != nil {
		return
	}

	if slices.ContainsFunc(s.history, lacksOwnTime) {
		s.refold(txn.plainEvents(s.history), txn.foldContext(key, s, t))
	}
}

// withRetracted also keeps retractions that were themselves canceled by a kept retraction. If B
// retracts retraction A, and B is later retracted too, A must apply again.
func withRetracted(kept []consent.Survivor, plain []consent.Event) []consent.Survivor {
	isKept := map[int]bool{}
	for _, survivor := range kept {
		if survivor.Event.Kind == consent.Retracted {
			isKept[survivor.Of] = true
		}
	}
	if len(isKept) == 0 {
		return kept
	}

	for i, by := range consent.Retractions(plain) {
		if plain[i].Kind == consent.Retracted && isKept[by] {
			kept = append(kept, consent.Survivor{Of: i, Event: plain[i]})
		}
	}
	return kept
}

// ReplacedPolicy describes a policy that differs in the backup. Version 0 means no policy.
type ReplacedPolicy struct {
	Tenant string
	Before int64 // the newest version before the restore
	Backup int64 // the newest version in the backup
	After  int64 // the newest version after the restore
}

// comparePolicies returns the tenants whose policy differs in the backup. If keep is set, it adds
// the versions that are newer than the backup's.
func (k *survivorKeeper) comparePolicies(keep bool) (list []ReplacedPolicy, err error) {
	for _, name := range slices.Sorted(maps.Keys(k.from.tenants)) {
		tenant := k.from.tenants[name]
		if tenant.Policy == nil {
			continue
		}

		backup, diverges, err := k.backupPolicy(name, tenant)
		if err != nil {
			return nil, err
		}
		// Matching version numbers aren't enough: the backup may contain a different document under
		// the same number.
		if !diverges && backup.Version >= tenant.Policy.Version {
			continue
		}

		replaced := ReplacedPolicy{
			Tenant: name, Before: tenant.Policy.Version,
			Backup: backup.Version, After: backup.Version,
		}
		if keep {
			if replaced.After, err = k.keepPolicies(name, tenant, &backup, diverges); err != nil {
				return nil, err
			}
		}
		list = append(list, replaced)
	}
	return list, k.commit()
}

// backupPolicy returns the backup's newest policy for a tenant of the replaced state, or the zero
// version. diverges is true if that version is missing or different in the replaced state.
func (k *survivorKeeper) backupPolicy(
	name string, tenant *consent.Tenant,
) (backup consent.PolicyVersion, diverges bool, err error) {
	restored := k.to.tenants()[name]
	if restored == nil || restored.Policy == nil {
		return backup, false, nil
	}

	version := restored.Policy.Version
	backup, err = readPolicy(k.to.ledger.db, policyRef{restored.Number, version}, 0)
	if err != nil {
		return backup, false, err
	}
	own, err := readPolicy(k.from.snapshot.pinned, policyRef{tenant.Number, version}, 0)
	if err != nil && !errors.Is(err, consent.ErrUnknownVersion) {
		return backup, false, err
	}
	return backup, own.ETag != backup.ETag, nil
}

// keepPolicies copies the tenant's policy versions that are newer than the backup's, and returns
// the restored state's newest version number. If the version histories diverge, it copies only the
// current policy, and only if that was stored later than the backup's and differs from it.
func (k *survivorKeeper) keepPolicies(
	name string, tenant *consent.Tenant, backup *consent.PolicyVersion, diverges bool,
) (newest int64, err error) {
	first := backup.Version + 1
	if diverges {
		first = tenant.Policy.Version
	}

	newest = backup.Version
	for version := first; version <= tenant.Policy.Version; version++ {
		policy, err := readPolicy(k.from.snapshot.pinned, policyRef{tenant.Number, version}, 0)
		if err != nil {
			return 0, err
		}
		isNewer := policy.PutAt > backup.PutAt && !bytes.Equal(policy.Document, backup.Document)
		if diverges && !isNewer {
			continue
		}

		// Reaching the limit on names or tenants doesn't abort the restore.
		txn := k.begin()
		if next, err := withPolicy(txn, txn.tenant(name), &policy); err == nil {
			newest = putPolicy(txn, next, &policy)
		}
	}
	return newest, nil
}

// keepImports copies the import metadata, and reapplies any undos made since the backup.
func (k *survivorKeeper) keepImports() error {
	var undone []uint64
	err := scanPrefix(k.from.snapshot.pinned, []byte{prefixImport}, func(key, value []byte) error {
		replaced, err := decodeImport(key, value)
		if err != nil {
			return err
		}

		txn := k.begin()
		number := binary.BigEndian.Uint64(key[1:])
		restored := txn.importOf(number)

		// The backup may predate the import, or just the import's undo.
		if restored == nil || (restored.undoneAt == 0 && replaced.undoneAt != 0) {
			replaced.changed = true
			txn.imports[number] = replaced
		}

		// Rerun every undo. An undo spans several entries, so even one in the backup may be
		// incomplete.
		if txn.isUndone(number) {
			undone = append(undone, number)
		}
		return nil
	})
	if err != nil {
		return err
	}
	if err := k.commit(); err != nil {
		return err
	}

	for _, number := range undone {
		if err := k.undoImport(number); err != nil {
			return err
		}
	}
	return nil
}

// undoImport removes the events of an undone import from the restored state, in batches.
func (k *survivorKeeper) undoImport(number uint64) error {
	var after *Key
	for {
		subjects, err := importedSubjects(k.to.ledger.db, number, after, keepBatch)
		if err != nil || len(subjects) == 0 {
			return err
		}

		keys := make([]Key, len(subjects))
		for i := range subjects {
			keys[i] = subjects[i].Key
			if err := k.pace(undoingImports, keys[i]); err != nil {
				return err
			}
		}
		after = &keys[len(keys)-1]

		undoImports(k.begin(), keys)
		if err := k.commit(); err != nil {
			return err
		}
	}
}

// begin returns the current transaction, and starts one if necessary.
func (k *survivorKeeper) begin() *entryTxn {
	if k.txn != nil {
		return k.txn
	}

	// Use the backup's time as the expiry cutoff, so that no additional evidence is removed.
	last := k.to.meta.stamp
	k.txn = newEntryTxn(k.to, k.index, EntryTimes{Stamp: last, Now: last + 1, DueBy: last}, true, 0)
	k.txn.store = k.store
	k.txn.batch = k.to.ledger.db.NewBatch()
	k.txn.rules = k.rules
	k.txn.minSummarized = unlimited
	return k.txn
}

// commit writes the events collected so far.
func (k *survivorKeeper) commit() error {
	txn := k.txn
	if txn == nil {
		return nil
	}
	k.txn = nil
	defer func() { _ = txn.batch.Close() }() // can't fail after a commit

	if txn.err != nil {
		return txn.err
	}
	if err := mergeAndCommit(txn); err != nil {
		return err
	}
	return k.backupReader.rewind()
}

// keepEvidence copies the hashes of erased evidence to the restored state. It skips hashes that the
// backup already contains with the same or an earlier timestamp.
func (k *survivorKeeper) keepEvidence() error {
	from := k.from.snapshot.pinned
	err := scanPrefix(from, []byte{prefixEvidence}, func(key, value []byte) error {
		replaced, err := decodeEvidence(key, value)
		if err != nil {
			return err
		}
		subject := decodeKey(key[1:])
		if err := k.pace(copyingHashes, subject); err != nil {
			return err
		}
		if k.isPurged(subject) {
			return nil
		}

		// Evidence keys have a fixed length, so this prefix scan is an exact lookup.
		var restored []evidenceTime
		err = k.backupReader.hashes.scanPrefix(key, func(key, value []byte) (err error) {
			restored, err = decodeEvidence(key, value)
			return cmp.Or(err, errStop)
		})
		if err != nil {
			return err
		}
		if len(restored) > 0 && firstTime(restored) <= firstTime(replaced) {
			return nil
		}

		// A subject's hashes are adjacent.
		if n := len(k.hashed); n == 0 || k.hashed[n-1] != subject {
			k.hashed = append(k.hashed, subject)
		}

		txn := k.begin()
		txn.set(key, value)
		if txn.batch.Len() >= hashBatchBytes {
			return k.commit()
		}
		return txn.err
	})
	if err != nil {
		return err
	}
	return k.commit()
}
