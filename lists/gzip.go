package lists

import (
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"strings"
)

// gzipSignature is the start of all gzip files.
const gzipSignature = "\x1f\x8b"

// isGzip reports whether a file with this start is decompressed. A caller that limits the unpacked
// size gets no gzip, because the size isn't known in advance.
func (s *fileSet) isGzip(start []byte) bool {
	return s.options.MaxUnpacked == 0 && strings.HasPrefix(string(start), gzipSignature)
}

// withoutGzipExtension returns the name that a file has after decompression.
func withoutGzipExtension(name string) string {
	extension := path.Ext(name)
	if strings.EqualFold(extension, ".gz") || strings.EqualFold(extension, ".gzip") {
		return strings.TrimSuffix(name, extension)
	}
	return name
}

// isGzippedList reports whether an entry of a folder is named like a compressed list. Warehouses
// give their parts no other extension than that of gzip.
func (s *fileSet) isGzippedList(name string) bool {
	plain := withoutGzipExtension(name)
	return plain != name && (path.Ext(plain) == "" || s.hasListExtension(plain))
}

// gzipReader decompresses all members of a gzip stream.
type gzipReader struct {
	text *gzip.Reader
	io.Closer
}

// newGzipReader returns the decompressed content of in, and takes over closing it.
func newGzipReader(in io.ReadCloser) (io.ReadCloser, error) {
	text, err := gzip.NewReader(in)
	if err != nil {
		return nil, errors.Join(gzipError(err), in.Close())
	}
	return gzipReader{text, in}, nil
}

func openGzip(name string) (io.ReadCloser, error) {
	in, err := os.Open(name) //nolint:gosec // the user names the file
	if err != nil {
		return nil, err
	}
	return newGzipReader(in)
}

func (r gzipReader) Read(p []byte) (int, error) {
	n, err := r.text.Read(p)
	if err != nil && !errors.Is(err, io.EOF) {
		err = gzipError(err)
	}
	return n, err
}

func gzipError(cause error) error {
	return fmt.Errorf("the gzip data is truncated or corrupt (%w): copy or export the file again",
		cause)
}
