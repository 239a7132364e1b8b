package enumerate

import (
	"bytes"
	"cmp"
	"errors"
	"io"
	"log/slog"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/retention"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/store"
)

const tenant = "shop"

// replica is the interface to the store under test. buggyReplica wraps it to inject bugs.
type replica interface {
	apply(now consent.Time, commands ...store.Command)
	preview(now consent.Time, w store.WriteCommand) store.Result
	tryApply(now consent.Time, commands ...store.Command) []store.Result
	chooseExpired(now consent.Time) []store.Command

	tenant() *policy.Tenant
	tenants() map[string]*policy.Tenant
	record(key store.Key) rules.Record
	withAlias(own, alias rules.Record) rules.Record
	pastRecord(key store.Key, at consent.Time) (r rules.Record, isKnown bool)
	history(key store.Key) []backend.RecordedEvent
	imported(number uint64) []store.Key

	snapshot() []byte
	install(snapshot []byte)
	pin() io.Closer
	open(files vfs.FS, summarizes bool)
	close()
}

// realReplica wraps a real store whose log entries come from the test. Any error fails the test.
type realReplica struct {
	t      *testing.T
	store  *store.Store
	index  uint64
	buffer store.Buffer
}

func (r *realReplica) open(files vfs.FS, summarizes bool) {
	o := store.Options{FS: files, Logger: slog.New(slog.DiscardHandler), Changes: 64}
	if summarizes {
		o = o.WithSummariesFrom(1)
	}

	opened, err := store.Open(o)
	must(r.t, err)
	r.store = opened
}

func (r *realReplica) close() { must(r.t, r.store.Close()) }

func (r *realReplica) apply(now consent.Time, commands ...store.Command) {
	results := r.tryApply(now, commands...)
	for i := range results {
		must(r.t, results[i].Err)
	}
}

// tryApply applies one log entry. Unlike apply, it doesn't fail the test if a command is rejected.
func (r *realReplica) tryApply(now consent.Time, commands ...store.Command) []store.Result {
	for i := range commands {
		commands[i].Rules = version.NewestRules
	}
	times := store.EntryTimes{Stamp: now, Now: now, DueBy: now}

	r.index++
	results, err := r.store.Apply(r.index, store.EncodeClockedEntry(times, "test", commands))
	must(r.t, err)
	return results
}

// chooseExpired runs a retention pass and returns its delete commands without applying them.
func (r *realReplica) chooseExpired(now consent.Time) (deletions []store.Command) {
	_, err := r.store.DeleteExpired(r.t.Context(), func(c store.Command) error {
		if c.Retention.Step == retention.Tick {
			r.apply(now, c)
		} else {
			deletions = append(deletions, c)
		}
		return nil
	})
	must(r.t, err)
	return deletions
}

func (r *realReplica) tenants() map[string]*policy.Tenant { return r.store.Head().Tenants }

func (r *realReplica) preview(now consent.Time, w store.WriteCommand) store.Result {
	result, err := r.store.Preview(w, now)
	must(r.t, cmp.Or(err, result.Err))
	return result
}

func (r *realReplica) tenant() *policy.Tenant { return r.store.Head().Tenants[tenant] }

func (r *realReplica) record(key store.Key) rules.Record {
	return slices.Clone(r.store.Record(key, &r.buffer))
}

// withAlias merges two records the way the server does for a check with --also.
func (r *realReplica) withAlias(own, alias rules.Record) rules.Record {
	return own.WithAliases([]rules.Record{alias}, r.tenant())
}

func (r *realReplica) pastRecord(key store.Key, at consent.Time) (rules.Record, bool) {
	past, err := r.store.PastRecord(r.tenant(), key, at)
	if errors.Is(err, consent.ErrPastUnknown) {
		return nil, false
	}
	must(r.t, err)
	return past.Then.Served, true
}

func (r *realReplica) history(key store.Key) []backend.RecordedEvent {
	events, _, err := r.store.History(key, backend.HistoryPage{Limit: 100})
	must(r.t, err)
	return events
}

func (r *realReplica) imported(number uint64) (keys []store.Key) {
	subjects, err := r.store.ImportedSubjects(tenant, number, nil, maxIDs*batchSize+1)
	must(r.t, err)
	for _, subject := range subjects {
		keys = append(keys, subject.Key)
	}
	return keys
}

func (r *realReplica) snapshot() []byte {
	snapshot, err := r.store.Snapshot()
	must(r.t, err)

	var stream bytes.Buffer
	_, err = snapshot.WriteTo(&stream)
	must(r.t, errors.Join(err, snapshot.Close()))
	return stream.Bytes()
}

func (r *realReplica) install(snapshot []byte) {
	must(r.t, r.store.Restore(bytes.NewReader(snapshot)))
}

// pin holds a snapshot open. Otherwise Pebble would try to schedule a compaction after every
// preview.
func (r *realReplica) pin() io.Closer {
	snapshot, err := r.store.Snapshot()
	must(r.t, err)
	return snapshot
}

func must(t *testing.T, err error) { //nolint:thelper // Helper is too slow for millions of calls
	if err != nil {
		t.Helper()
		t.Fatal(err)
	}
}
