package backups

import (
	"bufio"
	"bytes"
	"errors"
	"io"

	"github.com/klauspost/compress/zstd"
)

// Backups are compressed on disk, but sent uncompressed for compatibility between versions. Readers
// accept both forms, because the first release wrote uncompressed files.

// zstdMagic starts each zstd frame. An uncompressed backup starts with its own magic string.
var zstdMagic = []byte{0x28, 0xb5, 0x2f, 0xfd}

// maxWindow limits the memory for reading a compressed backup. Writing uses 8 MiB.
const maxWindow = 32 << 20

// Compress returns a writer that compresses a backup into w. The caller must close it. Closing it
// doesn't close w.
func Compress(w io.Writer) (io.WriteCloser, error) {
	// Use a single goroutine, so that compression doesn't compete with the replica for CPU time.
	encoder, err := zstd.NewWriter(w, zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(8<<20))
	if err != nil {
		return nil, err
	}
	return &compressor{encoder: encoder, firstBlockLeft: firstBlockBytes}, nil
}

// firstBlockBytes is the size of the first compressed block. It has room for any header, so a
// reader of the header needs only the first bytes of a file.
const firstBlockBytes = 512

// compressor compresses a backup. It flushes the first block early, so that the header can be read
// from the first few bytes of the file.
type compressor struct {
	encoder        *zstd.Encoder
	firstBlockLeft int
}

func (c *compressor) Write(p []byte) (int, error) {
	if c.firstBlockLeft == 0 {
		return c.encoder.Write(p)
	}

	first, err := c.encoder.Write(p[:min(len(p), c.firstBlockLeft)])
	c.firstBlockLeft -= first
	if err != nil || c.firstBlockLeft > 0 {
		return first, err
	}
	if err := c.encoder.Flush(); err != nil {
		return first, err
	}

	rest, err := c.encoder.Write(p[first:])
	return first + rest, err
}

func (c *compressor) Close() error { return c.encoder.Close() }

// Uncompress returns a reader that decompresses the backup in r, if it is compressed. Reads fail
// with consent.ErrBackup on corrupt or truncated data. Errors from r are passed through.
func Uncompress(r io.Reader) io.Reader {
	return &decompressor{from: &countingReader{from: r}}
}

// decompressor reads a backup in either format.
type decompressor struct {
	from  *countingReader
	plain io.Reader // nil before the first read
}

func (d *decompressor) Read(p []byte) (int, error) {
	if d.plain == nil {
		if err := d.detectFormat(); err != nil {
			return 0, d.from.orElse(err)
		}
	}

	n, err := d.plain.Read(p)
	// Readers compare io.EOF by identity, so it is never wrapped.
	if err == nil || errors.Is(err, io.EOF) {
		return n, err
	}
	return n, d.from.orElse(readError(err))
}

// IsCompressed reports whether a backup is compressed, without consuming input. It returns false
// for a truncated file, which then fails in readHeader.
func IsCompressed(r *bufio.Reader) (bool, error) {
	begin, err := r.Peek(len(zstdMagic))
	if err != nil && !errors.Is(err, io.EOF) {
		return false, err
	}
	return bytes.Equal(begin, zstdMagic), nil
}

// detectFormat sniffs the first bytes of the backup and sets d.plain to the matching reader.
func (d *decompressor) detectFormat() error {
	buffered := bufio.NewReaderSize(d.from, 1<<16)
	isCompressed, err := IsCompressed(buffered)
	if err != nil {
		return err
	}
	if !isCompressed {
		d.plain = buffered
		return nil
	}

	// With a concurrency of 1, the decoder starts no goroutines and doesn't need to be closed.
	d.plain, err = zstd.NewReader(buffered, zstd.WithDecoderConcurrency(1),
		zstd.WithDecoderLowmem(true), zstd.WithDecoderMaxWindow(maxWindow))
	if err != nil {
		return readError(err)
	}
	return nil
}
