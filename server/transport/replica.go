package transport

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"syscall"

	"github.com/consentd/consentd/internal/api/apierrors"
)

// replicaProtocol is the ALPN protocol that replicas request to use peer certificates on the API
// port.
const replicaProtocol = "consentd-replica"

var (
	// ErrWrongPort is returned for an address that doesn't serve the API.
	ErrWrongPort = errors.New(apierrors.WrongPort)

	errPlaintextReplica = errors.New("the other replica doesn't use TLS, but this one does: set " +
		"--tls-cert and --peer-tls-cert on all replicas")
	errForeignTLS = errors.New("the other replica doesn't accept peer certificates: set " +
		"--peer-tls-cert, --peer-tls-key and --peer-tls-ca on all replicas")
)

// PeerTLS provides the certificates with which replicas authenticate each other. cluster.PeerMux
// implements it.
type PeerTLS interface {
	// ServerTLS returns the server-side configuration for a new connection.
	ServerTLS() *tls.Config
	// ClientTLS returns the configuration for the client's side.
	ClientTLS() *tls.Config
}

// ReplicaDialer connects a replica to the API address of another replica.
type ReplicaDialer struct {
	// TLS provides mutual authentication. If nil, connections are plaintext.
	TLS PeerTLS
	// RequireTLS disables the fallback to plaintext for a replica without TLS.
	RequireTLS bool
}

// Dial connects to a TCP address (host:port) or a unix socket (unix:///path).
func (d ReplicaDialer) Dial(ctx context.Context, address string) (net.Conn, error) {
	raw, err := dial(ctx, address)
	if err != nil {
		return nil, err
	}
	if d.TLS == nil {
		return raw, nil
	}

	config := d.TLS.ClientTLS()
	config.NextProtos = []string{replicaProtocol}
	conn := tls.Client(raw, config)
	err = conn.HandshakeContext(ctx)
	if err == nil && conn.ConnectionState().NegotiatedProtocol == replicaProtocol {
		return conn, nil
	}

	raw.Close() //nolint:errcheck // the connection is discarded
	switch {
	case err == nil:
		// The server didn't negotiate replicaProtocol, so this isn't a replica's API address.
		return nil, ErrWrongPort
	case isRemoteTLSAlert(err):
		return nil, fmt.Errorf("%w (%w)", errForeignTLS, err)
	case !showsMissingTLS(err):
		return nil, fmt.Errorf("TLS: %w", err)
	case d.RequireTLS:
		return nil, errPlaintextReplica
	default:
		// The peer's API address doesn't support TLS, so fall back to plaintext.
		return dial(ctx, address)
	}
}

// isRemoteTLSAlert reports whether the peer rejected the handshake with a TLS alert.
func isRemoteTLSAlert(err error) bool {
	alert, ok := errors.AsType[*net.OpError](err)
	return ok && alert.Op == "remote error"
}

// showsMissingTLS reports whether a handshake error suggests that the server doesn't speak TLS: it
// responded in plaintext or closed the connection.
func showsMissingTLS(err error) bool {
	_, isPlaintext := errors.AsType[tls.RecordHeaderError](err)
	hasHungUp := errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) ||
		errors.Is(err, syscall.EPIPE)
	return isPlaintext || hasHungUp
}

// dial opens a plaintext connection to a TCP address or a unix socket.
func dial(ctx context.Context, address string) (net.Conn, error) {
	var dialer net.Dialer
	if path, found := strings.CutPrefix(address, UnixScheme); found {
		return dialer.DialContext(ctx, "unix", path)
	}
	return dialer.DialContext(ctx, "tcp", address)
}
