package bench_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

// heldSubjects is the number of subjects in the measured replica.
func heldSubjects() int {
	if testing.Short() {
		return 1_000_000
	}
	return 10_000_000
}

// BenchmarkDecisions measures the CPU time per decision for batches and segments, on a replica with
// many subjects.
func BenchmarkDecisions(b *testing.B) {
	replica := startFilled(b, heldSubjects())
	benchmarkBatch(b, replica)
	benchmarkSegment(b, replica)
}

// startFilled starts a replica in its own process, listening on a unix socket too, and imports
// subjects.
func startFilled(tb testing.TB, size int) *process {
	tb.Helper()
	p := newAlone(tb)
	p.Args = append(p.Args, "--policy", "../examples/shop/policy.yaml")
	p.start()
	p.awaitReady()
	p.importSubjects(size)
	p.awaitIdle()
	return p
}

// awaitIdle waits until the process is nearly idle, so that background work from the import isn't
// measured.
func (p *process) awaitIdle() {
	p.tb.Helper()
	const look, little = time.Second, 50 * time.Millisecond
	for end := time.Now().Add(5 * waitTimeout); time.Now().Before(end); {
		before := usedCPU(p.tb, p.PID())
		<-time.After(look)
		if usedCPU(p.tb, p.PID())-before < little {
			return
		}
	}
	p.tb.Fatal("timed out waiting for the process to become idle")
}

// importSubjects imports size subjects. Even-numbered subjects have a confirmed consent, and
// odd-numbered subjects have a withdrawal.
func (p *process) importSubjects(size int) {
	p.tb.Helper()
	stream, err := p.records.ImportEvents(p.tb.Context())
	if err != nil {
		p.tb.Fatal(err)
	}
	sent := make(chan error, 1)
	go func() { sent <- sendSubjects(stream, size) }()
	acknowledged := uint64(0)
	for {
		reply, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			p.tb.Fatal(err)
		}
		for _, result := range reply.GetResults() {
			if result.GetStatus() != nil {
				p.tb.Fatalf("failed to import row %d: %v", result.GetRow(), result.GetStatus())
			}
		}
		acknowledged = reply.GetAcknowledgedRow()
	}
	if err := <-sent; err != nil ||
		acknowledged != uint64(size) {
		p.tb.Fatalf("ImportEvents() acknowledged %d rows, want %d (send error: %v)",
			acknowledged, size, err)
	}
}

func sendSubjects(stream consentv1.RecordService_ImportEventsClient, size int) error {
	const batchSize = 1000
	head := &consentv1.ImportEventsRequest_Import{Import: &consentv1.Import{}}
	if err := stream.Send(&consentv1.ImportEventsRequest{Message: head}); err != nil {
		return err
	}
	for n := 0; n < size; {
		rows := &consentv1.ImportRows{}
		for ; n < size && len(rows.Rows) < batchSize; n++ {
			events := grantOf(subjectID(n), time.Hour)
			if n%2 == 1 {
				events = events[1:]
				events[0].Kind = consentv1.EventKind_EVENT_KIND_WITHDRAWN
			}
			row := uint64(n + 1)
			rows.Rows = append(rows.Rows, &consentv1.ImportRow{Row: row, Events: events})
		}
		message := &consentv1.ImportEventsRequest_Rows{Rows: rows}
		if err := stream.Send(&consentv1.ImportEventsRequest{Message: message}); err != nil {
			return err
		}
	}
	return stream.CloseSend()
}

// connect returns a connection to a process over its unix socket.
func (p *process) connect() *grpc.ClientConn {
	p.tb.Helper()
	conn, err := grpc.NewClient(p.socket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		p.tb.Fatal(err)
	}
	p.tb.Cleanup(func() { _ = conn.Close() })
	return conn
}

// randomNumbers returns a deterministic sequence of pseudorandom subject numbers.
func randomNumbers(size, from int) []int {
	random, numbers := rand.New(rand.NewPCG(3, 4)), make([]int, size)
	for i := range numbers {
		numbers[i] = random.IntN(from)
	}
	return numbers
}

// reportCost reports decisions per CPU-second of the server process, decisions per second, and call
// latency.
func (p *process) reportCost(b *testing.B, decisions int, ask func() []time.Duration) {
	b.Helper()
	before, began := usedCPU(b, p.PID()), time.Now()
	took := ask()
	elapsed, spent := time.Since(began), usedCPU(b, p.PID())-before
	slices.Sort(took)
	at := func(part float64) float64 { return took[int(part*float64(len(took)-1))].Seconds() * 1e3 }
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(float64(decisions)/spent.Seconds(), "decisions/CPU-s")
	b.ReportMetric(float64(decisions)/elapsed.Seconds(), "decisions/s")
	b.ReportMetric(at(.5), "p50-ms")
	b.ReportMetric(at(.99), "p99-ms")
}

const (
	batchQuestions = 100
	batchCallers   = 8
)

// benchmarkBatch measures the CPU time and latency of batches of 100 random subjects. Eight callers
// share one connection over a Unix socket. Each iteration is one batch.
func benchmarkBatch(b *testing.B, replica *process) {
	batches := drawBatches(10_000, heldSubjects())
	b.Run(fmt.Sprintf("batch/held=%d", heldSubjects()), func(b *testing.B) {
		client := consentv1.NewPermissionServiceClient(replica.connect())
		if _, err := batches[0].ask(client); err != nil {
			b.Fatal(err)
		}
		b.ResetTimer()
		replica.reportCost(b, b.N*batchQuestions, func() []time.Duration {
			return askBatches(b, client, batches)
		})
	})
}

// sampleBatch holds a request and its subject numbers, which determine the expected decisions.
type sampleBatch struct {
	request *consentv1.BatchCheckRequest
	numbers []int
}

func drawBatches(count, from int) []sampleBatch {
	batches, numbers := make([]sampleBatch, count), randomNumbers(count*batchQuestions, from)
	for i := range batches {
		batches[i].numbers = numbers[i*batchQuestions : (i+1)*batchQuestions]
		batches[i].request = &consentv1.BatchCheckRequest{Permissions: []string{permission}}
		for _, n := range batches[i].numbers {
			batches[i].request.Questions = append(
				batches[i].request.Questions, &consentv1.CheckQuestion{Subject: subjectID(n)},
			)
		}
	}
	return batches
}

// askBatches divides b.N batches among the callers, and returns the latency of each.
func askBatches(
	b *testing.B, client consentv1.PermissionServiceClient, batches []sampleBatch,
) []time.Duration {
	took := make([]time.Duration, b.N)
	var all sync.WaitGroup
	for caller := range batchCallers {
		all.Go(func() {
			for n := caller; n < b.N; n += batchCallers {
				var err error
				if took[n], err = batches[n%len(batches)].ask(client); err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	all.Wait()
	return took
}

// ask sends the batch, verifies the decisions, and returns the latency.
func (b sampleBatch) ask(client consentv1.PermissionServiceClient) (took time.Duration, err error) {
	began := time.Now()
	reply, err := client.BatchCheck(context.Background(), b.request)
	took = time.Since(began)
	if err != nil {
		return took, err
	}
	for i, item := range reply.GetItems() {
		want := consentv1.Decision_DECISION_ALLOW
		if b.numbers[i]%2 == 1 {
			want = consentv1.Decision_DECISION_DENY
		}
		if got := item.GetResults()[0].GetAnswer().GetDecision(); got != want {
			return took, fmt.Errorf("BatchCheck() for subject %d = %v, want %v",
				b.numbers[i], got, want)
		}
	}
	return took, nil
}

const chunkSubjects = 10_000

// benchmarkSegment measures the CPU time and latency of chunks of 10,000 random subjects. A single
// caller sends the chunks sequentially over a Unix socket. Each iteration is one chunk.
func benchmarkSegment(b *testing.B, replica *process) {
	chunks := drawChunks(128, heldSubjects())
	b.Run(fmt.Sprintf("segment/held=%d", heldSubjects()), func(b *testing.B) {
		segment := replica.openSegment(b)
		segment.ask(b, chunks[0])
		b.ResetTimer()
		replica.reportCost(b, b.N*chunkSubjects, func() (took []time.Duration) {
			for n := range b.N {
				took = append(took, segment.ask(b, chunks[n%len(chunks)]))
			}
			return took
		})
	})
}

// sampleChunk holds a request and the expected number of allowed subjects.
type sampleChunk struct {
	message *consentv1.CheckSegmentRequest
	allowed int64
}

func drawChunks(count, from int) []sampleChunk {
	chunks, numbers := make([]sampleChunk, count), randomNumbers(count*chunkSubjects, from)
	for i := range chunks {
		list := &consentv1.SubjectList{}
		for _, n := range numbers[i*chunkSubjects : (i+1)*chunkSubjects] {
			id := subjectID(n)
			list.Packed = append(list.Packed, id...)
			list.Lengths = append(list.Lengths, uint32(len(id)))
			chunks[i].allowed += int64(1 - n%2)
		}
		chunks[i].message = &consentv1.CheckSegmentRequest{
			Message: &consentv1.CheckSegmentRequest_Subjects{Subjects: list},
		}
	}
	return chunks
}

type segmentCall struct {
	consentv1.PermissionService_CheckSegmentClient
}

func (p *process) openSegment(b *testing.B) segmentCall {
	b.Helper()
	stream, err := consentv1.NewPermissionServiceClient(p.connect()).CheckSegment(b.Context())
	if err != nil {
		b.Fatal(err)
	}
	segment := &consentv1.CheckSegmentRequest_Segment{Segment: &consentv1.Segment{
		Permission: permission, Form: consentv1.SegmentForm_SEGMENT_FORM_REASONS,
	}}
	if err := stream.Send(&consentv1.CheckSegmentRequest{Message: segment}); err != nil {
		b.Fatal(err)
	}
	return segmentCall{stream}
}

// ask sends a chunk, verifies the counts, and returns the latency.
func (s segmentCall) ask(b *testing.B, chunk sampleChunk) time.Duration {
	began := time.Now()
	if err := s.Send(chunk.message); err != nil {
		b.Fatal(err)
	}
	reply, err := s.Recv()
	if err != nil {
		b.Fatal(err)
	}
	took := time.Since(began)
	for _, count := range reply.GetCounts() {
		if count.GetReason() == consentv1.Reason_REASON_CONSENT &&
			count.GetCount() == chunk.allowed {
			return took
		}
	}
	b.Fatalf("CheckSegment() counts = %v, want %d with REASON_CONSENT",
		reply.GetCounts(), chunk.allowed)
	return 0
}
