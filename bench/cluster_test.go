package bench_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// BenchmarkLeaderKilled measures failover time in a three-replica cluster: from a SIGKILL of the
// leader until the first new write succeeds. Every replica receives a write and a check every 2 ms.
// Errors from the surviving replicas are counted, with STALE reported separately. An iteration ends
// when the killed replica is healthy again.
func BenchmarkLeaderKilled(b *testing.B) {
	if testing.Short() {
		b.Skip("skipping in short mode: each iteration takes several seconds")
	}
	all := startProcesses(b, 3)
	load := startLoad(all)
	defer load.stop()
	var took []time.Duration
	b.ResetTimer()
	for range b.N {
		leader := awaitHealthy(b, all)
		load.ignore(leader)
		killed := time.Now()
		leader.Kill()
		testwait.For(b, "a write to be accepted", func() bool {
			return load.firstAfter(killed) > 0
		})
		took = append(took, load.firstAfter(killed))
		leader.start()
		leader.awaitReady()
		load.ignore(nil)
	}
	b.StopTimer()
	load.stop()
	slices.Sort(took)
	part := func(share int) float64 { return took[min(len(took)*share/100, len(took)-1)].Seconds() }
	b.ReportMetric(part(50), "p50-s")
	b.ReportMetric(part(99), "p99-s")
	b.ReportMetric(part(100), "max-s")
	b.ReportMetric(float64(load.stale.Load()), "stale")
	b.ReportMetric(float64(load.checks.Load())/float64(b.N), "checks/op")
	b.ReportMetric(float64(load.failedChecks.Load()), "failed-checks")
	b.ReportMetric(float64(load.failedWrites.Load()), "failed-writes")
	if example := load.lastError.Load(); example != nil {
		b.Logf("last error: %s", *example)
	}
}

// clusterLoad sends writes and checks to all replicas, and counts the results.
type clusterLoad struct {
	ignored      atomic.Pointer[process] // replica whose results aren't counted
	checks       atomic.Int64
	stale        atomic.Int64
	failedChecks atomic.Int64 // errors other than STALE
	failedWrites atomic.Int64 // writes with an error
	lastError    atomic.Pointer[string]

	mu       sync.Mutex
	accepted []acceptedWrite

	cancel context.CancelFunc
	all    sync.WaitGroup
}

// acceptedWrite records the start and completion times of a successful write.
type acceptedWrite struct{ began, accepted time.Time }

func startLoad(all []*process) *clusterLoad {
	ctx, cancel := context.WithCancel(context.Background())
	l := &clusterLoad{cancel: cancel}
	for i, p := range all {
		l.all.Go(func() {
			l.repeat(ctx, func(n int) { l.write(p, fmt.Sprintf("%s/%d@example.com", p.Name, n)) })
		})
		l.all.Go(func() { l.repeat(ctx, func(n int) { l.check(p, subjectID(i+n%1000)) }) })
	}
	return l
}

// repeat runs call in a new goroutine every 2 ms until ctx is done.
func (l *clusterLoad) repeat(ctx context.Context, call func(number int)) {
	pace := time.NewTicker(2 * time.Millisecond)
	defer pace.Stop()
	for number := 0; ctx.Err() == nil; number++ {
		<-pace.C
		l.all.Go(func() { call(number) })
	}
}

// ignore excludes the results of a replica from now on.
func (l *clusterLoad) ignore(p *process) { l.ignored.Store(p) }

func (l *clusterLoad) stop() {
	l.cancel()
	l.all.Wait()
}

func (l *clusterLoad) write(p *process, subject string) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	began := time.Now()
	_, err := p.records.WriteEvents(ctx, &consentv1.WriteEventsRequest{Events: []*consentv1.Event{{
		Subject: subject, Kind: consentv1.EventKind_EVENT_KIND_GRANTED,
		OccurredAt: timestamppb.New(began.Add(-time.Hour)),
		Scope:      &consentv1.Scope{Permissions: []string{permission}},
		Evidence: &consentv1.Evidence{
			NoticeVersion: 3, Method: consentv1.Method_METHOD_WEB_FORM, Source: "bench",
			Reference: "forms/1",
		},
	}}})
	if p == l.ignored.Load() {
		return
	}
	if err != nil {
		l.failedWrites.Add(1)
		l.keepError(p, err)
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.accepted = append(l.accepted, acceptedWrite{began, time.Now()})
}

// firstAfter returns the time from moment until the first success of a write started after moment,
// or 0 if none has succeeded yet.
func (l *clusterLoad) firstAfter(moment time.Time) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.accepted = slices.DeleteFunc(l.accepted, func(s acceptedWrite) bool {
		return s.began.Before(moment)
	})
	var first time.Duration
	for _, s := range l.accepted {
		if after := s.accepted.Sub(moment); first == 0 || after < first {
			first = after
		}
	}
	return first
}

func (l *clusterLoad) check(p *process, subject string) {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	_, err := p.checks.Check(
		ctx, &consentv1.CheckRequest{Subject: subject, Permissions: []string{permission}},
	)
	switch {
	case p == l.ignored.Load():
		return
	case reasonOf(err) == "STALE":
		l.stale.Add(1)
	case err != nil:
		l.failedChecks.Add(1)
		l.keepError(p, err)
	}
	l.checks.Add(1)
}

// keepError stores an error for the log.
func (l *clusterLoad) keepError(p *process, err error) {
	text := fmt.Sprintf("%s: %v", p.Name, err)
	l.lastError.Store(&text)
}

func reasonOf(err error) string {
	for _, detail := range status.Convert(err).Details() {
		if info, ok := detail.(*errdetails.ErrorInfo); ok {
			return info.GetReason()
		}
	}
	return ""
}

// BenchmarkIdle measures the CPU time of an idle three-replica cluster. An iteration takes 20
// seconds.
func BenchmarkIdle(b *testing.B) {
	if testing.Short() {
		b.Skip("skipping in short mode: each iteration idles for 20 seconds")
	}
	all := startProcesses(b, 3)
	leader := awaitHealthy(b, all)
	<-time.After(2 * time.Second) // exclude startup work
	var leading, following, asked float64
	b.ResetTimer()
	for range b.N {
		before := make([]time.Duration, len(all))
		for i, p := range all {
			before[i] = usedCPU(b, p.PID())
		}
		began := time.Now()
		<-time.After(20 * time.Second)
		asked += time.Since(began).Seconds()
		for i, p := range all {
			if took := (usedCPU(b, p.PID()) - before[i]).Seconds(); p == leader {
				leading += took
			} else {
				following += took / 2
			}
		}
	}
	b.StopTimer()
	if now := awaitHealthy(b, all); now != leader {
		b.Fatalf("leader changed from %s to %s while the cluster was idle", leader.Name, now.Name)
	}
	b.ReportMetric(100*leading/asked, "leader-core-%")
	b.ReportMetric(100*following/asked, "follower-core-%")
}
