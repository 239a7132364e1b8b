package textfile

import (
	"bufio"
	"compress/gzip"
	"errors"
	"fmt"
	"io"
)

// GzipSignature is the start of all gzip files.
const GzipSignature = "\x1f\x8b"

// The limits against gzip bombs. Ordinary lists compress about 10:1, a million equal rows 400:1,
// and a sheet with 16,000 empty columns 760:1. Only a run of a few repeated bytes, such as line
// breaks, comes near the format's maximum of 1,032:1.
const (
	maxUncheckedGzipBytes = 8 << 20 // allowed with any ratio
	maxGzipRatio          = 900
)

var errGzipRatio = fmt.Errorf("the gzip data expands to over %d times its size: check that the "+
	"export succeeded, and decompress the file first if it did", maxGzipRatio)

// NewGzipReader returns the decompressed content of all members of a gzip stream. Reading fails
// once the content so far exceeds the limits above. The errors name the cause and a remedy.
func NewGzipReader(in io.Reader) (io.Reader, error) {
	r := &gzipReader{}
	r.packed = bufio.NewReader(CountBytes(in, &r.read))

	var err error
	if r.text, err = gzip.NewReader(r.packed); err != nil {
		return nil, gzipError(err)
	}
	return r, nil
}

type gzipReader struct {
	read     int64 // compressed bytes, including those that packed buffers
	packed   *bufio.Reader
	text     *gzip.Reader
	unpacked int64
}

func (r *gzipReader) Read(p []byte) (int, error) {
	consumed := r.read - int64(r.packed.Buffered())
	if r.unpacked > max(maxUncheckedGzipBytes, maxGzipRatio*consumed) {
		return 0, errGzipRatio
	}

	n, err := r.text.Read(p)
	r.unpacked += int64(n)
	if err != nil && !errors.Is(err, io.EOF) {
		err = gzipError(err)
	}
	return n, err
}

func gzipError(cause error) error {
	return fmt.Errorf("the gzip data is truncated or corrupt (%w): copy or export the file again",
		cause)
}
