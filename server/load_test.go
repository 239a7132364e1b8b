package server

import (
	"strings"
	"testing"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"
	"google.golang.org/protobuf/types/known/durationpb"
)

// TestChecksAreTimed makes a single check, and three on a stream, of which one may block.
func TestChecksAreTimed(t *testing.T) {
	r := newRig(t)
	r.check(t, anna, "crm_storage")
	stream := must[consentv1.PermissionService_StreamCheckClient](t)(r.permissions.StreamCheck(
		background(t),
	))
	good := &consentv1.CheckRequest{Subject: anna, Permissions: []string{"crm_storage"}}
	message := ask(0, &consentv1.CheckRequest{
		Subject: anna, Permissions: []string{"crm_storage"},
		Consistency: &consentv1.Consistency{
			Requirement: &consentv1.Consistency_FullyConsistent{FullyConsistent: true},
		},
	})
	message.Also = []*consentv1.StreamCheckRequest{ask(1, good), ask(2, good)}
	if err := stream.Send(message); err != nil {
		t.Fatal(err)
	}
	for answered := 0; answered < 3; {
		answered += 1 + len(must[*consentv1.StreamCheckResponse](t)(stream.Recv()).GetAlso())
	}
	if err := stream.CloseSend(); err != nil {
		t.Fatal(err)
	}
	if _, err := stream.Recv(); err == nil {
		t.Error("the stream goes on")
	}
	if text := r.metrics(t); !strings.Contains(text, "\nconsentd_check_seconds_count 4\n") {
		t.Errorf("the metrics don't count four checks:\n%s", text)
	}
}

// TestStreamedChecksAreTimedFromTheirArrival answers a question after those of the next message.
func TestStreamedChecksAreTimedFromTheirArrival(t *testing.T) {
	times := new(checkTimes)
	metrics := newCallMetrics(nil)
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
	s.received = s.received.Add(-time.Minute) // question 2 has waited for a minute
	receive(4)
	send(4)
	send(2)
	counts, sum := times.read()
	if counts[len(counts)-1] != 1 || counts.percentile(99) != 5*time.Second ||
		sum < time.Minute || sum > 2*time.Minute {
		t.Errorf("counts %v, in all %s, want one of a minute and three short ones", counts, sum)
	}
	if len(s.newest)+len(s.earlier) != 0 {
		t.Errorf("questions %v and %v seem to wait", s.newest, s.earlier)
	}
}

// TestRecentLoad: the load of more than a minute ago doesn't count.
func TestRecentLoad(t *testing.T) {
	requests := map[string]float64{"shop": 1_000_000}
	decisions := uint64(5_000_000)
	l := &loadMonitor{
		checks: new(checkTimes), decisions: func() uint64 { return decisions },
		callers: func() map[string]float64 {
			return map[string]float64{"shop": requests["shop"], "web": requests["web"], "idle": 7}
		},
	}
	now := time.Now()
	l.checks.observe(1_000_000, time.Second)
	if all, callers := l.recent(now); !proto.Equal(all, &consentv1.MemberLoad{}) || callers != nil {
		t.Errorf("before the first sample: %v, %v", all, callers)
	}
	for range 180 { // seconds
		l.sample(now)
		now = now.Add(time.Second)
	}
	l.checks.observe(98, 20*time.Microsecond)
	l.checks.observe(2, 80*time.Microsecond)
	requests["shop"] += 700
	requests["web"] = 7000
	decisions += 10_500
	all, callers := l.recent(now)
	if diff := cmp.Diff(&consentv1.MemberLoad{
		ChecksPerSecond: 150, CheckP50: durationpb.New(25 * time.Microsecond),
		CheckP99: durationpb.New(100 * time.Microsecond),
	}, all, protocmp.Transform()); diff != "" {
		t.Error(diff)
	}
	want := []*consentv1.CallerLoad{
		{Name: "web", RequestsPerSecond: 100}, {Name: "shop", RequestsPerSecond: 10},
	}
	if diff := cmp.Diff(want, callers, protocmp.Transform()); diff != "" {
		t.Error(diff)
	}
}

// TestStatusHasLoad calls as a known caller.
func TestStatusHasLoad(t *testing.T) {
	r := newRig(t, withCallers(t))
	r.server.shared.load.sample(time.Now())
	if err := r.checkAs(as(background(t), "check")); err != nil {
		t.Fatal(err)
	}
	status := must[*consentv1.GetClusterStatusResponse](t)(r.cluster.GetClusterStatus(
		as(background(t), "operate"), &consentv1.GetClusterStatusRequest{},
	))
	if status.GetCheckP99().AsDuration() <= 0 ||
		status.GetCallerLoads()[0].GetName() != "check" {
		t.Errorf("status %v, want the load by check", status)
	}
}
