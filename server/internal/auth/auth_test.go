package auth

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"flag"
	"log/slog"
	"maps"
	"net"
	"net/url"
	"os"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/api/apierrors"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/callers"
	"github.com/consentd/consentd/server/transport"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

func must[T any](tb testing.TB) func(T, error) T {
	tb.Helper()
	return func(v T, err error) T {
		tb.Helper()
		if err != nil {
			tb.Fatal(err)
		}
		return v
	}
}

// testCallers returns two callers: check, which uses the token "check", and crm, which uses a
// certificate.
func testCallers(tb testing.TB) *callers.List {
	tb.Helper()
	text := "callers:\n" +
		"  check: {token_sha256: " + callers.HashToken("check") + ", roles: [check]}\n" +
		"  crm: {certificate: \"spiffe://shop.example/crm\", roles: [check, record]}\n"
	return must[*callers.List](tb)(callers.Parse([]byte(text), time.Now()))
}

// newGate returns a Gate that discards its log output.
func newGate(o Options) *Gate {
	o.Logger = slog.New(slog.DiscardHandler)
	o.Now = time.Now
	return NewGate(o)
}

// clientAddr is an address on another machine.
var clientAddr = &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 1}

func certificateNamed(t *testing.T, uri string) *x509.Certificate {
	t.Helper()
	return &x509.Certificate{URIs: []*url.URL{must[*url.URL](t)(url.Parse(uri))}}
}

// overTLS returns the AuthInfo of a TLS connection with a verified client certificate, which may be
// nil.
func overTLS(certificate *x509.Certificate) credentials.AuthInfo {
	state := new(tls.ConnectionState)
	if certificate != nil {
		state.PeerCertificates = []*x509.Certificate{certificate}
		state.VerifiedChains = [][]*x509.Certificate{{certificate}}
	}
	return transport.HTTPIdentity{}.AuthInfo(state)
}

// TestIdentify covers connection types that can't be tested with a loopback server.
func TestIdentify(t *testing.T) {
	list := testCallers(t)
	crm := certificateNamed(t, "spiffe://shop.example/crm")
	token := metadata.Pairs("authorization", "bearer check")
	forwarded := metadata.Pairs(forwardedHeader, "1")
	tests := []struct {
		name string
		from net.Addr
		conn credentials.AuthInfo
		md   metadata.MD
		want string // the caller's name
	}{
		{"a token in clear from another machine", clientAddr, nil, token, ""},
		{"a token over TLS", clientAddr, overTLS(nil), token, "check"},
		{"a token on a loopback address", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 9)}, nil, token,
			"check"},
		{"a token on a unix socket", &net.UnixAddr{}, nil, token, "check"},
		{"a certificate", clientAddr, overTLS(crm), nil, "crm"},
		{"a token over a connection with a certificate", clientAddr,
			overTLS(crm), token, "check"},
		{"another certificate", clientAddr,
			overTLS(certificateNamed(t, "spiffe://shop.example/crm2")), nil, ""},
		{"a DNS name like a URI", clientAddr,
			overTLS(&x509.Certificate{DNSNames: []string{"spiffe://shop.example/crm"}}), nil, ""},
		{"a forwarded call over a sidecar's certificate", clientAddr,
			overTLS(crm), forwarded, ""},
		{"nothing", &net.UnixAddr{}, nil, nil, ""},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			from := &peer.Peer{Addr: tt.from, AuthInfo: tt.conn}
			ctx := metadata.NewIncomingContext(peer.NewContext(t.Context(), from), tt.md)
			for range 2 { // the second call uses the connection's cached caller
				caller, err := identify(ctx, list)
				if got := caller; (got == nil) != (tt.want == "") ||
					got != nil && got.Name != tt.want {
					t.Errorf("identify() = %+v, %v, want caller %q", caller, err, tt.want)
				}
				if (err == nil) != (tt.want != "") || err != nil &&
					!errors.Is(err, errUnauthenticated) {
					t.Errorf("identify() = %v, want error: %t (only errUnauthenticated)",
						err, tt.want == "")
				}
			}
		})
	}
}

func TestMissingRoleError(t *testing.T) {
	gate := newGate(Options{Callers: callers.Fixed(testCallers(t))})
	_, err := gate.Authorize(tokenStream{token: "check"}.Context(),
		consentv1.PermissionService_Explain_FullMethodName)

	const want = `caller "check" lacks a role: this call requires read`
	if !errors.Is(err, apierrors.ErrPermissionDenied) || err.Error() != want {
		t.Errorf("Authorize(Explain) = %v, want %q", err, want)
	}
}

// plaintextAtReplica returns the AuthInfo of a local plaintext connection to a server that uses
// peer certificates.
func plaintextAtReplica(t *testing.T) credentials.AuthInfo {
	t.Helper()
	unused := struct{ transport.PeerTLS }{}
	secured := must[*transport.TLS](t)(transport.NewTLS(transport.TLSOptions{Replicas: unused}))
	defer secured.Close()

	_, info, err := secured.ServerHandshake(plaintextConn{})
	if err != nil {
		t.Fatal(err)
	}
	return info
}

// plaintextConn is a fake unix socket connection that sends the start of the HTTP/2 preface.
type plaintextConn struct{ net.Conn }

func (plaintextConn) Read(p []byte) (int, error) { return copy(p, "PRI"), nil }

func (plaintextConn) RemoteAddr() net.Addr { return new(net.UnixAddr) }

// TestDiscoveryAllowed checks that discovery rejects connections that can't come from a replica.
func TestDiscoveryAllowed(t *testing.T) {
	far := &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1)}
	for name, from := range map[string]*peer.Peer{
		"nobody":          nil,
		"another machine": {Addr: far, AuthInfo: overTLS(nil)},
		"unproven":        {Addr: &net.UnixAddr{}, AuthInfo: plaintextAtReplica(t)},
	} {
		ctx := t.Context()
		if from != nil {
			ctx = peer.NewContext(ctx, from)
		}
		if authenticateReplica(ctx) == nil {
			t.Errorf("authenticateReplica(%s) = nil, want an error", name)
		}
	}
}

// TestForwardedCredentials checks which credentials reach a replica through a sidecar.
func TestForwardedCredentials(t *testing.T) {
	certificate := peer.NewContext(t.Context(), &peer.Peer{
		Addr: clientAddr, AuthInfo: overTLS(certificateNamed(t, "spiffe://shop.example/crm")),
	})
	token := metadata.NewIncomingContext(t.Context(), metadata.Pairs(tokenHeader, "Bearer x"))
	withToken := metadata.Pairs(tokenHeader, "Bearer x", forwardedHeader, "1")
	open := newGate(Options{})
	guarded := newGate(Options{Callers: callers.Fixed(testCallers(t))})

	tests := []struct {
		name        string
		gate        *Gate
		ctx         context.Context
		isPlaintext bool
		want        metadata.MD // nil if the call is rejected
	}{
		{"a token", guarded, token, false, withToken},
		{"a token, and no callers file", open, token, false, withToken},
		{"no credentials", open, t.Context(), false, metadata.Pairs(forwardedHeader, "1")},
		{"a certificate", guarded, certificate, false, nil},
		{"a token for a plaintext upstream", open, token, true, nil},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got, err := tt.gate.ForwardedCredentials(tt.ctx,
				consentv1.RecordService_GetRecord_FullMethodName, tt.isPlaintext)
			if errors.Is(err, errPermission) != (tt.want == nil) ||
				!maps.EqualFunc(got, tt.want, slices.Equal) {
				t.Errorf("ForwardedCredentials() = %v, %v, want %v", got, err, tt.want)
			}
		})
	}
}

// TestRequireTenantOfEveryRequest checks that RequireTenant applies to every request type with a
// tenant field. It uses reflection, so new methods are covered automatically.
func TestRequireTenantOfEveryRequest(t *testing.T) {
	call := must[Call](t)(newGate(Options{RequireTenant: true}).Authorize(t.Context(), ""))
	found := 0
	each := func(method protoreflect.MethodDescriptor) {
		of, err := protoregistry.GlobalTypes.FindMessageByName(method.Input().FullName())
		if err != nil {
			t.Fatal(err)
		}
		request := of.New()
		// StreamCheck validates each of its requests separately.
		if method.Name() == "StreamCheck" || !addTenant(request) {
			return
		}
		found++
		if call.Check(t.Context(), request.Interface()) == nil {
			t.Errorf("Check(%s request without a tenant) = nil, want an error", method.Name())
		}
	}
	protoregistry.GlobalFiles.RangeFilesByPackage("consent.v1", func(
		f protoreflect.FileDescriptor,
	) bool {
		for i := range f.Services().Len() {
			for j := range f.Services().Get(i).Methods().Len() {
				each(f.Services().Get(i).Methods().Get(j))
			}
		}
		return true
	})
	if found < 15 {
		t.Errorf("found %d request types with a tenant, want at least 15", found)
	}
}

// addTenant populates the part of m that has a tenant field, leaving the tenant name empty. It
// returns false if m has no such field.
func addTenant(m protoreflect.Message) bool {
	fields := m.Descriptor().Fields()
	if fields.ByName("tenant") != nil {
		return true
	}
	if list := fields.ByName("tenants"); list != nil {
		m.Mutable(list).List().Append(protoreflect.ValueOfString(""))
		return true
	}
	for i := range fields.Len() {
		field := fields.Get(i)
		if field.Message() == nil || field.IsList() || field.ContainingOneof() == nil {
			continue
		}
		if part := m.NewField(field); addTenant(part.Message()) {
			m.Set(field, part)
			return true
		}
	}
	return false
}

var update = flag.Bool("update", false, "write the roles of docs/security.md")

// TestRolesAreDocumented checks that docs/security.md lists the methods that each role allows. With
// -update, it regenerates the lists.
func TestRolesAreDocumented(t *testing.T) {
	const page = "../../../docs/security.md"
	text := string(must[[]byte](t)(os.ReadFile(page)))
	byRole := map[string][]string{}
	for _, method := range slices.Sorted(maps.Keys(methodAccess)) {
		for _, role := range methodAccess[method].roles.Names() {
			byRole[role] = append(byRole[role], "`"+path.Base(method)+"`")
		}
	}
	var lines []string
	documented := 0
	for line := range strings.SplitSeq(text, "\n") {
		cells := strings.Split(line, "|")
		if len(cells) == 5 && callers.RoleOf(strings.Trim(cells[1], " `")) != 0 {
			cells[2] = " " + strings.Join(byRole[strings.Trim(cells[1], " `")], ", ") + " "
			line = strings.Join(cells, "|")
			documented++
		}
		lines = append(lines, line)
	}
	if documented != len(byRole) {
		t.Errorf("got %d documented roles, want %d", documented, len(byRole))
	}
	want := strings.Join(lines, "\n")
	if *update {
		if err := os.WriteFile(page, []byte(want), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if diff := cmp.Diff(want, text); diff != "" {
		t.Errorf("docs/security.md mismatch, rerun with -update (-want +got):\n%s", diff)
	}
}

// TestReadMethodsExist checks that every method marked read-only in methodAccess exists, and that a
// new or renamed method is treated as a write by default.
func TestReadMethodsExist(t *testing.T) {
	for method, access := range methodAccess {
		name := protoreflect.FullName(strings.ReplaceAll(method[1:], "/", "."))
		_, err := protoregistry.GlobalFiles.FindDescriptorByName(name)
		if access.reads && err != nil {
			t.Errorf("methodAccess marks %s as read-only, but the method does not exist", method)
		}
	}
	if IsReadOnly("/consent.v1.RecordService/Unknown") {
		t.Error("IsReadOnly(unknown method) = true, want false")
	}
}
