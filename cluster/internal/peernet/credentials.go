package peernet

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/internal/lib/certs"
)

// A certificate identifies a node by a DNS name that equals the node id, or by a URI whose path
// ends in uriBeforeID and the id, as in spiffe://example.org/consentd/node-1. Wildcards aren't
// supported, because *.example.org would stand for several nodes.
const uriBeforeID = "/consentd/"

var (
	errNoTLS = errors.New("the other replica doesn't use TLS, but this one does: set " +
		"--peer-tls-cert, --peer-tls-key and --peer-tls-ca on both")
	errIsTLS = errors.New("the other replica uses TLS, but this one doesn't: set " +
		"--peer-tls-cert, --peer-tls-key and --peer-tls-ca on both")
	// errAnswersWithoutTLS is returned to a TLS client when the server responds in plaintext.
	errAnswersWithoutTLS = errors.New("the other replica doesn't use TLS: set --peer-tls-cert, " +
		"--peer-tls-key and --peer-tls-ca on both, and check the address")
)

// tlsConfig returns the TLS configuration for one side of a connection. The node id in the peer's
// certificate is checked separately, once the expected id is known.
func tlsConfig(own *certs.Set, use x509.ExtKeyUsage) *tls.Config {
	return &tls.Config{
		MinVersion:   tls.VersionTLS13,
		Certificates: []tls.Certificate{own.Certificate},

		// Disable session resumption, so that certificates are verified on every connection.
		SessionTicketsDisabled: true,

		// VerifyConnection verifies the chain against the replicas' own CA. The host name isn't
		// checked, because peers are identified by node id.
		InsecureSkipVerify: true,
		ClientAuth:         tls.RequireAnyClientCert,
		VerifyConnection: func(s tls.ConnectionState) error {
			return own.Verify(s.PeerCertificates, use)
		},
	}
}

// ServerTLS returns the server configuration for peer connections on another port, or nil without
// TLS. It accepts any certificate from the replicas' CA.
func (m *Mux) ServerTLS() *tls.Config { return m.newTLSConfig(x509.ExtKeyUsageClientAuth) }

// ClientTLS is like ServerTLS, but returns the client configuration.
func (m *Mux) ClientTLS() *tls.Config { return m.newTLSConfig(x509.ExtKeyUsageServerAuth) }

func (m *Mux) newTLSConfig(use x509.ExtKeyUsage) *tls.Config {
	if m.certs == nil {
		return nil
	}
	return tlsConfig(m.certs.Current(), use)
}

// CheckNodeID returns an error if the local certificate isn't valid for nodeID. Reloaded
// certificates must be valid for the same node.
func (m *Mux) CheckNodeID(nodeID string) error {
	if m.certs == nil {
		return nil
	}

	// A replica acts as both TLS server and client, so its certificate needs both key usages.
	err := m.certs.Require(func(own *certs.Set) error {
		asServer := own.Verify(own.Chain, x509.ExtKeyUsageServerAuth)
		asClient := own.Verify(own.Chain, x509.ExtKeyUsageClientAuth)
		if asServer != nil && asClient != nil && asServer.Error() == asClient.Error() {
			asClient = nil // report the same error only once
		}
		return errors.Join(checkName(own.Chain[0], nodeID), asServer, asClient)
	})
	if err != nil {
		return fmt.Errorf("invalid peer certificate %s: %w", m.options.TLS.Cert, err)
	}
	return nil
}

// checkName verifies that the certificate identifies the given node: see uriBeforeID.
func checkName(certificate *x509.Certificate, nodeID string) error {
	names := slices.Clone(certificate.DNSNames)
	if slices.Contains(names, nodeID) {
		return nil
	}
	for _, uri := range certificate.URIs {
		if strings.HasSuffix(uri.Path, uriBeforeID+nodeID) {
			return nil
		}
		names = append(names, uri.String())
	}
	return fmt.Errorf("the certificate is valid for %q, not for node %s: add the node id as a "+
		"DNS name, or as a URI ending in %s%s", names, nodeID, uriBeforeID, nodeID)
}

// secure performs the server or client side of the TLS handshake. It returns the raw connection if
// TLS is disabled or the handshake fails.
func (m *Mux) secure(ctx context.Context, raw net.Conn, isServer bool) (net.Conn, error) {
	if m.certs == nil {
		return raw, nil
	}

	own := m.certs.Current()
	newConn := tls.Client
	errPlain := errAnswersWithoutTLS
	ownUse, otherUse := x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth
	if isServer {
		newConn = tls.Server
		errPlain = errNoTLS
		ownUse, otherUse = otherUse, ownUse
	}

	conn := newConn(raw, tlsConfig(own, otherUse))
	err := conn.HandshakeContext(ctx)
	if _, isPlain := errors.AsType[tls.RecordHeaderError](err); isPlain {
		return raw, errPlain
	}
	if err != nil {
		return raw, fmt.Errorf("TLS: %w", err)
	}

	// Save the certificate chains for periodic reverification, unless the connection is closed.
	m.mu.Lock()
	defer m.mu.Unlock()
	if info := m.conns[raw]; info != nil {
		info.certs = &peerCerts{
			own:      own.Chain,
			ownUse:   ownUse,
			other:    conn.ConnectionState().PeerCertificates,
			otherUse: otherUse,
		}
	}
	return conn, nil
}

// checkPeer verifies that the peer's certificate identifies nodeID. It returns nil for plaintext
// connections.
func checkPeer(conn net.Conn, nodeID string) error {
	secured, ok := conn.(*tls.Conn)
	if !ok {
		return nil
	}
	return checkName(secured.ConnectionState().PeerCertificates[0], nodeID)
}

// peerCerts are the certificate chains with which a connection was established.
type peerCerts struct {
	own, other       []*x509.Certificate
	ownUse, otherUse x509.ExtKeyUsage
}

// reverify reloads changed files, and closes connections whose certificates are no longer valid.
// TLS verifies certificates only during the handshake, and peer connections are long-lived.
// Replicas with valid certificates reconnect immediately.
func (m *Mux) reverify() {
	m.certs.Refresh()
	current := m.certs.Current()

	m.closeAll(func(info *connInfo) bool {
		if info.certs == nil {
			return false // the handshake is still running
		}
		err := cmp.Or(current.Verify(info.certs.other, info.certs.otherUse),
			current.Verify(info.certs.own, info.certs.ownUse))
		if err != nil {
			m.log.Info("closed a connection with a replica whose certificate was replaced",
				"error", err)
		}
		return err != nil
	})
}

// Certs returns the store of this replica's certificate, or nil without TLS.
func (m *Mux) Certs() *certs.Store { return m.certs }

// CertificateExpires returns when other replicas stop accepting this replica's certificate, or the
// zero time without TLS.
func (m *Mux) CertificateExpires() time.Time {
	if m.certs == nil {
		return time.Time{}
	}
	return m.certs.Current().Expires()
}
