package server

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"time"

	"github.com/consentd/consentd/internal/lib/certs"
	"github.com/consentd/consentd/server/internal/transport"
	"google.golang.org/grpc/credentials"
)

var (
	// ErrNotLoopback is returned by Listen for a non-loopback address, unless AllowNonLoopback is
	// set.
	ErrNotLoopback = transport.ErrNotLoopback
	// ErrSocketInUse is returned by Listen if the socket already has a listener, or if the path
	// exists and isn't a socket.
	ErrSocketInUse = transport.ErrSocketInUse
)

// ListenOptions control which addresses Listen accepts.
type ListenOptions struct {
	AllowNonLoopback bool
}

// Listen listens on a TCP address (host:port) or a unix socket (unix:///path). The socket is
// accessible to its owner and group. A stale socket file is replaced.
func Listen(ctx context.Context, address string, o ListenOptions) (net.Listener, error) {
	return transport.Listen(ctx, address, transport.ListenOptions(o))
}

// PeerTLS provides the certificates with which replicas authenticate each other. cluster.PeerMux
// implements it.
type PeerTLS interface {
	// ServerTLS returns the server-side configuration for a new connection.
	ServerTLS() *tls.Config
	// ClientTLS returns the configuration for the client's side.
	ClientTLS() *tls.Config
}

// TLSOptions configure NewTLS. All files are PEM.
type TLSOptions struct {
	// Cert and Key are the server's certificate and private key. Without them, only replicas can
	// connect over TLS.
	Cert, Key string
	// ClientCA is the CA bundle for verifying client certificates. If empty, none are requested.
	ClientCA string
	// Replicas authenticates other replicas when they connect to the API address for cluster
	// discovery. If nil, they aren't authenticated on that address.
	Replicas PeerTLS
	Logger   *slog.Logger     // nil disables logging
	Now      func() time.Time // clock for certificate validation. Default: time.Now
}

// TLS secures the connections of a server with TLS 1.3, or with TLS 1.2 for callers that lack it,
// such as nginx 1.22. Callers on this machine may also connect in plaintext. The files are reloaded
// when they change. A connection ends within seconds after the caller's certificate has expired or
// its CA was removed.
type TLS struct {
	certsRef
	tls *transport.TLS
}

type certsRef = certs.Ref

// NewTLS returns credentials for Options.TransportCredentials. Close them after the server has
// stopped. If a file is unreadable or invalid, the error names the file, the cause and the remedy.
func NewTLS(o TLSOptions) (*TLS, error) {
	secured, err := transport.NewTLS(transport.TLSOptions{
		Cert:     o.Cert,
		Key:      o.Key,
		ClientCA: o.ClientCA,
		Replicas: o.Replicas,
		Logger:   o.Logger,
		Now:      o.Now,
	})
	if err != nil {
		return nil, err
	}
	return &TLS{secured.Certs().Ref(), secured}, nil
}

// Close stops reloading the files and closes connections that use a client certificate.
func (t *TLS) Close() { t.tls.Close() }

// CertificateExpires returns when the server certificate expires, or its issuer if that is in the
// same file and expires first. It returns the zero time if there is no certificate.
func (t *TLS) CertificateExpires() time.Time { return t.tls.CertificateExpires() }

// Err returns the error from the last reload of the files, or nil.
func (t *TLS) Err() error { return t.tls.Err() }

// Listener returns a listener for an HTTP server whose connections use TLS. Connections from this
// machine may also be plaintext. Closing the listener closes l.
func (t *TLS) Listener(l net.Listener) net.Listener { return t.tls.Listener(l) }

// ServerHandshake implements credentials.TransportCredentials.
func (t *TLS) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	return t.tls.Handshake(raw)
}

// ClientHandshake implements credentials.TransportCredentials. It returns an error, because a TLS
// is for servers.
func (*TLS) ClientHandshake(
	context.Context, string, net.Conn,
) (net.Conn, credentials.AuthInfo, error) {
	return nil, nil, errors.New("server: TLS is for servers only: use credentials.NewTLS for " +
		"clients")
}

// Info implements credentials.TransportCredentials.
func (*TLS) Info() credentials.ProtocolInfo {
	return credentials.ProtocolInfo{SecurityProtocol: "tls"}
}

// Clone implements credentials.TransportCredentials.
func (t *TLS) Clone() credentials.TransportCredentials { return t }

// OverrideServerName implements credentials.TransportCredentials. It does nothing.
func (*TLS) OverrideServerName(string) error { return nil }
