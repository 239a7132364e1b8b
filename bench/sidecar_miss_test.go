package bench_test

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/consentd/consentd/bench/internal/empty"
	"github.com/consentd/consentd/bench/report"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// BenchmarkSidecarMiss compares checks on a cold sidecar, which must fetch nearly every record,
// with checks on its replica. The CPU time includes both servers.
//
// The "floor" metrics are the same ratios for two servers without decision logic: a relay and an
// empty handler.
func BenchmarkSidecarMiss(b *testing.B) {
	replica, g := startWithDataset(b)
	handler, handlerPID := startEmptyHandler(b, replica.Program)
	relay := startRelay(b, handler)

	f := figures{}
	for b.Loop() {
		direct := g.measureCost(replica.socket, []int{replica.PID()})

		sidecar := newSidecar(b, 1, []*process{replica})
		sidecar.start()
		sidecar.awaitReady()
		missed := g.measureCost(sidecar.socket, []int{replica.PID(), sidecar.PID()})
		sidecar.Kill()

		f.addLatency("", missed.Result)
		f.addLatency("replica-", direct.Result)
		f.addCostRatios("", missed, direct)

		oneHop := g.measureCost(handler, []int{handlerPID}, "--allowed", "100%")
		twoHops := g.measureCost(relay, []int{handlerPID, os.Getpid()}, "--allowed", "100%")
		f.addCostRatios("floor-", twoHops, oneHop)
	}
	f.reportMedians(b)
}

// cost is the result of a run, plus the CPU time that its servers used.
type cost struct {
	report.Result
	cpu time.Duration
}

func (g generator) measureCost(target string, servers []int, more ...string) (c cost) {
	for _, pid := range servers {
		c.cpu -= usedCPU(g.b, pid)
	}
	c.Result = g.measure(target, append(more, "--rate", everydayRate)...)
	for _, pid := range servers {
		c.cpu += usedCPU(g.b, pid)
	}
	return c
}

func (f figures) addCostRatios(prefix string, c, baseline cost) {
	f.addRatios(prefix, c.Result, baseline.Result)
	f.add(prefix+"cpu-ratio", float64(c.cpu)/float64(baseline.cpu))
}

// relay does the minimum work of a sidecar on a cache miss: it sends a request on a stream and
// waits for the response.
type relay struct {
	stream consentv1.PermissionService_StreamCheckClient

	sending sync.Mutex
	waiting chan chan struct{} // FIFO; responses arrive in request order
}

// startRelay serves a relay in this process, and returns its target.
func startRelay(b *testing.B, upstream string) string {
	b.Helper()
	heap := make([]byte, 64<<20) // ballast, so that GC runs as rarely as in a sidecar
	b.Cleanup(func() { runtime.KeepAlive(heap) })

	const window = 1 << 20 // a dynamic window would send pings
	conn, err := grpc.NewClient(upstream, grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithStaticStreamWindowSize(window), grpc.WithStaticConnWindowSize(window))
	if err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { _ = conn.Close() })

	r := &relay{waiting: make(chan chan struct{}, 1024)}
	r.stream, err = consentv1.NewPermissionServiceClient(conn).StreamCheck(b.Context())
	if err != nil {
		b.Fatal(err)
	}
	go r.receive()

	path := filepath.Join(shortDir(b), "s")
	listener, err := new(net.ListenConfig).Listen(b.Context(), "unix", path)
	if err != nil {
		b.Fatal(err)
	}
	server := empty.NewServer("offers/email", grpc.UnaryInterceptor(r.intercept))
	go func() { _ = server.Serve(listener) }()
	b.Cleanup(server.Stop)
	return "unix://" + path
}

// intercept forwards a check upstream and waits for the response before calling the handler.
func (r *relay) intercept(
	ctx context.Context, request any, _ *grpc.UnaryServerInfo, handler grpc.UnaryHandler,
) (any, error) {
	check, isCheck := request.(*consentv1.CheckRequest)
	if !isCheck {
		return handler(ctx, request)
	}

	answered := make(chan struct{})
	r.sending.Lock()
	r.waiting <- answered
	err := r.stream.Send(&consentv1.StreamCheckRequest{Check: check})
	r.sending.Unlock()
	if err != nil {
		return nil, err
	}

	select {
	case <-answered:
		return handler(ctx, request)
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

// receive wakes one waiting call per response, until the stream ends.
func (r *relay) receive() {
	for {
		if _, err := r.stream.Recv(); err != nil {
			return
		}
		close(<-r.waiting)
	}
}
