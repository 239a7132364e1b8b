package store

import "github.com/consentd/consentd/consent"

// RecordMemory returns the memory of the records and their index in bytes, and the revision that
// they have reached. Unlike Stats, it takes no lock and is cheap enough for every write.
func (s *Store) RecordMemory() (bytes int64, at consent.Revision) {
	st := s.state.Load()
	return int64(st.memory.Bytes()), st.head.Load().Revision
}
