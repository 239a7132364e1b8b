// Package spool stores a stream on disk until it has been read once. The stream is split into
// segments, and each segment is removed as soon as it is read. So a stream that is copied elsewhere
// on the same disk never takes its space twice.
package spool

import (
	"errors"
	"fmt"
	"io"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/internal/durable"
)

// segmentBytes is the size of each segment but the last.
const segmentBytes = 4 << 20

// Spool is written to its end, and then read. It isn't safe for concurrent use. Its files aren't
// synced, and end with durable.TemporarySuffix, because they are useless after a crash.
type Spool struct {
	fs           vfs.FS
	prefix       string
	segmentBytes int64

	size    int64 // the number of bytes written
	created int   // the number of segments created
	removed int   // the number of segments removed, from the first on

	writing durable.Writer // has the last segment while that is open
	reading vfs.File       // the first segment that isn't removed, or nil
}

// New returns an empty spool whose paths begin with a prefix. The caller must close it.
func New(fs vfs.FS, prefix string) *Spool {
	return &Spool{fs: fs, prefix: prefix, segmentBytes: segmentBytes}
}

// Size returns the number of bytes that were written.
func (s *Spool) Size() int64 { return s.size }

// Write implements io.Writer. It must not be called after Read.
func (s *Spool) Write(p []byte) (written int, err error) {
	for written < len(p) {
		if s.size == int64(s.created)*s.segmentBytes {
			if err := s.createSegment(); err != nil {
				return written, err
			}
		}

		room := int64(s.created)*s.segmentBytes - s.size
		rest := p[written:]
		n, err := s.writing.Write(rest[:min(room, int64(len(rest)))])
		written += n
		s.size += int64(n)
		if err != nil {
			return written, err
		}
	}
	return written, nil
}

func (s *Spool) createSegment() error {
	if err := closeFile(&s.writing.File); err != nil {
		return err
	}

	file, err := s.fs.Create(s.path(s.created), vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	s.writing.File = file
	s.created++
	return nil
}

// Read implements io.Reader.
func (s *Spool) Read(p []byte) (int, error) {
	if err := closeFile(&s.writing.File); err != nil {
		return 0, err
	}

	for s.removed < s.created {
		if s.reading == nil {
			file, err := s.fs.Open(s.path(s.removed))
			if err != nil {
				return 0, err
			}
			s.reading = file
		}

		n, err := s.reading.Read(p)
		if !errors.Is(err, io.EOF) {
			return n, err
		}
		if err := s.removeSegment(); err != nil || n > 0 {
			return n, err
		}
	}
	return 0, io.EOF
}

// removeSegment removes the first segment that is left.
func (s *Spool) removeSegment() error {
	err := errors.Join(closeFile(&s.reading), s.fs.Remove(s.path(s.removed)))
	s.removed++
	return err
}

// Close removes the segments that weren't read.
func (s *Spool) Close() error {
	err := closeFile(&s.writing.File)
	for s.removed < s.created {
		err = errors.Join(err, s.removeSegment())
	}
	return err
}

func (s *Spool) path(segment int) string {
	return fmt.Sprintf("%s-%06d%s", s.prefix, segment, durable.TemporarySuffix)
}

// closeFile closes a file unless it is nil, and sets it to nil.
func closeFile(file *vfs.File) error {
	if *file == nil {
		return nil
	}

	err := (*file).Close()
	*file = nil
	return err
}
