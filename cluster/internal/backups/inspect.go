package backups

import (
	"bufio"
	"cmp"
	"errors"
	"io"
	"strings"

	"github.com/consentd/consentd/internal/lib/pacer"
	"github.com/consentd/consentd/internal/store"
)

// Info describes a verified backup.
type Info struct {
	Origin
	Contents store.Contents
	Bytes    int64 // the number of bytes read, before decompression
}

// Inspect reads and verifies a whole backup, which may be compressed. It returns consent.ErrBackup
// for an invalid backup, and passes read errors through. p throttles the work, and may be nil.
func Inspect(r io.Reader, p *pacer.Pacer) (*Info, error) {
	backup, err := NewReader(r)
	if err != nil {
		return nil, err
	}
	return backup.Verify(nil, p)
}

// Reader verifies a backup in two steps, so that the caller can reject it after reading only the
// header.
type Reader struct {
	source *countingReader
	plain  io.Reader
	head   header
}

// NewReader reads the header of a backup. It returns the errors of Inspect.
func NewReader(r io.Reader) (*Reader, error) {
	source := &countingReader{from: r}
	plain := Uncompress(source)
	head, err := readHeader(plain)
	if err != nil {
		return nil, source.orElse(err)
	}
	return &Reader{source: source, plain: plain, head: head}, nil
}

// Origin returns where and when the backup was made.
func (r *Reader) Origin() Origin {
	origin := Origin{MadeAt: r.head.madeAt, KeyCheck: r.head.keyCheck}
	origin.ClusterID, origin.NodeID, _ = strings.Cut(r.head.clusterID, "/")
	return origin
}

// Verify reads and verifies the rest of the backup, like Inspect. If tap isn't nil, the
// uncompressed stream is copied to it.
func (r *Reader) Verify(tap io.Writer, p *pacer.Pacer) (*Info, error) {
	contents, err := r.inspectStream(tap, p)
	if err != nil {
		return nil, r.source.orElse(err)
	}
	return &Info{Origin: r.Origin(), Contents: contents, Bytes: r.source.bytes}, nil
}

// inspectStream reads and verifies the stream that follows the header. Nothing reads from r.source
// after it has returned.
func (r *Reader) inspectStream(tap io.Writer, p *pacer.Pacer) (store.Contents, error) {
	stream := r.plain
	if tap != nil {
		// Decompressing and hashing take about as long as decoding, so they run concurrently.
		ahead := NewReadAhead(io.TeeReader(stream, tap))
		defer ahead.Close()
		stream = ahead
	}

	// Capture the decompressor's error before store.Inspect wraps it with duplicate advice.
	plain := &countingReader{from: stream}
	contents, err := store.Inspect(p.Reader(bufio.NewReaderSize(plain, 1<<16)))
	if err != nil {
		return contents, backupError(plain.orElse(err))
	}

	// The header and the stream have separate checksums, so compare their shared fields to verify
	// that they come from the same backup.
	if contents.Index != r.head.index || contents.Epoch != r.head.epoch ||
		contents.KeyCheck != r.head.keyCheck {
		return contents, backupError(errors.New("the header doesn't match the backup's contents: " +
			"use another copy"))
	}
	return contents, nil
}

// countingReader counts the bytes read, and records the underlying reader's error.
type countingReader struct {
	from  io.Reader
	bytes int64
	err   error
}

func (r *countingReader) Read(p []byte) (int, error) {
	n, err := r.from.Read(p)
	r.bytes += int64(n)
	if err != nil && !errors.Is(err, io.EOF) {
		r.err = err
	}
	return n, err
}

// orElse returns the error of the underlying reader, if there was one, and err otherwise. After a
// read error, a decoding error doesn't mean that the backup is damaged.
func (r *countingReader) orElse(err error) error { return cmp.Or(r.err, err) }
