package store

import (
	"fmt"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
)

const benchEntryEvents = 512

// BenchmarkApply reports events/s for log entries typical of a busy leader: many commands, each
// with one consent from a new form. The sub-benchmarks cover a person's first consent, an
// additional consent, and a late consent that requires refolding the history.
func BenchmarkApply(b *testing.B) {
	const people = 50_000
	known := func(n uint64) Key { return nthKey(mix(n) % people) }

	b.Run("first", func(b *testing.B) {
		benchmarkApply(b, people, func(n uint64) (Key, consent.Time) {
			return nthKey(people + n), 0
		})
	})
	b.Run("further", func(b *testing.B) {
		benchmarkApply(b, people, func(n uint64) (Key, consent.Time) { return known(n), 0 })
	})
	b.Run("late", func(b *testing.B) {
		benchmarkApply(b, people, func(n uint64) (Key, consent.Time) {
			return known(n), firstStamp - consent.Time(n)
		})
	})
}

// nthConsent returns the subject and the timestamp of the nth consent. A zero timestamp means the
// arrival time.
type nthConsent func(n uint64) (Key, consent.Time)

func benchmarkApply(b *testing.B, people uint64, nth nthConsent) {
	f := newFeeder(b, openStore(b, Options{FS: vfs.Default, Dir: b.TempDir()}))
	apply := func(entry []byte) {
		if _, err := f.store.Apply(f.store.Applied()+1, entry); err != nil {
			b.Fatal(err)
		}
	}
	for f.ids < people {
		apply(newConsents(f, func(n uint64) (Key, consent.Time) { return nthKey(n), 0 }))
	}

	b.ReportAllocs()
	for b.Loop() {
		b.StopTimer()
		entry := newConsents(f, nth)
		b.StartTimer()
		apply(entry)
	}
	b.ReportMetric(float64(b.N)*benchEntryEvents/b.Elapsed().Seconds(), "events/s")
}

// newConsents returns the next encoded log entry, which holds a batch of new consents.
func newConsents(f *feeder, nth nthConsent) []byte {
	commands := make([]Command, benchEntryEvents)
	for i := range commands {
		person, at := nth(f.ids)
		e := granted(at, benchPermissions[f.ids%4])
		e.Evidence.Reference = fmt.Sprint("form-", f.ids)

		commands[i] = f.command(person, e)
		commands[i].Rules = version.NewestRules
	}

	f.stamp += second
	return EncodeEntry(f.stamp, commands)
}

var benchPermissions = [4]string{
	"newsletter/email", "newsletter/post", "recommendations/web", "ad_personalization/app",
}

// BenchmarkApplyLinked measures applying one withdrawal per log entry to groups of linked subjects
// of various sizes. Each withdrawal recomputes the records of the whole group.
func BenchmarkApplyLinked(b *testing.B) {
	for _, size := range []uint64{1, 3, maxLinked} {
		b.Run(fmt.Sprint(size), func(b *testing.B) {
			f := newFeeder(b, openStore(b, Options{FS: vfs.Default, Dir: b.TempDir()}))
			var group []Key
			for n := range size {
				group = append(group, nthKey(n))
				f.write(nthKey(n), granted(0, benchPermissions[:]...), eventAt(event.Withdrawn, 0))
			}
			link := f.command(Key{})
			link.Write.Events = linkEvents(0, group...)
			f.apply(link)
			for b.Loop() {
				f.apply(f.command(group[f.ids%size],
					eventAt(event.Withdrawn, 0, benchPermissions[f.ids%4])))
			}
		})
	}
}
