package server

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

// connInfo is what a connection tells about its other end. The transport credentials return it once
// a connection. Connections of a server without TLS have none.
type connInfo struct {
	credentials.CommonAuthInfo

	encrypted   bool              // the connection has TLS
	certificate *x509.Certificate // verified, of a caller; nil for none
	replica     bool              // the other end is one, proven by its certificate for peers

	replicasProve bool // replicas can prove themselves to this server

	known atomic.Pointer[knownCaller]
}

// tlsInfo returns what an HTTP connection tells about its caller. The state is nil without TLS.
func tlsInfo(state *tls.ConnectionState) *connInfo {
	info := &connInfo{encrypted: state != nil}
	if info.encrypted && len(state.VerifiedChains) > 0 {
		info.certificate = state.PeerCertificates[0]
	}
	return info
}

// extraHeader marks calls that a caller can do without, as those of the command line for its
// messages. If a known caller's roles don't cover them, that is no reason for an alarm.
const extraHeader = "consentd-extra"

// forwardedHeader marks the calls that a sidecar passes on for its own caller. The sidecar's
// certificate is ignored for them.
const forwardedHeader = "consentd-forwarded"

// knownCaller is the caller whom a certificate belongs to by one list.
type knownCaller struct {
	list   *callers.List
	caller *callers.Caller // nil for nobody
}

func (*connInfo) AuthType() string { return "consentd" }

// connInfoOf returns the facts about a call's connection, or nil, and whether the caller is local.
func connInfoOf(ctx context.Context) (info *connInfo, local bool) {
	from, ok := peer.FromContext(ctx)
	if !ok {
		return nil, false
	}
	info, _ = from.AuthInfo.(*connInfo)
	return info, isLocal(from.Addr)
}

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

// callerBy returns the caller whom the connection's certificate belongs to, or nil. The lookup is
// repeated only after the callers have changed.
func (i *connInfo) callerBy(list *callers.List) *callers.Caller {
	if known := i.known.Load(); known != nil && known.list == list {
		return known.caller
	}
	caller := list.ByCertificate(certificateNames(i.certificate))
	i.known.Store(&knownCaller{list, caller})
	return caller
}

// certificateNames returns the URIs and the DNS names of a certificate, which identify a caller. A
// DNS name that looks like a URI is ignored.
func certificateNames(c *x509.Certificate) []string {
	names := make([]string, 0, len(c.URIs)+len(c.DNSNames))
	for _, uri := range c.URIs {
		names = append(names, uri.String())
	}
	for _, name := range c.DNSNames {
		if !strings.Contains(name, ":") {
			names = append(names, name)
		}
	}
	return names
}
