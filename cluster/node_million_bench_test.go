package cluster

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// BenchmarkMillion measures three replicas that hold a million subjects.
func BenchmarkMillion(b *testing.B) {
	size := 1_000_000
	if testing.Short() {
		size = 20_000
	}
	c := newRealCluster(b, 3)
	leader, followers := c.leader()
	began := lastSubject.Load()
	importCommands(b, leader.Node, size/importEvents)
	imported := [2]int64{began + 1, lastSubject.Load()}
	b.Run("restart", func(b *testing.B) { benchmarkRestart(b, followers[0], size) })
	b.Run("join", func(b *testing.B) { benchmarkJoin(b, c, size) })
	b.Run("checks", func(b *testing.B) {
		benchmarkUnderLoad(b, followers[1], time.Millisecond, checkImported(followers[1], imported))
	})
	b.Run("writes", func(b *testing.B) {
		benchmarkUnderLoad(b, leader, 5*time.Millisecond, func() error {
			_, err := leader.Write(context.Background(), newSubjectGrants(b, 1))
			return err
		})
	})
}

// benchmarkRestart restarts a member and measures the time until it is ready.
func benchmarkRestart(b *testing.B, r *realReplica, size int) {
	var took []time.Duration
	for range b.N {
		r.stop()
		began := time.Now()
		r.wantReady(r.start())
		took = append(took, time.Since(began))
	}
	reportMS(b, "ready", took)
	b.ReportMetric(median(took).Seconds()*1e6/float64(size), "s/million")
}

// benchmarkJoin adds a learner under a load of 50 writes/s. It measures the time until the learner
// is ready and has applied all writes acknowledged up to that point.
func benchmarkJoin(b *testing.B, c *realCluster, size int) {
	leader, _ := c.leader()
	if _, err := leader.TakeSnapshot(context.Background()); err != nil {
		b.Fatal(err)
	}
	stop := writeSlowly(b, leader.Node)
	var took []time.Duration
	for range b.N {
		r := c.build()
		r.o.Join, r.o.Learner = c.addresses(), true
		c.replicas = c.replicas[:len(c.replicas)-1]
		r.o.NodeID = fmt.Sprintf("learner%d", lastSubject.Load())
		began := time.Now()
		if err := <-r.start(); err != nil {
			b.Fatal(err)
		}
		waitLong(b, "the new replica to answer", func() bool { return r.Ready() == nil })
		if err := r.store.WaitApplied(context.Background(), leader.raft.CommitIndex()); err != nil {
			b.Fatal(err)
		}
		took = append(took, time.Since(began))
		if got := r.Stats().Subjects; got < size*9/10 {
			b.Fatalf("new replica has %d subjects, want about %d", got, size)
		}
		if err := leader.RemoveMember(context.Background(), r.o.NodeID); err != nil {
			b.Fatal(err)
		}
		r.stop()
	}
	stop()
	reportMS(b, "caught-up", took)
}

// writeSlowly issues 50 writes/s until stop is called.
func writeSlowly(b *testing.B, n *Node) (stop func()) {
	ended, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		pace := time.NewTicker(20 * time.Millisecond)
		defer pace.Stop()
		for {
			select {
			case <-pace.C:
				if _, err := n.Write(context.Background(), newSubjectGrants(b, 1)); err != nil {
					b.Error(err)
				}
			case <-ended:
				return
			}
		}
	}()
	return func() { close(ended); <-done }
}

// waitLong polls until the condition holds, with a five-minute timeout.
func waitLong(tb testing.TB, what string, holds func() bool) {
	tb.Helper()
	tick := time.NewTicker(time.Millisecond)
	defer tick.Stop()
	deadline := time.After(5 * time.Minute)
	for !holds() {
		select {
		case <-tick.C:
		case <-deadline:
			tb.Fatalf("timed out after 5m waiting for %s", what)
		}
	}
}

// backgroundLoads are the workloads that run while check and write latency is measured.
var backgroundLoads = []struct {
	name string
	work func(*realReplica) error
}{
	{"processor", spin},
	{"backup", func(r *realReplica) error { return r.BackUp(context.Background(), io.Discard) }},
	{"stream", streamSnapshot},
	{"snapshot", requestSnapshot},
	{"grpc", backUpThroughGRPC},
}

// benchmarkUnderLoad measures call latency with and without a background workload. Each iteration
// runs for at least one second under load, then equally long without. The workload runs at most ten
// times per second, because snapshots take only milliseconds and are rare in practice.
func benchmarkUnderLoad(b *testing.B, r *realReplica, every time.Duration, call func() error) {
	if err := requestSnapshot(r); err != nil {
		b.Fatal(err)
	}
	for _, load := range backgroundLoads {
		b.Run(load.name, func(b *testing.B) {
			var with, without, works []time.Duration
			for range b.N {
				began := time.Now()
				with = append(with, callDuring(b, every, call, func() {
					for time.Since(began) < time.Second {
						begun := time.Now()
						if err := load.work(r); err != nil {
							b.Fatal(err)
						}
						works = append(works, time.Since(begun))
						<-time.After(time.Until(begun.Add(100 * time.Millisecond)))
					}
				})...)
				took := time.Since(began)
				without = append(without, callDuring(b, every, call, func() {
					<-time.After(took)
				})...)
			}
			reportMS(b, "beside", with)
			reportMS(b, "alone", without)
			b.ReportMetric(
				float64(quantile(with, 0.99))/float64(quantile(without, 0.99)), "p99-ratio",
			)
			b.ReportMetric(median(works).Seconds(), "s/work")
		})
	}
}

// callDuring invokes call at a fixed interval until work returns, and returns the latencies.
func callDuring(
	b *testing.B, every time.Duration, call func() error, work func(),
) (took []time.Duration) {
	done := make(chan struct{})
	go func() { defer close(done); work() }()
	pace := time.NewTicker(every)
	defer pace.Stop()
	var all sync.WaitGroup
	var mu sync.Mutex
	for {
		select {
		case <-done:
			all.Wait()
			return took
		case <-pace.C:
		}
		all.Go(func() {
			asked := time.Now()
			err := call()
			mu.Lock()
			defer mu.Unlock()
			took = append(took, time.Since(asked))
			if err != nil {
				b.Error(err)
			}
		})
	}
}

// checkImported returns a function that checks a different imported subject over gRPC on each call.
func checkImported(r *realReplica, imported [2]int64) func() error {
	client := consentv1.NewPermissionServiceClient(r.dial())
	var asked atomic.Int64
	return func() error {
		subject := imported[0] + asked.Add(7919)%(imported[1]-imported[0])
		reply, err := client.Check(context.Background(), &consentv1.CheckRequest{
			Tenant: "shop", Subject: importedSubject(subject), Permissions: []string{
				"newsletter/email",
			},
		})
		if err != nil ||
			reply.GetResults()[0].GetAnswer().GetDecision() != consentv1.Decision_DECISION_ALLOW {
			return fmt.Errorf("Check(subject %d) = %v, %w, want ALLOW", subject, reply, err)
		}
		return nil
	}
}

// spin keeps one CPU busy with work unrelated to the replica.
func spin(*realReplica) error {
	var block [4096]byte
	for began := time.Now(); time.Since(began) < time.Second; {
		sum := sha256.Sum256(block[:])
		copy(block[:], sum[:])
	}
	return nil
}

// streamSnapshot streams the latest snapshot as if sending it to a follower.
func streamSnapshot(r *realReplica) error {
	newest := r.snapshots.Latest()
	if newest == nil {
		return errors.New("there is no snapshot")
	}
	_, stream, err := r.snapshots.Open(newest.Meta.ID)
	if err != nil {
		return err
	}
	_, err = io.Copy(io.Discard, stream)
	return errors.Join(err, stream.Close())
}

func requestSnapshot(r *realReplica) error {
	_, err := r.TakeSnapshot(context.Background())
	return err
}

// backUpThroughGRPC takes a backup over gRPC, as the CLI does.
func backUpThroughGRPC(r *realReplica) error {
	stream, err := consentv1.NewClusterServiceClient(r.dial()).BackUp(
		context.Background(), &consentv1.BackUpRequest{},
	)
	for err == nil {
		_, err = stream.Recv()
	}
	if errors.Is(err, io.EOF) {
		return nil
	}
	return err
}
