package store

import (
	"errors"
	"slices"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/retention"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/google/go-cmp/cmp"
)

// writeOtherTenant gives another tenant a policy, an import and an opt-out.
func (f *retentionFeeder) writeOtherTenant() {
	f.tb.Helper()
	const name = "other"
	f.mustApply(Command{Policy: &PolicyCommand{
		Tenant: name, RequestID: f.id(), Document: []byte(forgettingPolicy),
	}})

	number := uint64(f.apply(Command{Import: &ImportCommand{Tenant: name}})[0].Stamp)
	write := f.importRows(number, nthKey(999), eventAt(event.Objected, f.stamp, "stats"))
	write.Write.Tenant = name
	f.mustApply(write)
}

func TestPurgeDeletesAllKeysOfItsTenant(t *testing.T) {
	t.Parallel()
	f := newRetentionFeeder(t)
	f.writeOtherTenant()
	number := f.tenant().Number
	want := slices.DeleteFunc(f.ledgerKeys(), func(key []byte) bool {
		return len(key) >= 5 && slices.Equal(key[:5], tenantKey(key[0], number))
	})
	want = append(want, tenantKey(prefixPurged, number))

	keys := f.writeHistories(100, append(plainHistories(), keptHistories()...))
	f.mustPutPolicy([]byte(forgettingPolicy+"# version 2\n"), "")
	ref, err := f.store.FindTenant(testTenant)
	if err != nil {
		t.Fatal(err)
	}
	count, err := f.store.CountRecords(t.Context(), ref)
	if err != nil || count != f.store.Stats().Subjects-1 {
		t.Errorf("CountRecords() = %d, %v, want all subjects but one", count, err)
	}

	for range 2 {
		if err := f.store.BeginPurge(ref, f.commit); err != nil {
			t.Fatal(err)
		}
	}
	f.checkReplicas()
	if found, err := f.store.FindTenant(testTenant); found != ref || f.store.IsPurged(ref) {
		t.Errorf("FindTenant() during the purge = %v, %v, want %v, not yet purged", found, err, ref)
	}

	f.finishPurges()
	if diff := cmp.Diff(want, f.ledgerKeys()); diff != "" || !f.store.IsPurged(ref) {
		t.Errorf("purge is incomplete, or ledger keys mismatch (-want +got):\n%s", diff)
	}
	if got := f.store.Stats(); got.Subjects != 1 || got.Tenants != 1 {
		t.Errorf("Stats() after the purge = %+v, want 1 subject and 1 tenant", got)
	}

	// A new tenant with the same name gets the same pseudonyms, but inherits no data.
	if version := f.mustPutPolicy([]byte(keepingPolicy), backend.ETagNone); version.Version != 1 ||
		f.tenant().Number != 3 {
		t.Errorf("new tenant has number %d and policy version %d, want 3 and 1",
			f.tenant().Number, version.Version)
	}
	for _, key := range keys {
		f.give(key)
		if got := f.decide(key, "ads"); got != consent.ReasonConsent {
			t.Errorf("decide(ads) in the new tenant = %v, want ReasonConsent", got)
		}
	}
	f.checkReplicas()
}

// TestPurgeOfLongHistory purges a history of more than maxDeletedKeys events. The index keys of
// events past that limit must be deleted too.
func TestPurgeOfLongHistory(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	f := newRetentionFeeder(t)
	anna := nthKey(1)
	f.writeMany(anna, maxDeletedKeys+1)
	f.age()
	if deleted := f.deleteExpired(); deleted != 0 {
		t.Errorf("deleteExpired() with a long history = %d, want 0", deleted)
	}

	f.retainProof(anna)
	f.mustApply(f.importRows(f.beginImport(), anna, granted(f.stamp, "ads")))
	if got := f.keyTypesOf(anna); got != "deghru" {
		t.Fatalf("key types before the purge = %q, want \"deghru\"", got)
	}

	// A restore rebuilds the import index.
	f.mustApply(f.step(retention.BeginPurge))
	restored := newRetentionFeeder(t)
	restored.beginRestore(snapshotOf(t, f.store), false)
	restored.finishRestore()

	for _, f := range []*retentionFeeder{f, restored} {
		f.finishPurges()
		if left := f.keyTypesOf(anna); left != "" {
			t.Errorf("key types after the purge = %q, want none", left)
		}
	}
}

// TestPurgeDuringLongErasure purges a tenant while an erasure that spans several entries is still
// in progress.
func TestPurgeDuringLongErasure(t *testing.T) {
	t.Parallel()
	f := newRetentionFeeder(t)
	f.store.options.erasedAtOnce = 4
	anna := nthKey(1)
	for range 20 {
		f.give(anna)
	}
	f.writeNew(anna, eventAt(event.Erased, 0))
	if got := f.keyTypesOf(anna); got[0] != prefixDue {
		t.Fatalf("key types = %q, want a due key for the unfinished erasure", got)
	}

	f.purge()
	if left := f.keyTypesOf(anna); left != "" {
		t.Errorf("key types after the purge = %q, want none", left)
	}
	stateHash(t, f.store)
}

func TestPurgeDeletesTheWritesOfItsEntry(t *testing.T) {
	t.Parallel()
	f := newRetentionFeeder(t)
	anna, bert := nthKey(1), nthKey(2)
	f.give(anna)

	results := f.apply(
		f.step(retention.BeginPurge), f.step(retention.PurgeSubjects, anna),
		f.step(retention.BeginPurge), f.step(retention.Tick),
		f.command(anna, eventAt(event.Withdrawn, 0, "new/name")), f.linked(0, anna, bert),
		Command{Import: &ImportCommand{Tenant: testTenant}},
		Command{Policy: &PolicyCommand{
			Tenant: testTenant, RequestID: f.id(), Document: []byte(forgettingPolicy + "#\n"),
		}},
	)
	for i, result := range results {
		if result.Err != nil {
			t.Errorf("failed to apply command %d: %v", i, result.Err)
		}
	}
	f.checkReplicas()

	f.finishPurges()
	if types := f.keyTypes(nil); types != "bmx" || f.store.Stats().Subjects != 0 {
		t.Errorf("key types after the purge = %q, want \"bmx\" and no subjects", types)
	}
	f.checkReplicas()
}

// TestPurgingTenantRefusesCommands checks that a tenant rejects commands during its purge. This
// protects the records of a new tenant with the same pseudonyms.
func TestPurgingTenantRefusesCommands(t *testing.T) {
	t.Parallel()
	f := newRetentionFeeder(t)
	anna := nthKey(1)
	f.give(anna)
	late := []Command{
		f.step(retention.BeginPurge), f.step(retention.PurgeSubjects, anna),
		f.step(retention.EndPurge),
	}
	f.mustApply(late[0])

	objection := f.command(anna, eventAt(event.Objected, 0, "stats"))
	for i, result := range f.apply(
		objection, Command{Import: &ImportCommand{Tenant: testTenant}},
		Command{Policy: &PolicyCommand{
			Tenant: testTenant, RequestID: f.id(), Document: []byte(keepingPolicy),
		}},
	) {
		if !errors.Is(result.Err, consent.ErrNotWritten) {
			t.Errorf("command %d during the purge = %v, want ErrNotWritten", i, result.Err)
		}
	}

	f.finishPurges()
	checkEffects(t, f.apply(objection)[0], event.Applied)
	f.apply(late...)
	if f.record(anna) == nil || f.tenant() == nil {
		t.Error("a replayed purge command deleted the new tenant or its record")
	}
	f.checkReplicas()
}

// TestReadersOfPurgedTenantFail reads with a stale Tenant from before the purge, as a long-running
// call would. The reads must fail: the stale policy allows "stats" for a missing record, and its
// name IDs don't match a new tenant's records.
func TestReadersOfPurgedTenantFail(t *testing.T) {
	t.Parallel()
	f := newRetentionFeeder(t)
	anna := nthKey(1)
	f.writeNew(anna, eventAt(event.Objected, 0, "stats"))
	old := f.tenant()

	checkReaders := func(when string) {
		t.Helper()
		errs := map[string]error{}
		_, errs["RecordOf"] = f.store.RecordOf(old, anna, new(Buffer))
		errs["RecordsOf"] = f.store.RecordsOf(old, []Key{anna}, new(rules.Block))
		_, _, errs["OwnRecord"] = f.store.OwnRecord(old, anna)
		_, errs["PastRecord"] = f.store.PastRecord(old, anna, f.stamp)
		for reader, err := range errs {
			if !errors.Is(err, consent.ErrUnknownTenant) {
				t.Errorf("%s() %s = %v, want ErrUnknownTenant", reader, when, err)
			}
		}
	}

	f.purge()
	checkReaders("after the purge")
	f.give(anna)
	checkReaders("with a new tenant")
}

// TestChangesHaveNoPolicyOfPurgedTenant reads the change feed from before a purged tenant's last
// policy update. The feed must omit that policy, because the document is deleted and a new tenant
// may reuse its version number.
func TestChangesHaveNoPolicyOfPurgedTenant(t *testing.T) {
	t.Parallel()
	f := newRetentionFeeder(t)
	position := f.store.Head().Revision
	f.mustPutPolicy([]byte(keepingPolicy), "")
	f.purge()
	f.mustPutPolicy([]byte(keepingPolicy), "")

	type change struct {
		Number    uint32
		HasPolicy bool
	}
	var got []change
	for position != f.store.Head().Revision {
		changes, err := f.store.Changes(position, 10, nil)
		if err != nil {
			t.Fatal(err)
		}
		for _, tenant := range changes.Tenants {
			got = append(got, change{tenant.Number, tenant.Policy != nil})
		}
		position = changes.To
	}

	if diff := cmp.Diff([]change{{1, false}, {1, false}, {2, true}}, got); diff != "" {
		t.Errorf("Changes() tenants mismatch (-want +got):\n%s", diff)
	}
}

func TestRetriedPolicyAfterPurge(t *testing.T) {
	t.Parallel()
	f := newRetentionFeeder(t)
	put := Command{Policy: &PolicyCommand{
		Tenant: testTenant, RequestID: f.id(), Document: []byte(keepingPolicy),
	}}
	f.mustApply(put)
	f.purge()

	// The new tenant eventually reaches the version that the original request created.
	for _, comment := range []string{"#1\n", "#2\n", "#3\n"} {
		if result := f.apply(put)[0]; !errors.Is(result.Err, consent.ErrETag) {
			t.Errorf("retry before policy %q = %v, want ErrETag", comment, result.Err)
		}
		f.mustPutPolicy([]byte(keepingPolicy+comment), "")
	}
}

// TestRestoreOfBackupFromPurge restores a backup taken mid-purge, with only one id of a linked
// pair. Opt-outs in a new tenant of the same name must survive, whether written before or during
// the restore.
func TestRestoreOfBackupFromPurge(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	anna, bert, carl := nthKey(1), nthKey(2), nthKey(3)
	for _, when := range []string{"before", "during", "during a restore without denials"} {
		f := newRetentionFeeder(t)
		f.mustApply(f.linked(0, anna, bert))
		f.give(carl)
		first := f.step(retention.PurgeSubjects, anna)
		f.mustApply(f.step(retention.BeginPurge))
		f.mustApply(first)
		backup := snapshotOf(t, f.store)
		f.finishPurges()

		objection := eventAt(event.Objected, 0, "stats")
		if when == "before" {
			f.writeNew(bert, objection)
		}
		f.beginRestore(backup, when != "during a restore without denials")
		if when != "before" {
			f.writeNew(bert, objection)
		}
		f.finishRestore()
		f.finishPurges()

		f.mustPutPolicy([]byte(keepingPolicy), "")
		if got := f.decide(bert, "stats"); got != consent.ReasonObjected {
			t.Errorf("%s: decide(stats) = %v, want ReasonObjected", when, got)
		}
		if left := f.keyTypesOf(carl) + f.keyTypesOf(bert); left != "er" {
			t.Errorf("%s: key types = %q, want \"er\" (only the objection)", when, left)
		}
		f.checkReplicas()
	}
}

// TestRestoreDuringPurge restores a backup that lacks the tenant being purged. None of that
// tenant's data may carry over to the restored state.
func TestRestoreDuringPurge(t *testing.T) {
	t.Parallel()
	empty := newFeeder(t, openStore(t, Options{Changes: fewChanges}))
	f := newRetentionFeeder(t)
	f.writeHistories(100, keptHistories())
	f.mustApply(f.step(retention.BeginPurge))

	f.beginRestore(snapshotOf(t, empty.store), true)
	report, err := f.store.ReportRestore(t.Context(), restoredEpoch)
	if err != nil || report.Allowed != 0 {
		t.Errorf("ReportRestore() = %+v, %v, want no allowed subjects", report, err)
	}

	f.finishRestore()
	f.finishPurges()
	if types := f.keyTypes(nil); types != "bm" {
		t.Errorf("key types after the restore = %q, want \"bm\"", types)
	}
	f.checkReplicas()
}

// TestRestoreBringsPurgedTenantBack checks that a restore recovers a purged tenant, which is the
// only way to undo an accidental purge.
func TestRestoreBringsPurgedTenantBack(t *testing.T) {
	t.Parallel()
	f := newRetentionFeeder(t)
	anna, bert := nthKey(1), nthKey(2)
	f.writeNew(anna, eventAt(event.Objected, 0, "stats"))
	backup := snapshotOf(t, f.store)
	f.purge()
	f.writeNew(bert, eventAt(event.Objected, 0, "stats"))

	f.beginRestore(backup, true)
	f.finishRestore()
	f.finishPurges()
	for _, key := range []Key{anna, bert} {
		if got := f.decide(key, "stats"); got != consent.ReasonObjected {
			t.Errorf("decide(stats) after the restore = %v, want ReasonObjected", got)
		}
	}
	f.checkReplicas()
}
