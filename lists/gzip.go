package lists

import (
	"errors"
	"io"
	"os"
	"path"
	"strings"

	"github.com/consentd/consentd/internal/lib/textfile"
)

// isGzip reports whether a file that begins with start should be decompressed. Gzip is disabled if
// MaxUnpacked is set, because the uncompressed size isn't known in advance.
func (s *fileSet) isGzip(start []byte) bool {
	return s.options.MaxUnpacked == 0 && strings.HasPrefix(string(start), textfile.GzipSignature)
}

// withoutGzipExtension returns the name that a file has after decompression.
func withoutGzipExtension(name string) string {
	extension := path.Ext(name)
	if strings.EqualFold(extension, ".gz") || strings.EqualFold(extension, ".gzip") {
		return strings.TrimSuffix(name, extension)
	}
	return name
}

// isGzippedList reports whether name looks like a gzipped list. Part files from data warehouses may
// have .gz as their only extension.
func (s *fileSet) isGzippedList(name string) bool {
	plain := withoutGzipExtension(name)
	return plain != name && (path.Ext(plain) == "" || s.hasListExtension(plain))
}

func openGzip(name string) (io.ReadCloser, error) {
	in, err := os.Open(name)
	if err != nil {
		return nil, err
	}

	text, err := textfile.NewGzipReader(in)
	if err != nil {
		return nil, errors.Join(err, in.Close())
	}
	return struct {
		io.Reader
		io.Closer
	}{text, in}, nil
}
