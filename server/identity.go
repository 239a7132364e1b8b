package server

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"strings"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/server/callers"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
)

// connInfo has the facts about the other end of a connection. The transport credentials return it
// once for each connection. Connections of a server without TLS have no connInfo.
type connInfo struct {
	credentials.CommonAuthInfo

	encrypted   bool              // the connection has TLS
	certificate *x509.Certificate // the caller's verified certificate; nil for none
	replica     bool              // the other end is a replica, proven by its certificate for peers

	replicasProve bool // replicas can prove themselves to this server

	known atomic.Pointer[knownCaller] // the last result of callerBy
}

// tlsInfo returns what an HTTP connection tells about its caller. The state is nil without TLS.
func tlsInfo(state *tls.ConnectionState) *connInfo {
	info := &connInfo{encrypted: state != nil}
	if info.encrypted && len(state.VerifiedChains) > 0 {
		info.certificate = state.PeerCertificates[0]
	}
	return info
}

// extraHeader marks calls that a caller can do without. The command line makes such calls to
// improve its messages. If a known caller's roles don't cover them, that is no reason for an alarm.
const extraHeader = "consentd-extra"

// forwardedHeader marks the calls that a sidecar passes on for its own caller. The sidecar's
// certificate is ignored for them.
const forwardedHeader = "consentd-forwarded"

// knownCaller is the owner of a certificate, according to one version of the callers file.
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

// authenticate returns the caller of a call. For a caller that has expired, it returns both the
// caller and an error.
func (a *authorizer) authenticate(ctx context.Context) (*callers.Caller, error) {
	list := a.file.List()
	caller, err := identify(ctx, list)
	if err != nil {
		return nil, err
	}

	if list.HasExpired(caller) {
		return caller, fmt.Errorf("%w: caller %s expired at %s: set a later 'expires' in the "+
			"callers file", errUnauthenticated, caller.Name, caller.Expires.Format(time.RFC3339))
	}
	return caller, nil
}

// identify finds the caller of a call by its token, or else by the certificate of its connection.
func identify(ctx context.Context, list *callers.List) (*callers.Caller, error) {
	info, local := connInfoOf(ctx)
	token, err := bearerToken(ctx)
	if err != nil {
		return nil, err
	}

	switch {
	case token != "":
		isPrivate := local || (info != nil && info.encrypted)
		return identifyByToken(list, token, isPrivate)
	case len(metadata.ValueFromIncomingContext(ctx, forwardedHeader)) > 0:
		// The certificate is the sidecar's. Its caller must not get the sidecar's rights.
		return nil, fmt.Errorf("%w: this call requires a token, because it came through a "+
			"sidecar: send a token, or call a replica directly", errUnauthenticated)
	case info != nil && info.certificate != nil:
		return identifyByCertificate(list, info)
	default:
		return nil, fmt.Errorf("%w: no token: set --token-file, for a sidecar "+
			`--upstream-token-file, or send the header "authorization: Bearer TOKEN"`,
			errUnauthenticated)
	}
}

// identifyByToken returns the owner of a token. isPrivate reports whether the token came over TLS
// or from this machine.
func identifyByToken(list *callers.List, token string, isPrivate bool) (*callers.Caller, error) {
	if !isPrivate {
		return nil, fmt.Errorf("%w: the token was sent without TLS, so others may have read it: "+
			"use TLS, and replace the token with 'consentd caller rotate'", errUnauthenticated)
	}

	caller := list.ByToken(token)
	if caller == nil {
		return nil, fmt.Errorf("%w: unknown token: check the token file, or create a new token "+
			"with 'consentd caller rotate'", errUnauthenticated)
	}
	return caller, nil
}

// identifyByCertificate returns the owner of a connection's certificate.
func identifyByCertificate(list *callers.List, info *connInfo) (*callers.Caller, error) {
	if caller := info.callerBy(list); caller != nil {
		return caller, nil
	}

	names := certificateNames(info.certificate)
	if len(names) == 0 {
		return nil, fmt.Errorf("%w: the certificate has no URI or DNS name: create one with the "+
			"name in the callers file", errUnauthenticated)
	}
	return nil, fmt.Errorf("%w: no caller has a certificate with the names %s: add one with "+
		"'consentd caller add --certificate'", errUnauthenticated, strings.Join(names, ", "))
}

const (
	tokenHeader  = "authorization"
	bearerScheme = "Bearer "
)

// bearerToken returns the token of a call, or "" if the call has no authorization header.
func bearerToken(ctx context.Context) (string, error) {
	headers := metadata.ValueFromIncomingContext(ctx, tokenHeader)
	if len(headers) == 0 {
		return "", nil
	}
	if len(headers) > 1 {
		return "", fmt.Errorf("%w: %d authorization headers: send one", errUnauthenticated,
			len(headers))
	}

	header := headers[0]
	schemeEnd := min(len(bearerScheme), len(header))
	token := strings.TrimSpace(header[schemeEnd:])
	if !strings.EqualFold(header[:schemeEnd], bearerScheme) || token == "" {
		return "", fmt.Errorf("%w: the authorization header has no token: send \"Bearer TOKEN\"",
			errUnauthenticated)
	}
	return token, nil
}
