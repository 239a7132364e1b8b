package store

import (
	"testing"

	"github.com/consentd/consentd/internal/rules/event"
)

func TestPreviewFindsRedundantWrites(t *testing.T) {
	t.Parallel()
	key := nthKey(2)
	objection := eventAt(event.Objected, firstStamp, "ads")
	recordThenReplay := func(f *feeder) Command {
		f.write(key, objection)
		return f.command(key, objection)
	}

	for _, tt := range []struct {
		name    string
		prepare func(f *feeder) Command
		want    bool
	}{
		{"recorded", recordThenReplay, true},
		{"new", func(f *feeder) Command { return f.command(key, objection) }, false},
		{"new only to the history", func(f *feeder) Command {
			f.write(key, eventAt(event.Objected, firstStamp+1, "ads"))
			return f.command(key, objection)
		}, false},
		{"imported", func(f *feeder) Command {
			f.mustApply(f.importRows(f.beginImport(), key, objection))
			return f.command(key, objection)
		}, false},
		{"retry", func(f *feeder) Command {
			command := f.command(key, objection)
			f.mustApply(command)
			return command
		}, false},
		{"during a restore", func(f *feeder) Command {
			command := recordThenReplay(f)
			f.sendStream(snapshotOf(t, f.store), 1)
			return command
		}, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			f := restoreTarget(t, Options{Changes: fewChanges})
			command := tt.prepare(f)

			result, err := f.store.Preview(*command.Write, f.stamp+1)
			if err != nil || result.Err != nil || result.Redundant != tt.want {
				t.Errorf("Preview() = %+v, %v, want Redundant %t", result, err, tt.want)
			}
		})
	}
}

// TestOverridesCoverLoadedEvents checks that the override watermark covers a consent that arrived
// in a snapshot instead of a log entry.
func TestOverridesCoverLoadedEvents(t *testing.T) {
	t.Parallel()
	from := restoreTarget(t, Options{Changes: fewChanges})
	from.mustApply(Command{Policy: &PolicyCommand{
		Tenant: testTenant, RequestID: from.id(),
		Document: []byte("purposes: {ads: {bases: [consent], gpc: objection}}"),
	}})
	consentedAt := from.write(nthKey(3), granted(0, "ads")).Stamp

	to := restoreTarget(t, Options{Changes: fewChanges})
	to.sendStream(snapshotOf(t, from.store), 1)
	if err := to.restoreStep(RestoreCommand{Step: RestoreFinish}); err != nil {
		t.Fatal(err)
	}

	tenant := to.store.Head().Tenants[testTenant]
	person, err := to.store.PersonEvents(tenant, nthKey(2), func() func(*event.Event) bool {
		return func(*event.Event) bool { return true }
	})
	if err != nil {
		t.Fatal(err)
	}
	last := person.Overrides.Last(tenant, event.Objected, tenant.Policy.Permission("ads"))
	if last < consentedAt {
		t.Errorf("Overrides.Last() = %v, want at least %v", last, consentedAt)
	}
}
