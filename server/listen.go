package server

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/consentd/consentd/internal/userpath"
	"github.com/consentd/consentd/server/internal/limits"
)

const (
	unixScheme = "unix://"
	// socketMode permits connections from the owner and the group. Every process that can connect
	// can check and write.
	socketMode = 0o660
)

var (
	// ErrNotLoopback is returned by Listen for an address that other machines could reach, unless
	// that is allowed.
	ErrNotLoopback = errors.New("other machines can reach this address, which requires callers " +
		"and TLS: listen on 127.0.0.1, [::1] or a unix socket, or allow it explicitly")
	// ErrSocketInUse is returned by Listen for a unix socket with a running listener, and for a
	// path with another kind of file.
	ErrSocketInUse = errors.New("the unix socket is in use: stop the process that listens there, " +
		"or choose another path")
)

// ListenOptions restrict the addresses of Listen.
type ListenOptions struct {
	AllowNonLoopback bool
}

// Listen listens on host:port for TCP, or on unix:///path for a unix socket with access for the
// owner and the group. It replaces the socket file of a process that has ended.
func Listen(ctx context.Context, address string, o ListenOptions) (net.Listener, error) {
	if path, found := strings.CutPrefix(address, unixScheme); found {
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
	if target, err := userpath.Resolve(path); err == nil { // removeStale reports the other cases
		path = target.Path
	}
	if longest := len(syscall.RawSockaddrUnix{}.Path) - 1; len(path) > longest {
		return nil, fmt.Errorf("the path of the unix socket has %d bytes, and the system allows "+
			"%d: choose a shorter path", len(path), longest)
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

// unixListener makes its socket again if the file is removed, since nobody could connect any more.
type unixListener struct {
	path string
	mu   sync.Mutex
	*net.UnixListener
	closed bool
}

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
	if l.UnixListener != nil {
		l.SetUnlinkOnClose(false)  // the file is the new socket
		_ = l.UnixListener.Close() // nobody reaches it
	}
	l.UnixListener = listener
	return nil
}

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
				return nil, fmt.Errorf("making the unix socket that somebody removed: %w", err)
			}
		}
	}
}

func (l *unixListener) Addr() net.Addr { return &net.UnixAddr{Name: l.path, Net: "unix"} }

func (l *unixListener) Close() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true

	if there, err := os.Lstat(l.path); err == nil && there.Mode().Type() != fs.ModeSocket {
		l.SetUnlinkOnClose(false) // somebody has moved a file there
	}
	return l.UnixListener.Close()
}

// removeStale removes a socket without a listener.
func removeStale(ctx context.Context, path string) error {
	info, err := os.Lstat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case info.Mode()&fs.ModeSocket == 0:
		return fmt.Errorf("%s is a file, not a socket: %w", path, ErrSocketInUse)
	}
	var dialer net.Dialer
	conn, err := dialer.DialContext(ctx, "unix", path)
	switch {
	case err == nil:
		return errors.Join(fmt.Errorf("%s: %w", path, ErrSocketInUse), conn.Close())
	case errors.Is(err, syscall.ECONNREFUSED):
		return os.Remove(path)
	default:
		return fmt.Errorf("%s: %w: %w", path, ErrSocketInUse, err)
	}
}

// Listener returns a listener for an HTTP server whose connections use TLS. Those of this machine
// may also be plaintext. It closes l.
func (t *TLS) Listener(l net.Listener) net.Listener {
	listener := &tlsListener{Listener: l, tls: t, accepted: make(chan net.Conn)}
	listener.open, listener.stop = context.WithCancelCause(context.Background())
	listener.config = &tls.Config{
		MinVersion: tls.VersionTLS12,
		GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
			return t.callerConfig(hello, "h2", "http/1.1")
		},
	}
	return listener
}

// covers reports whether the server's certificate has a name.
func (t *TLS) covers(host string) bool {
	return t.certs != nil && t.certs.Current().Chain[0].VerifyHostname(host) == nil
}

// tlsListener reads the first byte of local connections before it returns them, because an HTTP
// server has to know the type of a connection. Each is read in its own goroutine, so that silent
// clients delay no others.
type tlsListener struct {
	net.Listener
	tls      *TLS
	config   *tls.Config
	accepted chan net.Conn
	start    sync.Once
	open     context.Context // ends with the listener, and has the error of Accept as its cause
	stop     context.CancelCauseFunc
}

// Accept implements net.Listener. The HTTP server performs the handshake.
func (l *tlsListener) Accept() (net.Conn, error) {
	l.start.Do(func() { go l.acceptLoop() })
	select {
	case conn := <-l.accepted:
		return conn, nil
	case <-l.open.Done():
		return nil, context.Cause(l.open)
	}
}

// Close implements net.Listener. It also closes the connections that Accept hasn't returned.
func (l *tlsListener) Close() error {
	err := l.Listener.Close()
	l.stop(net.ErrClosed)
	return err
}

func (l *tlsListener) acceptLoop() {
	for {
		raw, err := l.Listener.Accept()
		if err != nil {
			l.stop(err)
			return
		}
		conn := &tlsConn{Conn: raw, tls: l.tls}
		if isLocal(raw.RemoteAddr()) {
			go l.detect(conn)
		} else {
			l.pass(tls.Server(conn, l.config))
		}
	}
}

// detect returns a local connection from Accept once its first byte shows whether it uses TLS.
func (l *tlsListener) detect(conn *tlsConn) {
	first := make([]byte, 1)
	_ = conn.SetReadDeadline(time.Now().Add(limits.HandshakeTimeout)) // reading fails if this does
	isRead := context.AfterFunc(l.open, func() { _ = conn.Close() })
	_, err := io.ReadFull(conn.Conn, first)
	isRead()
	_ = conn.SetReadDeadline(time.Time{})
	if err != nil {
		_ = conn.Close()
		return
	}
	conn.first = first
	if first[0] == tlsHandshake {
		l.pass(tls.Server(conn, l.config))
	} else {
		l.pass(conn)
	}
}

func (l *tlsListener) pass(conn net.Conn) {
	select {
	case l.accepted <- conn:
	case <-l.open.Done():
		_ = conn.Close()
	}
}
