package snapshot

import (
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/consentd/consentd/internal/store"
)

// outgoingStream streams the current state to a follower. It uses no disk space, except to retain
// values that are overwritten while the state is pinned.
//
// Raft needs the size up front, so the state is read twice: once to measure it, and once to send
// it. Writing a temporary file instead would take more space than the ledger for each follower.
type outgoingStream struct {
	size     int64
	pipe     *io.PipeReader
	progress *progress

	writer     sync.WaitGroup // the goroutine that fills the pipe, and then unpins the state
	releaseLog func()
}

// openOutgoing pins the current state and returns a stream of it. The state must be at least as new
// as the given snapshot. Closing the stream calls releaseLog.
func (ss *Store) openOutgoing(marker *Info, releaseLog func()) (*outgoingStream, error) {
	state, err := ss.options.Source.Snapshot()
	if err != nil {
		return nil, err
	}
	size, err := ss.measure(state, marker)
	if err != nil {
		return nil, errors.Join(err, state.Close())
	}

	reader, writer := io.Pipe()
	stream := &outgoingStream{
		size:       size,
		pipe:       reader,
		progress:   newProgress(ss.options.Logger, "sending a snapshot", size),
		releaseLog: sync.OnceFunc(releaseLog),
	}

	// Unpin the state as soon as it is sent, without waiting for the follower to install it.
	stream.writer.Go(func() {
		err := writeState(state, writer)
		_ = writer.CloseWithError(errors.Join(err, state.Close())) // always returns nil
	})
	return stream, nil
}

// measure returns the encoded size of state. It fails if state is older than the given snapshot.
func (ss *Store) measure(state *store.Snapshot, marker *Info) (int64, error) {
	if state.Index() < marker.Covers {
		return 0, fmt.Errorf("the state is at index %d, behind its snapshot at index %d",
			state.Index(), marker.Covers)
	}

	measured := newProgress(ss.options.Logger, "measuring a snapshot for another replica", 0)
	size, err := state.Size(func(bytes int64) error {
		measured.add(bytes - measured.bytes)
		return ss.sendCtx.Err()
	})
	if err != nil {
		return 0, err
	}
	size += int64(HeaderBytes)

	if ss.options.OnBuild != nil {
		ss.options.OnBuild(time.Since(measured.began), size)
	}
	return size, nil
}

// SetReceiver adds the follower's id to the progress logs. Call it before the first Read.
func (s *outgoingStream) SetReceiver(id string) {
	s.progress.log = s.progress.log.With("replica", id)
	s.progress.report(s.progress.message)
}

func (s *outgoingStream) Read(p []byte) (int, error) {
	n, err := s.pipe.Read(p)
	s.progress.add(int64(n))
	if n > 0 && s.progress.bytes == s.size {
		s.progress.report("snapshot sent")
	}
	return n, err
}

// Close blocks until the state is unpinned. It is idempotent, and may be called concurrently with
// Read.
func (s *outgoingStream) Close() error {
	err := s.pipe.Close()
	s.writer.Wait()
	s.releaseLog()
	return err
}
