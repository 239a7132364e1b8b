package transport

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/consentd/consentd/internal/lib/certs"
	"github.com/consentd/consentd/internal/lib/ctxsleep"
	"github.com/consentd/consentd/internal/lib/logs"
	"google.golang.org/grpc/credentials"
)

var (
	errCallerPlaintext = errors.New("the caller doesn't use TLS, which this server requires from " +
		"other machines: set the server's CA in the caller, such as with --ca")
	errNoCertificate = errors.New("TLS isn't enabled on this server: start it with --tls-cert " +
		"and --tls-key, or connect without TLS")
)

// cipherSuites contains the suites that RFC 9325 recommends for TLS 1.2, and ChaCha20. TLS 1.3 has
// its own suites.
var cipherSuites = []uint16{
	tls.TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256, tls.TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,
	tls.TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384, tls.TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,
	tls.TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,
	tls.TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256,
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
// such as nginx 1.22. Callers on this machine may also connect in plaintext. TLS implements
// credentials.TransportCredentials, and reloads its files when they change.
//
// Since crypto/tls verifies certificates only during the handshake, TLS also tracks open
// connections, and closes those whose client certificate has expired or whose CA was removed.
type TLS struct {
	certs    *certs.Store // nil if no server certificate is configured
	replicas PeerTLS
	warnings *logs.Remote
	now      func() time.Time

	open    context.Context // canceled by Close
	stop    context.CancelFunc
	stopped sync.WaitGroup

	mu    sync.Mutex
	conns map[*tlsConn]*clientCerts // connections with a client certificate
}

// clientCerts are the certificates that the other end of a connection has presented.
type clientCerts struct {
	chain   []*x509.Certificate
	replica bool

	verifiedBy *certs.Set // certificate set that chain was last verified against
	validUntil time.Time  // when the last verification expires
}

// NewTLS loads the TLS files and reloads them on change until Close. If a file is unreadable or
// invalid, the error names the file, the cause and the remedy.
func NewTLS(o TLSOptions) (*TLS, error) {
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	if o.Now == nil {
		o.Now = time.Now
	}

	t := &TLS{
		replicas: o.Replicas,
		warnings: logs.NewRemote(o.Logger),
		now:      o.Now,
		conns:    map[*tlsConn]*clientCerts{},
	}
	if o.Cert != "" {
		store, err := openServerCerts(o)
		if err != nil {
			return nil, err
		}
		t.certs = store
	}

	t.open, t.stop = context.WithCancel(context.Background())
	t.stopped.Go(func() {
		t.refresh()
		for ctxsleep.For(t.open, certs.RefreshInterval) == nil {
			t.refresh()
		}
	})
	return t, nil
}

// openServerCerts loads the TLS files named in o. It rejects an expired certificate.
func openServerCerts(o TLSOptions) (*certs.Store, error) {
	store, err := certs.Open(certs.Options{
		Files:      certs.Files{Cert: o.Cert, Key: o.Key, CA: o.ClientCA},
		Logger:     o.Logger,
		Now:        o.Now,
		PrivateKey: true,
	})
	if err != nil {
		return nil, err
	}

	notExpired := func(set *certs.Set) error {
		if expires := set.Expires(); !o.Now().Before(expires) {
			return fmt.Errorf("the certificate %s expired at %s: renew it, and check the clock "+
				"of this machine", o.Cert, expires.Format(time.RFC3339))
		}
		return nil
	}
	if err := store.Require(notExpired); err != nil {
		return nil, err
	}
	return store, nil
}

// Close stops reloading the files and closes connections that use a client certificate.
func (t *TLS) Close() {
	t.stop()
	t.stopped.Wait()
	t.closeConns(func(*clientCerts) error { return net.ErrClosed })
}

// CertificateExpires returns when the server certificate expires, or its issuer if that is in the
// same file and expires first. It returns the zero time if there is no certificate.
func (t *TLS) CertificateExpires() time.Time {
	if t.certs == nil {
		return time.Time{}
	}
	return t.certs.Current().Expires()
}

// Err returns the error from the last reload of the files, or nil.
func (t *TLS) Err() error {
	if t.certs == nil {
		return nil
	}
	return t.certs.Err()
}

// Certs returns the store of the server's certificate, or nil if there is none.
func (t *TLS) Certs() *certs.Store { return t.certs }

// ServerHandshake secures a new gRPC connection. Its AuthInfo is a *ConnInfo.
func (t *TLS) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	conn := &tlsConn{Conn: raw, tls: t}
	info := &ConnInfo{authenticatesReplicas: t.replicas != nil}

	// Only connections from this machine may be plaintext.
	if isLocal(raw.RemoteAddr()) {
		if err := conn.peek(); err != nil {
			return nil, nil, err
		}
		if !conn.beginsWithTLS() {
			info.SecurityLevel = credentials.NoSecurity
			return conn, info, nil
		}
	}

	// The handshake needs no deadline here, because gRPC limits its time.
	secured := tls.Server(conn, &tls.Config{
		MinVersion:         tls.VersionTLS12,
		GetConfigForClient: t.config,
	})
	if err := secured.HandshakeContext(context.Background()); err != nil {
		conn.Close() //nolint:errcheck // the connection is discarded
		t.warnOfHandshake(conn.RemoteAddr(), err)
		return nil, nil, err
	}
	info.SecurityLevel = credentials.PrivacyAndIntegrity
	info.encrypted = true

	// Negotiating replicaProtocol proves that the peer is a replica: only the TLS configuration
	// that requires a peer certificate offers it.
	state := secured.ConnectionState()
	info.replica = state.NegotiatedProtocol == replicaProtocol
	if !info.replica && len(state.VerifiedChains) > 0 {
		info.certificate = state.PeerCertificates[0]
	}
	return secured, info, nil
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

// warnOfHandshake logs a failed TLS handshake.
func (t *TLS) warnOfHandshake(remote net.Addr, err error) {
	// Port probes connect and hang up, which is normal.
	if errors.Is(err, io.EOF) {
		return
	}

	if _, isPlaintext := errors.AsType[tls.RecordHeaderError](err); isPlaintext {
		err = errCallerPlaintext
	}
	t.warnings.Warn(remote, "refused a connection", "error", err)
}

// config returns the TLS configuration for a new API connection.
func (t *TLS) config(hello *tls.ClientHelloInfo) (*tls.Config, error) {
	if t.replicas == nil || !slices.Contains(hello.SupportedProtos, replicaProtocol) {
		return t.callerConfig(hello, "h2")
	}

	config := t.replicas.ServerTLS()
	config.NextProtos = []string{replicaProtocol}
	t.trackCerts(config, hello, true)
	return config, nil
}

// callerConfig returns the configuration for a caller, offering the given ALPN protocols.
func (t *TLS) callerConfig(hello *tls.ClientHelloInfo, protocols ...string) (*tls.Config, error) {
	if t.certs == nil {
		return nil, errNoCertificate
	}

	own := t.certs.Current()
	config := &tls.Config{
		MinVersion:             tls.VersionTLS12,
		CipherSuites:           cipherSuites,
		Certificates:           []tls.Certificate{own.Certificate},
		NextProtos:             protocols,
		Time:                   t.now,
		SessionTicketsDisabled: true, // resumption would skip certificate verification
	}
	if own.Authorities != nil {
		// Client certificates are optional, because a caller may use a token instead.
		config.ClientAuth = tls.VerifyClientCertIfGiven
		config.ClientCAs = own.Authorities
		t.trackCerts(config, hello, false)
	}
	return config, nil
}

// trackCerts hooks config to record the peer's certificates, so that t.refresh can re-verify them.
func (t *TLS) trackCerts(config *tls.Config, hello *tls.ClientHelloInfo, replica bool) {
	verify := config.VerifyConnection
	config.VerifyConnection = func(s tls.ConnectionState) error {
		if verify != nil {
			if err := verify(s); err != nil {
				return err
			}
		}

		conn, ok := hello.Conn.(*tlsConn)
		if ok && len(s.PeerCertificates) > 0 {
			t.mu.Lock()
			defer t.mu.Unlock()
			t.conns[conn] = &clientCerts{chain: s.PeerCertificates, replica: replica}
		}
		return nil
	}
}

// refresh reloads changed files and closes connections whose certificates are no longer valid.
func (t *TLS) refresh() {
	if t.certs != nil {
		t.certs.Refresh()
	}
	t.closeConns(t.verifyAgain)
}

// verifyAgain returns an error if the certificates of an open connection are no longer valid.
func (t *TLS) verifyAgain(client *clientCerts) (err error) {
	if client.replica {
		state := tls.ConnectionState{PeerCertificates: client.chain}
		return t.replicas.ServerTLS().VerifyConnection(state)
	}

	// Verification is costly, so its result is kept until it expires or the files change.
	current := t.certs.Current()
	if client.verifiedBy == current && t.now().Before(client.validUntil) {
		return nil
	}

	client.verifiedBy = current
	client.validUntil, err = current.ValidUntil(client.chain, x509.ExtKeyUsageClientAuth)
	return err
}

// closeConns closes the connections whose certificates fail a verification.
func (t *TLS) closeConns(verify func(*clientCerts) error) {
	ended := map[*tlsConn]error{}
	t.mu.Lock()
	for conn, c := range t.conns {
		if err := verify(c); err != nil {
			ended[conn] = err
		}
	}
	t.mu.Unlock()

	// Close the connections after unlocking, because conn.Close takes t.mu. Don't warn about
	// net.ErrClosed, which means that the server is shutting down.
	for conn, err := range ended {
		conn.Close() //nolint:errcheck // the connection is discarded
		if !errors.Is(err, net.ErrClosed) {
			t.warnings.Warn(conn.RemoteAddr(), "closed a connection: the caller's certificate is "+
				"no longer valid", "error", err)
		}
	}
}
