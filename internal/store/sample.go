package store

import (
	"cmp"
	"fmt"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/store/internal/recordmem"
)

// SampleRecords is like EachRecord, but stops early once shouldStop returns true. shouldStop is
// polled periodically, even while other tenants' records are skipped. The result is the sampling
// probability, in (0, 1].
func (s *Store) SampleRecords(
	tenant *policy.Tenant, shouldStop func() bool, f func(rules.Record) error,
) (fraction float64, err error) {
	st := s.state.Load()
	if st.head.Load().Revision.Epoch != tenant.Epoch {
		return 0, errRestored
	}

	fraction = 1
	previous := -1.0 // the position of the previous record
	loop := s.options.Pacer.Loop()
	st.memory.Each(func(key Key, words []uint64) bool {
		loop.Pace()

		// Stop only at a shard boundary, where the sampled fraction is known.
		position := recordmem.Position(key)
		if endsShard := previous >= 0 && position != previous; endsShard && shouldStop() {
			fraction = position
			return false
		}
		previous = position

		if record := rules.Record(words); record.Tenant() == tenant.Number {
			err = f(record)
		}
		return err == nil
	})

	err = cmp.Or(err, st.memory.Err())
	if err == nil && s.state.Load() != st {
		err = fmt.Errorf("%w: the records were replaced during the scan", consent.ErrNotReady)
	}
	return fraction, err
}
