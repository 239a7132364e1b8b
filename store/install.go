package store

import (
	"context"
	"io"
)

// Restore replaces the state by a snapshot. The new state is built separately and fully verified,
// on disk and in memory, before the old one changes. So after an error the old state is intact;
// ErrSnapshot means that the stream is at fault. Readers use the old state until it is replaced at
// once. Both states are in memory and on disk meanwhile.
func (s *Store) Restore(stream io.Reader) error {
	s.applying.Lock()
	defer s.applying.Unlock()
	if s.closed.Load() {
		return ErrClosed
	}

	// The snapshot replaces the state that a pending restore belongs to.
	s.state.Load().pendingRestore.discard()

	number := s.dir.nextNumber()
	st, err := s.build(context.Background(), s.dir.ledgerPath(number), stream, nil)
	if err != nil {
		return err
	}
	return s.switchTo(number, st)
}
