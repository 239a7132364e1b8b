package auth

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"

	"github.com/consentd/consentd/internal/api/apierrors"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/callers"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"github.com/consentd/consentd/server/transport"
	"google.golang.org/grpc/metadata"
)

// Without a callers file, every user of the machine can reach a server. The roles that read or
// destroy the data are therefore reserved for Options.AdminUsers. No call needs a reserved role for
// only some of its messages, so the method decides whether the connection's owner is looked up.

// reservedRoles are the roles that other local users lack.
const reservedRoles = callers.Read | callers.Operate | callers.BackUp | callers.Policy |
	callers.Erase

// otherUserHeader marks a call that a sidecar forwards for a user who isn't one of its admin users.
// The sidecar can't verify that user's token, and neither can a replica without a callers file,
// which would see only the sidecar's user. The header only removes roles, so forging it is useless.
const otherUserHeader = "consentd-other-user"

// errOtherUser is returned for a call that is reserved for the admin users.
var errOtherUser = apierrors.WithText(errPermission, "permission denied")

// isReserved reports whether only reserved roles allow a method.
func isReserved(method string) bool {
	needs := methodAccess[method]
	return needs.roles != 0 && needs.roles&^reservedRoles == 0 && !needs.anyLocalUser
}

// authorizeLocalUser returns an error if a call to a server without a callers file is reserved, and
// comes from another user.
func (g *Gate) authorizeLocalUser(ctx context.Context, method string) error {
	if g.adminUsers == nil || !isReserved(method) {
		return nil
	}

	// A token is for the replica to verify.
	if g.isSidecar && len(metadata.ValueFromIncomingContext(ctx, tokenHeader)) > 0 {
		return nil
	}

	cause := whyNotAdmin(ctx, g.adminUsers)
	if cause == "" {
		return nil
	}

	remedy := "run the command as one of them, or start the replica with --callers and use a token"
	switch {
	case g.isSidecar:
		remedy = "run the command as one of them, or use a token from the replicas' callers file"
	case len(metadata.ValueFromIncomingContext(ctx, forwardedHeader)) > 0:
		remedy = "call the replica as one of them, without the sidecar, or start it with " +
			"--callers and use a token"
	}

	err := fmt.Errorf("%w: a server without a callers file allows this call only for its own user "+
		"and root, but %s: %s", errOtherUser, cause, remedy)
	g.refuse(ctx, nil, methodAccess[method].roles, method, err)
	return rpcerror.Public(err)
}

// whyNotAdmin returns the reason why a call doesn't get the reserved roles, or "" if it does.
func whyNotAdmin(ctx context.Context, adminUsers []int) string {
	if adminUsers == nil {
		return ""
	}
	if len(metadata.ValueFromIncomingContext(ctx, otherUserHeader)) > 0 {
		return "a sidecar forwarded it for another user"
	}

	uid, err := transport.OwnerOf(ctx)
	switch {
	case errors.Is(err, errors.ErrUnsupported):
		// This system reports no owners, and refusing would lock out the operator too.
		return ""
	case err != nil:
		return fmt.Sprintf("the connection's user is unknown (%v)", err)
	case !slices.Contains(adminUsers, uid):
		return fmt.Sprintf("the connection belongs to uid %d", uid)
	default:
		return ""
	}
}

// forwardsForOtherUser reports whether a sidecar has to send otherUserHeader with a call.
func (g *Gate) forwardsForOtherUser(ctx context.Context, method string) bool {
	listsRoles := method == consentv1.CallerService_GetCaller_FullMethodName
	return (isReserved(method) || listsRoles) && whyNotAdmin(ctx, g.adminUsers) != ""
}

// LocalRoles returns the roles of a call to a server without a callers file.
func (g *Gate) LocalRoles(ctx context.Context) callers.Roles {
	const all = ^callers.Roles(0)
	if whyNotAdmin(ctx, g.adminUsers) != "" {
		return all &^ reservedRoles
	}
	return all
}

// RequireAdmin returns an HTTP handler that admits only the admin users, or everybody if the list
// is nil. The server's ConnContext must call transport.WithSocket.
func RequireAdmin(adminUsers []int, handler http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if cause := whyNotAdmin(r.Context(), adminUsers); cause != "" {
			http.Error(w, "the server serves this path only to its own user and root, but "+cause+
				": send the request as one of them", http.StatusForbidden)
			return
		}
		handler.ServeHTTP(w, r)
	})
}
