package server

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/consentd/consentd/server/callers"
	"github.com/consentd/consentd/server/internal/transport"
	"google.golang.org/grpc/metadata"
)

// extraHeader marks calls that a caller can do without. The command line makes such calls to
// improve its messages. If a known caller's roles don't cover them, that is no reason for an alarm.
const extraHeader = "consentd-extra"

// forwardedHeader marks the calls that a sidecar passes on for its own caller. The sidecar's
// certificate is ignored for them.
const forwardedHeader = "consentd-forwarded"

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
	info, local := transport.ConnInfoOf(ctx)
	token, err := bearerToken(ctx)
	if err != nil {
		return nil, err
	}

	switch {
	case token != "":
		isPrivate := local || info.IsEncrypted()
		return identifyByToken(list, token, isPrivate)
	case len(metadata.ValueFromIncomingContext(ctx, forwardedHeader)) > 0:
		// The certificate is the sidecar's. Its caller must not get the sidecar's rights.
		return nil, fmt.Errorf("%w: this call requires a token, because it came through a "+
			"sidecar: send a token, or call a replica directly", errUnauthenticated)
	case info.HasCertificate():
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
func identifyByCertificate(list *callers.List, info *transport.ConnInfo) (*callers.Caller, error) {
	if caller := info.CallerIn(list); caller != nil {
		return caller, nil
	}

	names := info.CertificateNames()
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
