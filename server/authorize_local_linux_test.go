package server

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/testca"
	"github.com/consentd/consentd/internal/test/testnet"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/callers"
	"github.com/consentd/consentd/server/transport"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
)

// These tests use the kernel's real records. To a server whose admin users don't include the test's
// user, the test is another local user.

// admitting returns an option that makes the test's user an admin user, or another user.
func admitting(isAdmin bool) func(*Options) {
	uid := os.Geteuid()
	if !isAdmin {
		uid++
	}
	return func(o *Options) { o.AdminUsers = []int{uid} }
}

// withCluster adds the services that newIntakeRig omits.
func withCluster(o *Options) {
	memory := o.State.(*memoryBackend)
	o.Cluster = &memoryCluster{memoryBackend: memory, backup: []byte("a backup")}
	o.Watching = memory
}

// inFrontOf returns an option that turns a server into a sidecar.
func inFrontOf(replica grpc.ClientConnInterface) func(*Options) {
	return func(o *Options) {
		o.State = &memoryCache{State: o.State}
		o.Records, o.Policies = nil, nil
		o.Upstream = replica
	}
}

// reservedCalls are the calls in everyGuardedCall that other users can't make.
var reservedCalls = []string{
	"Explain", "GetRecord", "ListEvents", "PutPolicy", "PutPolicy to try", "RemoveTenant",
	"JoinCluster", "RemoveMember", "PromoteMember", "DemoteMember", "TransferLeadership",
	"SetMaxStaleness", "PurgeTenant", "FinalizeUpgrade", "TakeSnapshot", "BackUp", "Restore",
	"Merge", "ListTenants",
}

// checkAccess makes every call, and compares the refusals and the listed roles with isAdmin.
func checkAccess(ctx context.Context, t *testing.T, r *rig, isAdmin bool) {
	t.Helper()
	for name, call := range everyGuardedCall(r, "") {
		want := !isAdmin && slices.Contains(reservedCalls, name)
		if err := call(ctx); isRefusal(err) != want {
			t.Errorf("%s() = %v, want refused = %t", name, err, want)
		}
	}

	caller, err := r.callers.GetCaller(ctx, &consentv1.GetCallerRequest{})
	reserved := []string{"read", "operate", "back-up", "policy", "erase"}
	for _, role := range callers.RoleNames() {
		want := isAdmin || !slices.Contains(reserved, role)
		if slices.Contains(caller.GetRoles(), role) != want {
			t.Errorf("GetCaller() = %v, %v, want it to have %s = %t", caller, err, role, want)
		}
	}
}

func TestLocalUsers(t *testing.T) {
	for _, kind := range socketKinds {
		for user, isAdmin := range map[string]bool{"admin": true, "other user": false} {
			t.Run(kind.name+"/"+user, func(t *testing.T) {
				r := newIntakeRig(t, kind, withCluster, admitting(isAdmin))
				checkAccess(background(t), t, r.rig, isAdmin)
				checkAccess(as(background(t), "unverified"), t, r.rig, isAdmin)
			})
		}
	}
}

// TestLocalUsersAtASidecar checks that neither a sidecar's user nor an unverified token gives
// another user the reserved roles.
func TestLocalUsersAtASidecar(t *testing.T) {
	for name, tt := range map[string]struct{ atSidecar, atReplica bool }{
		"admin":                   {atSidecar: true, atReplica: true},
		"other user":              {atReplica: true},
		"sidecar of another user": {atSidecar: true},
	} {
		t.Run(name, func(t *testing.T) {
			replica := newIntakeRig(t, socketKind{}, withCluster, admitting(tt.atReplica))
			r := newIntakeRig(t, socketKind{}, inFrontOf(replica.conn), admitting(tt.atSidecar))

			isAdmin := tt.atSidecar && tt.atReplica
			checkAccess(background(t), t, r.rig, isAdmin)
			checkAccess(as(background(t), "unverified"), t, r.rig, isAdmin)
		})
	}
}

// TestTokenOfAnotherUser checks that a callers file alone decides about a call with a token.
func TestTokenOfAnotherUser(t *testing.T) {
	replica := newIntakeRig(t, socketKind{}, withCluster, withCallers(t), admitting(false))
	sidecar := newIntakeRig(t, socketKind{}, inFrontOf(replica.conn), admitting(false))

	for name, r := range map[string]*intakeRig{"replica": replica, "sidecar": sidecar} {
		if _, err := downloadBackup(as(background(t), "back-up"), r.rig); err != nil {
			t.Errorf("BackUp() with a token at the %s = %v, want nil", name, err)
		}
	}

	_, err := downloadBackup(background(t), sidecar.rig)
	wantError(t, err, codes.PermissionDenied, "PERMISSION_DENIED")
}

func TestLocalUsersOverHTTP(t *testing.T) {
	files := testca.New(t).Issue(t, "localhost")
	secured := mustTLS(t, transport.TLSOptions{Cert: files.Cert, Key: files.Key})
	defer secured.Close()

	for name, tt := range map[string]struct {
		isUnix, offersTLS bool
		scheme            string
	}{
		"TCP":                  {scheme: "http"},
		"Unix":                 {isUnix: true, scheme: "http"},
		"TLS":                  {offersTLS: true, scheme: "https"},
		"plaintext beside TLS": {offersTLS: true, scheme: "http"},
	} {
		for isAdmin, want := range map[bool]int{true: http.StatusOK, false: http.StatusForbidden} {
			t.Run(name, func(t *testing.T) {
				address := "127.0.0.1:0"
				if tt.isUnix {
					address = "unix://" + testnet.SocketPath(t)
				}
				listener := mustListen(t, address)
				if tt.offersTLS {
					listener = secured.Listener(listener)
				}

				r := &httpRig{url: tt.scheme + "://localhost", client: clientOf(listener.Addr())}
				defer r.client.CloseIdleConnections()
				r.rig = newRig(t, admitting(isAdmin), func(o *Options) {
					o.HTTP = &HTTPOptions{Listener: listener}
				})

				const question = `{"subject": "anna", "permissions": ["recommendations/web"]}`
				r.post(t, "/v1/check", question)
				reply, body := r.do(t, r.request(t, http.MethodPost, "/v1/explain", question))
				if reply.StatusCode != want || isAdmin == strings.Contains(body, "belongs to uid") {
					t.Errorf("POST /v1/explain = %s: %s, want %d", reply.Status, body, want)
				}
			})
		}
	}
}

// clientOf returns a client that sends all requests to one address, and accepts any certificate.
func clientOf(server net.Addr) *http.Client {
	return &http.Client{Transport: &http.Transport{
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true},
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, server.Network(), server.String())
		},
	}}
}

// TestUnknownOwners uses an in-memory connection, for which no system reports an owner.
func TestUnknownOwners(t *testing.T) {
	checkAccess(background(t), t, newRig(t, admitting(false)), true)
}
