package bench_test

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"runtime"
	"sync"
	"testing"
	"time"
	"uuid"

	"github.com/HdrHistogram/hdrhistogram-go"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/test/testrace"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/mem"
	"google.golang.org/protobuf/proto"
)

func newRequestID() backend.RequestID { return backend.RequestID(uuid.NewV7()) }

// BenchmarkCheck compares Check on a replica, a sidecar cache hit, and an empty handler that
// decodes the same messages. It uses both an in-memory transport and a Unix socket. Client and
// server share the CPUs.
func BenchmarkCheck(b *testing.B) {
	for _, transport := range transports {
		for _, callers := range []int{1, 64} {
			for _, kind := range []struct {
				name  string
				start func(testing.TB, string) service
			}{{"empty", startEmpty}, {"check", startReplica}, {"sidecar", startSidecar}} {
				b.Run(fmt.Sprintf("%s/%d/%s", transport, callers, kind.name), func(b *testing.B) {
					s := kind.start(b, transport)
					s.run(b, callers)
				})
			}
		}
	}
}

// run divides b.N checks of random subjects among the callers. It reports fractional allocations,
// which allocs/op rounds.
func (s service) run(b *testing.B, callers int) {
	b.Helper()
	took := hdrhistogram.New(1, int64(time.Minute), 3)
	var mu sync.Mutex
	b.ReportAllocs()
	b.SetParallelism(max(1, callers/runtime.GOMAXPROCS(0)))
	b.ResetTimer()
	ask := func(next func() bool) {
		own := hdrhistogram.New(1, int64(time.Minute), 3)
		for next() {
			began := time.Now()
			if err := s.check(s.ids[rand.IntN(len(s.ids))]); err != nil {
				b.Error(err)
				return
			}
			_ = own.RecordValue(int64(time.Since(began)))
		}
		mu.Lock()
		defer mu.Unlock()
		took.Merge(own)
	}
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	if callers == 1 {
		ask(b.Loop)
	} else {
		b.RunParallel(func(pb *testing.PB) { ask(pb.Next) })
	}
	runtime.ReadMemStats(&after)
	b.ReportMetric(float64(after.Mallocs-before.Mallocs)/float64(b.N), "allocs/check")
	b.ReportMetric(float64(after.TotalAlloc-before.TotalAlloc)/float64(b.N), "B/check")
	b.ReportMetric(float64(took.ValueAtPercentile(50))/1e3, "p50-µs")
	b.ReportMetric(float64(took.ValueAtPercentile(99))/1e3, "p99-µs")
}

func (s service) check(id string) error {
	reply, err := s.client.Check(
		context.Background(),
		&consentv1.CheckRequest{Subject: id, Permissions: []string{permission}},
	)
	if err != nil {
		return err
	}
	if reply.GetResults()[0].GetAnswer() == nil {
		return fmt.Errorf("Check(%s) returned status %v, want a decision",
			permission, reply.GetResults()[0].GetStatus())
	}
	return nil
}

// TestCheckAllocatesNothingMore verifies that Check allocates no more on the server than an empty
// handler that decodes the same messages. The client sends pre-encoded requests and ignores the
// responses, so it allocates equally in both cases.
func TestCheckAllocatesNothingMore(t *testing.T) {
	if testrace.Enabled() {
		t.Skip("sync.Pool drops items under the race detector; make test runs this test " +
			"without -race")
	}
	// Both services run throughout, so background allocations affect both measurements.
	services := []service{startEmpty(t, "memory"), startReplica(t, "memory")}
	fewest := []float64{math.Inf(1), math.Inf(1)}
	for range 10 {
		for i, s := range services {
			fewest[i] = min(fewest[i], allocations(t, s))
		}
	}
	t.Logf("allocations per call: empty handler %.2f, Check %.2f", fewest[0], fewest[1])
	if fewest[1] > fewest[0]+.7 { // allow for background allocations
		t.Errorf("Check() allocated %.2f times, want no more than the empty handler's %.2f",
			fewest[1], fewest[0])
	}
}

// rawCodec sends pre-encoded bytes and discards responses.
type rawCodec struct{}

func (rawCodec) Name() string { return "proto" }

func (rawCodec) Marshal(v any) (mem.BufferSlice, error) {
	return mem.BufferSlice{mem.SliceBuffer(v.([]byte))}, nil
}

func (rawCodec) Unmarshal(mem.BufferSlice, any) error { return nil }

// allocations returns the process-wide allocations per check, including background work.
func allocations(t *testing.T, s service) float64 {
	t.Helper()
	const checks = 500
	questions := make([][]byte, checks)
	for n := range questions {
		question := &consentv1.CheckRequest{Subject: s.ids[n], Permissions: []string{permission}}
		var err error
		if questions[n], err = proto.Marshal(question); err != nil {
			t.Fatal(err)
		}
	}
	return testing.AllocsPerRun(1, func() {
		for _, question := range questions {
			err := s.conn.Invoke(
				context.Background(), consentv1.PermissionService_Check_FullMethodName, question,
				nil, grpc.ForceCodecV2(rawCodec{}),
			)
			if err != nil {
				t.Fatal(err)
			}
		}
	}) / checks
}
