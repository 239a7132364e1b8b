package bench_test

import (
	"context"
	"net"
	"path/filepath"
	"testing"

	coltracepb "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// BenchmarkTracing measures unary Check throughput for 64 callers over a Unix socket, with and
// without tracing. Each replica runs in a separate process. The callers send no trace context.
func BenchmarkTracing(b *testing.B) {
	if testing.Short() {
		b.Skip("skipping long multi-process benchmark in short mode")
	}
	const callers = 64
	off := startTraced(b).checks(b, "off/s", callers)
	for _, ratio := range []string{"0.0001", "1"} {
		traced := startTraced(
			b, "--trace-endpoint", startCollector(b), "--trace-sample-ratio", ratio,
		).checks(b, "traced/s", callers)
		b.Run("ratio="+ratio, func(b *testing.B) { pairs(b, traced, off) })
	}
}

// startTraced starts a replica with all subjects in its own process.
func startTraced(b *testing.B, flags ...string) service {
	b.Helper()
	p := newAlone(b)
	p.Args = append(p.Args, "--policy", filepath.Join("..", "examples", "shop", "policy.yaml"))
	p.Args = append(p.Args, flags...)
	p.start()
	p.awaitReady()
	p.writeSubjects(subjects)
	conn, err := grpc.NewClient(p.socket, grpc.WithTransportCredentials(
		insecure.NewCredentials(),
	))
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = conn.Close() })
	return service{
		client: consentv1.NewPermissionServiceClient(conn), conn: conn, ids: subjectIDs(),
	}
}

// collector accepts spans and drops them.
type collector struct {
	coltracepb.UnimplementedTraceServiceServer
}

// Export implements TraceServiceServer.
func (collector) Export(
	context.Context, *coltracepb.ExportTraceServiceRequest,
) (*coltracepb.ExportTraceServiceResponse, error) {
	return new(coltracepb.ExportTraceServiceResponse), nil
}

// startCollector starts a trace collector and returns its URL.
func startCollector(b *testing.B) string {
	b.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		b.Fatal(err)
	}
	s := grpc.NewServer()
	coltracepb.RegisterTraceServiceServer(s, collector{})
	go s.Serve(listener)
	b.Cleanup(s.Stop)
	return "http://" + listener.Addr().String()
}
