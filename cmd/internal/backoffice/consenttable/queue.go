package consenttable

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"iter"
	"slices"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/lib/textfile"
)

// choice holds the permissions for which a table row has the same answer and time.
type choice struct {
	number     uint64 // row number sent to the server: see lists.RowNumbers
	file, line int    // file is an index into Input.Paths

	id          string
	answer      Answer
	permissions []int // indexes of the policy's permissions
	at          time.Time
	expires     consent.Time // zero for a consent without an end
	// isUndated is set if the consent's time is unknown, and at is only an upper bound.
	isUndated bool
	proof     string // value of the proof column; consents only
}

// queue buffers validated choices until they are written, in constant memory.
//
// A choice is encoded as its length, its numeric fields as varints, its id and its proof. Protobuf
// messages would repeat the evidence in each row, and would still need decoding before they are
// sent.
type queue struct {
	spool   *textfile.Spool // may be shared with other queues
	blocks  []block
	pending []byte // not yet in the spool
	scratch []byte
	length  int // the number of choices
}

// block is a range of a spool.
type block struct{ offset, size int64 }

// spoolWriteBytes is the spool's write buffer size.
const spoolWriteBytes = 32 << 10

// newQueues returns queues that share a spool, and so need only one temporary file.
func newQueues(spool *textfile.Spool, n int) []queue {
	return slices.Repeat([]queue{{spool: spool}}, n)
}

func (q *queue) add(c *choice) error {
	undated := uint64(0)
	if c.isUndated {
		undated = 1
	}

	b := q.scratch[:0]
	for _, n := range [...]uint64{
		c.number, uint64(c.file), uint64(c.line), uint64(c.at.UnixMilli()), undated,
		uint64(c.answer), uint64(c.expires), uint64(len(c.id)), uint64(len(c.permissions)),
	} {
		b = binary.AppendUvarint(b, n)
	}
	for _, permission := range c.permissions {
		b = binary.AppendUvarint(b, uint64(permission))
	}
	q.scratch = append(append(b, c.id...), c.proof...)

	q.pending = binary.AppendUvarint(q.pending, uint64(len(q.scratch)))
	q.pending = append(q.pending, q.scratch...)
	q.length++
	if len(q.pending) < spoolWriteBytes {
		return nil
	}

	q.blocks = append(q.blocks, block{q.spool.Size(), int64(len(q.pending))})
	_, err := q.spool.Write(q.pending)
	q.pending = q.pending[:0]
	return err
}

// all yields the queued choices in order. Each pointer is valid only until the next iteration.
func (q *queue) all() iter.Seq2[*choice, error] {
	return func(yield func(*choice, error) bool) {
		var blocks []io.Reader
		for _, b := range q.blocks {
			blocks = append(blocks, io.NewSectionReader(q.spool, b.offset, b.size))
		}
		blocks = append(blocks, bytes.NewReader(q.pending))

		in := bufio.NewReaderSize(io.MultiReader(blocks...), spoolWriteBytes)
		var c choice
		var encoded []byte

		for range q.length {
			size, sizeErr := binary.ReadUvarint(in)
			encoded = append(encoded[:0], make([]byte, size)...)
			_, err := io.ReadFull(in, encoded)
			if err := errors.Join(sizeErr, err); err != nil {
				yield(nil, err)
				return
			}

			c.decode(encoded)
			if !yield(&c, nil) {
				return
			}
		}
	}
}

// decode deserializes a choice that queue.add encoded.
func (c *choice) decode(b []byte) {
	next := func() uint64 {
		n, size := binary.Uvarint(b)
		b = b[size:]
		return n
	}

	c.number, c.file, c.line = next(), int(next()), int(next())
	c.at, c.isUndated = time.UnixMilli(int64(next())), next() == 1
	c.answer, c.expires = Answer(next()), consent.Time(next())
	idBytes := next()

	c.permissions = c.permissions[:0]
	for range next() {
		c.permissions = append(c.permissions, int(next()))
	}
	c.id, c.proof = string(b[:idBytes]), string(b[idBytes:])
}
