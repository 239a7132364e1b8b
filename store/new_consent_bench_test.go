package store

import (
	"strconv"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/consentd/consentd/consent"
)

// BenchmarkNewConsent applies entries of 512 consents, each from a form that was never sent before.
// They are a person's first consent, or a further one of somebody who has a record.
func BenchmarkNewConsent(b *testing.B) {
	const people = 50_000

	b.Run("first", func(b *testing.B) {
		benchmarkNewConsent(b, people, func(n uint64) Key { return nthKey(people + n) })
	})
	b.Run("further", func(b *testing.B) {
		benchmarkNewConsent(b, people, func(n uint64) Key { return nthKey(mix(n) % people) })
	})
}

func benchmarkNewConsent(b *testing.B, people uint64, person func(n uint64) Key) {
	f := newFeeder(b, openStore(b, Options{FS: vfs.Default, Dir: b.TempDir()}))
	apply := func(entry []byte) {
		if _, err := f.store.Apply(f.store.Applied()+1, entry); err != nil {
			b.Fatal(err)
		}
	}
	for f.ids < people {
		apply(newConsents(f, nthKey))
	}

	b.ReportAllocs()
	for b.Loop() {
		b.StopTimer()
		entry := newConsents(f, person)
		b.StartTimer()
		apply(entry)
	}
	b.ReportMetric(float64(b.N)*benchEntryEvents/b.Elapsed().Seconds(), "events/s")
}

// newConsents returns the next entry. person picks the key for each command's number.
func newConsents(f *feeder, person func(n uint64) Key) []byte {
	commands := make([]Command, benchEntryEvents)
	for i := range commands {
		e := granted(0, benchPermissions[f.ids%4])
		e.Evidence.Reference = "form-" + strconv.FormatUint(f.ids, 10)

		commands[i] = f.command(person(f.ids), e)
		commands[i].Rules = consent.NewestRules
	}

	f.stamp += second
	return EncodeEntry(f.stamp, commands)
}
