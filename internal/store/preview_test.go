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
