package lists

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"os"

	"github.com/consentd/consentd/internal/textfile"
)

// recordStream lets the caller read standard input once beyond its buffered start. The returned
// function puts the bytes back that were read. It does nothing for any other file.
func (r *Reader) recordStream(f *file) (rewind func()) {
	stream := f.stream
	if stream == nil {
		return func() {}
	}
	kept := &spool{}
	r.zips = append(r.zips, kept)

	f.stream = nil
	f.open = func() (io.ReadCloser, error) { return io.NopCloser(io.TeeReader(stream, kept)), nil }

	return func() {
		f.stream = bufio.NewReaderSize(io.MultiReader(kept.reader(), stream), textfile.SampleBytes)
		f.open = func() (io.ReadCloser, error) { return io.NopCloser(f.stream), nil }
	}
}

// addSpooled adds a stream as a file that can be read several times.
func (s *fileSet) addSpooled(name string, in io.Reader) error {
	kept := &spool{}
	s.zips = append(s.zips, kept)
	size, err := io.Copy(kept, in)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}

	open := func() (io.ReadCloser, error) { return io.NopCloser(kept.reader()), nil }
	s.files = append(s.files, &file{name: name, size: size, open: open})
	return nil
}

// keptInMemory is the size up to which a spool needs no temporary file.
const keptInMemory = 4 << 20

// spool stores bytes: the first ones in memory, and the rest in a temporary file.
type spool struct {
	start    []byte
	rest     *os.File
	restSize int64
}

func (s *spool) Write(p []byte) (n int, err error) {
	if len(s.start) < keptInMemory {
		s.start = append(s.start, p...)
		return len(p), nil
	}

	if s.rest == nil {
		if s.rest, err = os.CreateTemp("", "consentd-"); err != nil {
			return 0, fmt.Errorf("the list can't be buffered (%w): pass it as a file, or set "+
				"TMPDIR to a writable directory", err)
		}
		_ = os.Remove(s.rest.Name()) // so that a crash leaves no ids behind; Windows refuses
	}

	n, err = s.rest.Write(p)
	s.restSize += int64(n)
	return n, err
}

// reader returns all bytes that were written.
func (s *spool) reader() io.Reader {
	return io.MultiReader(bytes.NewReader(s.start), io.NewSectionReader(s.rest, 0, s.restSize))
}

// Close removes the temporary file.
func (s *spool) Close() error {
	if s.rest == nil {
		return nil
	}
	err := s.rest.Close()
	_ = os.Remove(s.rest.Name()) // usually it has no name any more
	return err
}
