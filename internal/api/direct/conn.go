// Package direct carries checks and short lists over a Unix socket without HTTP/2.
//
// grpc-go passes a message between three goroutines at either end, and each handoff wakes a thread.
// On a direct connection, the goroutine that needs a message reads or writes the socket itself.
//
// A direct connection is an extension of one gRPC stream:
//
//  1. The client opens the stream with the header consentd-direct. On a Unix socket without TLS,
//     the server returns a random key in the same header.
//  2. The client connects to the same socket again, and sends the preface and the key. The server
//     repeats the preface.
//  3. Both ends send messages of StreamCheck, each after its length in four big-endian bytes.
//
// The connection inherits the stream's credentials and lifetime, so it needs no authentication,
// status or health check of its own.
//
// The client may also connect with a second preface. That connection carries complete CheckSegment
// calls, one at a time. A request consists of a timeout, a segment and one chunk. A response
// consists of a google.rpc.Status and, if that is OK, the answers.
package direct

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"time"

	"github.com/consentd/consentd/proto/wire"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"
)

const (
	// MaxRequestBytes limits a client's message. A request fits into the socket's buffer on every
	// system, so a client with one unanswered request never blocks in a write.
	MaxRequestBytes = 4 << 10
	// maxResponseBytes limits a server's message. The largest response repeats the vendors of its
	// request for each of 64 permissions.
	maxResponseBytes = 1 << 20

	lengthBytes = 4
)

var (
	// ErrInterrupted is returned by RecvMsg when Interrupt unblocks it.
	ErrInterrupted = errors.New("the read was interrupted")

	errTooLarge = errors.New("the message is too large for a direct connection")
)

// Conn is a direct connection. One goroutine may send while another one receives.
type Conn struct {
	socket   net.Conn
	detach   func() bool // removes the connection from its context
	codec    wire.Codec
	maxBytes uint32 // size limit for received messages

	reader   *bufio.Reader
	received []byte // partially read message, including its length prefix
	sent     []byte // reused buffer
}

// newConn returns a connection that is closed when the context ends.
func newConn(ctx context.Context, socket net.Conn, maxBytes uint32) *Conn {
	return &Conn{
		socket:   socket,
		codec:    wire.NewCodec(),
		maxBytes: maxBytes,
		reader:   bufio.NewReader(socket),
		detach:   context.AfterFunc(ctx, func() { _ = socket.Close() }),
	}
}

// close closes the connection before its context ends. That unblocks sending and receiving.
func (c *Conn) close() {
	c.detach()
	_ = c.socket.Close()
}

// SendMsg writes messages with one system call.
func (c *Conn) SendMsg(messages ...any) error {
	c.sent = c.sent[:0]
	for _, message := range messages {
		start := len(c.sent)
		c.sent = append(c.sent, make([]byte, lengthBytes)...)
		if err := c.encode(message); err != nil {
			return err
		}

		size := uint32(len(c.sent) - start - lengthBytes)
		binary.BigEndian.PutUint32(c.sent[start:], size)
	}

	_, err := c.socket.Write(c.sent)
	return err
}

// encode appends a message to c.sent.
func (c *Conn) encode(message any) (err error) {
	// For a generated message, the codec would first clear and fill a buffer of its own.
	if generated, ok := message.(proto.Message); ok {
		c.sent, err = proto.MarshalOptions{}.MarshalAppend(c.sent, generated)
		return err
	}

	data, err := c.codec.Marshal(message)
	defer data.Free()
	for _, piece := range data {
		c.sent = append(c.sent, piece.ReadOnlyData()...)
	}
	return err
}

// RecvMsg reads a message, which shares no memory with the connection. After ErrInterrupted, the
// next call continues with the same message. After any other error, the connection is unusable.
func (c *Conn) RecvMsg(message any) error {
	var encoded [1][]byte
	if err := c.readMessages(encoded[:]); err != nil {
		return err
	}
	return c.codec.Unmarshal(mem.BufferSlice{mem.SliceBuffer(encoded[0])}, message)
}

// readMessages fills encoded with the next messages, which are valid until the next read.
func (c *Conn) readMessages(encoded [][]byte) error {
	end := 0
	for i := range encoded {
		start := end + lengthBytes
		if err := c.readUpTo(start); err != nil {
			return err
		}
		size := binary.BigEndian.Uint32(c.received[end:])
		if size > c.maxBytes {
			return errTooLarge
		}

		end = start + int(size)
		if err := c.readUpTo(end); err != nil {
			return err
		}
		encoded[i] = c.received[start:end]
	}

	c.received = c.received[:0]
	return nil
}

// readUpTo reads until c.received holds at least size bytes.
func (c *Conn) readUpTo(size int) error {
	arrived := len(c.received)
	if arrived >= size {
		return nil
	}

	c.received = slices.Grow(c.received, size-arrived)
	n, err := io.ReadFull(c.reader, c.received[arrived:size])
	c.received = c.received[:arrived+n]

	if errors.Is(err, os.ErrDeadlineExceeded) {
		_ = c.socket.SetReadDeadline(time.Time{}) // an error surfaces on the next read
		return ErrInterrupted
	}
	return err
}

// Interrupt unblocks the current RecvMsg, or else the next one that blocks. Any goroutine may call
// it. It is cheaper than a deadline on each read, because setting a timer wakes another thread.
func (c *Conn) Interrupt() {
	_ = c.socket.SetReadDeadline(time.Unix(1, 0)) // fails only if the connection is closed
}
