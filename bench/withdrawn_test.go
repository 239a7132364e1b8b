package bench_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

const (
	sidecars      = 4
	checkInterval = 500 * time.Microsecond // delay between a caller's checks
	// denials is the number of consecutive denials after which no further ALLOW is expected.
	denials = 5
)

// BenchmarkWithdrawn measures the time from a withdrawal's acknowledgement to the last ALLOW from
// any of four sidecars, or 0 if no ALLOW follows. Each sidecar has the record cached and is checked
// twice per millisecond. The sidecars follow three replicas, which receive the withdrawals
// round-robin. All servers are separate processes. The background load is 100 checks/s per sidecar
// and 10 writes/s. Each iteration is one withdrawal.
func BenchmarkWithdrawn(b *testing.B) {
	if testing.Short() {
		b.Skip("skipping seven-process benchmark in short mode")
	}
	replicas := startProcesses(b, 3)
	awaitHealthy(b, replicas)
	replicas[0].writeSubjects(subjects)
	clients := startSidecars(b, replicas)
	load := startLightLoad(b, replicas[0], clients)
	defer load()
	var took []time.Duration
	for b.Loop() {
		subject := fmt.Sprintf("withdrawn%d@example.com", len(took))
		took = append(took, withdraw(b, replicas[len(took)%len(replicas)], clients, subject))
	}
	slices.Sort(took)
	part := func(share int) float64 {
		return took[min(len(took)*share/100, len(took)-1)].Seconds() * 1e3
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(part(50), "p50-ms")
	b.ReportMetric(part(99), "p99-ms")
	b.ReportMetric(part(100), "max-ms")
}

// startSidecars starts the sidecars and returns a Unix socket client for each.
func startSidecars(b *testing.B, replicas []*process) []consentv1.PermissionServiceClient {
	b.Helper()
	var all []consentv1.PermissionServiceClient
	for number := range sidecars {
		p := newSidecar(b, number, replicas)
		p.start()
		p.awaitReady()
		conn, err := grpc.NewClient(
			p.socket, grpc.WithTransportCredentials(insecure.NewCredentials()),
		)
		if err != nil {
			b.Fatal(err)
		}
		b.Cleanup(func() { _ = conn.Close() })
		all = append(all, consentv1.NewPermissionServiceClient(conn))
	}
	return all
}

// startLightLoad checks and writes other subjects until the returned function is called.
func startLightLoad(
	b *testing.B, replica *process, clients []consentv1.PermissionServiceClient,
) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var all sync.WaitGroup
	every := func(interval time.Duration, call func(number int) error) {
		all.Go(func() {
			pace := time.NewTicker(interval)
			defer pace.Stop()
			for number := 0; ctx.Err() == nil; number++ {
				<-pace.C
				if err := call(number); err != nil && ctx.Err() == nil {
					b.Error(err)
					return
				}
			}
		})
	}
	for _, s := range clients {
		every(time.Second/100, func(number int) error {
			_, err := isAllowed(ctx, s, subjectID(number%subjects))
			return err
		})
	}
	every(time.Second/10, func(number int) error {
		_, err := replica.records.WriteEvents(
			ctx,
			&consentv1.WriteEventsRequest{Events: grantOf(subjectID(number%subjects), time.Hour)},
		)
		return err
	})
	return func() {
		cancel()
		all.Wait()
	}
}

// withdraw withdraws a subject's consent while polling all sidecars, and returns the time from the
// acknowledgement to the last ALLOW.
func withdraw(
	b *testing.B, replica *process, clients []consentv1.PermissionServiceClient, subject string,
) time.Duration {
	b.Helper()
	ctx, cancel := context.WithTimeout(b.Context(), waitTimeout)
	defer cancel()
	grant := &consentv1.WriteEventsRequest{Events: grantOf(subject, time.Hour)}
	if _, err := replica.records.WriteEvents(ctx, grant); err != nil {
		b.Fatal(err)
	}
	for _, s := range clients {
		testwait.For(b, "a sidecar to return ALLOW", func() bool {
			allowed, err := isAllowed(ctx, s, subject)
			return err == nil && allowed
		})
	}
	last := make([]time.Time, len(clients))
	var all sync.WaitGroup
	for i, s := range clients {
		all.Go(func() {
			var err error
			if last[i], err = lastAllowed(ctx, s, subject); err != nil {
				b.Error(err)
			}
		})
	}
	_, err :=
		replica.records.WriteEvents(ctx, &consentv1.WriteEventsRequest{Events: []*consentv1.Event{{
			Subject: subject, Kind: consentv1.EventKind_EVENT_KIND_WITHDRAWN,
			OccurredAt: timestamppb.Now(),
			Scope:      &consentv1.Scope{Permissions: []string{permission}},
		}}})
	acknowledged := time.Now()
	all.Wait()
	if err != nil || b.Failed() {
		b.Fatalf("withdrawal or a concurrent check failed; WriteEvents() = %v", err)
	}
	latest := slices.MaxFunc(last, time.Time.Compare)
	return max(latest.Sub(acknowledged), 0)
}

// lastAllowed polls until the decision is consistently DENY, and returns the time of the last
// ALLOW.
func lastAllowed(
	ctx context.Context, s consentv1.PermissionServiceClient, subject string,
) (last time.Time, err error) {
	pace := time.NewTicker(checkInterval)
	defer pace.Stop()
	for denied := 0; denied < denials; denied++ {
		allowed, err := isAllowed(ctx, s, subject)
		if err != nil {
			return last, err
		}
		if allowed {
			last, denied = time.Now(), -1
		}
		<-pace.C
	}
	return last, nil
}

func isAllowed(
	ctx context.Context, s consentv1.PermissionServiceClient, subject string,
) (bool, error) {
	reply, err := s.Check(
		ctx, &consentv1.CheckRequest{Subject: subject, Permissions: []string{permission}},
	)
	if err != nil {
		return false, err
	}
	answer := reply.GetResults()[0].GetAnswer()
	if answer == nil {
		return false, fmt.Errorf("check of %s for %s failed: %v",
			permission, subject, reply.GetResults()[0].GetStatus())
	}
	return answer.GetDecision() == consentv1.Decision_DECISION_ALLOW, nil
}
