package peernet

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"time"

	"github.com/consentd/consentd/internal/lib/ctxsleep"
)

const (
	// acceptRetryDelay is the backoff after an Accept error such as "too many open files".
	acceptRetryDelay = 50 * time.Millisecond

	// A rejected connection stays open for up to drainTimeout, so that the peer can read the
	// reason. Up to maxDrainBytes of incoming data are discarded during that time.
	drainTimeout  = time.Second
	maxDrainBytes = 64 << 10

	refusedMessage = "refused a connection to --raft-listen"
)

// errNotReady is sent to replicas that connect before this replica belongs to a cluster.
var errNotReady = errors.New("not ready: this replica doesn't belong to a cluster yet")

// accept accepts connections until the mux is closed. Each handshake runs in a new goroutine.
func (m *Mux) accept() {
	for m.ctx.Err() == nil {
		conn, err := m.listener.Accept()
		if err != nil {
			if m.ctx.Err() == nil {
				m.warnings.Warn(m.listener.Addr(), "failed to accept a replica's connection",
					"error", err)
				_ = ctxsleep.For(m.ctx, acceptRetryDelay) // the loop condition handles cancellation
			}
			continue
		}
		if !m.track(conn, 0) {
			continue
		}

		m.addHandshake(conn)
		m.workers.Go(func() {
			m.receive(conn)
			m.removeHandshake(conn)
		})
	}
}

// addHandshake registers a pending handshake. Beyond maxHandshakes it closes the oldest connection:
// replicas finish within milliseconds, so slow connections come from other programs.
func (m *Mux) addHandshake(conn net.Conn) {
	m.mu.Lock()
	defer m.mu.Unlock()

	if len(m.handshakes) >= maxHandshakes {
		_ = m.handshakes[0].Close()
		m.handshakes = m.handshakes[1:]
	}
	m.handshakes = append(m.handshakes, conn)
}

func (m *Mux) removeHandshake(conn net.Conn) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.handshakes = slices.DeleteFunc(m.handshakes, func(c net.Conn) bool { return c == conn })
}

// receive performs the handshake on an incoming connection, and blocks until the Raft or gRPC
// listener accepts it.
func (m *Mux) receive(raw net.Conn) {
	deadline := time.Now().Add(m.options.handshakeTimeout)
	conn, received, err := m.identifyPeer(raw, deadline)
	if err != nil {
		m.refuse(conn, raw, err)
		return
	}

	if err := m.admit(conn, raw, received.kind, deadline); err != nil {
		// Don't warn during shutdown, when peers are expected to keep connecting.
		if !errors.Is(err, net.ErrClosed) {
			m.warnings.Warn(raw.RemoteAddr(), "replica's connection ended during the handshake",
				"replica", received.from, "error", err)
		}
		_ = m.drop(raw)
	}
}

// identifyPeer performs the TLS handshake, and validates the preface. Even on error, it returns the
// connection to respond on.
func (m *Mux) identifyPeer(raw net.Conn, deadline time.Time) (net.Conn, preface, error) {
	if err := raw.SetDeadline(deadline); err != nil {
		return raw, preface{}, err
	}
	conn, err := m.secure(m.ctx, raw, true)
	if err != nil {
		return conn, preface{}, err
	}

	received, err := readPreface(conn)
	if err != nil {
		return conn, preface{}, err
	}
	if err := m.checkPreface(received); err != nil {
		return conn, preface{}, err
	}
	return conn, received, checkPeer(conn, received.from)
}

// admit acknowledges the handshake, and passes the connection to the Raft or gRPC listener.
func (m *Mux) admit(conn, raw net.Conn, kind byte, deadline time.Time) error {
	if err := writeResponse(conn, ""); err != nil {
		return err
	}
	if err := configureConn(raw, kind); err != nil {
		return err
	}
	if !m.track(raw, kind) {
		return net.ErrClosed
	}

	listener := m.peers
	if kind == kindRaft {
		listener = m.raft
	}
	select {
	case listener.conns <- &muxConn{Conn: conn, mux: m, raw: raw}:
		return nil
	case <-listener.ctx.Done():
		return net.ErrClosed
	case <-time.After(time.Until(deadline)):
		return errors.New("this replica isn't accepting connections of this type")
	}
}

// checkPreface returns an error unless the preface is addressed to this replica.
func (m *Mux) checkPreface(p preface) error {
	me := m.identity.Load()
	switch {
	case me == nil, me.onlyDials:
		return errNotReady
	case p.cluster != me.clusterID:
		return fmt.Errorf("node %s belongs to cluster %s, but this replica to cluster %s: check "+
			"the addresses", p.from, p.cluster, me.clusterID)
	case p.to != me.nodeID:
		return fmt.Errorf("node %s tried to reach node %s, but this is %s: check the addresses",
			p.from, p.to, me.nodeID)
	case p.from == me.nodeID:
		return fmt.Errorf("node %s has the same id as this replica: set a different --node-id on "+
			"each", p.from)
	}
	return nil
}

// refuse logs why a connection is refused, tells the peer, and closes the connection.
func (m *Mux) refuse(conn, raw net.Conn, reason error) {
	defer func() { _ = m.drop(raw) }()

	switch {
	case errors.Is(reason, io.EOF), m.ctx.Err() != nil:
		// The connection was a port probe, or the mux is closing.
		return
	case errors.Is(reason, os.ErrDeadlineExceeded):
		reason = fmt.Errorf("handshake timed out after %s", m.options.handshakeTimeout)
	case errors.Is(reason, net.ErrClosed):
		// addHandshake evicted this connection to make room for a newer one.
		reason = errors.New("handshake aborted: too many pending connections")
	}

	if errors.Is(reason, errNotReady) {
		// This is normal while the cluster is being bootstrapped.
		m.log.Debug(refusedMessage, "remote", raw.RemoteAddr().String(), "error", reason)
	} else {
		m.warnings.Warn(raw.RemoteAddr(), refusedMessage, "error", reason)
	}
	sendRefusal(conn, raw, reason)
}

// sendRefusal tries to tell a peer why its connection is refused.
func sendRefusal(conn, raw net.Conn, reason error) {
	if raw.SetDeadline(time.Now().Add(drainTimeout)) != nil {
		return
	}
	if writeResponse(conn, reason.Error()) != nil {
		return
	}

	// Drain the connection first. Closing it with unread data would reset it, possibly before the
	// peer has read the response.
	half, canCloseWrite := conn.(interface{ CloseWrite() error })
	if canCloseWrite && half.CloseWrite() == nil {
		io.CopyN(io.Discard, conn, maxDrainBytes) //nolint:errcheck // closed regardless
	}
}
