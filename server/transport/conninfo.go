package transport

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"net"
	"strings"
	"sync/atomic"

	"github.com/consentd/consentd/server/callers"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/peer"
)

// ConnInfo describes a connection's peer, as established by the handshake. It is safe for
// concurrent use. A gRPC server without TLS may create none, so the methods accept a nil receiver.
type ConnInfo struct {
	credentials.CommonAuthInfo

	encrypted             bool
	certificate           *x509.Certificate // the caller's verified certificate; nil for none
	replica               bool
	authenticatesReplicas bool
	socket                *socket // nil without KeepSockets

	owner atomic.Pointer[certificateOwner] // the last result of CallerIn
}

// certificateOwner is the owner of a certificate, according to one version of the callers file.
type certificateOwner struct {
	list   *callers.List
	caller *callers.Caller // nil if no caller matches
}

// ConnInfoOf returns the ConnInfo of a call, which may be nil, and whether the caller is on this
// machine.
func ConnInfoOf(ctx context.Context) (info *ConnInfo, local bool) {
	from, ok := peer.FromContext(ctx)
	if !ok {
		return nil, false
	}
	info, _ = from.AuthInfo.(*ConnInfo)
	return info, isLocal(from.Addr)
}

// AuthType implements credentials.AuthInfo.
func (*ConnInfo) AuthType() string { return "consentd" }

// IsEncrypted reports whether the connection has TLS.
func (i *ConnInfo) IsEncrypted() bool { return i != nil && i.encrypted }

// IsReplica reports whether the other end has authenticated with the peer certificate of a replica.
func (i *ConnInfo) IsReplica() bool { return i != nil && i.replica }

// AuthenticatesReplicas reports whether this server accepts peer certificates.
func (i *ConnInfo) AuthenticatesReplicas() bool { return i != nil && i.authenticatesReplicas }

// HasCertificate reports whether the peer presented a valid client certificate.
func (i *ConnInfo) HasCertificate() bool { return i != nil && i.certificate != nil }

// CertificateNames returns the URIs and the DNS names in the caller's certificate. It ignores a DNS
// name that looks like a URI.
func (i *ConnInfo) CertificateNames() []string {
	if !i.HasCertificate() {
		return nil
	}

	names := make([]string, 0, len(i.certificate.URIs)+len(i.certificate.DNSNames))
	for _, uri := range i.certificate.URIs {
		names = append(names, uri.String())
	}
	for _, name := range i.certificate.DNSNames {
		if !strings.Contains(name, ":") {
			names = append(names, name)
		}
	}
	return names
}

// CallerIn looks up the connection's client certificate in a list of callers, and returns its
// owner, or nil. The result is cached until a different list is passed.
func (i *ConnInfo) CallerIn(list *callers.List) *callers.Caller {
	if !i.HasCertificate() {
		return nil
	}
	if owner := i.owner.Load(); owner != nil && owner.list == list {
		return owner.caller
	}

	caller := list.ByCertificate(i.CertificateNames())
	i.owner.Store(&certificateOwner{list, caller})
	return caller
}

// HTTPIdentity describes HTTP connections in the same way as gRPC connections. It implements
// gateway.Identity.
type HTTPIdentity struct{}

// AuthInfo returns the *ConnInfo of an HTTP connection. The state is nil without TLS.
func (HTTPIdentity) AuthInfo(state *tls.ConnectionState) credentials.AuthInfo {
	info := &ConnInfo{encrypted: state != nil}
	if info.encrypted && len(state.VerifiedChains) > 0 {
		info.certificate = state.PeerCertificates[0]
	}
	return info
}

// IsLocal reports whether a client is on this machine.
func (HTTPIdentity) IsLocal(addr net.Addr) bool { return isLocal(addr) }

// isLocal reports whether an address is a unix socket's or a loopback address.
func isLocal(addr net.Addr) bool {
	switch addr := addr.(type) {
	case *net.TCPAddr:
		return addr.IP.IsLoopback()
	case *net.UnixAddr:
		return true
	default:
		return addr != nil && addr.Network() == "bufconn"
	}
}
