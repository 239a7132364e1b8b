package auth

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"

	"github.com/consentd/consentd/internal/api/apierrors"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/callers"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
)

var (
	// errUnauthenticated is returned for a call without valid credentials.
	errUnauthenticated = rpcerror.WithText(apierrors.ErrUnauthenticated, "authentication failed")
	// errUnknownToken is returned for a token that isn't in the callers file.
	errUnknownToken = fmt.Errorf("%w: unknown token: check the token file, or create a new token "+
		"with 'consentd caller rotate'", errUnauthenticated)
	// errNoForwardedToken is returned for a call that a sidecar forwarded without a token.
	errNoForwardedToken = fmt.Errorf("%w: this call requires a token, because it came through a "+
		"sidecar: send a token, or call a replica directly", errUnauthenticated)
	// errPermission is returned for a call that the caller's roles or tenants don't cover.
	errPermission = rpcerror.WithText(apierrors.ErrPermissionDenied, "permission denied")
)

// authorize returns the caller of a method, or an error if the caller may not call the method. The
// caller is nil if the call needs no authentication.
func (g *Gate) authorize(ctx context.Context, method string) (*callers.Caller, error) {
	if g.callers == nil {
		return nil, g.authorizeLocalUser(ctx, method)
	}

	// An unknown method requires no role, and fails later with UNIMPLEMENTED.
	needs := methodAccess[method]
	if needs.open {
		return nil, nil // no authentication
	}
	if needs.replicas {
		err := authenticateReplica(ctx)
		if err != nil {
			g.refuse(ctx, nil, 0, method, err)
		}
		return nil, rpcerror.Public(err)
	}

	caller, err := g.Authenticate(ctx)
	if err != nil {
		g.refuse(ctx, caller, needs.roles, method, err)
		return nil, rpcerror.Public(err)
	}

	if needs.roles != 0 && caller.Roles&needs.roles == 0 {
		err = missingRoleError(caller, "this call", needs.roles)
		g.refuse(ctx, caller, needs.roles, method, err)
		return nil, rpcerror.Public(err)
	}
	return caller, nil
}

// missingRoleError returns the error for a caller that has none of the roles for an action.
func missingRoleError(caller *callers.Caller, action string, needs callers.Roles) error {
	return apierrors.WithText(errPermission,
		fmt.Sprintf("caller %q lacks a role: %s requires %s", caller.Name, action, orRoles(needs)))
}

// orRoles formats a set of alternative roles. The roles for applications come first, because
// operators tend to grant the first role that an error names.
func orRoles(r callers.Roles) string {
	switch r {
	case importRoles:
		return "record, refuse for blocking events, or erase for erasures"
	case importRoles | callers.Forms | callers.ErasePerson:
		return "a role that covers its events: forms for forms and opt-outs, erase-person for " +
			"erasures, or record for all other events"
	}
	names := append((r & narrowRoles).Names(), (r &^ narrowRoles).Names()...)
	return strings.Join(names, " or ")
}

// narrowRoles are the roles for applications. Each allows a part of what an older role allows.
const narrowRoles = callers.CheckOnly | callers.Forms | callers.ErasePerson

func (g *Gate) countRefusal(caller string, needs callers.Roles) {
	needs &^= narrowRoles // alerts match on the labels of the broad roles
	g.refused.WithLabelValues(caller, strings.Join(needs.Names(), "|")).Inc()
}

// refuse counts and logs a refused call. caller may be nil.
func (g *Gate) refuse(
	ctx context.Context, caller *callers.Caller, needs callers.Roles, method string, why error,
) {
	name := ""
	if caller != nil {
		name = caller.Name
	}

	// If the client marked the call as optional, count the rejection under a separate label and
	// don't log it, so that it triggers no alert. That includes an application that checks at a
	// sidecar without a token, and another local user, but not a wrong token.
	isLegitimate := caller != nil || errors.Is(why, errNoForwardedToken) ||
		errors.Is(why, errOtherUser)
	isOptional := len(metadata.ValueFromIncomingContext(ctx, apierrors.OptionalCallHeader)) > 0
	if isLegitimate && isOptional {
		g.refused.WithLabelValues(name, "extra").Inc()
		return
	}

	// PutPolicy also accepts the read role, but only for dry runs. Leave that role out of the
	// metric label, because alerts match on the policy role.
	if method == consentv1.PolicyService_PutPolicy_FullMethodName {
		needs = callers.Policy
	}
	g.countRefusal(name, needs)

	if !g.logLimiter.Allow(name + " " + method) {
		return
	}
	remote := ""
	if from, ok := peer.FromContext(ctx); ok && from.Addr != nil {
		remote = from.Addr.String()
	}
	g.log.LogAttrs(ctx, slog.LevelWarn, "refused a call", slog.String("caller", name),
		slog.String("method", method), slog.String("remote", remote),
		slog.Any("error", why))
}
