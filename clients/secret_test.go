package clients_test

import (
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"log"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/internal/test/testca"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// mountedSecret is a directory with the layout of a Kubernetes Secret, and a server that accepts
// only its current token and CA. Each file is a link through ..data, which links to a version.
type mountedSecret struct {
	dir     string
	server  *httptest.Server
	current atomic.Pointer[secretVersion]
}

type secretVersion struct {
	dir, token  string
	certificate tls.Certificate
}

func mountSecret(t *testing.T, handler http.Handler) *mountedSecret {
	t.Helper()
	s := &mountedSecret{dir: t.TempDir()}
	authenticate := func(w http.ResponseWriter, r *http.Request) {
		hasToken := r.Header.Get("Authorization") == "Bearer "+s.current.Load().token
		if !hasToken && !strings.HasPrefix(r.URL.Path, "/grpc.health.") {
			w.WriteHeader(http.StatusUnauthorized)
			return
		}
		handler.ServeHTTP(w, r)
	}

	s.server = httptest.NewUnstartedServer(http.HandlerFunc(authenticate))
	s.server.EnableHTTP2 = true
	s.server.Config.ErrorLog = log.New(io.Discard, "", 0) // silence certificate errors
	s.server.TLS = &tls.Config{GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
		return &tls.Config{
			Certificates:           []tls.Certificate{s.current.Load().certificate},
			NextProtos:             []string{"http/1.1", "h2"},
			SessionTicketsDisabled: true, // a resumed session would skip the CA
		}, nil
	}}
	s.server.StartTLS()
	t.Cleanup(s.server.Close)

	s.swap(t)
	for _, name := range []string{"token", "ca.crt"} {
		if err := os.Symlink("..data/"+name, s.path(name)); err != nil {
			t.Fatal(err)
		}
	}
	return s
}

func (s *mountedSecret) path(name string) string { return filepath.Join(s.dir, name) }

// swap links ..data to a new token and CA, and drops the server's connections.
func (s *mountedSecret) swap(t *testing.T) {
	t.Helper()
	authority := testca.New(t)
	files := authority.Issue(t, "api", func(c *x509.Certificate) {
		c.IPAddresses = []net.IP{net.IPv4(127, 0, 0, 1)}
	})
	certificate, err := tls.LoadX509KeyPair(files.Cert, files.Key)
	if err != nil {
		t.Fatal(err)
	}

	next := &secretVersion{s.path(".." + rand.Text()), rand.Text(), certificate}
	err = errors.Join(
		os.Mkdir(next.dir, 0o700),
		os.WriteFile(filepath.Join(next.dir, "token"), []byte(next.token), 0o600),
		os.Symlink(filepath.Base(next.dir), s.path("..data_tmp")))
	if err != nil {
		t.Fatal(err)
	}
	authority.WriteCertificate(t, filepath.Join(next.dir, "ca.crt"))

	if err := os.Rename(s.path("..data_tmp"), s.path("..data")); err != nil {
		t.Fatal(err)
	}
	s.current.Store(next)
	s.server.CloseClientConnections()
}

// update calls check before and after each of two swaps. Kubernetes deletes the old version, but
// other deployment tools keep it.
func (s *mountedSecret) update(t *testing.T, check func(when string)) {
	t.Helper()
	check("before a swap")

	old := s.current.Load()
	s.swap(t)
	if err := os.RemoveAll(old.dir); err != nil {
		t.Fatal(err)
	}
	check("after a swap that deleted the old files")

	s.swap(t)
	check("after a swap that kept the old files")
}

// TestSwappedSecret checks that clients follow a swapped link to a new token and CA.
func TestSwappedSecret(t *testing.T) {
	t.Parallel()
	eachLanguage(t, func(t language) {
		secret := mountSecret(t.T, http.HandlerFunc(
			func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, yes) }))
		app := t.startWithToken(
			secret.server.URL, "30", secret.path("ca.crt"), secret.path("token"))

		secret.update(t.T, func(when string) {
			if allowed, _ := app.ask(1, "alone"); allowed != 1 {
				t.Errorf("the check %s was denied, want allowed", when)
			}
		})
	})
}

// TestSwappedSecretOfSDK is the Go SDK equivalent of TestSwappedSecret.
func TestSwappedSecretOfSDK(t *testing.T) {
	t.Parallel()
	server := grpc.NewServer()
	consentv1.RegisterPermissionServiceServer(server,
		&grpcServer{replies: []cannedReply{{Body: []byte(yes)}}})
	healthpb.RegisterHealthServer(server, health.NewServer())
	secret := mountSecret(t, server)

	config, err := client.TLSFiles{CA: secret.path("ca.crt")}.Config()
	if err != nil {
		t.Fatal(err)
	}
	sdk, err := client.Dial(t.Context(), secret.server.Listener.Addr().String(),
		client.WithTLS(config), client.WithTokenFile(secret.path("token")),
		client.WithLogger(slog.New(slog.DiscardHandler)))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(sdk.Close)

	// The SDK looks at the token file only ten times a second.
	secret.update(t, func(when string) {
		testwait.For(t, "an allowed check "+when, func() bool {
			return sdk.Allowed(t.Context(), "anna", "news/email")
		})
	})
}
