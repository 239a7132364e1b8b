// Package testca issues certificates for tests.
package testca

import (
	"cmp"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"math/big"
	"os"
	"path/filepath"
	"testing"
	"time"
)

// Files holds the paths of a certificate's PEM files.
type Files struct {
	Cert string
	Key  string // the private key of Cert
	CA   string // the CA certificate
}

// CA is a certificate authority.
type CA struct {
	Certificate *x509.Certificate
	key         *ecdsa.PrivateKey
}

// New creates a CA. The optional edit functions modify its certificate before it is signed.
func New(tb testing.TB, edits ...func(*x509.Certificate)) *CA {
	tb.Helper()
	template := &x509.Certificate{
		SerialNumber:          big.NewInt(1),
		Subject:               pkix.Name{CommonName: "peers"},
		IsCA:                  true,
		BasicConstraintsValid: true,
		KeyUsage:              x509.KeyUsageCertSign,
		NotBefore:             time.Now().Add(-time.Hour),
		NotAfter:              time.Now().Add(time.Hour),
	}
	c := &CA{}
	c.Certificate, c.key = c.sign(tb, template, edits)
	return c
}

// Issue creates a node certificate and writes its PEM files. The optional edit functions modify the
// certificate before it is signed.
func (c *CA) Issue(tb testing.TB, nodeID string, edits ...func(*x509.Certificate)) *Files {
	tb.Helper()
	dir := tb.TempDir()
	files := &Files{
		Cert: filepath.Join(dir, "peer.crt"),
		Key:  filepath.Join(dir, "peer.key"),
		CA:   filepath.Join(dir, "ca.crt"),
	}
	c.IssueInto(tb, files, nodeID, edits...)
	return files
}

// IssueInto is like Issue, but overwrites existing files.
func (c *CA) IssueInto(
	tb testing.TB, files *Files, nodeID string, edits ...func(*x509.Certificate),
) {
	tb.Helper()
	template := &x509.Certificate{
		SerialNumber: big.NewInt(time.Now().UnixNano()),
		DNSNames:     []string{nodeID},
		KeyUsage:     x509.KeyUsageDigitalSignature,
		ExtKeyUsage:  []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		NotBefore:    time.Now().Add(-time.Hour),
		NotAfter:     time.Now().Add(time.Hour),
	}
	certificate, key := c.sign(tb, template, edits)
	secret, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		tb.Fatal(err)
	}
	writePEM(tb, files.Cert, "CERTIFICATE", certificate.Raw)
	writePEM(tb, files.Key, "PRIVATE KEY", secret)
	c.WriteCertificate(tb, files.CA)
}

// WriteCertificate writes the certificate of the CA to a file.
func (c *CA) WriteCertificate(tb testing.TB, path string) {
	tb.Helper()
	writePEM(tb, path, "CERTIFICATE", c.Certificate.Raw)
}

// sign returns a certificate with a new key. The first call self-signs the CA's certificate.
func (c *CA) sign(
	tb testing.TB, template *x509.Certificate, edits []func(*x509.Certificate),
) (*x509.Certificate, *ecdsa.PrivateKey) {
	tb.Helper()
	for _, edit := range edits {
		edit(template)
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		tb.Fatal(err)
	}

	parent := cmp.Or(c.Certificate, template)
	signer := cmp.Or(c.key, key)
	der, err := x509.CreateCertificate(rand.Reader, template, parent, &key.PublicKey, signer)
	if err != nil {
		tb.Fatal(err)
	}
	certificate, err := x509.ParseCertificate(der)
	if err != nil {
		tb.Fatal(err)
	}
	return certificate, key
}

func writePEM(tb testing.TB, path, kind string, der []byte) {
	tb.Helper()
	if err := os.WriteFile(
		path, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600,
	); err != nil {
		tb.Fatal(err)
	}
}
