package store

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/retention"
	"github.com/consentd/consentd/internal/test/testlong"
)

// subjectHistory is a named test case that writes a subject's history.
type subjectHistory struct {
	name     string
	keyTypes string // the expected ledger key prefixes for the subject
	write    func(f *retentionFeeder, key Key)
}

// plainHistories returns histories that forget_after deletes.
func plainHistories() []subjectHistory {
	return []subjectHistory{
		{"a consent", "er", func(f *retentionFeeder, key Key) { f.give(key) }},
		{"a stamped consent", "er", func(f *retentionFeeder, key Key) {
			given := granted(f.stamp, "ads")
			given.Stamped = true
			f.writeNew(key, given)
		}},
		{"a refusal", "er", func(f *retentionFeeder, key Key) {
			f.writeNew(key, eventAt(event.Refused, 0, "ads"))
		}},
		{"a withdrawn consent", "er", func(f *retentionFeeder, key Key) {
			f.give(key)
			f.writeNew(key, eventAt(event.Withdrawn, 0, "ads"))
		}},
		{"a consent from a clock that is ahead", "ehr", func(f *retentionFeeder, key Key) {
			f.writeNew(key, granted(f.stamp+minute, "ads"))
		}},
		{"a consent in two imports", "eru", func(f *retentionFeeder, key Key) {
			given := granted(f.stamp, "ads")
			f.mustApply(f.importRows(f.beginImport(), key, given))
			f.mustApply(f.importRows(f.beginImport(), key, given))
		}},
		{"an undone refusal", "egr", func(f *retentionFeeder, key Key) {
			number := f.beginImport()
			f.mustApply(f.importRows(number, key, eventAt(event.Refused, f.stamp, "ads")))
			f.undoImport(number)
			f.give(key)
		}},
		{"a summarized history", "er", func(f *retentionFeeder, key Key) {
			f.writeMany(key, 2*f.store.options.minSummarized)
			f.writeNew(key, eventAt(event.Withdrawn, 0, "ads"))
		}},
	}
}

// keptHistories returns histories that only a purge deletes.
func keptHistories() []subjectHistory {
	withConsent := func(more event.Event) func(*retentionFeeder, Key) {
		return func(f *retentionFeeder, key Key) {
			f.give(key)
			f.writeNew(key, more)
		}
	}
	link := func(f *retentionFeeder, key Key) {
		f.give(key)
		f.mustApply(f.linked(f.stamp, key, Key{key[0], ^key[1]}))
	}

	return []subjectHistory{
		{"an objection", "er", withConsent(eventAt(event.Objected, 0, "stats"))},
		{"a suppression", "er", withConsent(eventAt(event.Suppressed, 0))},
		{"a withdrawal of everything", "er", withConsent(eventAt(event.Withdrawn, 0))},
		{"another permission", "er", withConsent(granted(0, "calls/phone"))},
		{"an erasure", "ehr", withConsent(eventAt(event.Erased, 0))},
		{"an undated consent", "eru", (*retentionFeeder).importUndated},
		{"an undated consent after a refusal", "eru", func(f *retentionFeeder, key Key) {
			f.writeNew(key, eventAt(event.Refused, 0, "ads"))
			f.importUndated(key)
		}},
		{"a link", "eor", link},
		{"a former link", "eor", func(f *retentionFeeder, key Key) {
			link(f, key)
			f.writeNew(key, eventAt(event.Unlinked, 0))
		}},
		{"a retracted objection", "er", func(f *retentionFeeder, key Key) {
			objection := eventAt(event.Objected, f.stamp, "stats")
			withConsent(objection)(f, key)
			f.writeNew(key, retractionOf(0, objection))
		}},
		{"a retained proof", "deghr", func(f *retentionFeeder, key Key) {
			f.retainProof(key)
			f.give(key)
		}},
		{"the hashes of an undone consent", "eghr", func(f *retentionFeeder, key Key) {
			number := f.beginImport()
			f.mustApply(f.importRows(number, key, granted(f.stamp, "ads")))
			f.undoImport(number)
			f.writeNew(key, eventAt(event.Refused, 0, "ads"))
		}},
	}
}

// importUndated imports a consent to ads from a list without dates.
func (f *retentionFeeder) importUndated(key Key) {
	f.tb.Helper()
	given := granted(f.stamp, "ads")
	given.Undated = true
	f.mustApply(f.importRows(f.beginImport(), key, given))
}

// retainProof creates retained evidence: it imports a consent to phone calls, records a use, and
// undoes the import.
func (f *retentionFeeder) retainProof(key Key) {
	f.tb.Helper()
	number := f.beginImport()
	f.mustApply(f.importRows(number, key, granted(f.stamp, "calls/phone")))
	f.writeNew(key, eventAt(event.Used, 0, "calls/phone"))
	f.undoImport(number)
}

// writeMany records count withdrawals of "ads" with distinct timestamps.
func (f *retentionFeeder) writeMany(key Key, count int) {
	f.tb.Helper()
	f.stamp += hour
	events := make([]event.Event, count)
	for i := range events {
		events[i] = eventAt(event.Withdrawn, f.stamp-hour/2+consent.Time(i), "ads")
	}
	f.writeNew(key, events...)
}

// writeHistories writes each history under a separate subject, numbered from first, and returns the
// keys.
func (f *retentionFeeder) writeHistories(first uint64, list []subjectHistory) (keys []Key) {
	f.tb.Helper()
	for _, h := range list {
		key := nthKey(first + uint64(len(keys)))
		keys = append(keys, key)
		h.write(f, key)
		if got := f.keyTypesOf(key); got != h.keyTypes {
			f.tb.Errorf("key types for %s = %q, want %q", h.name, got, h.keyTypes)
		}
	}
	return keys
}

func TestRetentionDeletesAllKeysOfExpiredIDs(t *testing.T) {
	t.Parallel()
	f := newRetentionFeeder(t)
	plain := f.writeHistories(100, plainHistories())
	kept := f.writeHistories(200, keptHistories())
	if deleted := f.deleteExpired(); deleted != 0 {
		t.Errorf("deleteExpired() before expiry = %d, want 0", deleted)
	}

	f.age()
	young := nthKey(1)
	f.give(young)
	if deleted := f.deleteExpired(); deleted != len(plain) {
		t.Errorf("deleteExpired() = %d, want %d", deleted, len(plain))
	}
	for i, h := range plainHistories() {
		if left := f.keyTypesOf(plain[i]); left != "" || f.record(plain[i]) != nil {
			t.Errorf("%s: got key types %q and record %x after deletion, want none",
				h.name, left, f.record(plain[i]))
		}
	}

	// Apply checks eligibility again, regardless of which ids the leader proposes.
	f.mustApply(f.step(retention.DeleteExpired, append(kept, young)...))
	for i, h := range keptHistories() {
		if left := f.keyTypesOf(kept[i]); left != h.keyTypes || f.record(kept[i]) == nil {
			t.Errorf("%s: key types = %q, want %q and the record kept", h.name, left, h.keyTypes)
		}
	}
	if got := f.store.Stats().Deleted; got != uint64(len(plain)) || f.record(young) == nil {
		t.Errorf("Stats().Deleted = %d, want %d and the unexpired id kept", got, len(plain))
	}

	// The history cache must not resurrect deleted events.
	for _, key := range plain {
		f.writeNew(key, granted(f.stamp, "ads"), granted(f.stamp-minute, "ads"))
		if got := history(t, f.store, key); len(got) != 2 {
			t.Errorf("history of a deleted id has %d events after two new events, want 2", len(got))
		}
	}
	f.checkReplicas()
}

func TestUndoAfterRetention(t *testing.T) {
	t.Parallel()
	f := newRetentionFeeder(t)
	deleted, kept := nthKey(1), nthKey(2)
	number := f.beginImport()
	f.mustApply(f.importRows(number, deleted, granted(f.stamp, "ads")))
	f.mustApply(f.importRows(number, kept, eventAt(event.Objected, f.stamp, "stats")))
	f.age()
	f.deleteExpired()

	// An undo may have listed the id before its deletion.
	f.undoSubjects(number, deleted, kept)
	left, err := f.store.ImportedSubjects(testTenant, number, nil, 10)
	if err != nil || len(left) > 0 || f.keyTypesOf(deleted) != "" {
		t.Errorf("after the undo: imported subjects = %v, key types = %q, error = %v, want none",
			left, f.keyTypesOf(deleted), err)
	}
	f.checkReplicas()
}

// TestDeletionYieldsToLaterCommands applies a conflicting command after the leader has selected an
// expired id. The deletion must be skipped, whether that command is in an earlier entry, or first
// or last in the same entry.
func TestDeletionYieldsToLaterCommands(t *testing.T) {
	t.Parallel()
	anna := nthKey(1)
	put := func(document string) func(*retentionFeeder) Command {
		return func(f *retentionFeeder) Command {
			return Command{Policy: &PolicyCommand{
				Tenant: testTenant, RequestID: f.id(), Document: []byte(document),
			}}
		}
	}

	for name, makeCommand := range map[string]func(*retentionFeeder) Command{
		"a withdrawal": func(f *retentionFeeder) Command {
			return f.command(anna, eventAt(event.Withdrawn, 0, "ads"))
		},
		"an old objection": func(f *retentionFeeder) Command {
			return f.command(anna, eventAt(event.Objected, firstStamp, "stats"))
		},
		"an old link": func(f *retentionFeeder) Command {
			return f.linked(firstStamp, nthKey(2), anna)
		},
		"an undo": func(f *retentionFeeder) Command {
			return Command{Import: &ImportCommand{
				Tenant: testTenant, Number: f.newestImport(), Subjects: []Key{anna},
			}}
		},
		"a policy without the key": put(keepingPolicy),
		"any other policy":         put(forgettingPolicy + "# a comment\n"),
		"a restore": func(f *retentionFeeder) Command {
			return Command{Restore: &RestoreCommand{
				Epoch: restoredEpoch, Replace: true, Piece: snapshotOf(f.tb, f.store),
			}}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			for _, order := range []string{"earlier", "first", "last"} {
				f := newRetentionFeeder(t)
				f.mustApply(f.importRows(f.beginImport(), anna, granted(f.stamp, "ads")))
				f.age()

				deletion := f.step(retention.DeleteExpired, anna)
				switch other := makeCommand(f); order {
				case "earlier":
					f.mustApply(other)
					f.apply(deletion)
				case "first":
					f.apply(other, deletion)
				default:
					f.apply(deletion, other)
				}
				if f.record(anna) == nil || f.store.Stats().Deleted != 0 {
					t.Errorf("order %q: id was deleted, want it kept", order)
				}
				stateHash(t, f.store) // verifies that memory matches the ledger
			}
		})
	}
}

func TestDeletionIsIdempotentAndStaysInItsTenant(t *testing.T) {
	t.Parallel()
	f := newRetentionFeeder(t)
	anna, foreign := nthKey(1), nthKey(2)
	f.give(anna)
	write := f.command(foreign, granted(f.stamp, "ads"))
	write.Write.Tenant = "other"
	f.mustApply(write)
	f.age()

	// PurgeSubjects deletes unconditionally, so it must have no effect before BeginPurge.
	deletion := f.step(retention.DeleteExpired, anna, foreign, anna, nthKey(3))
	ofOtherEpoch := f.step(retention.DeleteExpired, anna)
	ofOtherEpoch.Retention.Epoch++
	results := f.apply(
		ofOtherEpoch, f.step(retention.PurgeSubjects, anna), f.step(retention.EndPurge))
	if !errors.Is(results[0].Err, errRetentionRestored) || f.record(anna) == nil {
		t.Fatalf("apply() = %+v, record = %x, want errRetentionRestored and the record kept",
			results, f.record(anna))
	}

	f.apply(deletion, deletion)
	f.apply(deletion)
	if got := f.store.Stats(); got.Deleted != 1 || got.Subjects != 1 || f.record(foreign) == nil {
		t.Errorf("Stats() = %+v, want 1 deleted id and the other tenant's id kept", got)
	}
	f.checkReplicas()
}

func TestDeletionIsAnnouncedToCaches(t *testing.T) {
	t.Parallel()
	f := newRetentionFeeder(t)
	anna := nthKey(1)
	f.give(anna)
	f.age()

	before := f.store.Head().Revision
	f.deleteExpired()
	changes, err := f.store.Changes(before, 10, nil)
	want := []backend.ChangedSubject{{Tenant: f.tenant().Number, Bucket: anna.Bucket()}}
	if err != nil || !slices.Equal(changes.Subjects, want) {
		t.Errorf("Changes() = %v, %v, want %v", changes.Subjects, err, want)
	}
}

// TestDeletionWithEvictedRecords runs retention on a replica whose records are unreadable after a
// failed snapshot installation.
func TestDeletionWithEvictedRecords(t *testing.T) {
	t.Parallel()
	f := newRetentionFeeder(t)
	anna := nthKey(1)
	f.give(anna)
	f.age()
	f.store.state.Load().memory.Evict(unreadableSource{})

	if _, err := f.store.DeleteExpired(t.Context(), f.commit); err == nil {
		t.Error("DeleteExpired() with unreadable records succeeded, want an error")
	}
	deletion := withRules([]Command{f.step(retention.DeleteExpired, anna)})
	if _, err := f.store.Apply(f.index()+1, EncodeEntry(f.stamp+1, deletion)); err == nil {
		t.Error("Apply(deletion of an unreadable record) succeeded, want an error")
	}
}

func TestRecountDuringDeletions(t *testing.T) {
	t.Parallel()
	const ids = 60
	for _, offset := range []uint64{0, 1} {
		f := newRetentionFeeder(t)
		for i := range uint64(ids) {
			f.give(nthKey(i))
		}
		f.age()
		st := f.store.state.Load()
		st.recordSum.Add(offset)

		// Delete ids on both sides of the scan position, and recreate some of them.
		var next uint64
		wasRight := f.store.recountChecksum(func() {
			f.mustApply(f.step(retention.DeleteExpired, nthKey(next)))
			if next%3 == 0 {
				f.give(nthKey(next))
			}
			next++
		})

		if wasRight != (offset == 0) || st.recordSum.Load() != st.sumRecords() {
			t.Errorf("offset %d: recountChecksum() = %t, sum = %x, want %t, %x",
				offset, wasRight, st.recordSum.Load(), offset == 0, st.sumRecords())
		}
	}
}

func TestPastOfDeletedIDsIsUnknown(t *testing.T) {
	t.Parallel()
	f := newRetentionFeeder(t)
	deleted, returned, kept, stranger := nthKey(1), nthKey(2), nthKey(3), nthKey(4)
	f.give(deleted)
	f.give(returned)
	early := f.writeNew(kept, eventAt(event.Objected, 0, "stats"))
	if err := f.store.CheckPastKnown(f.tenant(), []Key{stranger}, early); err != nil {
		t.Errorf("CheckPastKnown() before any deletion = %v, want nil", err)
	}

	f.age()
	f.deleteExpired()
	deletedAt := f.stamp
	f.writeNew(returned, eventAt(event.Refused, firstStamp, "ads"))

	for _, tt := range []struct {
		name string
		keys []Key
		at   consent.Time
		want error
	}{
		{"a deleted id", []Key{deleted}, early, consent.ErrPastUnknown},
		{"just before its deletion", []Key{deleted}, deletedAt - 1, consent.ErrPastUnknown},
		{"from its deletion on", []Key{deleted}, deletedAt, nil},
		{"an id with a backdated event since", []Key{returned}, early, consent.ErrPastUnknown},
		{"an id that may have been deleted", []Key{stranger}, early, consent.ErrPastUnknown},
		{"an id from before the deletions", []Key{kept}, early, nil},
	} {
		if err := f.store.CheckPastKnown(f.tenant(), tt.keys, tt.at); !errors.Is(err, tt.want) {
			t.Errorf("CheckPastKnown(%s) = %v, want %v", tt.name, err, tt.want)
		}
	}
}

func TestPolicyThatNeedsDeletedRecordsChangesNothing(t *testing.T) {
	t.Parallel()
	f := newRetentionFeeder(t)
	f.writeNew(nthKey(1), eventAt(event.Refused, 0, "ads"))
	f.age()
	f.deleteExpired()

	// The policy restrictions still apply after forget_after is removed.
	f.mustPutPolicy([]byte(keepingPolicy), "")
	document := []byte(keepingPolicy + "    proof_required: false\n  newer: {bases: [consent]}\n")
	parsed, err := rules.ParsePolicy(document)
	if err != nil {
		t.Fatal(err)
	}
	before := f.tenant()
	predicted := f.store.CheckPolicy(testTenant, parsed, document)
	refused := f.putPolicy(document, "").Err

	if _, ok := errors.AsType[*policy.Error](refused); !ok || predicted == nil ||
		predicted.Error() != refused.Error() {
		t.Errorf("putPolicy() = %v, CheckPolicy() = %v, want the same policy.Error",
			refused, predicted)
	}
	if f.tenant() != before {
		t.Error("a rejected policy modified the tenant")
	}
	f.checkReplicas()
}

// TestNoRetentionStateWithoutForgetAfter checks that no retention state is stored without
// forget_after, so that releases without retention can still read the ledger.
func TestNoRetentionStateWithoutForgetAfter(t *testing.T) {
	t.Parallel()
	f := newRetentionFeeder(t)
	f.give(nthKey(1))
	if types := f.keyTypes(nil); !strings.Contains(types, "f") {
		t.Fatalf("key types with forget_after = %q, want them to include \"f\"", types)
	}

	f.mustPutPolicy([]byte(keepingPolicy), "")
	f.age()
	deleted := f.deleteExpired()
	if types := f.keyTypes(nil); deleted > 0 || strings.ContainsAny(types, "fx") {
		t.Errorf("without forget_after: got %d deleted ids and key types %q, want 0 and no "+
			"retention keys", deleted, types)
	}
	if plan := f.store.RetentionPlan(); len(plan.Policies) > 0 {
		t.Errorf("RetentionPlan() = %+v, want no policies", plan)
	}
	checkEffects(t, f.write(nthKey(2), granted(0, "ads")), event.Applied)
	f.checkReplicas()
}

// TestRestoreKeepsWhatRetentionDeleted restores a consent after retention has deleted its
// withdrawal, and after forget_after was removed from the policy.
func TestRestoreKeepsWhatRetentionDeleted(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	f := newRetentionFeeder(t)
	anna := nthKey(1)
	f.give(anna)
	backup := snapshotOf(t, f.store)
	f.writeNew(anna, eventAt(event.Withdrawn, 0, "ads"))
	f.age()
	f.deleteExpired()
	f.mustPutPolicy([]byte(keepingPolicy), "")

	late := f.step(retention.BeginPurge)
	f.beginRestore(backup, true)
	if _, err := f.store.DeleteExpired(t.Context(), f.commit); !errors.Is(err, errRestoring) {
		t.Errorf("DeleteExpired() during a restore = %v, want ErrRestoring", err)
	}
	f.finishRestore()
	if err := f.commit(late); err == nil || f.tenant() == nil {
		t.Fatalf("commit(purge from before the restore) = %v, want an error and the tenant kept",
			err)
	}

	if got := f.decide(anna, "ads"); got != consent.ReasonExpired {
		t.Errorf("decide(ads) after the restore = %v, want ReasonExpired", got)
	}
	longer := strings.Replace(keepingPolicy, "2d", "30d", 1)
	endless := strings.Replace(keepingPolicy, "    expires_after: 2d\n", "", 1)
	for _, document := range []string{longer, endless} {
		if f.putPolicy([]byte(document), "").Err == nil {
			t.Errorf("putPolicy() after the restore succeeded, want an error for:\n%s", document)
		}
	}
	f.mustPutPolicy([]byte(forgettingPolicy), "")
	if deleted := f.deleteExpired(); deleted != 1 {
		t.Errorf("deleteExpired() after the restore = %d, want 1", deleted)
	}
	f.checkReplicas()
}

func TestRestoreRefusesPolicyThatNeedsDeletedRecords(t *testing.T) {
	t.Parallel()
	f := newRetentionFeeder(t)
	f.writeNew(nthKey(1), eventAt(event.Refused, 0, "ads"))
	f.age()
	f.deleteExpired()

	// The backup's policy is newer, so the restore would adopt it.
	other := newRetentionFeeder(t)
	other.stamp = f.stamp + hour
	other.mustPutPolicy([]byte("purposes: {ads: {bases: [legitimate_interest]}}\n"), "")

	before := f.tenant()
	f.beginRestore(snapshotOf(t, other.store), true)
	err := f.restoreStep(RestoreCommand{Step: RestoreFinish})
	if !errors.Is(err, consent.ErrBackup) || !strings.Contains(err.Error(), "new cluster") {
		t.Errorf("RestoreFinish error = %v, want ErrBackup mentioning \"new cluster\"", err)
	}
	if f.tenant() != before || f.store.Restoring() {
		t.Error("rejected restore modified the tenant or is still in progress")
	}
	f.checkReplicas()
}
