package bench_test

import (
	"context"
	"net"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/consentd/consentd/bench"
	"github.com/consentd/consentd/client"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// TestRunsStartTogether starts several load generators on a new tenant. All of them have found it
// without a policy before the first one writes its own.
func TestRunsStartTogether(t *testing.T) {
	t.Parallel()
	path := filepath.Join(shortDir(t), "s")
	listener, err := (&net.ListenConfig{}).Listen(t.Context(), "unix", path)
	if err != nil {
		t.Fatal(err)
	}
	startServer(t, listener, replicaOptions(openNode(t)))

	for _, scenarios := range [][]string{
		{"check", "check", "segment-10k", "mixed", "withdraw"},
		{"bid-request", "bid-request"},
	} {
		var runs, reading sync.WaitGroup
		reading.Add(len(scenarios))
		for _, scenario := range scenarios {
			runs.Go(func() {
				hasRead := sync.OnceFunc(reading.Done)
				defer hasRead() // a run that fails early must not block the others
				delay := laggingReplica(func() { hasRead(); reading.Wait() })

				report, err := bench.Run(t.Context(), bench.Options{
					Scenario: scenario,
					Target:   "unix://" + path,
					Conn:     client.ConnOptions{More: []grpc.DialOption{delay}},
					Subjects: 20,
					Rate:     20,
					Timeout:  time.Minute,
					Duration: 100 * time.Millisecond,
					Warmup:   -1,
				})
				if err != nil {
					t.Errorf("Run(%s) = %v, want nil", scenario, err)
				} else if wrong := report.Wrong(); wrong > 0 {
					t.Errorf("Run(%s) got %d wrong answers, want 0", scenario, wrong)
				}
			})
		}
		runs.Wait()
	}
}

// laggingReplica returns an option that calls wait before each PutPolicy request. The first read
// after such a request still finds no policy.
func laggingReplica(wait func()) grpc.DialOption {
	var puts int
	return grpc.WithChainUnaryInterceptor(func(
		ctx context.Context, method string, request, reply any, conn *grpc.ClientConn,
		invoke grpc.UnaryInvoker, options ...grpc.CallOption,
	) error {
		switch method {
		case consentv1.PolicyService_PutPolicy_FullMethodName:
			puts++
			wait()
		case consentv1.PolicyService_GetPolicy_FullMethodName:
			if puts == 1 {
				return status.Error(codes.NotFound, "no policy")
			}
		}
		return invoke(ctx, method, request, reply, conn, options...)
	})
}
