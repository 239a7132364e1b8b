package daemon

import (
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"os"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/logtest"
	"github.com/consentd/consentd/internal/test/testca"
)

// testToken is the token of the operator.
const testToken = "cd_test"

// TestNetworkRules checks when listening on a non-loopback address is allowed. It calls the rule
// directly, because tests can't listen on such addresses.
func TestNetworkRules(t *testing.T) {
	tests := []struct {
		callers, tls, allow bool
		want                bool
	}{
		{},
		{allow: true, want: true},
		{tls: true},
		{tls: true, allow: true, want: true},
		{callers: true},
		{callers: true, allow: true},
		{callers: true, tls: true, want: true},
		{callers: true, tls: true, allow: true, want: true},
	}
	for _, tt := range tests {
		config := EndpointConfig{AllowNetwork: tt.allow}
		if tt.callers {
			config.Callers = "callers.yaml"
		}
		if tt.tls {
			config.Cert = "api.pem"
		}
		if got := config.mayListenOnNetwork(); got != tt.want {
			t.Errorf("mayListenOnNetwork(%+v) = %t, want %t", tt, got, tt.want)
		}
	}
}

// netListener wraps a listener and reports a non-loopback address.
type netListener struct{ net.Listener }

func (netListener) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1)} }

// newSecured returns server endpoints with TLS and authentication enabled.
func newSecured(t *testing.T, ca *testca.CA) *Endpoints {
	t.Helper()
	files := ca.Issue(t, "api.example.org")
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	c := &cli.Context{Process: cli.Process{Stderr: t.Output()}}
	f := NewEndpoints(c, &EndpointConfig{
		Cert: files.Cert, key: files.Key, Callers: clitest.WriteFile(t, "callers.yaml", fmt.Sprintf(`callers:
  ops: {token_sha256: %x, roles: [operate, check]}
  guest: {certificate: guest, roles: [check], expires: 2099-01-01}
`, sha256.Sum256([]byte(testToken)))),
	})
	f.opsListener = listener
	if err := f.Secure(nil); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(f.Close)
	return &f
}

// TestOpsOnNetwork checks that on a non-loopback address, /metrics requires an operator token but
// health probes don't. On loopback, no endpoint requires authentication.
func TestOpsOnNetwork(t *testing.T) {
	tests := []struct {
		path, token string
		want        int // status on a non-loopback address
	}{
		{"/readyz", "", http.StatusOK},
		{"/livez", "", http.StatusOK},
		{"/metrics", "", http.StatusUnauthorized},
		{"/metrics", "cd_wrong", http.StatusUnauthorized},
		{"/metrics", testToken, http.StatusOK},
	}
	ca := testca.New(t)
	for name, onNetwork := range map[string]bool{"loopback": false, "network": true} {
		t.Run(name, func(t *testing.T) {
			f, scheme := newSecured(t, ca), "http"
			address := f.opsListener.Addr().String()
			if onNetwork {
				f.opsListener, scheme = netListener{f.opsListener}, "https"
			}
			ops := f.ServeOps(func() error { return nil })
			defer ops.Close()
			for _, tt := range tests {
				want := tt.want
				if !onNetwork {
					want = http.StatusOK
				}
				if got := getWith(t, ca, scheme+"://"+address+tt.path, tt.token); got != want {
					t.Errorf("GET %s with token %q = %d, want %d", tt.path, tt.token, got, want)
				}
			}
		})
	}
}

// getWith sends a GET request with a bearer token and returns the status code.
func getWith(t *testing.T, ca *testca.CA, url, token string) int {
	t.Helper()
	transport := &http.Transport{TLSClientConfig: trusting(ca)}
	defer transport.CloseIdleConnections()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	if token != "" {
		request.Header.Set("Authorization", "Bearer "+token)
	}
	reply, err := (&http.Client{Transport: transport}).Do(request)
	if err != nil {
		t.Fatal(err)
	}
	reply.Body.Close()
	return reply.StatusCode
}

// trusting returns a TLS configuration for an API client that trusts ca.
func trusting(ca *testca.CA) *tls.Config {
	trusted := x509.NewCertPool()
	trusted.AddCert(ca.Certificate)
	return &tls.Config{RootCAs: trusted, ServerName: "api.example.org"}
}

// TestSecurityMetrics checks the security metrics before and after corrupting the callers file of a
// running server.
func TestSecurityMetrics(t *testing.T) {
	f := newSecured(t, testca.New(t))
	read := func() map[string]float64 {
		t.Helper()
		registry := prometheus.NewRegistry()
		registry.MustRegister(collectorFunc(f.Security.metrics))
		families, err := registry.Gather()
		if err != nil {
			t.Fatal(err)
		}
		values := map[string]float64{}
		for _, family := range families {
			values[family.GetName()] = family.GetMetric()[0].GetGauge().GetValue()
		}
		return values
	}
	got := read()
	if left := time.Until(time.Unix(int64(got["consentd_tls_certificate_expiry_timestamp_seconds"]),
		0)); got["consentd_callers_file_current"] != 1 || got["consentd_tls_files_current"] != 1 ||
		left < 50*time.Minute || left > time.Hour {
		t.Errorf("metrics = %v, want both *_current gauges at 1 and a certificate expiry in about "+
			"an hour", got)
	}
	if end := time.Date(2099, 1, 1, 0, 0, 0, 0, time.UTC).Unix(); int64(
		got["consentd_caller_expiry_timestamp_seconds"]) != end {
		t.Errorf("metrics = %v, want consentd_caller_expiry_timestamp_seconds = %d", got, end)
	}
	if err := os.WriteFile(f.config.Callers, []byte("callers: {a: }"), 0o600); err != nil {
		t.Fatal(err)
	}
	f.Security.Callers.Reload()
	if got := read(); got["consentd_callers_file_current"] != 0 {
		t.Errorf("metrics with an invalid callers file = %v, want "+
			"consentd_callers_file_current = 0", got)
	}
	secured := f.Security
	f.Security = Security{}
	if got := read(); len(got) != 0 {
		t.Errorf("metrics without TLS or authentication = %v, want none", got)
	}
	f.Security = secured // so that Close stops reloading the files
}

func TestOnlyAnOpenAPICausesAWarning(t *testing.T) {
	for name, tt := range map[string]struct {
		endpoints *Endpoints
		want      int
	}{
		"gRPC":   {&Endpoints{Listeners: []net.Listener{netListener{}}}, 1},
		"HTTP":   {&Endpoints{http: netListener{}}, 1},
		"probes": {&Endpoints{opsListener: netListener{}}, 0},
	} {
		var log logtest.Recorder
		f := tt.endpoints
		f.config, f.Log, f.Metrics = new(EndpointConfig), log.Logger(), prometheus.NewRegistry()
		if err := f.Secure(nil); err != nil || len(log.Warnings()) != tt.want {
			t.Errorf("Secure(%s on the network) = %v with warnings %q, want %d",
				name, err, log.Warnings(), tt.want)
		}
	}
}
