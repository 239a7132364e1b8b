package lists

import (
	"bufio"
	"fmt"
	"io"

	"github.com/consentd/consentd/internal/textfile"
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

// addSpooled adds a stream as a file that can be read several times.
func (s *fileSet) addSpooled(name string, in io.Reader) error {
	kept := &textfile.Spool{}
	s.zips = append(s.zips, kept)
	size, err := io.Copy(kept, in)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}

	open := func() (io.ReadCloser, error) { return io.NopCloser(kept.Reader()), nil }
	s.files = append(s.files, &file{name: name, size: size, open: open})
	return nil
}
