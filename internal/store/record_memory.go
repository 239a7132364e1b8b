package store

import "github.com/consentd/consentd/consent"

// RecordMemory returns the number of bytes used by the records and their index, and the current
// revision. Unlike Stats, it takes no lock and is cheap enough to call for every write.
func (s *Store) RecordMemory() (bytes int64, at consent.Revision) {
	st := s.state.Load()
	return int64(st.memory.Bytes()), st.head.Load().Revision
}
