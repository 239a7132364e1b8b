package store

import (
	"fmt"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// BenchmarkLongHistory measures appending one event per entry to an existing history. cpu-us/op is
// the CPU time, including the leader's dry run and the ledger's background work.
func BenchmarkLongHistory(b *testing.B) {
	of := func(kind event.Kind, at func(f *feeder) consent.Time) func(*feeder) event.Event {
		return func(f *feeder) event.Event {
			e := eventAt(kind, at(f), "newsletter/email")
			if !e.IsDenial() {
				e.Evidence = event.Evidence{
					NoticeVersion: 3, Method: event.MethodWebForm, Source: "shop",
					Reference: fmt.Sprint("ref-", f.ids),
				}
			}
			return e
		}
	}
	now := func(*feeder) consent.Time { return 0 }
	for _, c := range []struct {
		name string
		next func(f *feeder) event.Event
	}{
		{"consent", of(event.Granted, now)}, {"use", of(event.Used, now)},
		{"denial", of(event.Withdrawn, now)},
	} {
		for _, n := range []int{10, 100_000} {
			b.Run(fmt.Sprint(c.name, "/", n), func(b *testing.B) {
				f := newFeeder(b, openStore(b, Options{Dir: b.TempDir()}))
				f.mustPutPolicy(shopPolicy(b, 1), "")
				write := func(events ...event.Event) {
					c, err := (&longID{feeder: f}).limit(f.command(nthKey(1), events...))
					if err != nil {
						b.Fatal(err)
					}
					f.apply(c)
					f.log[len(f.log)-1] = nil
				}
				write(of(event.Granted, now)(f))
				for written := 1; written < n; {
					events := make([]event.Event, min(500, n-written))
					for i := range events {
						f.ids++
						at := f.stamp + 1 + consent.Time(i)
						events[i] = of(event.Used, func(*feeder) consent.Time { return at })(f)
					}
					write(events...)
					written += len(events)
				}
				write(c.next(f))
				b.ReportAllocs()
				from := cpuTime(b)
				for b.Loop() {
					write(c.next(f))
				}
				b.ReportMetric(float64((cpuTime(b)-from).Microseconds())/float64(b.N), "cpu-us/op")
			})
		}
	}
}

func cpuTime(b *testing.B) time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// BenchmarkResentSync measures a write that resends three old events of a history with one form per
// hour, of which every fourth is a refusal. The shortest history is the baseline.
func BenchmarkResentSync(b *testing.B) {
	for _, n := range []int{20, 200, 2000} {
		b.Run(fmt.Sprint(n), func(b *testing.B) {
			f := newFeeder(b, openStore(b, Options{Dir: b.TempDir()}))
			f.mustPutPolicy(shopPolicy(b, 1), "")

			const hour = 60 * 60 * 1000
			events := make([]event.Event, n)
			for i := range events {
				at := f.stamp - consent.Time(n-i)*hour + 1
				events[i] = eventAt(event.Refused, at, "newsletter/email")
				if i%4 != 3 {
					events[i].Kind, events[i].Unique = event.Granted, true
					events[i].Evidence.Reference = fmt.Sprint("forms/", i)
				}
			}
			for part := range slices.Chunk(events, 100) {
				f.apply(f.command(nthKey(1), part...))
			}

			for b.Loop() {
				f.apply(f.command(nthKey(1), events[13:16]...))
				f.log[len(f.log)-1] = nil
			}
		})
	}
}
