package store

import (
	"encoding/binary"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"
)

const (
	firstStamp consent.Time = 1_800_000_000_000
	minute     consent.Time = 60 * second
	testTenant              = "shop"
)

var discardLogger = slog.New(slog.NewTextHandler(io.Discard, nil))

// openStore opens a store that is closed when the test ends.
func openStore(tb testing.TB, o Options) *Store {
	tb.Helper()
	o.Logger = discardLogger
	s, err := Open(o)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { closeStore(tb, s) })
	return s
}

func closeStore(tb testing.TB, s *Store) {
	tb.Helper()
	if err := s.Close(); err != nil {
		tb.Errorf("Close: %v", err)
	}
}

// feeder is a fake Raft log. It applies entries to a store and keeps them for replay.
type feeder struct {
	tb    testing.TB
	store *Store
	stamp consent.Time
	ids   uint64
	log   [][]byte // the entry at index n is log[n-1]
}

func newFeeder(tb testing.TB, s *Store) *feeder {
	tb.Helper()
	return &feeder{tb: tb, store: s, stamp: firstStamp}
}

// fewChanges is a small change log capacity that makes a store quick to open. The default capacity
// allocates megabytes.
const fewChanges = 1024

// newFeederFor returns a feeder for one rapid iteration. The store is closed after the iteration,
// because hundreds of open stores would use gigabytes of memory.
func newFeederFor(t *testing.T, rt *rapid.T) *feeder {
	t.Helper()
	s, err := Open(Options{Logger: discardLogger, Changes: fewChanges})
	if err != nil {
		rt.Fatal(err)
	}
	rt.Cleanup(func() { closeStore(t, s) })
	return newFeeder(t, s)
}

// apply applies one entry, stamped a second after the previous one.
func (f *feeder) apply(commands ...Command) []Result {
	f.tb.Helper()
	f.stamp += second
	f.log = append(f.log, EncodeEntry(f.stamp, withRules(commands)))
	results, err := f.store.Apply(f.index(), f.log[len(f.log)-1])
	if err != nil {
		f.tb.Fatal(err)
	}
	return results
}

// withRules returns a copy of commands in which each unset Rules field is NewestRules.
func withRules(commands []Command) []Command {
	commands = slices.Clone(commands)
	for i := range commands {
		if commands[i].Rules == 0 {
			commands[i].Rules = version.NewestRules
		}
	}
	return commands
}

// index returns the index of the newest entry.
func (f *feeder) index() uint64 { return uint64(len(f.log)) }

// id returns a new request id with the latest entry's timestamp.
func (f *feeder) id() backend.RequestID {
	f.ids++
	return requestID(f.stamp, f.ids)
}

// requestID builds a UUIDv7 from a timestamp and a sequence number.
func requestID(at consent.Time, number uint64) (id backend.RequestID) {
	binary.BigEndian.PutUint64(id[:], uint64(at)<<16|7<<12)
	binary.BigEndian.PutUint64(id[8:], 2<<62|number)
	return id
}

// write applies a log entry that contains a single write command.
func (f *feeder) write(key Key, events ...event.Event) Result {
	f.tb.Helper()
	return f.apply(f.command(key, events...))[0]
}

func (f *feeder) command(key Key, events ...event.Event) Command {
	w := &WriteCommand{Tenant: testTenant, RequestID: f.id()}
	for _, e := range events {
		w.Events = append(w.Events, KeyedEvent{key, e})
	}
	return Command{Write: w}
}

func (f *feeder) record(key Key) rules.Record {
	var buf Buffer
	return f.store.Record(key, &buf)
}

// applyLog applies the log entries that s hasn't applied yet, through index upTo.
func (f *feeder) applyLog(s *Store, upTo uint64) {
	f.tb.Helper()
	for index := s.Applied() + 1; index <= upTo; index++ {
		if _, err := s.Apply(index, f.log[index-1]); err != nil {
			f.tb.Fatal(err)
		}
	}
}

// replay returns a new store with the log applied up to the given index.
func (f *feeder) replay(index uint64) *Store {
	f.tb.Helper()
	s := openStore(f.tb, Options{})
	f.applyLog(s, index)
	return s
}

// replaysAlike reports whether replaying the log on a new store produces the same state. The new
// store always reads full histories instead of summaries, as released versions do.
func (f *feeder) replaysAlike() bool {
	f.tb.Helper()
	s, err := Open(Options{
		Logger: discardLogger, minSummarized: unlimited, erasedAtOnce: f.store.options.erasedAtOnce,
		Changes: fewChanges,
	})
	if err != nil {
		f.tb.Fatal(err)
	}
	defer closeStore(f.tb, s)
	f.applyLog(s, f.index())
	return stateHash(f.tb, s) == stateHash(f.tb, f.store)
}

// stateHashes returns the hash of the state at every index of the log, including 0.
func (f *feeder) stateHashes() (hashes [][32]byte) {
	f.tb.Helper()
	s := openStore(f.tb, Options{})
	for index := range f.index() + 1 {
		f.applyLog(s, index)
		hashes = append(hashes, stateHash(f.tb, s))
	}
	return hashes
}

func granted(at consent.Time, permissions ...string) event.Event {
	return event.Event{
		Kind: event.Granted, OccurredAt: at, Scope: event.Scope{Permissions: permissions},
		Evidence: event.Evidence{
			NoticeVersion: 3, Method: event.MethodWebForm, Source: "checkout",
			Reference: "form-1",
		},
	}
}

func eventAt(kind event.Kind, at consent.Time, permissions ...string) event.Event {
	return event.Event{Kind: kind, OccurredAt: at, Scope: event.Scope{Permissions: permissions}}
}

// stateHash returns the store's state hash, and fails the test on error.
func stateHash(tb testing.TB, s *Store) [32]byte {
	tb.Helper()
	sum, err := s.StateHash()
	if err != nil {
		tb.Fatal(err)
	}
	return sum
}

// history returns all events of a subject, including retained evidence.
func history(tb testing.TB, s *Store, key Key) []backend.RecordedEvent {
	tb.Helper()
	events, more, err := s.History(key, backend.HistoryPage{Limit: 1000, IncludeRetained: true})
	if err != nil || more {
		tb.Fatalf("History() = more %v, error %v, want false, nil", more, err)
	}
	return events
}

func checkEffects(tb testing.TB, r Result, want ...event.Effect) {
	tb.Helper()
	if r.Err != nil {
		tb.Fatal(r.Err)
	}
	if diff := cmp.Diff(want, r.Effects); diff != "" {
		tb.Errorf("Result.Effects mismatch (-want +got):\n%s", diff)
	}
}

// nthKey returns the n-th of an endless sequence of distinct, uniformly distributed keys.
func nthKey(n uint64) Key { return Key{mix(n), mix(^n)} }

// mix is the finalizer of splitmix64, a bijection.
func mix(x uint64) uint64 {
	x += 0x9e3779b97f4a7c15
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

const hour = 60 * minute

// applyAt applies an entry with the cluster's clock set to now. The entry's timestamp may be later
// than now.
func (f *feeder) applyAt(now consent.Time, commands ...Command) []Result {
	f.tb.Helper()
	f.stamp = max(f.stamp+1, now)
	return f.applyTimes(EntryTimes{Stamp: f.stamp, Now: now, DueBy: now}, commands...)
}

func (f *feeder) applyTimes(at EntryTimes, commands ...Command) []Result {
	f.tb.Helper()
	f.log = append(f.log, EncodeClockedEntry(at, "v2", withRules(commands)))
	results, err := f.store.Apply(f.index(), f.log[len(f.log)-1])
	if err != nil {
		f.tb.Fatal(err)
	}
	return results
}

// commandAt returns a write command whose request id has the given timestamp.
func (f *feeder) commandAt(now consent.Time, key Key, events ...event.Event) Command {
	c := f.command(key, events...)
	c.Write.RequestID = requestID(now, f.ids)
	return c
}

// foldedEvents returns the id's events, excluding events retained only as evidence.
func (f *feeder) foldedEvents(key Key) (events []event.Event) {
	f.tb.Helper()
	for _, e := range history(f.tb, f.store, key) {
		if e.RetainedUntil == 0 {
			events = append(events, e.ToFold())
		}
	}
	return events
}

// withFoldContext calls use with a FoldContext that can look up the id's removed forms.
func (f *feeder) withFoldContext(key Key, use func(rules.FoldContext)) {
	f.tb.Helper()
	e, head, err := f.store.beginPreview(f.stamp)
	if err != nil {
		f.tb.Fatal(err)
	}
	defer e.endPreview()

	use(e.foldContext(key, e.subject(key), head.Tenants[testTenant]))
	if e.err != nil {
		f.tb.Fatal(e.err)
	}
}

// foldAgain folds events into a new record, taking the id's removed forms into account.
func (f *feeder) foldAgain(key Key, events []event.Event) (record rules.Record) {
	f.tb.Helper()
	f.withFoldContext(key, func(in rules.FoldContext) {
		record = rules.FoldHistory(events, in)
	})
	return record
}

// logWrite logs a write for rapid's failure report. Times are relative to firstStamp.
func logWrite(rt *rapid.T, stamp consent.Time, w *WriteCommand) {
	for _, k := range w.Events {
		e := k.Event
		date := "no time"
		if e.OccurredAt != 0 {
			date = fmt.Sprintf("%+d ms", e.OccurredAt-firstStamp)
		}
		rt.Logf("write at %+d ms: key=%x kind=%s permissions=%v reference=%q time=%s undated=%t "+
			"import=%t importNumber=%d",
			stamp-firstStamp, k.Key[0], e.Kind, e.Scope.Permissions, e.Evidence.Reference, date,
			e.Undated, w.Import, w.ImportNumber)
	}
}

// consent returns the recorded consent of the first subject for a permission.
func (f *feeder) consent(permission string) rules.Consent {
	names := f.store.Head().Tenants[testTenant].Names
	p := &policy.Permission{Name: permission, ID: names.ID(event.PermissionName, permission)}
	p.PurposeID, p.ChannelID = names.Parts(p.ID)
	return f.record(nthKey(1)).Consent(p)
}
