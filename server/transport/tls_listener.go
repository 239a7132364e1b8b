package transport

import (
	"context"
	"crypto/tls"
	"io"
	"net"
	"sync"
	"time"
)

// Listener returns a listener for an HTTP server whose connections use TLS. Connections from this
// machine may also be plaintext. Closing the listener closes l. The listener implements
// gateway.Certificate.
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

// tlsListener sniffs the first byte of each local connection to tell TLS from plaintext before
// passing it to the HTTP server. Sniffing runs in a goroutine per connection, so that a silent
// client can't block others.
type tlsListener struct {
	net.Listener
	tls      *TLS
	config   *tls.Config
	accepted chan net.Conn
	start    sync.Once
	open     context.Context // canceled on close or failure; Accept returns the cause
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

// Covers reports whether the listener's current certificate is valid for a host name.
func (l *tlsListener) Covers(host string) bool {
	store := l.tls.certs
	return store != nil && store.Current().Chain[0].VerifyHostname(host) == nil
}

// acceptLoop passes new connections to Accept, until the underlying listener fails.
func (l *tlsListener) acceptLoop() {
	for {
		raw, err := l.Listener.Accept()
		if err != nil {
			l.stop(err)
			return
		}

		// Only connections from this machine may be plaintext.
		conn := &tlsConn{Conn: raw, tls: l.tls}
		if isLocal(raw.RemoteAddr()) {
			go l.detect(conn)
		} else {
			l.pass(tls.Server(conn, l.config))
		}
	}
}

// detect passes a local connection to Accept once its first byte shows whether it uses TLS.
func (l *tlsListener) detect(conn *tlsConn) {
	if err := l.peekInTime(conn); err != nil {
		_ = conn.Close()
		return
	}

	if conn.beginsWithTLS() {
		l.pass(tls.Server(conn, l.config))
	} else {
		l.pass(conn)
	}
}

// peekInTime waits for a connection's first byte. It gives up on timeout or when the listener
// closes.
func (l *tlsListener) peekInTime(conn *tlsConn) error {
	_ = conn.SetReadDeadline(time.Now().Add(HandshakeTimeout)) // reading fails if this does
	keepOpen := context.AfterFunc(l.open, func() { _ = conn.Close() })

	err := conn.peek()

	keepOpen()
	_ = conn.SetReadDeadline(time.Time{})
	return err
}

// pass hands a connection to Accept, or closes the connection if the listener ends first.
func (l *tlsListener) pass(conn net.Conn) {
	select {
	case l.accepted <- conn:
	case <-l.open.Done():
		_ = conn.Close()
	}
}

// tlsHandshake is the first byte of a TLS connection. No plaintext HTTP connection begins with it.
const tlsHandshake = 0x16

// tlsConn is the raw connection underlying TLS, or a local plaintext connection.
type tlsConn struct {
	net.Conn
	tls   *TLS
	first []byte // peeked byte not yet returned by Read
}

// peek reads the first byte of the connection. Read still returns that byte.
func (c *tlsConn) peek() error {
	first := make([]byte, 1)
	if _, err := io.ReadFull(c.Conn, first); err != nil {
		return err
	}
	c.first = first
	return nil
}

// beginsWithTLS reports whether the peeked first byte starts a TLS handshake.
func (c *tlsConn) beginsWithTLS() bool { return c.first[0] == tlsHandshake }

func (c *tlsConn) Read(p []byte) (int, error) {
	if len(c.first) == 0 {
		return c.Conn.Read(p)
	}

	n := copy(p, c.first)
	c.first = c.first[n:]
	return n, nil
}

// Close closes the connection and stops tracking its certificates.
func (c *tlsConn) Close() error {
	c.tls.mu.Lock()
	delete(c.tls.conns, c)
	c.tls.mu.Unlock()

	return c.Conn.Close()
}
