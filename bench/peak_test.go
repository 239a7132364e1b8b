package bench_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/internal/test/testca"
	"github.com/consentd/consentd/server/callers"
	"github.com/consentd/consentd/server/transport"
	"google.golang.org/grpc"
)

// BenchmarkUnary measures unary Check throughput with 64 callers over a Unix socket. It compares a
// replica with all interceptors against an empty handler with none.
func BenchmarkUnary(b *testing.B) {
	const callers = 64
	pairs(
		b, startReplica(b, "unix").checks(b, "check/s", callers),
		startEmpty(b, "unix").checks(b, "empty/s", callers),
	)
}

// BenchmarkUnaryWithTLS compares Check over a Unix socket on servers with and without TLS
// configured for remote clients.
func BenchmarkUnaryWithTLS(b *testing.B) {
	const callers = 64
	node, files := startNode(b), testca.New(b).Issue(b, "api")
	secured, err := transport.NewTLS(transport.TLSOptions{Cert: files.Cert, Key: files.Key})
	if err != nil {
		b.Fatal(err)
	}
	defer secured.Close()
	o := replicaOptions(node)
	o.TransportCredentials = secured
	pairs(
		b, serve(b, "unix", o).checks(b, "check/s", callers),
		serve(b, "unix", replicaOptions(node)).checks(b, "without-tls/s", callers),
	)
}

// BenchmarkUnaryWithToken compares Check over a Unix socket with and without per-call token
// authentication.
func BenchmarkUnaryWithToken(b *testing.B) {
	const concurrent = 64
	token := callers.NewToken()
	list, err := callers.Parse(fmt.Appendf(nil,
		"callers: {shop: {roles: [check], token_sha256: %s}}", callers.HashToken(token)), time.Now())
	if err != nil {
		b.Fatal(err)
	}
	path := filepath.Join(b.TempDir(), "token")
	if err := os.WriteFile(path, []byte(token), 0o600); err != nil {
		b.Fatal(err)
	}
	node := startNode(b)
	o := replicaOptions(node)
	o.Callers = callers.Fixed(list)
	pairs(
		b, serve(b, "unix", o, grpc.WithPerRPCCredentials(client.TokenCredentials(path))).
			checks(b, "check/s", concurrent),
		serve(b, "unix", replicaOptions(node)).checks(b, "without-callers/s", concurrent),
	)
}
