package peernet

import (
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"time"

	"github.com/consentd/consentd/internal/pause"
)

const (
	acceptRetryDelay = 50 * time.Millisecond // after an error, such as too many open files
	drainTimeout     = time.Second           // for a refused peer to read the reason
	maxDrainBytes    = 64 << 10
	refusedMessage   = "refused a connection to --raft-listen"
)

// errNotReady is sent to replicas that connect before this one belongs to a cluster.
var errNotReady = errors.New("not ready: this replica doesn't belong to a cluster yet")

// accept accepts connections until the mux is closed. Handshakes run in goroutines of their own.
// Beyond maxHandshakes it closes the oldest one: replicas need milliseconds for a handshake, so the
// slowest connections belong to other programs.
func (m *Mux) accept() {
	for m.ctx.Err() == nil {
		conn, err := m.listener.Accept()
		if err != nil && m.ctx.Err() == nil {
			m.warnings.Warn(m.listener.Addr(), "failed to accept a replica's connection",
				"error", err)
			_ = pause.For(m.ctx, acceptRetryDelay) // the loop's condition checks the context
		}
		if err != nil || !m.track(conn, 0) {
			continue
		}
		m.mu.Lock()
		if len(m.handshakes) >= maxHandshakes {
			_ = m.handshakes[0].Close()
			m.handshakes = m.handshakes[1:]
		}
		m.handshakes = append(m.handshakes, conn)
		m.mu.Unlock()
		m.workers.Go(func() {
			m.receive(conn)
			m.mu.Lock()
			defer m.mu.Unlock()
			m.handshakes = slices.DeleteFunc(m.handshakes, func(c net.Conn) bool { return c == conn })
		})
	}
}

// receive performs the handshake of an accepted connection, and waits until the listener of its
// protocol has taken it.
func (m *Mux) receive(raw net.Conn) {
	deadline := time.Now().Add(m.options.handshakeTimeout)
	conn, p, err := raw, preface{}, raw.SetDeadline(deadline)
	if err == nil {
		conn, err = m.secure(m.ctx, raw, true)
	}
	if err == nil {
		p, err = readPreface(conn)
	}
	if err == nil {
		err = m.checkPreface(p)
	}
	if err == nil {
		err = checkPeer(conn, p.from)
	}
	if err != nil {
		m.refuse(conn, raw, err)
		return
	}
	listener := m.peers
	if p.kind == kindRaft {
		listener = m.raft
	}
	err = writeReply(conn, "")
	if err == nil {
		err = configureConn(raw, p.kind)
	}
	if err == nil && !m.track(raw, p.kind) {
		err = net.ErrClosed
	}
	if err == nil {
		select {
		case listener.conns <- &muxConn{Conn: conn, mux: m, raw: raw}:
			return
		case <-listener.ctx.Done():
		case <-time.After(time.Until(deadline)):
		}
		err = errors.New("this replica doesn't take such connections now")
	}
	m.warnings.Warn(raw.RemoteAddr(), "replica's connection ended during the handshake",
		"replica", p.from, "error", err)
	_ = m.drop(raw)
}

// checkPreface returns nil for a preface that is addressed to this replica, or why it is refused.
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

func (m *Mux) refuse(conn, raw net.Conn, reason error) {
	defer func() { _ = m.drop(raw) }()
	switch {
	case errors.Is(reason, io.EOF), m.ctx.Err() != nil: // a port probe, or the mux is closing
		return
	case errors.Is(reason, os.ErrDeadlineExceeded):
		reason = fmt.Errorf("no handshake within %s", m.options.handshakeTimeout)
	case errors.Is(reason, net.ErrClosed):
		reason = errors.New("no handshake in time, and other connections are waiting")
	case errors.Is(reason, errNotReady): // normal while the cluster is being bootstrapped
		m.log.Debug(refusedMessage, "remote", raw.RemoteAddr().String(), "error", reason)
	}
	if !errors.Is(reason, errNotReady) {
		m.warnings.Warn(raw.RemoteAddr(), refusedMessage, "error", reason)
	}
	if raw.SetDeadline(time.Now().Add(drainTimeout)) != nil ||
		writeReply(conn, reason.Error()) != nil {
		return
	}
	// Closing a connection with unread data would reset it, and the peer could lose the reason.
	if half, ok := conn.(interface{ CloseWrite() error }); ok && half.CloseWrite() == nil {
		io.CopyN(io.Discard, conn, maxDrainBytes) //nolint:errcheck // an end of any kind is one
	}
}
