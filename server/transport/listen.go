package transport

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/consentd/consentd/internal/lib/atomicfile"
)

const (
	// UnixScheme is the prefix of unix socket addresses.
	UnixScheme = "unix://"

	// socketMode permits connections from the owner and the group. Every process that can connect
	// can check and write.
	socketMode = 0o660
)

var (
	// ErrNotLoopback is returned by Listen for a non-loopback address, unless AllowNonLoopback is
	// set.
	ErrNotLoopback = errors.New("other machines can reach this address, so it requires " +
		"authentication and TLS: listen on 127.0.0.1, [::1] or a unix socket, or allow it " +
		"explicitly")
	// errSocketInUse is returned by Listen if the socket already has a listener, or if the path
	// exists and isn't a socket.
	errSocketInUse = errors.New("the unix socket is in use: stop the process that listens there, " +
		"or choose another path")
)

// ListenOptions control which addresses Listen accepts.
type ListenOptions struct {
	AllowNonLoopback bool
}

// Listen listens on a TCP address (host:port) or a unix socket (unix:///path). The socket is
// accessible to its owner and group. A stale socket file is replaced.
func Listen(ctx context.Context, address string, o ListenOptions) (net.Listener, error) {
	if path, found := strings.CutPrefix(address, UnixScheme); found {
		return listenUnix(ctx, path)
	}

	resolved, err := net.ResolveTCPAddr("tcp", address)
	if err != nil {
		return nil, fmt.Errorf("listening on %s: use host:port or unix:///path: %w", address, err)
	}
	if !o.AllowNonLoopback && !resolved.IP.IsLoopback() {
		return nil, fmt.Errorf("listening on %s: %w", address, ErrNotLoopback)
	}

	var config net.ListenConfig
	return config.Listen(ctx, "tcp", resolved.String())
}

func listenUnix(ctx context.Context, path string) (net.Listener, error) {
	if !strings.HasPrefix(path, "/") {
		return nil, fmt.Errorf("listening on unix://%s: use an absolute path, such as "+
			"unix:///run/consentd.sock", path)
	}

	// The path may contain symlinks. If it can't be resolved, removeStale reports why.
	if target, err := atomicfile.Resolve(path); err == nil {
		path = target.Path
	}
	if longest := len(syscall.RawSockaddrUnix{}.Path) - 1; len(path) > longest {
		return nil, fmt.Errorf("unix socket path is too long (%d bytes, limit is %d): "+
			"choose a shorter path", len(path), longest)
	}

	if err := removeStale(ctx, path); err != nil {
		return nil, err
	}

	l := &unixListener{path: path}
	if err := l.listen(); err != nil {
		return nil, err
	}
	return l, nil
}

// unixListener recreates its socket if the file is removed, because clients could no longer
// connect.
type unixListener struct {
	path string

	mu                sync.Mutex
	*net.UnixListener // the current socket
	closed            bool
}

// listen creates the socket, and closes the previous socket if there is one.
func (l *unixListener) listen() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.closed {
		return net.ErrClosed
	}

	listener, err := net.ListenUnix("unix", &net.UnixAddr{Name: l.path, Net: "unix"})
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("directory %s doesn't exist: create it, or choose another path: %w",
			filepath.Dir(l.path), fs.ErrNotExist)
	}
	if err != nil {
		return err
	}

	if err := os.Chmod(l.path, socketMode); err != nil {
		return errors.Join(err, listener.Close())
	}

	// The file belongs to the new socket now, so closing the old socket must not remove it.
	if l.UnixListener != nil {
		l.SetUnlinkOnClose(false)
		_ = l.UnixListener.Close() // clients can no longer reach the old socket
	}
	l.UnixListener = listener
	return nil
}

// Accept waits for a connection. After each idle second it checks whether the file still exists.
func (l *unixListener) Accept() (net.Conn, error) {
	for {
		l.mu.Lock()
		current := l.UnixListener
		l.mu.Unlock()

		_ = current.SetDeadline(time.Now().Add(time.Second)) // Accept fails if this does
		conn, err := current.Accept()
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			return conn, err
		}

		if _, err := os.Lstat(l.path); errors.Is(err, fs.ErrNotExist) {
			if err := l.listen(); err != nil {
				return nil, fmt.Errorf("recreating the deleted unix socket: %w", err)
			}
		}
	}
}

func (l *unixListener) Addr() net.Addr { return &net.UnixAddr{Name: l.path, Net: "unix"} }

func (l *unixListener) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true

	// If somebody has moved another file to the path, that file must not be removed.
	if info, err := os.Lstat(l.path); err == nil && info.Mode().Type() != fs.ModeSocket {
		l.SetUnlinkOnClose(false)
	}
	return l.UnixListener.Close()
}

// removeStale removes a socket file if no process is listening on it.
func removeStale(ctx context.Context, path string) error {
	info, err := os.Lstat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case info.Mode()&fs.ModeSocket == 0:
		return fmt.Errorf("%s is a file, not a socket: %w", path, errSocketInUse)
	}

	// Only a refused connection proves that nobody listens.
	var dialer net.Dialer
	conn, err := dialer.DialContext(ctx, "unix", path)
	switch {
	case err == nil:
		return errors.Join(fmt.Errorf("%s: %w", path, errSocketInUse), conn.Close())
	case errors.Is(err, syscall.ECONNREFUSED):
		return os.Remove(path)
	default:
		return fmt.Errorf("%s: %w: %w", path, errSocketInUse, err)
	}
}
