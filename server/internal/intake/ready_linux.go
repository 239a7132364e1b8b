package intake

import (
	"errors"
	"io"
	"net"
	"os"
	"syscall"

	"google.golang.org/grpc/mem"
)

// withReadOnReady keeps an optimization for plaintext TCP: gRPC holds no read buffer for an idle
// *net.TCPConn. For a wrapper, it holds 32 KiB unless the wrapper has the method ReadOnReady.
func withReadOnReady(c *conn) net.Conn {
	socket, isPlainTCP := c.Conn.(*net.TCPConn)
	if !isPlainTCP {
		return c
	}
	raw, err := socket.SyscallConn()
	if err != nil {
		return c
	}

	ready := &readyConn{conn: c, raw: raw}
	ready.boundTryRead = ready.tryRead
	return ready
}

// readyConn is a conn that takes a buffer only while its socket has input.
type readyConn struct {
	*conn
	raw syscall.RawConn

	// A closure would allocate on every read, so the state of a read is kept here.
	boundTryRead func(fd uintptr) bool
	read         readyRead
}

// readyRead holds the arguments and results of ReadOnReady.
type readyRead struct {
	size int
	pool mem.BufferPool

	buffer *[]byte // nil unless n is positive
	n      int
	err    error
}

// ReadOnReady waits for input, and returns it in a buffer from the pool.
func (c *readyConn) ReadOnReady(size int, pool mem.BufferPool) (*[]byte, int, error) {
	c.awaitTurn()

	c.read = readyRead{size: size, pool: pool}
	err := c.raw.Read(c.boundTryRead)
	read := c.read
	c.read = readyRead{}

	switch {
	case err != nil:
		return nil, 0, err
	case read.err != nil:
		return nil, 0, os.NewSyscallError("read", read.err)
	case read.n == 0:
		return nil, 0, io.EOF
	}
	c.cost = c.frames.costOf((*read.buffer)[:read.n])
	return read.buffer, read.n, nil
}

// tryRead reads without blocking, so no signal can interrupt it. It returns false if the socket has
// no input.
func (c *readyConn) tryRead(fd uintptr) (isDone bool) {
	r := &c.read
	buffer := r.pool.Get(r.size)
	r.n, r.err = syscall.Read(int(fd), *buffer) //nolint:gosec // a descriptor is small
	if r.n > 0 {
		r.buffer = buffer
		return true
	}

	r.pool.Put(buffer)
	return !errors.Is(r.err, syscall.EAGAIN)
}
