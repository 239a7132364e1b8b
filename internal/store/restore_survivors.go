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
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/lib/pacer"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/version"
)

// A restore replaces the current ("replaced") state with the backup's ("restored") state. Events
// that the backup lacks are carried over if losing them could turn a DENY into an ALLOW: see
// rules.Survivors. So are newer policies, because an older one may allow more. Both are written
// before the restored state goes live, so no check is answered without them.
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
	rules    version.Rules
	ctx      context.Context
	loop     pacer.Loop
	progress *restoreProgress

	backupReader *backupReader

	// merge is nil in a restore, whose result must be the same on the replicas of all releases.
	// Only one replica runs a merge, so the code behind this field may change freely.
	merge *mergeFilter

	// These default to the constants of the same names, and tests override them. A maxCopiedBytes
	// of 0 disables the fast path that skips unchanged histories.
	keepBatch, maxCopiedBytes int

	txn     *entryTxn         // the current batch of subjects
	tenants map[uint32]string // tenant names by number, as before the restore
	hashed  []Key             // the subjects whose hashes keepEvidence has copied

	kept            uint64 // number of kept events, excluding links and retractions
	keptConsents    uint64 // how many of the kept events are consents
	missingConsents uint64 // see MergeReport.MissingConsents

	// The subject most recently passed to add, its record in the backup, and its next event
	// ordinal.
	subject Key
	backup  rules.Record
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

// newSurvivorKeeper returns a survivorKeeper. The destination state, to, must not be in use yet.
func (s *Store) newSurvivorKeeper(
	ctx context.Context, from *replacedState, to *state, plan *restorePlan,
) *survivorKeeper {
	k := &survivorKeeper{
		from:           from,
		to:             to,
		store:          s,
		index:          plan.index,
		rules:          plan.rules,
		ctx:            ctx,
		loop:           s.options.Pacer.Loop(),
		backupReader:   newBackupReader(to.ledger.db),
		keepBatch:      keepBatch,
		maxCopiedBytes: maxCopiedBytes,
		tenants:        map[uint32]string{},
	}
	for name, t := range from.tenants {
		k.tenants[t.Number] = name
	}
	return k
}

// run copies the events and policies that are missing from the restored state and may cause a
// denial. If keep is false, it only compares the policies.
func (k *survivorKeeper) run(keep bool) (report RestoreReport, err error) {
	defer func() { err = errors.Join(err, k.close()) }()

	if err := k.finishPurges(); err != nil {
		return report, err
	}

	report.Policies, err = k.comparePolicies(keep)
	if err != nil || !keep {
		return report, err
	}
	if err := k.keepRetention(); err != nil {
		return report, err
	}

	err = k.keepHistories()
	report.Kept, report.KeptConsents = k.kept, k.keptConsents
	return report, err
}

// keepHistories copies the hashes, the imports and the events. The policies must be in place.
func (k *survivorKeeper) keepHistories() error {
	stages := []func() error{k.keepEvidence, k.keepImports, k.keepEvents, k.applyCopiedHashes}
	for _, stage := range stages {
		if err := errors.Join(stage(), k.backupReader.rewind()); err != nil {
			return err
		}
	}
	return nil
}

// close releases the keeper's resources. An error means that the restored state is incomplete.
func (k *survivorKeeper) close() error {
	if k.txn != nil {
		_ = k.txn.batch.Close() // discard the uncommitted batch after an error
	}

	// Pre-restore records that were evicted from memory are read from disk. A failed read looked
	// like a missing record, so report it now.
	return errors.Join(k.backupReader.rewind(), k.from.memory.Err())
}

// keepRetention copies the bookkeeping about expired and deleted records into the restored state.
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

// keepEvents copies the events that must outlive the restore. It finds them by comparing each
// subject's pre-restore history with the backup's, in one pass in key order.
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

// applyCopiedHashes adds the hashes of erased evidence that keepEvidence copied to their subjects'
// records. keepEvents isn't enough, because it visits only subjects with events, and an earlier
// restore or undo can leave a subject with hashes alone.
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

		// Make sure that the subject has a record, or later writes won't look up its evidence
		// hashes.
		if len(s.record) == 0 {
			s.record = rules.EmptyRecord(foldCtx)
		}
		s.record = s.record.WithErasedSubmissions(foldCtx)
		if !txn.isVeryLong(subject) {
			redateReplays(txn, subject, s)
		}

		// Resolve the subject's links again, so that dateUnlinks recomputes when it was last
		// linked. The copied times may be based on links that the restore dropped.
		if s.links != nil && s.record.MayBeReassigned() {
			regroupFrom(txn, []Key{subject}, event.MinTime)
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

	isForgotten := k.isForgotten(subject)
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
	if k.merge != nil {
		hasLostOptOuts := isForgotten || k.merge.mayBePurged(replaced.Tenant())
		survivors = withoutDeleted(txn, subject, survivors, plain, hasLostOptOuts)
		if !hasLostOptOuts {
			omitted := omittedEvents(plain, first, end, survivors)
			erasedAt := max(replaced.ErasedAt(), k.backup.ErasedAt())
			k.missingConsents += countMissingConsents(txn, subject, omitted, erasedAt)
		}
		moveSourceOptOuts(txn, subject, survivors, history)
	}

	isShort := len(chunk) < k.chunkLength()
	if len(survivors) == 0 && isShort && (isForgotten || hasSameFacts(replaced, restored)) {
		return txn.err
	}
	if isFirstChunk {
		k.readNextOrdinal()
	}

	// Force evidence hash lookups. They are normally skipped for a subject without a record, but
	// keepEvidence may have copied hashes for one.
	s := txn.subject(subject)
	s.assumeHashes()

	// Store hashes of the events that the backup lacks, so that their replays are recognized.
	inBackup := k.restoredEventsDuring(chunk)
	named := retractionsIn(history)
	for i := range chunk {
		ev := chunk[i].event
		if _, found := inBackup[ev.ID()]; !found && !isForgotten {
			why := rules.Removal{HasRetraction: named.has(ev)}
			keepHashes(txn, subject, s, ev, why, chunk[i].recordedAt)
		}
	}
	tenant := k.tenants[replaced.Tenant()]
	k.addLostSubmissions(subject, s, tenant)

	var moved []storedEvent
	if k.merge != nil {
		moved = movedClusterOptOuts(txn, subject, consentsIn(history, plain, first, end), inBackup)
	}

	txn.ordinal = k.next
	for _, survivor := range survivors {
		k.writeSurvivor(tenant, survivor.Event, &history[survivor.Of], inBackup)
	}
	for i := range moved {
		k.writeSurvivor(tenant, *moved[i].event, &moved[i], inBackup)
	}
	k.next = txn.ordinal

	// redateReplays loads the whole history, so call it only if the history fits in one chunk.
	if isWholeHistory := len(chunk) == len(history); isWholeHistory && isShort {
		redateReplays(txn, subject, s)
	}

	// A full chunk is committed at once, like a full batch, so the transaction stays small.
	if len(txn.subjects) >= k.keepBatch || !isShort {
		return k.commit()
	}
	return txn.err
}

// recordsOf returns a subject's pre-restore record and its restored record. They are valid until
// the next call.
func (k *survivorKeeper) recordsOf(subject Key) (replaced, restored rules.Record) {
	replaced = k.from.recordOf(subject, k.from.memory.Get(subject, &k.replacedBuf))
	return replaced, k.to.memory.Get(subject, &k.restoredBuf)
}

// hasSameFacts reports whether a subject's pre-restore and restored records match, by EqualFacts
// and by their latest event time. If not, the backup lacks events, and the restore must store their
// hashes to detect replays.
func hasSameFacts(replaced, restored rules.Record) bool {
	return replaced.Newest() == restored.Newest() && replaced.EqualFacts(restored)
}

// blankUndone clears the events of undone imports in history, because the undo may not have reached
// this subject yet. They become empty events, so that indexes stay valid. It returns all of
// history's events, without storage metadata.
func (k *survivorKeeper) blankUndone(history []storedEvent) []event.Event {
	named := retractionsIn(history)
	plain := make([]event.Event, len(history))
	for i := range history {
		stored, isRecorded := withoutUndone(k.txn, history[i])
		isNamedBlocking := history[i].event.IsDenial() && named.has(history[i].event)

		switch {
		case !isRecorded:
			stored.event = &event.Event{}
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

// survivorsIn returns the events in history[first:end] that must be copied to the restored state.
// replaced is the subject's record before the restore, and backup is its record in the backup.
func survivorsIn(
	history []event.Event, replaced, backup rules.Record, first, end int,
) []rules.Survivor {
	survivors := rules.Survivors(history, backup)

	survivors = withRetracted(survivors, history)
	survivors = append(survivors, rules.LostReassignments(history, replaced, survivors)...)
	return slices.DeleteFunc(survivors, func(survivor rules.Survivor) bool {
		return survivor.Of < first || survivor.Of >= end
	})
}

// restoredEventsDuring returns the current subject's events in the restored state that fall within
// the chunk's time range.
func (k *survivorKeeper) restoredEventsDuring(chunk []storedEvent) map[event.ID]storedEvent {
	byTime := func(a, b storedEvent) int { return cmp.Compare(a.at, b.at) }
	first := eventKey(nil, k.subject, eventPosition{at: slices.MinFunc(chunk, byTime).at})
	until := slices.MaxFunc(chunk, byTime).at

	events := map[event.ID]storedEvent{}
	k.txn.eachEvent(first, nil, func(stored storedEvent) error {
		if stored.at > until {
			return errStop
		}
		events[stored.event.ID()] = stored
		return nil
	})
	return events
}

// addLostSubmissions adds the hashes of the consents that the restore drops to the subject's
// record, so that their replays aren't taken for new consents.
func (k *survivorKeeper) addLostSubmissions(key Key, s *pendingSubject, tenantName string) {
	foldCtx := rules.FoldContext{
		Index:             k.index,
		Rules:             k.txn.rulesOf(s),
		ErasedSubmissions: k.txn.erasedForms(key, s),
	}

	// If the subject has hashes but isn't in the backup, give it an empty record. Otherwise
	// hasHashes would never find them.
	if tenant := k.to.tenants()[tenantName]; tenant != nil && len(s.record) == 0 {
		if len(s.newHashes) > 0 || len(foldCtx.ErasedSubmissions()) > 0 {
			foldCtx.Tenant = tenant.Number
			s.record = rules.EmptyRecord(foldCtx)
		}
	}
	s.record = s.record.WithErasedSubmissions(foldCtx)
}

// writeSurvivor copies an event of k.subject to the restored state, with its pre-restore metadata.
// If the backup already has the event, it adds only the metadata of the later writes that resent
// it.
func (k *survivorKeeper) writeSurvivor(
	tenant string, ev event.Event, original *storedEvent,
	inBackup map[event.ID]storedEvent,
) {
	txn := k.txn

	k.takeTimesOf(&ev, original)
	w := pendingWrite{
		original: original,
		WriteCommand: &WriteCommand{
			Tenant: tenant,
			Events: []KeyedEvent{{k.subject, ev}},
			Import: true,
			Caller: original.caller,
		},
	}

	if existing, found := inBackup[original.event.ID()]; found {
		txn.subject(k.subject).addRecordings(&existing, w.recordings(0, txn.now)...)
		return
	}

	// A rejected event doesn't stop the restore. For example, a link may exceed the limit on linked
	// ids once it is combined with the backup's links.
	s := txn.subject(k.subject)
	changes := len(s.changes)
	if _, err := w.apply(txn); err != nil || ev.Kind.ChangesLinks() {
		return
	}

	// The fold drops an event that an erasure covers, or that an earlier restore has copied.
	if isStored := len(s.changes) > changes; !isStored {
		return
	}

	k.kept++
	if isConsent(&ev) {
		k.keptConsents++
	}
}

// isConsent reports whether an event is a consent that may allow something.
func isConsent(ev *event.Event) bool {
	return ev.Kind == event.Granted && !ev.IsDenial()
}

// takeTimesOf sets the transaction's clock, so that a copied event keeps the times at which it
// occurred and was recorded. original is the event as stored before the restore.
func (k *survivorKeeper) takeTimesOf(ev *event.Event, original *storedEvent) {
	// Keep txn.now at or after the event's timestamp, or the write would treat the event as
	// future-dated and replace the timestamp.
	k.txn.now = max(original.recordedAt, original.at, ev.OccurredAt)
	k.txn.recordedAt = cmp.Or(original.recordedAt, k.txn.now)
}

// lacksOwnTime reports whether an event was sent without a time.
func lacksOwnTime(stored storedEvent) bool { return stored.event.Stamped || stored.event.Undated }

// redateReplays rebuilds a subject's record from its restored history if any event was sent without
// a time. Such an event may be a replay of one that the restore dropped, and must then be
// backdated.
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

// withRetracted extends kept with each retraction A that is canceled by a retraction B in kept. A
// has no effect now, but must apply again if B is retracted later.
func withRetracted(kept []rules.Survivor, plain []event.Event) []rules.Survivor {
	isKept := map[int]bool{}
	for _, survivor := range kept {
		if survivor.Event.Kind == event.Retracted {
			isKept[survivor.Of] = true
		}
	}
	if len(isKept) == 0 {
		return kept
	}

	for i, by := range rules.Retractions(plain) {
		if plain[i].Kind == event.Retracted && isKept[by] {
			kept = append(kept, rules.Survivor{Of: i, Event: plain[i]})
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

// comparePolicies returns the tenants whose policy differs in the backup. If keep is set, it also
// copies their newer policy versions to the restored state.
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
			Tenant: name,
			Before: tenant.Policy.Version,
			Backup: backup.Version,
			After:  backup.Version,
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

// backupPolicy returns the tenant's newest policy in the backup, or the zero value. diverges is
// true if the pre-restore state has no policy, or a different one, under that version number.
func (k *survivorKeeper) backupPolicy(
	name string, tenant *policy.Tenant,
) (backup backend.PolicyVersion, diverges bool, err error) {
	restored := k.to.tenants()[name]
	if restored == nil || restored.Policy == nil {
		return backup, false, nil
	}

	number := restored.Policy.Version
	backup, err = readPolicy(k.to.ledger.db, policyRef{restored.Number, number}, 0)
	if err != nil {
		return backup, false, err
	}
	own, err := readPolicy(k.from.snapshot.pinned, policyRef{tenant.Number, number}, 0)
	if err != nil && !errors.Is(err, consent.ErrUnknownVersion) {
		return backup, false, err
	}
	return backup, own.ETag != backup.ETag, nil
}

// keepPolicies copies the tenant's policy versions that are newer than the backup's, and returns
// the restored state's newest version number. If diverges is set (see backupPolicy), version
// numbers aren't comparable. Only the current policy is then copied, provided that it was stored
// after the backup's and differs from it.
func (k *survivorKeeper) keepPolicies(
	name string, tenant *policy.Tenant, backup *backend.PolicyVersion, diverges bool,
) (newest int64, err error) {
	first := backup.Version + 1
	if diverges {
		first = tenant.Policy.Version
	}

	newest = backup.Version
	for number := first; number <= tenant.Policy.Version; number++ {
		stored, err := readPolicy(k.from.snapshot.pinned, policyRef{tenant.Number, number}, 0)
		if err != nil {
			return 0, err
		}
		isNewer := stored.PutAt > backup.PutAt && !bytes.Equal(stored.Document, backup.Document)
		if diverges && !isNewer {
			continue
		}

		// Skip a policy that would exceed the maximum number of names or tenants, rather than abort
		// the restore.
		txn := k.begin()
		if next, err := withPolicy(txn, txn.tenant(name), &stored); err == nil {
			newest = putPolicy(txn, next, &stored)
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

	// Set DueBy to the backup's last timestamp, so that this transaction deletes no evidence that
	// has expired since.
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
		if k.isPurged(subject) || k.isForgotten(subject) {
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
