package gateway

import (
	"bufio"
	"bytes"
	"errors"
	"io"
	"sync/atomic"
)

// lineBufferBytes is the largest buffer for a stream. Longer lines are read in pieces.
const lineBufferBytes = 64 << 10

// lineReader reads a streaming request, which has one message per line. Only hasArrived may be
// called concurrently with other methods.
type lineReader struct {
	body     watchedBody
	buffer   *bufio.Reader
	number   int // number of the last line read
	messages int // number of non-blank lines read
}

// newLineReader returns a lineReader for body. length is negative if unknown.
func newLineReader(body io.Reader, length int64) *lineReader {
	size := lineBufferBytes
	if 0 <= length && length < lineBufferBytes {
		size = int(length) + 1 // the extra byte avoids bufio.ErrBufferFull on the last line
	}

	r := &lineReader{body: watchedBody{from: body}}
	r.buffer = bufio.NewReaderSize(&r.body, size)
	return r
}

// next returns the next line that isn't blank. The last line needs no line break.
func (r *lineReader) next() ([]byte, error) {
	for {
		line, err := readWholeLine(r.buffer)
		if err != nil {
			return nil, err
		}

		r.number++
		if len(bytes.TrimSpace(line)) > 0 {
			r.messages++
			return line, nil
		}
	}
}

// hasArrived reports whether the entire body has been read from the connection. Lines may still be
// buffered.
func (r *lineReader) hasArrived() bool { return r.body.ended.Load() }

// isExhausted reports whether the next read is certain to return io.EOF.
func (r *lineReader) isExhausted() bool { return r.hasArrived() && r.buffer.Buffered() == 0 }

// watchedBody records when a request body reaches EOF. Over HTTP/1, a body of known length returns
// io.EOF together with its last bytes.
type watchedBody struct {
	from  io.Reader
	ended atomic.Bool
}

func (b *watchedBody) Read(p []byte) (int, error) {
	if b.ended.Load() {
		// Don't read again: the connection may already be serving the next request.
		return 0, io.EOF
	}

	n, err := b.from.Read(p)
	if errors.Is(err, io.EOF) {
		b.ended.Store(true)
	}
	return n, err
}

// readWholeLine returns a line of up to MaxBodyBytes, which is valid until the next read. The
// pieces of a long line are joined once: a growing slice would allocate five times its size.
func readWholeLine(from *bufio.Reader) ([]byte, error) {
	var pieces [][]byte
	for size := 0; ; {
		piece, err := from.ReadSlice('\n')
		size += len(piece)

		isLastLine := errors.Is(err, io.EOF) && size > 0
		switch {
		case size > MaxBodyBytes:
			return nil, errBodyTooLarge
		case errors.Is(err, bufio.ErrBufferFull):
			pieces = append(pieces, bytes.Clone(piece))
		case err != nil && !isLastLine:
			return nil, err
		case pieces == nil:
			return piece, nil
		default:
			return bytes.Join(append(pieces, piece), nil), nil
		}
	}
}
