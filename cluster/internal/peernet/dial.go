package peernet

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"time"
)

// DialPeer connects to the gRPC port of another replica. It makes sure that the remote side is the
// given node of the same cluster.
func (m *Mux) DialPeer(ctx context.Context, id, address string) (net.Conn, error) {
	return m.dial(ctx, kindGRPC, id, address)
}

// Redirect makes connections to a node go to another address than the configured one, until the
// first that fails. The handshake verifies the node in any case.
func (m *Mux) Redirect(id, configured, actual string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.redirects[endpoint{id, configured}] = actual
}

// AddressOf returns the address at which a node is reached.
func (m *Mux) AddressOf(id, configured string) string {
	m.mu.Lock()
	defer m.mu.Unlock()
	return cmp.Or(m.redirects[endpoint{id, configured}], configured)
}

// dial connects to a node. After an error, no request has been sent.
func (m *Mux) dial(ctx context.Context, kind byte, id, configured string) (_ net.Conn, err error) {
	address := m.AddressOf(id, configured)
	defer func() {
		if err != nil && address != configured {
			m.Redirect(id, configured, "")
		}
	}()
	me := m.identity.Load()
	if me == nil {
		return nil, fmt.Errorf("connecting to node %s at %s: %w", id, address, errNotReady)
	}
	ctx, cancel := context.WithTimeout(ctx, m.options.handshakeTimeout)
	defer cancel()
	defer context.AfterFunc(m.ctx, cancel)()
	dialer := net.Dialer{KeepAliveConfig: keepAlive}
	raw, err := dialer.DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, fmt.Errorf("connecting to node %s: %w", id, err)
	}
	if !m.track(raw, kind) {
		return nil, fmt.Errorf("connecting to node %s at %s: %w", id, address, net.ErrClosed)
	}
	conn, err := m.handshake(ctx, raw, preface{
		kind: kind, cluster: me.clusterID, from: me.nodeID, to: id,
	})
	if err == nil {
		err = configureConn(raw, kind)
	}
	if err != nil {
		_ = m.drop(raw)
		return nil, fmt.Errorf("connecting to node %s at %s: %w", id, address, err)
	}
	return &muxConn{Conn: conn, mux: m, raw: raw}, nil
}

// handshake sends the preface, and returns the connection once the other side has accepted it.
func (m *Mux) handshake(ctx context.Context, raw net.Conn, p preface) (net.Conn, error) {
	if !m.mayConnect(raw.RemoteAddr()) {
		return nil, ErrPlaintext
	}
	stopped := context.AfterFunc(ctx, func() {
		raw.SetDeadline(time.Unix(1, 0)) //nolint:errcheck // a closed one needs none
	})
	conn, err := m.secure(ctx, raw, false)
	if err == nil {
		err = checkPeer(conn, p.to)
	}
	if err == nil {
		_, err = conn.Write(p.encode())
	}
	if err == nil {
		err = readReply(conn)
	}
	if !stopped() {
		return nil, fmt.Errorf("no answer in time: %w", ctx.Err())
	}
	// In TLS 1.3 the client receives the refusal of its certificate only after its handshake.
	if alert, ok := errors.AsType[*net.OpError](err); ok && alert.Op == "remote error" {
		err = fmt.Errorf("the other replica refused this replica's certificate: see its log: %w",
			err)
	}
	return conn, err
}

// DialAs lets a replica that doesn't run yet call the members of a cluster. Their connections are
// refused until SetIdentity.
func (m *Mux) DialAs(clusterID, nodeID string) {
	m.identity.Store(&identity{clusterID: clusterID, nodeID: nodeID, onlyDials: true})
}
