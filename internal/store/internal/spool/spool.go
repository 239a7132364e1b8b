// Package spool implements a byte queue whose writer never waits for its reader. The backlog is
// kept in memory up to a limit, and then spills to compressed temporary files.
package spool

import (
	"cmp"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"strconv"
	"sync"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/internal/lib/codec"
	"github.com/klauspost/compress/s2"
)

// errStopped is returned to the reader after Stop.
var errStopped = errors.New("the spool was stopped")

// Options configure a spool.
type Options struct {
	FS vfs.FS
	// Dir is a directory that only this spool uses. It is created with the first file.
	Dir string
	// ChunkBytes is the size at which a chunk is complete. Each file holds one chunk.
	ChunkBytes int
	// MemoryBytes limits the total size of the complete chunks held in memory.
	MemoryBytes int
}

// Spool is a queue for one writer and one reader, which may run concurrently. A file is removed as
// soon as it is read. Files aren't synced, because they are useless after a crash.
type Spool struct {
	options Options

	mu          sync.Mutex
	changed     sync.Cond
	chunks      []chunk // the complete chunks, the oldest first
	tail        []byte  // the bytes after the complete chunks
	memoryBytes int     // the size of the chunks in memory
	files       int     // the number of files so far
	compressed  []byte  // scratch space of the writer
	isEnded     bool
	isStopped   bool
	err         error // first disk error

	// The fields below belong to the reader.
	unread          []byte
	stored, decoded []byte // scratch space
}

// chunk is a segment of the queue. It is stored in data if that is set, and otherwise in a file.
type chunk struct {
	data []byte

	file     int
	size     int
	checksum uint32
}

// New returns an empty spool. The caller must call Remove.
func New(options Options) *Spool {
	s := &Spool{options: options}
	s.changed.L = &s.mu
	return s
}

// Add appends a copy of data. It does nothing after End, Stop or a disk error. Next and Err report
// such an error.
func (s *Spool) Add(data []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.isEnded || s.isStopped || s.err != nil {
		return
	}

	s.tail = append(s.tail, data...)
	if len(s.tail) >= s.options.ChunkBytes {
		s.completeChunk()
	}
	s.changed.Signal()
}

// End closes the write side. The reader gets io.EOF after the remaining data.
func (s *Spool) End() {
	s.mu.Lock()
	defer s.mu.Unlock()

	// Skip the write after a failure, because completeChunk would overwrite s.err.
	if len(s.tail) > 0 && s.err == nil {
		s.completeChunk()
	}
	s.isEnded = true
	s.tail, s.compressed = nil, nil
	s.changed.Signal()
}

// completeChunk queues the tail buffer as a chunk, spilling it to disk if memory is full.
func (s *Spool) completeChunk() {
	if s.memoryBytes+len(s.tail) <= s.options.MemoryBytes {
		s.memoryBytes += len(s.tail)
		s.chunks = append(s.chunks, chunk{data: s.tail})
		s.tail = nil
		return
	}

	s.compressed = s2.EncodeSnappy(s.compressed[:cap(s.compressed)], s.tail)
	s.tail = s.tail[:0]
	s.files++
	s.chunks = append(s.chunks, chunk{
		file: s.files,
		size: len(s.compressed),
		checksum: crc32.Checksum(s.compressed,
			codec.Castagnoli),
	})
	s.err = s.writeFile(s.files, s.compressed)
}

func (s *Spool) writeFile(number int, data []byte) error {
	if isFirst := number == 1; isFirst {
		if err := s.options.FS.MkdirAll(s.options.Dir, 0o700); err != nil {
			return err
		}
	}

	file, err := s.options.FS.Create(s.path(number), vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	_, err = file.Write(data)
	return errors.Join(err, file.Close())
}

func (s *Spool) path(number int) string {
	return s.options.FS.PathJoin(s.options.Dir, strconv.Itoa(number))
}

// Next blocks until data is available, and returns the data of one or more complete Add calls. The
// result is valid until the next call. The error is io.EOF, errStopped or a disk error.
func (s *Spool) Next() ([]byte, error) {
	next, err := s.take()
	if err != nil || next.data != nil {
		return next.data, err
	}

	// The file is read without the lock, so that the writer doesn't wait for it.
	data, err := s.readFile(next)
	if err != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.err = cmp.Or(s.err, err)
		return nil, err
	}
	return data, nil
}

// take waits for the oldest chunk, which may be incomplete, and removes it from the queue.
func (s *Spool) take() (chunk, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	for {
		switch {
		case s.err != nil:
			return chunk{}, s.err
		case s.isStopped:
			return chunk{}, errStopped
		case len(s.chunks) > 0:
			oldest := s.chunks[0]
			s.chunks[0] = chunk{} // let the data be garbage collected
			s.chunks = s.chunks[1:]
			s.memoryBytes -= len(oldest.data)
			return oldest, nil
		case len(s.tail) > 0:
			incomplete := chunk{data: s.tail}
			s.tail = nil
			return incomplete, nil
		case s.isEnded:
			return chunk{}, io.EOF
		}
		s.changed.Wait()
	}
}

// readFile returns the content of a chunk's file, and removes the file.
func (s *Spool) readFile(c chunk) ([]byte, error) {
	path := s.path(c.file)
	file, err := s.options.FS.Open(path)
	if err != nil {
		return nil, err
	}

	if cap(s.stored) < c.size {
		s.stored = make([]byte, c.size)
	}
	stored := s.stored[:c.size]
	_, err = io.ReadFull(file, stored)
	if err := errors.Join(err, file.Close()); err != nil {
		// The cause isn't wrapped, because a caller could take its io.EOF for the end of the queue.
		return nil, fmt.Errorf("reading %s: %s", path, err.Error())
	}
	if crc32.Checksum(stored, codec.Castagnoli) != c.checksum {
		return nil, fmt.Errorf("checksum mismatch in %s: check the disk", path)
	}

	if s.decoded, err = s2.Decode(s.decoded, stored); err != nil {
		return nil, fmt.Errorf("decompressing %s: %w", path, err)
	}
	return s.decoded, s.options.FS.Remove(path)
}

// Read implements io.Reader. Calls to Read and Next must not be mixed.
func (s *Spool) Read(p []byte) (n int, err error) {
	if len(s.unread) == 0 {
		if s.unread, err = s.Next(); err != nil {
			return 0, err
		}
	}

	n = copy(p, s.unread)
	s.unread = s.unread[n:]
	return n, nil
}

// Err returns the first disk error, or nil.
func (s *Spool) Err() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.err
}

// Stop drops the backlog, and makes reads fail with errStopped. It returns immediately, and leaves
// the files for Remove to delete.
func (s *Spool) Stop() {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.isStopped = true
	s.chunks, s.tail, s.compressed = nil, nil, nil
	s.changed.Signal()
}

// Remove stops the spool, and removes its directory.
func (s *Spool) Remove() error {
	s.Stop()
	return s.options.FS.RemoveAll(s.options.Dir)
}
