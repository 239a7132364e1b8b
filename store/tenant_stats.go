package store

import (
	"context"
	"errors"

	"github.com/consentd/consentd/consent"
)

// TenantStats counts a tenant's subjects and events, and what an erasure of all would keep.
type TenantStats struct {
	Subjects      int
	Events        int
	Denials       int          // blocking events, which go on applying
	Evidence      int          // events that are kept as evidence for a time
	EvidenceUntil consent.Time // when the last evidence is due for removal; 0 for none
}

// addEvidence counts an event that is kept as evidence until a time.
func (t *TenantStats) addEvidence(until consent.Time) {
	t.Evidence++
	t.EvidenceUntil = max(t.EvidenceUntil, until)
}

// addKeptByErasure counts the events of events[first:end] that an erasure would keep. The events
// around that range only help to decide.
func (t *TenantStats) addKeptByErasure(
	events []storedEvent, first, end int, policy *consent.Policy, now consent.Time,
) {
	history := make([]consent.Event, len(events))
	for i := range events {
		history[i] = *events[i].event
	}

	// An erasure at the latest time reaches every event.
	erasure := consent.Event{Kind: consent.Erased, OccurredAt: consent.MaxTime}
	effects := consent.ErasureEffects(history, erasure, policy)

	for i := first; i < end; i++ {
		switch kind := history[i].Kind; {
		case kind == consent.Linked || kind == consent.Unlinked:
			// An erasure may keep links, but they deny nothing.
		case effects[i].Folded:
			t.Denials++
		case effects[i].RetainedUntil > now:
			t.addEvidence(effects[i].RetainedUntil)
		}
	}
}

// TenantStats returns a tenant's figures, or ErrUnknownTenant. It reads all events.
func (s *Store) TenantStats(ctx context.Context, tenant string) (stats TenantStats, err error) {
	err = s.withTenant(tenant, func(st *state, t *consent.Tenant) error {
		return s.countTenant(ctx, st, t, &stats)
	})
	return stats, err
}

// countTenant adds a tenant's subjects and events to stats.
func (s *Store) countTenant(
	ctx context.Context, st *state, tenant *consent.Tenant, stats *TenantStats,
) error {
	histories := chunkReader{from: st.ledger.db, long: minSummarized}
	histories.handle = func(_ Key, events []storedEvent, first, end int) error {
		stats.addKeptByErasure(events, first, end, tenant.Policy, st.head.Load().Stamp)
		return ctx.Err()
	}

	var buffer Buffer
	var subject Key
	inTenant := false
	loop := s.options.Pacer.Loop()
	err := scanPrefix(st.ledger.db, []byte{prefixEvent}, func(key, value []byte) error {
		loop.Pace()

		// The key of an event doesn't show its tenant. Only the subject's record does.
		if next := decodeKey(key[1:]); next != subject {
			subject = next
			record := consent.Record(st.memory.Get(subject, &buffer))
			inTenant = record != nil && record.Tenant() == tenant.Number
			if inTenant {
				stats.Subjects++
			}
		}
		if !inTenant {
			return nil
		}

		// Evidence of an earlier erasure is counted here, because histories leaves it out.
		stats.Events++
		if _, stored, _ := readEventHeader(value); stored.retainedUntil != 0 {
			stats.addEvidence(stored.retainedUntil)
		}
		return histories.add(key, value)
	})
	return errors.Join(err, histories.flush())
}

// UnerasedSubjects returns up to limit subjects of a tenant that have events after their last
// erasure, or were never erased. They are in key order and follow after. next is the start of the
// next page, or nil if there is none. A page may be empty, because one call scans a limited number
// of records.
func (s *Store) UnerasedSubjects(
	tenant string, after *Key, limit int,
) (subjects []Key, next *Key, err error) {
	err = s.withTenant(tenant, func(st *state, t *consent.Tenant) error {
		next, err = scanRecords(st.ledger.db, after, func(key Key, record consent.Record) bool {
			if record.Tenant() == t.Number && record.ErasedAt() != record.Newest() {
				subjects = append(subjects, key)
			}
			return len(subjects) < limit
		})
		return err
	})
	return subjects, next, err
}
