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
	Denials       int          // denials, which stay in force
	Evidence      int          // events that are kept as evidence for a time
	EvidenceUntil consent.Time // when the last evidence is due for removal; 0 for none
}

// TenantStats returns a tenant's figures, or ErrUnknownTenant. It reads all events.
func (s *Store) TenantStats(ctx context.Context, tenant string) (h TenantStats, err error) {
	addEvidence := func(until consent.Time) {
		h.Evidence++
		h.EvidenceUntil = max(h.EvidenceUntil, until)
	}
	err = s.withTenant(tenant, func(st *state, t *consent.Tenant) error {
		r := historyReader{from: st.ledger.db, long: longHistory}
		r.handle = func(_ Key, events []storedEvent, first, end int) error {
			history := make([]consent.Event, len(events))
			for i := range events {
				history[i] = *events[i].event
			}
			erasure := consent.Event{Kind: consent.Erased, OccurredAt: consent.MaxTime}
			for i, effect := range consent.ErasureEffects(history, erasure, t.Policy)[first:end] {
				switch kind := history[first+i].Kind; {
				case kind == consent.Linked || kind == consent.Unlinked: // they deny nothing
				case effect.Folded:
					h.Denials++
				case effect.RetainedUntil > st.head.Load().Stamp:
					addEvidence(effect.RetainedUntil)
				}
			}
			return ctx.Err()
		}
		var buffer Buffer
		var subject Key
		isOurs := false
		loop := s.options.Pacer.Loop()
		err := scanPrefix(st.ledger.db, []byte{prefixEvent}, func(key, value []byte) error {
			loop.Pace()
			if next := decodeKey(key[1:]); next != subject {
				record := consent.Record(st.memory.Get(next, &buffer))
				subject, isOurs = next, record != nil && record.Tenant() == t.Number
				if isOurs {
					h.Subjects++
				}
			}
			if !isOurs {
				return nil
			}
			h.Events++
			if _, event, _ := readEventHeader(value); event.retainedUntil != 0 {
				addEvidence(event.retainedUntil)
			}
			return r.add(key, value)
		})
		return errors.Join(err, r.flush())
	})
	return h, err
}

// UnerasedSubjects returns up to limit subjects of a tenant that have events after their last
// erasure, or were never erased. They are in key order and follow after. next is the start of the
// next page, or nil if there is none. A page may be empty, because one call scans a limited number
// of records.
func (s *Store) UnerasedSubjects(
	tenant string, after *Key, limit int,
) (subjects []Key, next *Key, err error) {
	err = s.withTenant(tenant, func(st *state, t *consent.Tenant) error {
		next, err = scanRecords(st.ledger.db, after, func(key Key, r consent.Record) bool {
			if r.Tenant() == t.Number && r.ErasedAt() != r.Newest() {
				subjects = append(subjects, key)
			}
			return len(subjects) < limit
		})
		return err
	})
	return subjects, next, err
}
