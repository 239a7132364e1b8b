package lists

import (
	"bufio"
	"errors"
	"fmt"
	"io"

	"github.com/consentd/consentd/internal/lib/textfile"
)

// recordStream allows one extra pass over standard input, by spooling everything that is read. The
// returned function rewinds the stream. For a regular file, both are no-ops.
func (r *Reader) recordStream(f *file) (rewind func()) {
	stream := f.stream
	if stream == nil {
		return func() {}
	}
	kept := &textfile.Spool{}
	r.zips = append(r.zips, kept)

	f.stream = nil
	f.open = func() (io.ReadCloser, error) { return io.NopCloser(io.TeeReader(stream, kept)), nil }

	return func() {
		f.stream = bufio.NewReaderSize(io.MultiReader(kept.Reader(), stream), textfile.SampleBytes)
		f.open = func() (io.ReadCloser, error) { return io.NopCloser(f.stream), nil }
	}
}

// addSpooled is like addFile, for a stream that was copied to a spool.
func (s *fileSet) addSpooled(name string, in textfile.Spooled) error {
	var start [len(zipSignature)]byte
	if _, err := in.ReadAt(start[:], 0); err != nil && !errors.Is(err, io.EOF) {
		return fmt.Errorf("%s: %w", name, err)
	}
	if string(start[:]) == zipSignature {
		return s.addZIP(name, in, in.Size())
	}

	content := func() io.Reader { return io.NewSectionReader(in, 0, in.Size()) }
	f := &file{name: name, size: in.Size()}
	f.open = func() (io.ReadCloser, error) { return io.NopCloser(content()), nil }
	if s.isGzip(start[:]) {
		f.size = 0
		f.open = func() (io.ReadCloser, error) {
			text, err := textfile.NewGzipReader(content())
			return io.NopCloser(text), err
		}
	}
	s.files = append(s.files, f)
	return nil
}
