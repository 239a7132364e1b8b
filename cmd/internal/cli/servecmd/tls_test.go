package servecmd

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/daemon"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testca"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/peerrpc"
)

// testToken is the token of the only caller in callersFile.
const testToken = "cd_test"

// callersFile writes a callers file with an operator who may also check, and a caller that expires.
func callersFile(t *testing.T) string {
	t.Helper()
	return clitest.WriteFile(t, "callers.yaml", fmt.Sprintf(`callers:
  ops: {token_sha256: %x, roles: [operate, check]}
  guest: {certificate: guest, roles: [check], expires: 2099-01-01}
`, sha256.Sum256([]byte(testToken))))
}

// apiFlags returns the server flags that enable TLS and authentication.
func apiFlags(t *testing.T, ca *testca.CA) []string {
	t.Helper()
	files := ca.Issue(t, "api.example.org")
	return []string{
		"--tls-cert", files.Cert, "--tls-key", files.Key, "--callers", callersFile(t),
	}
}

// TestInvalidTLSFlags runs serve with conflicting TLS flags and with unusable files.
func TestInvalidTLSFlags(t *testing.T) {
	ca := testca.New(t)
	files := ca.Issue(t, "api")
	expired := ca.Issue(t, "api", func(c *x509.Certificate) {
		c.NotAfter = time.Now().Add(-time.Minute)
	})
	open := ca.Issue(t, "api")
	if err := os.Chmod(open.Key, 0o644); err != nil {
		t.Fatal(err)
	}
	pair := func(of *testca.Files) []string {
		return []string{"--tls-cert", of.Cert, "--tls-key", of.Key}
	}
	callers := []string{"--callers", callersFile(t)}
	const everywhere, everyOps = "--listen=0.0.0.0:0", "--ops-listen=0.0.0.0:0"
	tests := []struct {
		name string
		args []string
		want []string
	}{
		{"half a pair", []string{"--tls-cert", files.Cert}, []string{"--tls-key must be set together"}},
		{"a CA alone", []string{"--tls-client-ca", files.CA}, []string{"--tls-client-ca requires --tls-cert"}},
		{"an expired certificate", pair(expired), []string{expired.Cert, "expired at", "renew it"}},
		{"readable key", pair(open), []string{open.Key, "every user", "chmod o="}},
		{"another's key", []string{"--tls-cert", files.Cert, "--tls-key", expired.Key},
			[]string{"don't match", "its own key"}},
		{"no callers file", []string{"--callers", "missing.yaml"}, []string{"missing.yaml"}},
		{"a misspelt role", []string{"--callers", clitest.WriteFile(t, "c.yaml",
			"callers:\n  a: {certificate: a, roles: [chek]}\n")},
			[]string{"line 2", "did you mean check?"}},
		{"a network address", []string{everywhere},
			[]string{"--callers, --tls-cert and --tls-key", "127.0.0.1", daemon.AllowNetworkFlag}},
		{"a network address with TLS alone", append(pair(files), everywhere),
			[]string{"callers aren't authenticated"}},
		{"a network address with callers alone", append(callers, everywhere),
			[]string{"clear text", "Set --tls-cert and --tls-key"}},
		{"callers without TLS, explicitly", append(callers, everywhere, "--"+daemon.AllowNetworkFlag),
			[]string{"clear text"}},
		{"ops on a network address with callers alone", append(callers, everyOps),
			[]string{"clear text"}},
		{"plaintext for replicas alone", append(pair(files), "--raft-listen", "127.0.0.1:0",
			"--"+plaintextPeersFlag), []string{"can't be combined with --tls-cert", "--peer-tls-cert"}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got := clitest.Run(t, append([]string{
				"serve", "--data-dir", t.TempDir(), "--listen", "127.0.0.1:0", "--ops-listen",
				"127.0.0.1:0",
			}, tt.args...)...)
			for _, want := range tt.want {
				if got.Code != cli.ExitUsage || !strings.Contains(got.Stderr, want) {
					t.Errorf("got exit code %d and stderr %q, want %d and a message containing %q",
						got.Code, got.Stderr, cli.ExitUsage, want)
				}
			}
		})
	}
}

// trusting returns a TLS configuration for an API client that trusts ca.
func trusting(ca *testca.CA) *tls.Config {
	trusted := x509.NewCertPool()
	trusted.AddCert(ca.Certificate)
	return &tls.Config{RootCAs: trusted, ServerName: "api.example.org"}
}

// TestClusterWithTLSAndCallers bootstraps a cluster with TLS and authentication enabled, restarts a
// replica, and adds a fourth replica.
func TestClusterWithTLSAndCallers(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	peers, api := testca.New(t), testca.New(t)
	c := clitest.Checked.NewCluster(t)
	add := func(join string, flags ...string) *clitest.Member {
		m := c.Add(t, append(flags, "--policy=")...)
		m.Addr = testnet.FreeAddress(t)
		files := peers.Issue(t, m.ID)
		m.Flags = append(m.Flags, apiFlags(t, api)...)
		m.Flags = append(m.Flags, "--peer-tls-cert", files.Cert, "--peer-tls-key", files.Key,
			"--peer-tls-ca", files.CA)
		if join != "" {
			m.Flags = append(m.Flags, "--join", join)
		}
		return m
	}
	for range 3 {
		add("", "--bootstrap-expect", "3")
	}
	join := strings.Join(c.Addrs(), ",")
	for _, m := range c.Members {
		m.Flags = append(m.Flags, "--join", join)
		m.Launch(t)
	}
	for _, m := range c.Members {
		m.WaitReady(t)
		m.WaitMetric(t, "consentd_voters 3")
	}
	c.Members[1].Stop(t)
	c.Members[1].Start(t)
	fourth := add(join)
	fourth.Start(t)
	fourth.WaitMetric(t, "consentd_voters 4")

	for name, token := range map[string]string{"the operator": testToken, "nobody": "cd_other"} {
		reply, err := clusterStatus(t, fourth.Addr, api, token)
		want := codes.OK
		if token != testToken {
			want = codes.Unauthenticated
		}
		if status.Code(err) != want {
			t.Errorf("GetClusterStatus() as %s = %v, want %v", name, err, want)
		}
		if err == nil {
			wantExpiries(t, reply)
		}
	}
	// Act as a client that can reach the API but has no peer certificate.
	stranger := peerrpc.NewClient(peerrpc.ClientOptions{})
	defer stranger.Close()
	if _, err := stranger.Introduce(t.Context(), fourth.Addr); err == nil ||
		!strings.Contains(err.Error(), "only replicas may call this") {
		t.Errorf("Introduce() without a peer certificate = %v, want \"only replicas may "+
			"call this\"", err)
	}
}

// wantExpiries checks that status reports the expiry times of all certificates, which are valid for
// an hour, and of the caller "guest".
func wantExpiries(t *testing.T, status *consentv1.GetClusterStatusResponse) {
	t.Helper()
	for _, m := range status.GetMembers() {
		for _, end := range []*timestamppb.Timestamp{
			m.GetCertificateExpires(), m.GetPeerCertificateExpires(),
		} {
			if left := time.Until(end.AsTime()); left <= 0 || left > time.Hour {
				t.Errorf("certificate of %s expires in %s, want within the next hour",
					m.GetId(), left)
			}
		}
	}
	if callers := status.GetExpiringCallers(); len(callers) != 1 || callers[0].GetName() != "guest" ||
		callers[0].GetExpires().AsTime().Year() != 2099 {
		t.Errorf("GetExpiringCallers() = %v, want only guest, expiring in 2099", callers)
	}
	if led := time.Since(status.GetLeadsSince().AsTime()); led < 0 || led > clitest.Timeout {
		t.Errorf("%s has been leader for %s, want between 0 and %s",
			status.GetLeader(), led, clitest.Timeout)
	}
}

// clusterStatus calls GetClusterStatus with a bearer token. It uses TLS if ca is non-nil.
func clusterStatus(
	t *testing.T, addr string, ca *testca.CA, token string,
) (*consentv1.GetClusterStatusResponse, error) {
	t.Helper()
	by := insecure.NewCredentials()
	if ca != nil {
		by = credentials.NewTLS(trusting(ca))
	}
	conn, err := grpc.NewClient(addr, grpc.WithTransportCredentials(by))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	ctx, cancel := context.WithTimeout(t.Context(), clitest.Timeout)
	defer cancel()
	ctx = metadata.AppendToOutgoingContext(ctx, "authorization", "Bearer "+token)
	return consentv1.NewClusterServiceClient(conn).GetClusterStatus(ctx,
		&consentv1.GetClusterStatusRequest{})
}
