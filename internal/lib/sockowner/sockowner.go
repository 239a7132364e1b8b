// Package sockowner asks the kernel which user owns the other end of a local connection. Linux
// reports that for TCP and Unix sockets, and macOS for Unix sockets.
package sockowner

import (
	"errors"
	"net"
	"syscall"
)

// errNoClient is returned if no process on this machine has the other end of a connection open.
var errNoClient = errors.New("no process on this machine has the connection open")

// Lookup returns the id of the user who opened the other end of conn. The error wraps
// errors.ErrUnsupported only if the system never reports an owner for this kind of connection,
// which a client can't bring about.
func Lookup(conn net.Conn) (uid int, err error) {
	switch conn := conn.(type) {
	case *net.TCPConn:
		return lookupTCP(conn)
	case *net.UnixConn:
		return lookupUnix(conn)
	default:
		return 0, errors.ErrUnsupported
	}
}

func lookupUnix(conn syscall.Conn) (uid int, err error) {
	socket, err := conn.SyscallConn()
	if err != nil {
		return 0, err
	}

	controlErr := socket.Control(func(fd uintptr) { uid, err = peerUser(int(fd)) })
	return uid, errors.Join(controlErr, err)
}
