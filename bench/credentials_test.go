package bench_test

import (
	"crypto/tls"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/credentials"

	"github.com/consentd/consentd/bench"
	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/internal/test/testca"
	"github.com/consentd/consentd/server/callers"
)

// TestCredentials benchmarks a server with TLS and authentication, using the gRPC client, this
// package's client and the SDK.
func TestCredentials(t *testing.T) {
	t.Parallel()
	files := testca.New(t).Issue(t, "consentd.example")
	pair, err := tls.LoadX509KeyPair(files.Cert, files.Key)
	if err != nil {
		t.Fatal(err)
	}
	token := callers.NewToken()
	text, err := callers.Add(nil, callers.Entry{
		Name: "bench", Roles: []string{"check", "record", "read", "policy"}, Token: token,
	}, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	list, err := callers.Parse(text, time.Now())
	if err != nil {
		t.Fatal(err)
	}
	o := replicaOptions(openNode(t))
	o.Callers = callers.Fixed(list)
	o.TransportCredentials = credentials.NewTLS(&tls.Config{
		Certificates: []tls.Certificate{pair}, MinVersion: tls.VersionTLS13,
	})
	listener, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	startServer(t, listener, o)

	short := bench.Options{
		Target: listener.Addr().String(), Tenant: "measured", Rate: 200, Seed: 1, Subjects: 100,
		Duration: 100 * time.Millisecond, Warmup: -1,
		Timeout: time.Minute, // an import of 20,000 events takes seconds with the race detector
	}
	short.Conn.TLS, err = client.TLSFiles{CA: files.CA, ServerName: "consentd.example"}.Config()
	if err != nil {
		t.Fatal(err)
	}
	short.Scenario = "check"
	if _, err := bench.Run(t.Context(), short); err == nil ||
		!strings.Contains(err.Error(), "--token-file") {
		t.Errorf("Run() without a token = %v, want an error mentioning --token-file", err)
	}
	short.Conn.TokenFile = filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(short.Conn.TokenFile, []byte(token), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, short.Scenario = range []string{"check", "check-stream", "import"} {
		run := measure(t, short).Runs[0]
		if run.Checked == 0 || !onlyTransient(run.ErrorsBy) {
			t.Errorf("Run(%s) = %+v, want Checked > 0 and only transient errors",
				short.Scenario, run)
		}
	}
}
