package peernet

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"time"
)

// DialPeer connects to the gRPC port of another replica. It makes sure that the remote side is the
// given node of the same cluster.
func (m *Mux) DialPeer(ctx context.Context, id, address string) (net.Conn, error) {
	return m.dial(ctx, kindGRPC, id, address)
}

// dialPrefix starts every dial error, which has the form "connecting to node ID: CAUSE".
const dialPrefix = "connecting to node "

// DialCause returns the cause of the DialPeer failure that err reports, or "" for other errors. It
// parses the message, because gRPC flattens a dialer's error into a quoted string.
func DialCause(err error) string {
	_, rest, _ := strings.Cut(err.Error(), dialPrefix)
	_, cause, _ := strings.Cut(rest, ": ")
	return strings.TrimRight(cause, `")`)
}

// Redirect overrides a node's configured address until a dial fails. The handshake still verifies
// the node's identity.
func (m *Mux) Redirect(id, configured, actual string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.redirects[endpoint{id, configured}] = actual
}

// AddressOf returns the address to dial for a node, taking redirects into account.
func (m *Mux) AddressOf(id, configured string) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return cmp.Or(m.redirects[endpoint{id, configured}], configured)
}

// dial connects to a node. An error guarantees that no request was sent.
func (m *Mux) dial(ctx context.Context, kind byte, id, configured string) (_ net.Conn, err error) {
	address := m.AddressOf(id, configured)
	defer func() {
		// Drop the failed redirect, so that the next attempt uses the configured address.
		if err != nil && address != configured {
			m.Redirect(id, configured, "")
		}
	}()

	me := m.identity.Load()
	if me == nil {
		return nil, fmt.Errorf(dialPrefix+"%s at %s: %w", id, address, errNotReady)
	}

	// Closing the mux also cancels the dial.
	ctx, cancel := context.WithTimeout(ctx, m.options.handshakeTimeout)
	defer cancel()
	stopWatching := context.AfterFunc(m.ctx, cancel)
	defer stopWatching()

	dialer := net.Dialer{KeepAliveConfig: keepAlive}
	raw, err := dialer.DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, fmt.Errorf(dialPrefix+"%s: %w", id, err)
	}
	if !m.track(raw, kind) {
		return nil, fmt.Errorf(dialPrefix+"%s at %s: %w", id, address, net.ErrClosed)
	}

	conn, err := m.handshake(ctx, raw, preface{
		kind:    kind,
		cluster: me.clusterID,
		from:    me.nodeID,
		to:      id,
	})
	if err != nil {
		_ = m.drop(raw)
		return nil, fmt.Errorf(dialPrefix+"%s at %s: %w", id, address, err)
	}
	return &muxConn{Conn: conn, mux: m, raw: raw}, nil
}

// handshake sends the preface, and returns the connection once the peer has accepted it.
func (m *Mux) handshake(ctx context.Context, raw net.Conn, p preface) (net.Conn, error) {
	if !m.mayConnect(raw.RemoteAddr()) {
		return nil, ErrPlaintext
	}

	// Interrupt blocked I/O when ctx is done, by setting a deadline in the past.
	stopWatching := context.AfterFunc(ctx, func() {
		raw.SetDeadline(time.Unix(1, 0)) //nolint:errcheck // fails only if closed
	})
	conn, err := m.exchangePreface(ctx, raw, p)
	if inTime := stopWatching(); !inTime {
		return nil, fmt.Errorf("handshake timed out: %w", ctx.Err())
	}

	// In TLS 1.3, the client learns that its certificate was rejected only after the handshake.
	if alert, ok := errors.AsType[*net.OpError](err); ok && alert.Op == "remote error" {
		err = fmt.Errorf("the other replica refused this replica's certificate: see its log: %w",
			err)
	}
	if err != nil {
		return nil, err
	}
	return conn, configureConn(raw, p.kind)
}

// exchangePreface performs the TLS handshake, checks the other side's certificate, sends the
// preface and reads the response.
func (m *Mux) exchangePreface(ctx context.Context, raw net.Conn, p preface) (net.Conn, error) {
	conn, err := m.secure(ctx, raw, false)
	if err != nil {
		return nil, err
	}
	if err := checkPeer(conn, p.to); err != nil {
		return nil, err
	}

	if _, err := conn.Write(p.encode()); err != nil {
		return nil, err
	}
	return conn, readResponse(conn)
}

// DialAs sets the identity for outgoing connections only, so that a replica can call its peers
// during startup. Incoming connections are rejected until SetIdentity is called.
func (m *Mux) DialAs(clusterID, nodeID string) {
	m.identity.Store(&identity{clusterID: clusterID, nodeID: nodeID, onlyDials: true})
}
