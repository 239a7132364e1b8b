package backups

import "io"

// Read-ahead is limited to 1 MiB, so throttling the consumer also throttles the background reads.
const (
	readAheadBytes   = 256 << 10
	readAheadBuffers = 4
)

// ReadAhead reads ahead from another reader in a background goroutine, so that an expensive reader
// and an expensive consumer run in parallel. It isn't safe for concurrent use.
type ReadAhead struct {
	filled chan []byte // closed after err is set
	empty  chan []byte
	stop   chan struct{}
	err    error

	current []byte // the buffer that is being consumed
	unread  []byte // the unread part of the current buffer
}

// NewReadAhead starts reading in the background. The caller must call Close, and must not use the
// underlying reader before that.
func NewReadAhead(from io.Reader) *ReadAhead {
	r := &ReadAhead{
		filled: make(chan []byte, readAheadBuffers),
		empty:  make(chan []byte, readAheadBuffers),
		stop:   make(chan struct{}),
	}
	for range readAheadBuffers {
		r.empty <- make([]byte, readAheadBytes)
	}

	go r.fill(from)
	return r
}

func (r *ReadAhead) fill(from io.Reader) {
	defer close(r.filled)

	for r.err == nil {
		select {
		case buffer := <-r.empty:
			// Don't wait to fill the buffer, which would delay the data of a slow upload.
			var n int
			n, r.err = from.Read(buffer[:cap(buffer)])
			r.filled <- buffer[:n] // never blocks: the channel can hold all readAheadBuffers
		case <-r.stop:
			r.err = io.ErrClosedPipe
		}
	}
}

// Read implements io.Reader.
func (r *ReadAhead) Read(p []byte) (int, error) {
	for len(r.unread) == 0 {
		if r.current != nil {
			r.empty <- r.current
		}

		var isOpen bool
		if r.current, isOpen = <-r.filled; !isOpen {
			return 0, r.err
		}
		r.unread = r.current
	}

	n := copy(p, r.unread)
	r.unread = r.unread[n:]
	return n, nil
}

// Close stops the goroutine. It waits for a read in progress.
func (r *ReadAhead) Close() {
	close(r.stop)
	for range r.filled {
		// Drain the channel until the goroutine exits and closes it.
	}
}
