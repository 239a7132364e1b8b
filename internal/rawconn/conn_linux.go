//go:build !race

package rawconn

import (
	"io"
	"net"
	"os"
	"sync"
	"syscall"
	"unsafe"
)

// maxRawBytes caps the size of a raw system call, which can block the garbage collector.
const maxRawBytes = 64 << 10

// socket is a TCP or Unix connection of package net.
type socket interface {
	net.Conn
	syscall.Conn
	CloseWrite() error
}

// Wrap returns a connection with raw system calls, or c itself if it isn't a plain socket.
func Wrap(c net.Conn) net.Conn {
	plain, isSocket := c.(socket)
	if !isSocket {
		return c
	}
	raw, err := plain.SyscallConn()
	if err != nil {
		return c
	}

	return &conn{
		socket: plain,
		reads:  newDirection("read", syscall.SYS_READ, raw.Read),
		writes: newDirection("write", syscall.SYS_WRITE, raw.Write),
	}
}

type conn struct {
	socket
	reads, writes *direction
}

func (c *conn) Read(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}

	c.reads.mu.Lock()
	defer c.reads.mu.Unlock()
	n, err := c.reads.transfer(p)
	if n == 0 && err == nil {
		return 0, io.EOF
	}
	return n, err
}

func (c *conn) Write(p []byte) (written int, err error) {
	c.writes.mu.Lock()
	defer c.writes.mu.Unlock()

	for written < len(p) && err == nil {
		var n int
		n, err = c.writes.transfer(p[written:])
		written += n
	}
	return written, err
}

// direction is the reading or the writing half of a connection.
type direction struct {
	name   string
	number uintptr // system call number
	// poll calls try until it returns true, and waits for the socket in between.
	poll func(try func(fd uintptr) bool) error
	try  func(fd uintptr) bool // tryOnce, cached because method values allocate

	mu     sync.Mutex // guards the arguments and results of try
	buffer []byte
	n      uintptr
	errno  syscall.Errno
}

func newDirection(name string, number uintptr, poll func(func(uintptr) bool) error) *direction {
	d := &direction{name: name, number: number, poll: poll}
	d.try = d.tryOnce
	return d
}

// transfer reads or writes up to len(buffer) bytes. buffer must not be empty. The caller holds the
// lock.
func (d *direction) transfer(buffer []byte) (int, error) {
	d.buffer = buffer[:min(len(buffer), maxRawBytes)]
	err := d.poll(d.try)
	d.buffer = nil

	// Mimic the errors of package net. For example, net/http ignores errors whose Op is "read".
	if failure, isOpError := err.(*net.OpError); isOpError { //nolint:errorlint // it isn't wrapped
		failure.Op = d.name
	}
	if err == nil && d.errno != 0 {
		err = &net.OpError{Op: d.name, Err: os.NewSyscallError(d.name, d.errno)}
	}
	if err != nil {
		return 0, err
	}
	return int(d.n), nil //nolint:gosec // at most maxRawBytes
}

// tryOnce makes the system call, and returns false if the socket isn't ready.
func (d *direction) tryOnce(fd uintptr) bool {
	for {
		data := unsafe.Pointer(unsafe.SliceData(d.buffer)) //nolint:gosec // as in package syscall
		d.n, _, d.errno = syscall.RawSyscall(d.number, fd, uintptr(data), uintptr(len(d.buffer)))
		if d.errno != syscall.EINTR {
			return d.errno != syscall.EAGAIN
		}
	}
}
