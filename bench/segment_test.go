package bench_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testads"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"golang.org/x/sync/errgroup"
)

const (
	// audienceSize is the number of people in the measured segment. A sidecar can cache them all.
	audienceSize = 100_000
	// segmentTurn is the minimum time to measure one server before switching to the other.
	segmentTurn = 200 * time.Millisecond
)

// BenchmarkSidecarSegment measures segment throughput through a sidecar, relative to the same
// segment sent directly to its replica. The caller is the Go SDK, and the ids are random UUIDs.
// Each iteration measures both servers once, and a reliable result needs twenty. Each case caches
// more ids than the previous one.
func BenchmarkSidecarSegment(b *testing.B) {
	ids := testads.IDFormats[0].IDs(audienceSize)
	replica := startProcesses(b, 1)[0]
	replica.grantEvenIDs(ids)

	sidecar := newSidecar(b, 1, []*process{replica})
	sidecar.start()
	sidecar.awaitReady()

	direct, forwarded := replica.newJobClient(), sidecar.newJobClient()
	for _, tt := range []struct {
		name   string
		cached int
	}{{"empty", 0}, {"half", len(ids) / 2}, {"full", len(ids)}} {
		b.Run("cache="+tt.name, func(b *testing.B) {
			sidecar.cacheIDs(b, ids[:tt.cached])
			segmentRate(b, direct, ids)
			segmentRate(b, forwarded, ids)

			f := figures{}
			for b.Loop() {
				atReplica := segmentRate(b, direct, ids)
				atSidecar := segmentRate(b, forwarded, ids)
				f.add("replica-ids/s", atReplica)
				f.add("sidecar-ids/s", atSidecar)
				f.add("ratio", atSidecar/atReplica)
			}
			f.reportMedians(b)
		})
	}
}

// BenchmarkSegmentForms measures the CPU time of opt-out times at a replica. The baseline is the
// reasons of the same ids. Half of the ids have consented, and a quarter have withdrawn.
func BenchmarkSegmentForms(b *testing.B) {
	node := startNode(b)
	s := serve(b, "unix", replicaOptions(node))

	write := backend.Write{Tenant: tenant, RequestID: newRequestID()}
	for n := 1; n < chunked; n += 4 {
		write.Events = append(write.Events,
			event.SubjectEvent{Subject: s.ids[n], Event: event.Event{Kind: event.Withdrawn}})
	}
	if _, err := node.Write(b.Context(), write); err != nil {
		b.Fatal(err)
	}

	runCalls(b, "reasons", openSegment(b, s, consentv1.SegmentForm_SEGMENT_FORM_REASONS))
	runCalls(b, "times", openSegment(b, s, consentv1.SegmentForm_SEGMENT_FORM_OPT_OUT_TIMES))
}

// grantEvenIDs writes a confirmed consent for the ids at even positions.
func (p *process) grantEvenIDs(ids []string) {
	p.tb.Helper()
	const batchSize = 1000
	for batch := range slices.Chunk(ids, batchSize) {
		request := &consentv1.WriteEventsRequest{}
		for i := 0; i < len(batch); i += 2 {
			request.Events = append(request.Events, grantOf(batch[i], time.Hour)...)
		}
		if _, err := p.records.WriteEvents(p.tb.Context(), request); err != nil {
			p.tb.Fatal(err)
		}
	}
}

// cacheIDs warms a sidecar's cache by checking each id.
func (p *process) cacheIDs(b *testing.B, ids []string) {
	b.Helper()
	var checks errgroup.Group
	checks.SetLimit(64)
	for _, id := range ids {
		checks.Go(func() error {
			request := &consentv1.CheckRequest{Subject: id, Permissions: []string{permission}}
			_, err := p.checks.Check(b.Context(), request)
			return err
		})
	}
	if err := checks.Wait(); err != nil {
		b.Fatal(err)
	}
}

// newJobClient returns a client connected to the process's TCP address.
func (p *process) newJobClient() *client.Client {
	p.tb.Helper()
	c, err := client.Dial(p.tb.Context(), p.address)
	if err != nil {
		p.tb.Fatal(err)
	}
	p.tb.Cleanup(c.Close)
	return c
}

// segmentRate runs one segment for at least segmentTurn, repeating the ids as needed, and returns
// the throughput in ids per second. It verifies every decision.
func segmentRate(b *testing.B, c *client.Client, ids []string) float64 {
	b.Helper()
	ctx, cancel := context.WithTimeout(b.Context(), waitTimeout)
	defer cancel()

	began := time.Now()
	subjects := func(yield func(string) bool) {
		for time.Since(began) < segmentTurn {
			for _, id := range ids {
				if !yield(id) {
					return
				}
			}
		}
	}

	answered := 0
	for chunk, err := range c.CheckSegment(ctx, client.Segment{Permission: permission}, subjects) {
		if err != nil {
			b.Fatal(err)
		}
		for i := range chunk.Asked() {
			if n := answered + i; chunk.Allowed(i) != (n%2 == 0) {
				b.Fatalf("Allowed(id %d) = %t (reason %v), want %t",
					n%len(ids), n%2 != 0, chunk.Reason(i), n%2 == 0)
			}
		}
		answered += len(chunk.Asked())
	}
	return float64(answered) / time.Since(began).Seconds()
}
