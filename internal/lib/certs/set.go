// Package certs loads a certificate, its key and a CA from files, and reloads them on changes.
package certs

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"time"
)

// Files holds the paths of the PEM files.
type Files struct {
	Cert string // the leaf certificate, followed by any intermediates
	Key  string // the private key of Cert
	CA   string // the CA certificates for verifying peers
}

// Set is an immutable snapshot of the certificate files.
type Set struct {
	Certificate tls.Certificate
	Chain       []*x509.Certificate // the leaf certificate and its intermediates
	Authorities *x509.CertPool      // nil without a CA

	mutual bool
	now    func() time.Time
}

// contents is the raw PEM data of the files.
type contents struct{ cert, key, ca string }

func (f *Files) read() (c contents, err error) {
	read := func(name, path string) string {
		text, readErr := os.ReadFile(path)
		if readErr != nil && err == nil {
			err = fmt.Errorf("failed to read the %s: %w", name, readErr)
		}
		return string(text)
	}
	c = contents{cert: read("certificate", f.Cert), key: read("private key", f.Key)}
	if f.CA != "" {
		c.ca = read("CA certificate", f.CA)
	}
	return c, err
}

// load parses and validates the PEM data.
func load(o *Options, c contents) (s *Set, err error) {
	s = &Set{mutual: o.Mutual, now: o.Now}
	if o.PrivateKey {
		if err := CheckPrivate(o.Files.Key); err != nil {
			return nil, err
		}
	}
	if s.Certificate, err = tls.X509KeyPair([]byte(c.cert), []byte(c.key)); err != nil {
		return nil, fmt.Errorf("the certificate %s and the private key %s don't match: %w: use a "+
			"certificate and its own key, both in PEM format", o.Files.Cert, o.Files.Key, err)
	}
	for _, der := range s.Certificate.Certificate {
		one, err := x509.ParseCertificate(der)
		if err != nil {
			return nil, fmt.Errorf("invalid certificate %s: %w", o.Files.Cert, err)
		}
		s.Chain = append(s.Chain, one)
	}
	if o.Files.CA == "" {
		return s, nil
	}
	s.Authorities = x509.NewCertPool()
	if !s.Authorities.AppendCertsFromPEM([]byte(c.ca)) {
		return nil, fmt.Errorf("the file %s has no CA certificate in PEM format", o.Files.CA)
	}
	return s, nil
}

// readableByAll is the world-readable permission bit.
const readableByAll = 0o004

// CheckPrivate returns an error for a world-readable key. File modes are ignored on Windows.
func CheckPrivate(key string) error {
	info, err := os.Stat(key)
	if err != nil {
		return fmt.Errorf("failed to read the private key: %w", err)
	}
	if mode := info.Mode().Perm(); mode&readableByAll != 0 && runtime.GOOS != "windows" {
		return fmt.Errorf("private key %s is readable by every user (mode %04o): run "+
			"'chmod o= %s', and replace the key if it may have been exposed", key, mode, key)
	}
	return nil
}

// Verify checks that a certificate chain is currently valid and signed by the CA.
func (s *Set) Verify(chain []*x509.Certificate, use x509.ExtKeyUsage) error {
	_, err := s.ValidUntil(chain, use)
	return err
}

// ValidUntil verifies a chain against the CA, and returns its expiry. With several verification
// paths, it returns the latest expiry.
func (s *Set) ValidUntil(chain []*x509.Certificate, use x509.ExtKeyUsage) (time.Time, error) {
	limiting, err := s.limitingCertificate(chain, use)
	if err != nil {
		return time.Time{}, err
	}
	return limiting.NotAfter, nil
}

// limitingCertificate verifies a chain, and returns the certificate that determines its expiry.
func (s *Set) limitingCertificate(
	chain []*x509.Certificate, use x509.ExtKeyUsage,
) (latest *x509.Certificate, err error) {
	if len(chain) == 0 {
		return nil, errors.New("no certificate")
	}
	if s.Authorities == nil {
		return nil, errors.New("can't verify the certificate: no CA certificate is configured")
	}
	intermediates := x509.NewCertPool()
	for _, certificate := range chain[1:] {
		intermediates.AddCert(certificate)
	}
	chains, err := chain[0].Verify(x509.VerifyOptions{
		Roots:         s.Authorities,
		Intermediates: intermediates,
		KeyUsages:     []x509.ExtKeyUsage{use},
		CurrentTime:   s.now(),
	})
	for _, verified := range chains {
		if c := firstToExpire(verified); latest == nil || c.NotAfter.After(latest.NotAfter) {
			latest = c
		}
	}
	return latest, err
}

// Expires returns when peers stop accepting the certificate. Without Options.Mutual, only the
// certificate and its issuer, if that is in the same file, are considered.
func (s *Set) Expires() time.Time { return s.expiring().NotAfter }

// Lifetime returns the total validity period of the certificate that determines Expires. That may
// be a long-lived CA, which needs an early warning even if the leaf is renewed daily.
func (s *Set) Lifetime() time.Duration {
	c := s.expiring()
	return c.NotAfter.Sub(c.NotBefore)
}

func (s *Set) expiring() *x509.Certificate {
	if !s.mutual {
		return firstToExpire(s.Chain[:min(2, len(s.Chain))])
	}
	limiting, err := s.limitingCertificate(s.Chain, x509.ExtKeyUsageServerAuth)
	if err != nil {
		return s.Chain[0]
	}
	return limiting
}

func firstToExpire(chain []*x509.Certificate) *x509.Certificate {
	return slices.MinFunc(chain, func(a, b *x509.Certificate) int {
		return a.NotAfter.Compare(b.NotAfter)
	})
}
