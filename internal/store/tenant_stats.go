package store

import (
	"cmp"
	"context"

	"github.com/cockroachdb/pebble/v2"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/lib/pacer"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// TenantStats counts a tenant's subjects and events, and what erasing all subjects would keep.
type TenantStats struct {
	Subjects      int
	Events        int
	Denials       int          // blocking events, which survive an erasure
	Evidence      int          // events retained temporarily as evidence
	EvidenceUntil consent.Time // when the last evidence is due for removal; 0 for none
}

// addEvidence counts an event that is retained as evidence until the given time.
func (t *TenantStats) addEvidence(until consent.Time) {
	t.Evidence++
	t.EvidenceUntil = max(t.EvidenceUntil, until)
}

// addKeptByErasure counts the events in events[first:end] that an erasure would keep. The
// surrounding events are only context.
func (t *TenantStats) addKeptByErasure(
	events []storedEvent, first, end int, pol *policy.Policy, now consent.Time,
) {
	history := make([]event.Event, len(events))
	for i := range events {
		history[i] = *events[i].event
	}

	// Simulate an erasure at the maximum timestamp, which covers every event.
	erasure := event.Event{Kind: event.Erased, OccurredAt: event.MaxTime}
	effects := rules.ErasureEffects(history, erasure, pol)

	for i := first; i < end; i++ {
		switch kind := history[i].Kind; {
		case kind == event.Linked || kind == event.Unlinked:
			// Links may also survive an erasure, but don't count as blocking events.
		case effects[i].Folded:
			t.Denials++
		case effects[i].RetainedUntil > now:
			t.addEvidence(effects[i].RetainedUntil)
		}
	}
}

// TenantStats returns a tenant's statistics, or ErrUnknownTenant. It reads all records, and the
// tenant's events.
func (s *Store) TenantStats(ctx context.Context, tenant string) (stats TenantStats, err error) {
	var after *Key
	for more := true; more && err == nil; more = after != nil {
		after, err = s.AddTenantStats(ctx, &stats, tenant, after, nil)
	}
	return stats, err
}

// maxEventsCounted limits the events that one call of AddTenantStats reads. The call still reads
// its last history to the end.
const maxEventsCounted = 20_000

// AddTenantStats adds one page of a tenant's subjects to stats. The page covers the keys in (after,
// last], where nil means unbounded. One call reads a limited number of records and events. If it
// stops early, next is the last key that it read.
func (s *Store) AddTenantStats(
	ctx context.Context, stats *TenantStats, tenant string, after, last *Key,
) (next *Key, err error) {
	upper := []byte{prefixRecord + 1}
	if last != nil {
		upper = firstRecordKey(last)
	}

	err = s.withTenant(tenant, func(st *state, t *policy.Tenant) error {
		pinned := st.ledger.db.NewSnapshot()
		defer pinned.Close() //nolint:errcheck // closing a snapshot never fails

		subjects, err := newSubjectReader(pinned)
		if err != nil {
			return err
		}
		counter := tenantCounter{
			stats:     stats,
			tenant:    t.Number,
			subjects:  subjects,
			loop:      s.options.Pacer.Loop(),
			histories: chunkReader{from: pinned, long: minSummarized},
		}
		now := st.head.Load().Stamp
		counter.histories.handle = func(_ Key, events []storedEvent, first, end int) error {
			stats.addKeptByErasure(events, first, end, t.Policy, now)
			return ctx.Err()
		}

		next, err = counter.addPage(pinned, firstRecordKey(after), upper)
		return subjects.close(cmp.Or(err, ctx.Err()))
	})
	return next, err
}

// tenantCounter accumulates one tenant's statistics.
type tenantCounter struct {
	stats     *TenantStats
	tenant    uint32
	subjects  *subjectReader
	histories chunkReader
	loop      pacer.Loop
}

// addPage counts the subjects whose record keys are in [lower, upper). If it stops early, it
// returns the key of the last record read.
func (c *tenantCounter) addPage(from pebble.Reader, lower, upper []byte) (next *Key, err error) {
	maxEvents := c.stats.Events + maxEventsCounted
	scanned := 0
	var words []uint64
	var last Key

	// Scan the records, because event keys don't identify the tenant.
	err = scan(from, lower, upper, func(key, value []byte) (err error) {
		if scanned == maxRecordsScanned || c.stats.Events >= maxEvents {
			next = &last
			return errStop
		}
		scanned++
		c.loop.Pace()

		if words, err = decodeRecordValue(words, key, value); err != nil {
			return err
		}
		last = decodeKey(key[1:])
		if rules.Record(words).Tenant() != c.tenant {
			return nil
		}
		return c.addSubject(last)
	})
	return next, cmp.Or(err, c.histories.flush())
}

// addSubject adds a subject with its events. A subject without events isn't counted.
func (c *tenantCounter) addSubject(subject Key) error {
	eventsBefore := c.stats.Events
	err := c.subjects.events(subject, func(key, value []byte) error {
		c.loop.Pace()

		// Count retained evidence here, because the chunk reader skips it.
		c.stats.Events++
		if _, stored, _ := readEventHeader(value); stored.retainedUntil != 0 {
			c.stats.addEvidence(stored.retainedUntil)
		}
		return c.histories.add(key, value)
	})

	if c.stats.Events > eventsBefore {
		c.stats.Subjects++
	}
	return err
}

// UnerasedSubjects returns up to limit subjects of a tenant that were never erased, or have events
// after their last erasure. They are in key order, starting after the given key. next is the cursor
// for the next page, or nil. A page may be empty, because one call scans a limited number of
// records.
func (s *Store) UnerasedSubjects(
	tenant string, after *Key, limit int,
) (subjects []Key, next *Key, err error) {
	err = s.withTenant(tenant, func(st *state, t *policy.Tenant) error {
		next, err = scanRecords(st.ledger.db, after, func(key Key, record rules.Record) bool {
			if record.Tenant() == t.Number && record.ErasedAt() != record.Newest() {
				subjects = append(subjects, key)
			}
			return len(subjects) < limit
		})
		return err
	})
	return subjects, next, err
}
