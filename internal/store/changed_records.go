package store

import (
	"fmt"
	"math"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/store/internal/recordmem"
)

// EachChangedRecord is like EachRecord, but may skip the records that haven't changed after a
// revision. It skips none for the zero revision.
func (s *Store) EachChangedRecord(
	tenant *policy.Tenant, after consent.Revision, f func(rules.Record) error,
) error {
	st := s.state.Load()
	if st.head.Load().Revision.Epoch != tenant.Epoch {
		return errRestored
	}

	changed, isKnown := st.changedShards(tenant, after)
	scanner := st.memory.NewScanner()
	loop := s.options.Pacer.Loop()
	for shard := range recordmem.Shards {
		if isKnown && !changed[shard] {
			continue
		}
		for _, words := range scanner.Shard(shard) {
			loop.Pace()
			if record := rules.Record(words); record.Tenant() == tenant.Number {
				if err := f(record); err != nil {
					return err
				}
			}
		}
	}

	if s.state.Load() != st {
		return fmt.Errorf("%w: the records were replaced during the scan", consent.ErrNotReady)
	}
	return st.memory.Err()
}

// changedShards returns the shards in which a tenant's records have changed after a revision.
// isKnown is false if the change log doesn't reach back that far.
func (st *state) changedShards(
	tenant *policy.Tenant, after consent.Revision,
) (changed map[int]bool, isKnown bool) {
	head := st.head.Load().Revision
	if after.Epoch != head.Epoch || after == (consent.Revision{}) {
		return nil, false
	}

	// Buckets and shards both consist of a key's top bits.
	bucketsPerShard := int(Key{math.MaxUint64}.Bucket()+1) / recordmem.Shards

	changed = map[int]bool{}
	for after.Index < head.Index {
		changes, err := st.changes.since(after, math.MaxInt, nil)
		if err != nil {
			return nil, false
		}
		for _, subject := range changes.Subjects {
			if subject.Tenant == tenant.Number {
				changed[int(subject.Bucket)/bucketsPerShard] = true
			}
		}
		after = changes.To
	}
	return changed, true
}
