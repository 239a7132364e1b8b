package population

import (
	"bufio"
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash"
	"io"

	"github.com/consentd/consentd/internal/store"
)

// streamMagic begins a snapshot stream. internal/store/snapshot.go describes the format.
const streamMagic = "consentd snapshot 2\n"

// pair is a ledger key-value pair.
type pair struct{ key, value []byte }

// readStore reads all key-value pairs of a small store into memory.
func readStore(s *store.Store) ([]pair, error) {
	snapshot, err := s.Snapshot()
	if err != nil {
		return nil, err
	}
	var stream bytes.Buffer
	_, err = snapshot.WriteTo(&stream)
	if err := errors.Join(err, snapshot.Close()); err != nil {
		return nil, err
	}

	if magic := stream.Next(len(streamMagic)); string(magic) != streamMagic {
		return nil, fmt.Errorf("unexpected snapshot format %q, want %q", magic, streamMagic)
	}

	// The store has just written the stream, so it is well-formed. An empty key ends it.
	field := func() []byte {
		length, _ := binary.ReadUvarint(&stream)
		return stream.Next(int(length))
	}
	var pairs []pair
	for key := field(); len(key) > 0; key = field() {
		pairs = append(pairs, pair{key, field()})
	}
	return pairs, nil
}

// streamWriter writes a snapshot stream. It keeps the first error.
type streamWriter struct {
	to       io.Writer
	buffered *bufio.Writer // writes to both the destination and the hash
	sum      hash.Hash
	pairs    uint64
	err      error
}

func newStreamWriter(to io.Writer) *streamWriter {
	w := &streamWriter{to: to, sum: sha256.New()}
	w.buffered = bufio.NewWriterSize(io.MultiWriter(to, w.sum), 256<<10)
	_, w.err = w.buffered.WriteString(streamMagic)
	return w
}

func (w *streamWriter) write(p pair) {
	encoded := w.buffered.AvailableBuffer()
	for _, field := range [][]byte{p.key, p.value} {
		encoded = append(binary.AppendUvarint(encoded, uint64(len(field))), field...)
	}

	w.pairs++
	_, w.err = w.buffered.Write(encoded) // bufio errors are sticky
}

// close writes the stream trailer.
func (w *streamWriter) close() error {
	_, err := w.buffered.Write(binary.LittleEndian.AppendUint64([]byte{0}, w.pairs))
	if err := errors.Join(err, w.buffered.Flush()); err != nil {
		return err
	}
	_, err = w.to.Write(w.sum.Sum(nil))
	return err
}
