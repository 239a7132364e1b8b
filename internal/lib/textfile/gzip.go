package textfile

import (
	"compress/gzip"
	"errors"
	"fmt"
	"io"
)

// GzipSignature is the start of all gzip files.
const GzipSignature = "\x1f\x8b"

// NewGzipReader returns the decompressed content of all members of a gzip stream. Its errors name
// the cause and a remedy.
func NewGzipReader(in io.Reader) (io.Reader, error) {
	text, err := gzip.NewReader(in)
	if err != nil {
		return nil, gzipError(err)
	}
	return gzipReader{text}, nil
}

type gzipReader struct{ text *gzip.Reader }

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
