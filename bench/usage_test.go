package bench

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/consentd/consentd/client"
)

// TestOpsAddressesGetTheTokenOnlyOverTLS checks that the token is never sent in plaintext. The test
// servers echo the Authorization header.
func TestOpsAddressesGetTheTokenOnlyOverTLS(t *testing.T) {
	echo := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = w.Write([]byte(r.Header.Get("Authorization")))
	})
	secure, plain := httptest.NewTLSServer(echo), httptest.NewServer(echo)
	defer secure.Close()
	defer plain.Close()

	config := &tls.Config{RootCAs: x509.NewCertPool(), MinVersion: tls.VersionTLS13}
	config.RootCAs.AddCert(secure.Certificate())
	file := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(file, []byte("secret\n"), 0o600); err != nil {
		t.Fatal(err)
	}

	for _, conn := range []client.ConnOptions{
		{TLS: config, Token: "secret"}, {TLS: config, TokenFile: file},
	} {
		for url, want := range map[string]string{secure.URL: "Bearer secret", plain.URL: ""} {
			got, err := fetch(t.Context(), conn, time.Minute, url)
			if err != nil || string(got) != want {
				t.Errorf("fetch(%s) = %q, %v, want Authorization header %q", url, got, err, want)
			}
		}
	}
}
