package textfile

import (
	"bytes"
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
	return fmt.Errorf("failed to buffer the input (%w): set TMPDIR to a writable directory with "+
		"enough space", cause)
}

// Reader returns all bytes that were written.
func (s *Spool) Reader() io.Reader {
	return io.MultiReader(bytes.NewReader(s.start), io.NewSectionReader(s.rest, 0, s.restSize))
}

// Close removes the temporary file.
func (s *Spool) Close() error {
	if s.rest == nil {
		return nil
	}
	err := s.rest.Close()
	_ = os.Remove(s.rest.Name()) // usually already unlinked
	return err
}
