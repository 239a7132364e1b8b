package bench_test

import (
	"context"
	"os/exec"
	"slices"
	"sync"
	"testing"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// BenchmarkPacer is a fast variant of BenchmarkBeside for bench/guard. It measures sequential
// checks, both alone and with more concurrent segment jobs than CPUs.
func BenchmarkPacer(b *testing.B) {
	listener, dial := listen(b, "unix")
	startServer(b, listener, replicaOptions(startNode(b)))
	checks, jobs := connect(b, dial), connect(b, dial)

	measure := func(b *testing.B) {
		b.Helper()
		question := &consentv1.CheckRequest{Subject: subjectID(0), Permissions: []string{permission}}
		for b.Loop() {
			if _, err := checks.client.Check(b.Context(), question); err != nil {
				b.Fatal(err)
			}
		}

		// Omit allocations, which mostly come from the jobs and vary with their throughput.
		b.ReportMetric(0, "allocs/op")
		b.ReportMetric(0, "B/op")
	}

	b.Run("alone", measure)
	b.Run("beside", func(b *testing.B) {
		const segments = 8
		ctx, stop := context.WithCancel(b.Context())
		var begun, running sync.WaitGroup
		defer running.Wait()
		defer stop()

		begun.Add(segments)
		for range segments {
			running.Go(func() {
				onReply := sync.OnceFunc(begun.Done)
				defer onReply()
				if err := jobs.repeatSegment(ctx, onReply); ctx.Err() == nil {
					b.Error(err)
				}
			})
		}
		begun.Wait()
		measure(b)
	})
}

// BenchmarkBatchDelay is a fast variant of BenchmarkBeside/batches for bench/guard. It reports the
// p90 check latency as ns/op. It uses separate processes, because decoding batch responses in the
// test process would also delay the checks.
func BenchmarkBatchDelay(b *testing.B) {
	if _, err := exec.LookPath("chrt"); err != nil {
		b.Skip("requires Linux chrt to run the batch client at idle priority")
	}
	b.Setenv("GOGC", "") // bench/guard disables GC, but the server needs it
	replica := newAlone(b)
	replica.start()
	replica.awaitReady()
	generator{b, replica.Program}.measure(replica.socket, "--rate", "100") // writes the data set

	for _, name := range []string{"alone", "beside"} {
		b.Run(name, func(b *testing.B) {
			g := generator{b, replica.Program}
			var p90 []float64
			for b.Loop() {
				finish := func() float64 { return 0 }
				if name == "beside" {
					finish = closedLoop("batch-1000", "4")(g, replica.socket)
				}
				p90 = append(p90, g.measure(replica.socket, "--rate", everydayRate).Latency.P90)
				finish()
			}

			b.ReportMetric(1000*median(p90), "ns/op")
			b.ReportMetric(0, "allocs/op") // the work runs in child processes
			b.ReportMetric(0, "B/op")
		})
	}
}

// repeatSegment resends the same chunk after each response, until an error occurs.
func (s service) repeatSegment(ctx context.Context, onReply func()) error {
	stream, err := s.client.CheckSegment(ctx)
	if err != nil {
		return err
	}
	list := new(consentv1.SubjectList)
	for _, id := range slices.Repeat(s.ids, 5) {
		list.Packed = append(list.Packed, id...)
		list.Lengths = append(list.Lengths, uint32(len(id)))
	}

	// Send errors are ignored, because Recv returns the stream's error.
	_ = stream.Send(&consentv1.CheckSegmentRequest{
		Message: &consentv1.CheckSegmentRequest_Segment{
			Segment: &consentv1.Segment{Permission: permission},
		},
	})
	chunk := &consentv1.CheckSegmentRequest_Subjects{Subjects: list}
	for {
		_ = stream.Send(&consentv1.CheckSegmentRequest{Message: chunk})
		if _, err := stream.Recv(); err != nil {
			return err
		}
		onReply()
	}
}
