package telemetry

import (
	"maps"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"
	"google.golang.org/protobuf/types/known/durationpb"
)

// TestStreamedChecksAreTimedFromTheirArrival checks the latency of a streamed check that is
// answered out of order, after checks from a later message.
func TestStreamedChecksAreTimedFromTheirArrival(t *testing.T) {
	times := new(checkTimes)
	metrics := NewCalls(nil)
	s := &streamedChecks{methodMetrics: metrics.newMethod("bidi_stream", "a", "b"), times: times}
	receive := func(ids ...uint64) {
		message := new(wire.Questions)
		for _, id := range ids {
			message.List = append(message.List, wire.StreamQuestion{ID: id})
		}
		s.PostMsgReceive(message, nil, 0)
	}
	send := func(ids ...uint64) {
		message := new(wire.Answers)
		for _, id := range ids {
			message.List = append(message.List, wire.Answer{ID: id})
		}
		s.PostMsgSend(message, nil, 0)
	}
	receive(1, 2, 3)
	send(1, 3)
	s.received = s.received.Add(-time.Minute) // check 2 has now waited for a minute
	receive(4)
	send(4)
	send(2)
	counts, sum := times.read()
	if counts[len(counts)-1] != 1 || counts.percentile(99) != 5*time.Second ||
		sum < time.Minute || sum > 2*time.Minute {
		t.Errorf("histogram = %v with sum %s, want one 1m sample and three short samples",
			counts, sum)
	}
	if len(s.newest)+len(s.earlier) != 0 {
		t.Errorf("pending checks = %v and %v, want none", s.newest, s.earlier)
	}
}

type fixedRequests map[string]float64

func (r fixedRequests) RequestCounts() map[string]float64 { return maps.Clone(r) }

// TestRecentLoad checks that Recent ignores load that is more than a minute old.
func TestRecentLoad(t *testing.T) {
	requests := fixedRequests{"shop": 1_000_000, "idle": 7}
	decisions := new(Decisions)
	decisions.AddTally("newsletter/email", &Tally{consent.ReasonConsent: 5_000_000})
	l := NewLoadMonitor(NewCalls(nil), decisions, requests)

	now := time.Now()
	l.checks.observe(1_000_000, time.Second)
	if all, callers := l.Recent(now); !proto.Equal(all, &consentv1.MemberLoad{}) || callers != nil {
		t.Errorf("Recent() before the first sample = %v, %v, want zero load and no callers",
			all, callers)
	}
	for range 180 { // one sample per second
		l.Sample(now)
		now = now.Add(time.Second)
	}
	l.checks.observe(98, 20*time.Microsecond)
	l.checks.observe(2, 80*time.Microsecond)
	requests["shop"] += 700
	requests["web"] = 7000
	decisions.AddTally("newsletter/email", &Tally{consent.ReasonConsent: 10_500})
	all, callers := l.Recent(now)
	if diff := cmp.Diff(&consentv1.MemberLoad{
		ChecksPerSecond: 150, CheckP50: durationpb.New(25 * time.Microsecond),
		CheckP99: durationpb.New(100 * time.Microsecond),
	}, all, protocmp.Transform()); diff != "" {
		t.Errorf("total load mismatch (-want +got):\n%s", diff)
	}
	want := []*consentv1.CallerLoad{
		{Name: "web", RequestsPerSecond: 100}, {Name: "shop", RequestsPerSecond: 10},
	}
	if diff := cmp.Diff(want, callers, protocmp.Transform()); diff != "" {
		t.Errorf("per-caller load mismatch (-want +got):\n%s", diff)
	}
}
