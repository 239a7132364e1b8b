package textfile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
)

// SpoolMemoryBytes is the size up to which a Spool needs no temporary file.
const SpoolMemoryBytes = 4 << 20

// Spool is an in-memory buffer that spills to a temporary file.
type Spool struct {
	start    []byte
	rest     *os.File
	restSize int64
}

// Write appends to the spool. Its errors suggest a remedy.
func (s *Spool) Write(p []byte) (int, error) {
	if len(s.start) < SpoolMemoryBytes {
		s.start = append(s.start, p...)
		return len(p), nil
	}

	if s.rest == nil {
		file, err := os.CreateTemp("", "consentd-")
		if err != nil {
			return 0, spoolError(err)
		}
		s.rest = file
		_ = os.Remove(file.Name()) // unlink now, so that a crash leaves no ids; fails on Windows
	}

	n, err := s.rest.Write(p)
	s.restSize += int64(n)
	if err != nil {
		return n, spoolError(err)
	}
	return n, nil
}

func spoolError(cause error) error {
	return fmt.Errorf("failed to buffer the data (%w): set TMPDIR to a writable directory with "+
		"enough space", cause)
}

// Size returns the number of bytes written.
func (s *Spool) Size() int64 { return int64(len(s.start)) + s.restSize }

// ReadAt implements io.ReaderAt.
func (s *Spool) ReadAt(p []byte, offset int64) (int, error) {
	n, err := bytes.NewReader(s.start).ReadAt(p, offset)
	if !errors.Is(err, io.EOF) || s.rest == nil {
		return n, err
	}

	more, err := s.rest.ReadAt(p[n:], max(0, offset-int64(len(s.start))))
	return n + more, err
}

// Spooled reads the content of a Spool. Unlike other streams, it can be read repeatedly.
type Spooled struct{ *io.SectionReader }

// Reader returns a reader for the bytes written so far.
func (s *Spool) Reader() Spooled { return Spooled{io.NewSectionReader(s, 0, s.Size())} }

// Close removes the temporary file.
func (s *Spool) Close() error {
	if s.rest == nil {
		return nil
	}
	err := s.rest.Close()
	_ = os.Remove(s.rest.Name()) // usually already unlinked
	return err
}
