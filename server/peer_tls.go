package server

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"syscall"
)

// replicaProtocol is the ALPN name by which a replica asks an API address for the certificates that
// replicas have for each other.
const replicaProtocol = "consentd-replica"

var (
	errNotProven = fmt.Errorf("%w: only replicas may call this method, with a certificate: set "+
		"--peer-tls-cert, --peer-tls-key and --peer-tls-ca on all replicas, and upgrade replicas "+
		"of version 0.1.0", errUnauthenticated)
	errNotLocal = fmt.Errorf("%w: replicas without certificates may call this method only on the "+
		"same machine: set --peer-tls-cert, --peer-tls-key and --peer-tls-ca on all replicas",
		errUnauthenticated)
	errUnprovenReplica = errors.New("the other replica doesn't use TLS, but this one does: set " +
		"--tls-cert and --peer-tls-cert on all replicas")
	errForeignTLS = errors.New("the other replica doesn't accept certificates of replicas: set " +
		"--peer-tls-cert, --peer-tls-key and --peer-tls-ca on all replicas")
)

// PeerTLS has the certificates by which replicas know each other. cluster.PeerMux implements it.
type PeerTLS interface {
	// ServerTLS returns the configuration for the server's side of a connection that begins now.
	ServerTLS() *tls.Config
	// ClientTLS returns the configuration for the client's side.
	ClientTLS() *tls.Config
}

// discoveryAllowed returns nil if a call of DiscoveryService comes from a replica.
func discoveryAllowed(ctx context.Context) error {
	info, local := connInfoOf(ctx)
	switch {
	case info != nil && info.replica:
		return nil
	case info != nil && info.replicasProve:
		// Replicas have certificates here, and this caller has shown none.
		return errNotProven
	case local:
		// Without certificates, a process on this machine can reach the peer port anyway.
		return nil
	default:
		return errNotLocal
	}
}

// dialDiscovery connects to the API address of a replica. If this replica has certificates for
// peers, both replicas prove themselves with them.
func (p *Peers) dialDiscovery(ctx context.Context, address string) (net.Conn, error) {
	raw, err := dialAPI(ctx, address)
	if err != nil {
		return nil, err
	}
	if p.options.TLS == nil {
		return raw, nil
	}

	config := p.options.TLS.ClientTLS()
	config.NextProtos = []string{replicaProtocol}
	conn := tls.Client(raw, config)
	err = conn.HandshakeContext(ctx)
	if err == nil && conn.ConnectionState().NegotiatedProtocol == replicaProtocol {
		return conn, nil
	}

	raw.Close() //nolint:errcheck // it is of no use any more
	switch {
	case err == nil:
		// The other end has TLS but lacks the protocol, so it is no API address of a replica.
		return nil, errWrongPort
	case isRemoteTLSAlert(err):
		return nil, fmt.Errorf("%w (%w)", errForeignTLS, err)
	case !showsMissingTLS(err):
		return nil, fmt.Errorf("TLS: %w", err)
	case p.options.RequireTLS:
		return nil, errUnprovenReplica
	default:
		// The other replica has no TLS at its API address, so it is called in plaintext.
		return dialAPI(ctx, address)
	}
}

// isRemoteTLSAlert reports whether the other end has TLS, and has refused a handshake.
func isRemoteTLSAlert(err error) bool {
	alert, ok := errors.AsType[*net.OpError](err)
	return ok && alert.Op == "remote error"
}

// showsMissingTLS reports whether a handshake has failed as it does at a server without TLS. Such a
// server answers in plaintext, or hangs up.
func showsMissingTLS(err error) bool {
	_, isPlaintext := errors.AsType[tls.RecordHeaderError](err)
	hasHungUp := errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) ||
		errors.Is(err, syscall.EPIPE)
	return isPlaintext || hasHungUp
}
