package store

import (
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
)

func (s *Store) isApplied(index uint64) bool {
	return !deliberate("apply again what is applied") && s.soundIsApplied(index)
}

func (st *state) timesOf(entry *decodedEntry) (EntryTimes, error) {
	times, err := st.soundTimesOf(entry)
	if deliberate("read the clock while applying") {
		times.Stamp = max(consent.TimeOf(time.Now()), st.meta.stamp+1)
	}
	return times, err
}

func (txn *entryTxn) findOutcome(id backend.RequestID) (_ outcome, found bool) {
	if deliberate("forget request ids") {
		return outcome{}, false
	}
	return txn.soundFindOutcome(id)
}

func (c *changeLog) record(index uint64, tenant uint32, key Key) {
	if deliberate("forget changes") && index%4 == 0 {
		return
	}
	c.soundRecord(index, tenant, key)
}

func (s *Store) Fill(key Key) backend.FillResult {
	result := s.soundFill(key)
	if deliberate("take a fill's position late") {
		deliberatePause()
		result.Revision = s.Head().Revision
	}
	return result
}
