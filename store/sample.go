package store

import (
	"cmp"
	"fmt"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/store/internal/recordmem"
)

// SampleRecords is EachRecord for a caller with limited time. It calls shouldStop now and then,
// also while it skips the records of other tenants, and ends once that reports true. It returns the
// probability with which each record of the tenant was passed to f. That is above 0, and 1 if all
// records were.
func (s *Store) SampleRecords(
	tenant *consent.Tenant, shouldStop func() bool, f func(consent.Record) error,
) (fraction float64, err error) {
	st := s.state.Load()
	if st.head.Load().Revision.Epoch != tenant.Epoch {
		return 0, ErrRestored
	}

	fraction = 1
	previous := -1.0 // the position of the previous record
	loop := s.options.Pacer.Loop()
	st.memory.Each(func(key Key, words []uint64) bool {
		loop.Pace()

		// Only whole shards are a sample of a known fraction.
		position := recordmem.Position(key)
		if endsShard := previous >= 0 && position != previous; endsShard && shouldStop() {
			fraction = position
			return false
		}
		previous = position

		if record := consent.Record(words); record.Tenant() == tenant.Number {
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
