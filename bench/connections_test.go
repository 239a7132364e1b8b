package bench_test

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/consentd/consentd/bench"
	"github.com/consentd/consentd/bench/internal/empty"
	"github.com/consentd/consentd/internal/test/testnet"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// TestStreamsSpreadOverAddresses also lists a replica that is down, which must get no connection.
func TestStreamsSpreadOverAddresses(t *testing.T) {
	t.Parallel()
	var streams [4]atomic.Int32
	addresses := []string{testnet.FreeAddress(t)}
	for i := range streams {
		count := func(
			service any, s grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler,
		) error {
			if info.FullMethod == consentv1.PermissionService_StreamCheck_FullMethodName {
				streams[i].Add(1)
			}
			return next(service, s)
		}
		server := empty.NewServer("offers/email", grpc.ChainStreamInterceptor(count))
		t.Cleanup(server.Stop)

		listener, _ := listen(t, "unix")
		go server.Serve(listener)
		addresses = append(addresses, "unix://"+listener.Addr().String())
	}

	// The workers of an open loop take turns, so each connection gets some of the 400 checks.
	measure(t, bench.Options{
		Scenario: "check-stream", Target: strings.Join(addresses, ","), Conns: 8, Callers: 400,
		Rate: 2000, Duration: 200 * time.Millisecond, Warmup: -1, Subjects: 10, Allowed: 1,
		Timeout: time.Minute,
	})
	for i := range streams {
		if got := streams[i].Load(); got < 2 {
			t.Errorf("server %d got %d streams, want at least 2", i, got)
		}
	}
}

func TestStreamsFailOver(t *testing.T) {
	t.Parallel()
	var addresses []string
	var servers [2]*grpc.Server
	crash := func(
		service any, s grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler,
	) error {
		if info.FullMethod == consentv1.PermissionService_StreamCheck_FullMethodName {
			go servers[0].Stop()
			<-s.Context().Done()
		}
		return next(service, s)
	}
	servers[0] = empty.NewServer("offers/email", grpc.ChainStreamInterceptor(crash))
	servers[1] = empty.NewServer("offers/email")
	for _, server := range servers {
		t.Cleanup(server.Stop)
		listener, _ := listen(t, "unix")
		go server.Serve(listener)
		addresses = append(addresses, "unix://"+listener.Addr().String())
	}

	run := measure(t, bench.Options{
		Scenario: "check-stream", Target: strings.Join(addresses, ","), Conns: 2, Callers: 400,
		Rate: 2000, Duration: 200 * time.Millisecond, Warmup: -1, Subjects: 10, Allowed: 1,
		Timeout: time.Minute,
	}).Runs[0]
	if run.Checked == 0 || len(run.ErrorsBy) > 0 {
		t.Errorf("got %d answers and the errors %v, want only answers", run.Checked, run.ErrorsBy)
	}
}

// TestBidRequestsNeedTheirOwnTenant keeps their policy out of the other scenarios' default tenant,
// from which a token without the role operate couldn't remove it.
func TestBidRequestsNeedTheirOwnTenant(t *testing.T) {
	t.Parallel()
	err := bench.Options{Scenario: "bid-request", Tenant: "bench"}.Validate()
	if !errors.Is(err, bench.ErrOptions) || !strings.Contains(err.Error(), "bench-ads") {
		t.Errorf("Validate() = %v, want ErrOptions that names bench-ads", err)
	}
}
