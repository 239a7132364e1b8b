package servecmd

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testca"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testwait"
)

// TestStrictProbe checks which real errors count as a mistake, and which as an outage.
func TestStrictProbe(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	callers := filepath.Join(t.TempDir(), "callers.yaml")
	tokenFlag := func(name, roles string) string {
		added := clitest.Run(t, "caller", "add", name, "--role", roles, "--callers", callers)
		return "--upstream-token-file=" + clitest.WriteFile(t, "token", added.Stdout)
	}
	valid := tokenFlag("sidecar", "check-only,follow")
	cannotFollow, cannotCheck := tokenFlag("a", "check-only"), tokenFlag("b", "follow")
	unknown := "--upstream-token-file=" + clitest.WriteFile(t, "token", "cd_unknown")
	otherCA := "--upstream-tls-ca=" + testca.New(t).Issue(t, "consentd").CA

	ca := testca.New(t)
	files := ca.Issue(t, "consentd")
	replica, down := testnet.FreeAddress(t), testnet.FreeAddress(t)
	clitest.Plain.StartReplica(t, replica, filepath.Join(t.TempDir(), "data"),
		"--callers", callers, "--tls-cert", files.Cert, "--tls-key", files.Key).WaitReady(t)
	plaintext := httptest.NewServer(http.NotFoundHandler())
	defer plaintext.Close()

	for name, tt := range map[string]struct {
		upstream, flag, cause string
		isMistake             bool
	}{
		"correct":             {replica, valid, "ok\n", false},
		"outage":              {down, valid, "connection refused", false},
		"expired certificate": {startExpiredServer(t, ca), valid, "has expired", false},
		"unknown token":       {replica, unknown, "token", true},
		"no role follow":      {replica, cannotFollow, "follow", true},
		"no role for checks":  {replica, cannotCheck, "check-only", true},
		"other CA":            {down + "," + replica, otherCA, "unknown authority", true},
		"no TLS":              {plaintext.Listener.Addr().String(), valid, "TLS handshake", true},
		"wrong name":          {replica, "--upstream-tls-server-name=typo", "not typo", true},
	} {
		t.Run(name, func(t *testing.T) {
			ops := testnet.FreeAddress(t)
			sidecar := clitest.Plain.StartSidecar(t, tt.upstream, "--ops-listen", ops, valid,
				"--upstream-tls-ca", files.CA, "--upstream-tls-server-name=consentd", tt.flag)
			sidecar.Ops = ops
			sidecar.Log.WaitMessage(t, "starting, waiting for a replica")

			testwait.For(t, "the probe to report "+tt.cause, func() bool {
				_, body := sidecar.Get(t, "/startupz?strict")
				isMistake := strings.HasPrefix(body, "misconfigured")
				if isMistake && !tt.isMistake {
					t.Fatalf("GET /startupz?strict = %q, want no mistake", body)
				}
				return isMistake == tt.isMistake && strings.Contains(body, tt.cause)
			})
		})
	}
}

// startExpiredServer returns the address of a TLS server whose certificate has expired.
func startExpiredServer(t *testing.T, ca *testca.CA) string {
	t.Helper()
	files := ca.Issue(t, "consentd", func(c *x509.Certificate) {
		c.NotAfter = time.Now().Add(-time.Minute)
	})
	pair, err := tls.LoadX509KeyPair(files.Cert, files.Key)
	if err != nil {
		t.Fatal(err)
	}

	server := httptest.NewUnstartedServer(http.NotFoundHandler())
	server.EnableHTTP2 = true
	server.TLS = &tls.Config{Certificates: []tls.Certificate{pair}}
	server.StartTLS()
	t.Cleanup(server.Close)
	return server.Listener.Addr().String()
}
