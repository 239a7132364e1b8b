package store

import (
	"bytes"
	"crypto/sha256"
	"fmt"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/retention"
)

const (
	// keepingPolicy is forgettingPolicy without forget_after.
	keepingPolicy = `notice: {current: 3, min_material: 1}
purposes:
  calls:
    direct_marketing: true
    channels: {phone: {bases: [consent]}}
  stats: {bases: [legitimate_interest], assessment: LIA-1, notice_at_collection: true}
  ads:
    bases: [consent]
    expires_after: 2d
`
	forgettingPolicy = keepingPolicy + "    forget_after: 3d\n"
)

// retentionFeeder is a feeder that also drives retention and purges, as the leader does.
type retentionFeeder struct {
	*feeder
	options Options
}

// newRetentionFeeder returns a feeder whose tenant has forgettingPolicy.
func newRetentionFeeder(t *testing.T) *retentionFeeder {
	t.Helper()
	options := Options{FS: vfs.NewMem(), Dir: "dir", Changes: fewChanges}
	f := &retentionFeeder{newFeeder(t, openStore(t, options)), options}
	f.mustApply(Command{TermStart: &TermStart{Term: 1, Epoch: 5}})
	f.mustPutPolicy([]byte(forgettingPolicy), "")
	return f
}

// commit is a Committer.
func (f *retentionFeeder) commit(c Command) error { return f.apply(c)[0].Err }

func (f *retentionFeeder) tenant() *policy.Tenant { return f.store.Head().Tenants[testTenant] }

// step returns a retention command for the feeder's tenant, with the current epoch and policy
// version.
func (f *retentionFeeder) step(step retention.Step, subjects ...Key) Command {
	tenant := f.tenant()
	return Command{Retention: &retention.Command{
		Step: step, Epoch: tenant.Epoch, Tenant: tenant.Number, Policy: tenant.Policy.Version,
		Subjects: subjects,
	}}
}

// age advances the retention clock in daily ticks until the records expire. It deletes nothing.
func (f *retentionFeeder) age() {
	f.tb.Helper()
	for range 4 {
		f.stamp += 24 * hour
		f.mustApply(f.step(retention.Tick))
	}
}

// deleteExpired runs one retention pass, and returns the number of deleted ids.
func (f *retentionFeeder) deleteExpired() int {
	f.tb.Helper()
	deleted, err := f.store.DeleteExpired(f.tb.Context(), f.commit)
	if err != nil {
		f.tb.Fatal(err)
	}
	return deleted
}

func (f *retentionFeeder) finishPurges() {
	f.tb.Helper()
	if err := f.store.FinishPurges(f.tb.Context(), f.commit); err != nil {
		f.tb.Fatal(err)
	}
}

// purge deletes the feeder's tenant completely.
func (f *retentionFeeder) purge() {
	f.tb.Helper()
	f.mustApply(f.step(retention.BeginPurge))
	f.finishPurges()
}

// give records a consent to "ads" with an explicit timestamp, and returns the event.
func (f *retentionFeeder) give(key Key) event.Event {
	f.tb.Helper()
	given := granted(f.stamp, "ads")
	f.writeNew(key, given)
	return given
}

func (f *retentionFeeder) decide(key Key, permission string) consent.Reason {
	p := f.tenant().Policy.Permission(permission)
	return rules.Decide(p, f.record(key), rules.Question{}, f.stamp).Reason
}

// ledgerKeys returns the ledger's keys, without the outcomes of requests.
func (f *retentionFeeder) ledgerKeys() (keys [][]byte) {
	f.tb.Helper()
	err := scan(f.store.state.Load().ledger.db, []byte{0}, []byte{0xff}, func(key, _ []byte) error {
		if key[0] != prefixRequest {
			keys = append(keys, bytes.Clone(key))
		}
		return nil
	})
	if err != nil {
		f.tb.Fatal(err)
	}
	return keys
}

// keyTypes returns the sorted, distinct prefix bytes of the ledger keys that contain part.
func (f *retentionFeeder) keyTypes(part []byte) string {
	f.tb.Helper()
	var types []byte
	for _, key := range f.ledgerKeys() {
		if bytes.Contains(key, part) {
			types = append(types, key[0])
		}
	}
	return string(slices.Compact(types))
}

// keyTypesOf returns the prefix bytes of the ledger keys that contain the subject's pseudonym.
func (f *retentionFeeder) keyTypesOf(key Key) string { return f.keyTypes(appendKey(nil, key)) }

// beginRestore sends a backup, and verifies it.
func (f *retentionFeeder) beginRestore(backup []byte, keepsDenials bool) {
	f.tb.Helper()
	for _, step := range []RestoreCommand{
		{Replace: true, KeepDenials: keepsDenials, Piece: backup},
		{Step: RestoreVerify, Offset: uint64(len(backup)), Sum: sha256.Sum256(backup)},
	} {
		if err := f.restoreStep(step); err != nil {
			f.tb.Fatal(err)
		}
	}
}

func (f *retentionFeeder) finishRestore() {
	f.tb.Helper()
	if err := f.restoreStep(RestoreCommand{Step: RestoreFinish}); err != nil {
		f.tb.Fatal(err)
	}
}

// checkReplicas checks that a log replay, a snapshot installation and a restart all reproduce the
// state. It also checks that a backup of the state is valid.
func (f *retentionFeeder) checkReplicas() {
	f.tb.Helper()
	want := stateHash(f.tb, f.store)
	wantRetention := printedRetention(f.store)
	compare := func(what string, s *Store) {
		f.tb.Helper()
		if stateHash(f.tb, s) != want || printedRetention(s) != wantRetention {
			f.tb.Errorf("state diverged after %s", what)
		}
	}

	replayed := openStore(f.tb, Options{Changes: fewChanges})
	f.applyLog(replayed, f.index())
	compare("a replay", replayed)

	installed := openStore(f.tb, Options{Changes: fewChanges})
	f.applyLog(installed, f.index()/2)
	restore(f.tb, installed, f.store)
	compare("a snapshot", installed)

	if _, err := Inspect(bytes.NewReader(snapshotOf(f.tb, f.store))); err != nil {
		f.tb.Errorf("Inspect(backup) = %v, want nil", err)
	}

	syncStore(f.tb, f.store)
	closeStore(f.tb, f.store)
	f.store = openStore(f.tb, f.options)
	compare("a restart", f.store)
}

// printedRetention formats the in-memory retention state, which the state hash doesn't cover.
func printedRetention(s *Store) string {
	return fmt.Sprint(s.state.Load().retention.Load().Clone())
}
