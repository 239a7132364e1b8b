package store

import (
	"crypto/sha256"
	"errors"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/retention"
	"github.com/consentd/consentd/internal/rules/version"
)

func byLinkedReplayRules(command Command) Command {
	command.Rules = version.LinkedReplayRules
	return command
}

// newFeederWithDeletion returns a feeder in which forget_after has already deleted a refusal.
func newFeederWithDeletion(t *testing.T) *retentionFeeder {
	t.Helper()
	f := newRetentionFeeder(t)
	f.writeNew(nthKey(1), eventAt(event.Refused, 0, "ads"))
	f.age()
	f.deleteExpired()
	return f
}

func TestOldRetentionDropsUntimedConsents(t *testing.T) {
	t.Parallel()
	f := newFeederWithDeletion(t)
	anna, bert := nthKey(1), nthKey(2)

	number := f.beginImport()
	write := f.importRows(number, anna, granted(0, "ads"), eventAt(event.Objected, 0, "stats"))
	write.Write.Events[1].Key = bert
	checkEffects(t, f.apply(byLinkedReplayRules(write))[0], event.Superseded, event.Applied)

	rows, err := f.store.ImportedSubjects(testTenant, number, nil, 10)
	if err != nil || len(rows) != 1 || rows[0].Key != bert || rows[0].Row != 2 {
		t.Errorf("ImportedSubjects() = %+v, %v, want only row 2", rows, err)
	}
	checkEffects(t, f.write(anna, granted(0, "ads")), event.Applied)
	f.checkReplicas()
}

func TestOldRetentionKeepsForgetAfter(t *testing.T) {
	t.Parallel()
	f := newFeederWithDeletion(t)
	put := Command{Policy: &PolicyCommand{
		Tenant: testTenant, RequestID: f.id(), Document: []byte(keepingPolicy),
	}}
	if err := f.commit(byLinkedReplayRules(put)); !errors.Is(err, consent.ErrUpgrade) {
		t.Errorf("commit(policy without forget_after) = %v, want ErrUpgrade", err)
	}

	// The backup's policy is newer, so the restore would adopt it.
	other := newRetentionFeeder(t)
	other.stamp = f.stamp + hour
	other.mustPutPolicy([]byte(keepingPolicy), "")
	backup := snapshotOf(t, other.store)

	var err error
	for _, step := range []RestoreCommand{
		{Replace: true, KeepDenials: true, Piece: backup},
		{Step: RestoreVerify, Offset: uint64(len(backup)), Sum: sha256.Sum256(backup)},
		{Step: RestoreFinish},
	} {
		step.Epoch = restoredEpoch
		err = errors.Join(err, f.commit(byLinkedReplayRules(Command{Restore: &step})))
	}
	if !errors.Is(err, consent.ErrUpgrade) || f.store.Restoring() {
		t.Errorf("restoring a policy without forget_after = %v, want ErrUpgrade and an aborted "+
			"restore", err)
	}
	f.checkReplicas()
}

func TestOldRetentionDeletesUndatedConsents(t *testing.T) {
	t.Parallel()
	f := newRetentionFeeder(t)
	anna := nthKey(1)
	f.importUndated(anna)
	f.age()

	f.mustApply(byLinkedReplayRules(f.step(retention.DeleteExpired, anna)))
	if f.record(anna) != nil {
		t.Error("record exists after DeleteExpired, want it deleted as in 0.6.0")
	}
}
