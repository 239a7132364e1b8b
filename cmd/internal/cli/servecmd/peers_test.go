package servecmd

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
)

// TestInvalidPeerFlags runs serve with invalid peer flags. Each case must fail with a clear usage
// error before anything is opened.
func TestInvalidPeerFlags(t *testing.T) {
	const raft = "--raft-listen=127.0.0.1:0"
	tests := []struct {
		name string
		args []string
		want string
	}{
		{"node id", []string{"--node-id", "a b"}, `--node-id "a b" must have 1 to 64 letters`},
		{"join alone", []string{"--join", "a:1"},
			"--join requires --raft-listen"},
		{"expect alone", []string{"--bootstrap-expect", "3"},
			"--bootstrap-expect requires --raft-listen"},
		{"advertise alone", []string{"--advertise", "a:1"}, "--advertise requires --raft-listen"},
		{"learner alone", []string{"--learner"}, "--learner requires --raft-listen"},
		{"certificate alone", []string{"--peer-tls-cert", "c.pem"},
			"--peer-tls-cert requires --raft-listen"},
		{
			"plaintext alone", []string{"--" + plaintextPeersFlag},
			"--" + plaintextPeersFlag + " requires --raft-listen",
		},
		{"no valid port", []string{"--raft-listen", "127.0.0.1"}, "use HOST:PORT"},
		{"a socket", []string{"--raft-listen", "unix:///run/a.sock"}, "use HOST:PORT"},
		{"everywhere", []string{"--raft-listen", ":7435"},
			":7435: set --advertise"},
		{"IPv6 wildcard", []string{"--raft-listen", "[::]:7435"}, "set --advertise"},
		{"advertise no port", []string{raft, "--advertise", "n1"}, "at which they reach --raft-listen"},
		{"advertise port 0", []string{raft, "--advertise", "n1:0"}, "at which they reach --raft-listen"},
		{
			"advertise everywhere", []string{raft, "--advertise", "0.0.0.0:7435"},
			"at which they reach --raft-listen",
		},
		{
			"join no port", []string{raft, "--join", "127.0.0.1:99999"},
			`invalid address "127.0.0.1:99999" for a replica to join`,
		},
		{
			"join nowhere", []string{raft, "--join", "127.0.0.1:1,n2"},
			`invalid address "n2" for a replica to join`,
		},
		{"join nobody", []string{raft, "--join", ""},
			"--join is empty: set the --listen addresses of the replicas"},
		{"only empty join", []string{"--join="}, "--join is empty"},
		{"expect 0", []string{raft, "--bootstrap-expect", "0", "--join", "a:1"},
			"--bootstrap-expect must be at least 1. Omit it"},
		{"only expect 0", []string{"--bootstrap-expect", "0"},
			"--bootstrap-expect must be at least 1"},
		{"negative expect", []string{raft, "--bootstrap-expect", "-1"},
			"--bootstrap-expect -1 must be"},
		{
			"expect 1 and join", []string{raft, "--bootstrap-expect", "1", "--join", "a:1"},
			"can't be combined with --join",
		},
		{"few peers", []string{raft, "--bootstrap-expect", "5", "--join", "a:1,b:2"},
			"of all replicas in --join, but got 2"},
		{
			"partial TLS", []string{raft, "--peer-tls-cert", "c.pem", "--peer-tls-ca", "ca.pem"},
			"must be set together",
		},
		{"TLS and none", []string{
			raft, "--peer-tls-cert", "c.pem", "--peer-tls-key", "k.pem", "--peer-tls-ca", "ca.pem",
			"--" + plaintextPeersFlag,
		}, "can't be combined"},
		{
			"plaintext for all to read",
			[]string{"--raft-listen", "0.0.0.0:0", "--advertise", "127.0.0.1:7435"},
			"--" + plaintextPeersFlag,
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			args := append(
				[]string{
					"serve", "--data-dir", t.TempDir(), "--listen", "127.0.0.1:0", "--ops-listen",
					"127.0.0.1:0",
				}, tt.args...,
			)
			got := clitest.Run(t, args...)
			if got.Code != cli.ExitUsage || got.Stdout != "" ||
				!strings.Contains(got.Stderr, tt.want) {
				t.Errorf("got exit code %d, stdout %q, stderr:\n%s\nwant exit code %d and %q "+
					"on stderr", got.Code, got.Stdout, got.Stderr, cli.ExitUsage, tt.want)
			}
		})
	}
}

// testAuthority issues certificates for replicas.
type testAuthority struct {
	certificate *x509.Certificate
	key         *ecdsa.PrivateKey
	file        string
}

func newTestAuthority(t *testing.T) *testAuthority {
	t.Helper()
	key := newECKey(t)
	a := &testAuthority{key: key, certificate: &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "replicas"},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour), IsCA: true,
		BasicConstraintsValid: true, KeyUsage: x509.KeyUsageCertSign,
	}}
	a.file = writePEM(t, "ca.pem", "CERTIFICATE", a.sign(t, a.certificate, key))
	return a
}

// issue creates a certificate for nodeID and returns the peer TLS flags that use it.
func (a *testAuthority) issue(t *testing.T, nodeID string) []string {
	t.Helper()
	key := newECKey(t)
	certificate := a.sign(t, &x509.Certificate{
		SerialNumber: big.NewInt(2), DNSNames: []string{nodeID},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		KeyUsage:    x509.KeyUsageDigitalSignature,
		ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
	}, key)
	private, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		t.Fatal(err)
	}
	return []string{
		"--peer-tls-cert", writePEM(t, "peer.pem", "CERTIFICATE", certificate), "--peer-tls-key",
		writePEM(t, "peer.key", "PRIVATE KEY", private), "--peer-tls-ca", a.file,
	}
}

func (a *testAuthority) sign(
	t *testing.T, certificate *x509.Certificate, key *ecdsa.PrivateKey,
) []byte {
	t.Helper()
	signed, err := x509.CreateCertificate(
		rand.Reader, certificate, a.certificate, key.Public(), a.key,
	)
	if err != nil {
		t.Fatal(err)
	}
	return signed
}

func newECKey(t *testing.T) *ecdsa.PrivateKey {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	return key
}

func writePEM(t *testing.T, name, kind string, bytes []byte) (path string) {
	t.Helper()
	return clitest.WriteFile(t, name, string(pem.EncodeToMemory(&pem.Block{Type: kind,
		Bytes: bytes})))
}

// TestClusterOverTLS starts a cluster with mutual TLS. A replica that uses another node's
// certificate must fail with a clear error.
func TestClusterOverTLS(t *testing.T) {
	t.Parallel()
	c := clitest.Plain.NewCluster(t)
	authority := newTestAuthority(t)
	for range 2 {
		m := c.Add(t, "--bootstrap-expect", "2")
		m.Flags = append(m.Flags, authority.issue(t, m.ID)...)
	}
	for _, m := range c.Members {
		m.Flags = append(m.Flags, "--join", strings.Join(c.Addrs(), ","))
		m.Launch(t)
	}
	for _, m := range c.Members {
		m.WaitReady(t)
	}
	c.WaitStatus(t, c.Members[1], "a cluster of two", clitest.Healthy(2, 2))
	clitest.Must(t, c.Members[1].Addr, "record", "withdraw", "anna", "newsletter/email")
	clitest.CheckWithdrawn(t, c.Members[1].Addr, []string{"anna"})

	misnamed := c.Add(t, "--join", c.Members[0].Addr)
	args := append(
		[]string{
			"serve", "--data-dir", misnamed.Data, "--listen", misnamed.Addr, "--ops-listen",
			"127.0.0.1:0",
		}, misnamed.Flags...,
	)
	got := clitest.Plain.Run(t, nil, append(args, authority.issue(t, "n1")...)...)
	if got.Code != cli.ExitFailed || !strings.Contains(got.Stderr,
		"the certificate is valid for") {
		t.Errorf("serve with another node's certificate = %+v, want a certificate name error", got)
	}
}
