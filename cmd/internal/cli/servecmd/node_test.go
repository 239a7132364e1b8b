package servecmd

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/test/clitest"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

const (
	notReady = "Unavailable NOT_READY: starting: loading records, or waiting for other replicas"

	waitsForOthers = "Unavailable NOT_READY: not ready yet: try again: this replica is starting, and is waiting for 1 of 2 " +
		"expected replicas"
	invalidArgument = "InvalidArgument INVALID_ARGUMENT: "
)

// startingCall is an RPC and the response expected from a replica that isn't ready yet.
type startingCall struct {
	method, want string
	requests     []proto.Message
}

// callsWhileStarting returns requests and the responses expected from a replica that is waiting for
// peers to bootstrap a cluster. Invalid requests still get their validation error.
func callsWhileStarting() []startingCall {
	const (
		permissions = "/consent.v1.PermissionService/"
		records     = "/consent.v1.RecordService/"
		policies    = "/consent.v1.PolicyService/"
		watch       = "/consent.v1.WatchService/"
		cluster     = "/consent.v1.ClusterService/"

		newest = uint32(version.NewestRules)
	)
	check := &consentv1.CheckRequest{Subject: "anna", Permissions: []string{"crm_storage"}}
	withdrawal := &consentv1.Event{
		Subject: "anna", Kind: consentv1.EventKind_EVENT_KIND_WITHDRAWN,
	}
	subjects := &consentv1.SubjectList{Ids: []string{"anna"}}
	const policy = "purposes:\n  crm: {bases: [contract], necessary_for_contract: true}\n"
	return []startingCall{
		{permissions + "Check", notReady, []proto.Message{check}},
		{permissions + "Check", invalidArgument + "permissions: expected 1 to 64, got 0",
			[]proto.Message{&consentv1.CheckRequest{Subject: "anna"}}},
		{permissions + "Check", invalidArgument + "consistency.at_least: invalid revision: " +
			"copy it unchanged from a response", []proto.Message{&consentv1.CheckRequest{
			Subject: "anna", Permissions: []string{"crm_storage"},
			Consistency: cli.AtLeast("nonsense"),
		}}},
		{permissions + "Check", notReady, []proto.Message{&consentv1.CheckRequest{
			Subject: "anna", Permissions: []string{"crm_storage"},
			Consistency: cli.FullyConsistent(),
		}}},
		{permissions + "StreamCheck", notReady, []proto.Message{
			&consentv1.StreamCheckRequest{CorrelationId: 1, Check: check},
		}},
		{permissions + "StreamCheck",
			invalidArgument + "check: missing: send subject and permissions",
			[]proto.Message{&consentv1.StreamCheckRequest{CorrelationId: 1}}},
		{permissions + "BatchCheck", notReady, []proto.Message{&consentv1.BatchCheckRequest{
			Permissions: []string{"crm_storage"},
			Questions:   []*consentv1.CheckQuestion{{Subject: "anna"}},
		}}},
		{permissions + "BatchCheck", invalidArgument + "questions: expected 1 to 10000, got 0",
			[]proto.Message{&consentv1.BatchCheckRequest{}}},
		{permissions + "CheckSegment", notReady, []proto.Message{
			&consentv1.CheckSegmentRequest{Message: &consentv1.CheckSegmentRequest_Segment{
				Segment: &consentv1.Segment{Permission: "crm_storage"},
			}},
			&consentv1.CheckSegmentRequest{Message: &consentv1.CheckSegmentRequest_Subjects{
				Subjects: subjects,
			}},
		}},
		{permissions + "Explain", notReady, []proto.Message{
			&consentv1.ExplainRequest{Subject: "anna"},
		}},
		{records + "WriteEvents", notReady, []proto.Message{
			&consentv1.WriteEventsRequest{Events: []*consentv1.Event{withdrawal}},
		}},
		{records + "WriteEvents", notReady, []proto.Message{&consentv1.WriteEventsRequest{
			Events: []*consentv1.Event{withdrawal}, ValidateOnly: true,
		}}},
		{records + "WriteEvents", notReady, []proto.Message{&consentv1.WriteEventsRequest{
			Events:  []*consentv1.Event{withdrawal},
			WaitFor: consentv1.WaitFor_WAIT_FOR_EVERYWHERE,
		}}},
		{records + "WriteEvents", invalidArgument + "events: expected 1 to 5000 per call, got 0",
			[]proto.Message{&consentv1.WriteEventsRequest{}}},
		{records + "RecordUses", notReady, []proto.Message{
			&consentv1.RecordUsesRequest{Subjects: subjects, Permission: "crm_storage"},
		}},
		{records + "ImportEvents", notReady, []proto.Message{
			&consentv1.ImportEventsRequest{Message: &consentv1.ImportEventsRequest_Import{
				Import: &consentv1.Import{},
			}},
			&consentv1.ImportEventsRequest{Message: &consentv1.ImportEventsRequest_Rows{
				Rows: &consentv1.ImportRows{Rows: []*consentv1.ImportRow{
					{Row: 1, Events: []*consentv1.Event{withdrawal}},
				}},
			}},
		}},
		{records + "GetRecord", notReady, []proto.Message{
			&consentv1.GetRecordRequest{Subject: "anna"},
		}},
		{records + "ListEvents", notReady, []proto.Message{
			&consentv1.ListEventsRequest{Subject: "anna"},
		}},
		{policies + "PutPolicy", notReady, []proto.Message{
			&consentv1.PutPolicyRequest{Document: policy},
		}},
		{policies + "PutPolicy", notReady, []proto.Message{
			&consentv1.PutPolicyRequest{Document: policy, ValidateOnly: true},
		}},
		{policies + "PutPolicy",
			invalidArgument + "document: invalid policy size: got 0 bytes, expected 1 to 1048576",
			[]proto.Message{&consentv1.PutPolicyRequest{}}},
		{policies + "GetPolicy", notReady, []proto.Message{&consentv1.GetPolicyRequest{}}},
		{policies + "GetPolicy",
			invalidArgument + "version: invalid version -1: versions start at 1, and 0 is the newest",
			[]proto.Message{&consentv1.GetPolicyRequest{Version: -1}}},
		{policies + "ListPolicies", notReady, []proto.Message{&consentv1.ListPoliciesRequest{}}},
		{watch + "Watch", notReady, []proto.Message{&consentv1.WatchRequest{
			Message: &consentv1.WatchRequest_Start{Start: &consentv1.WatchStart{Rules: newest}},
		}}},
		{watch + "Watch", notReady, []proto.Message{&consentv1.WatchRequest{
			Message: &consentv1.WatchRequest_Start{
				Start: &consentv1.WatchStart{Epoch: 7, Position: 7, Rules: newest},
			},
		}}},
		{watch + "Fill", notReady, []proto.Message{
			&consentv1.FillRequest{Tenant: "default", Subject: "anna", Epoch: 7, Rules: newest},
		}},
		{watch + "Fill", invalidArgument + "epoch: required when a position is set",
			[]proto.Message{
				&consentv1.FillRequest{Tenant: "default", Subject: "anna", Rules: newest},
			}},
		{cluster + "GetClusterStatus", waitsForOthers,
			[]proto.Message{&consentv1.GetClusterStatusRequest{}}},
		{cluster + "RemoveMember", waitsForOthers,
			[]proto.Message{&consentv1.RemoveMemberRequest{Id: "n9"}}},
		{cluster + "TakeSnapshot", waitsForOthers,
			[]proto.Message{&consentv1.TakeSnapshotRequest{}}},
		{cluster + "BackUp", waitsForOthers, []proto.Message{&consentv1.BackUpRequest{}}},
	}
}

// answer performs the RPC and returns the code, reason and message of its status. A per-request
// status on a stream is treated like an RPC status.
func (c startingCall) answer(ctx context.Context, conn *grpc.ClientConn) string {
	both := &grpc.StreamDesc{ClientStreams: true, ServerStreams: true} // works for any method
	stream, err := conn.NewStream(ctx, both, c.method, grpc.WaitForReady(true))
	if err != nil {
		return err.Error()
	}
	for _, request := range c.requests {
		if stream.SendMsg(request) != nil {
			break // RecvMsg returns the error
		}
	}
	if !strings.HasSuffix(c.method, "/Watch") { // a half-close would end the Watch stream
		if err := stream.CloseSend(); err != nil {
			return err.Error()
		}
	}
	reply := new(consentv1.StreamCheckResponse)
	s := status.Convert(stream.RecvMsg(reply))
	if s == nil {
		s = status.FromProto(reply.GetStatus())
	}
	message, _, _ := strings.Cut(s.Message(), ";") // drop the per-address connection errors
	return fmt.Sprintf("%s %s: %s", s.Code(), cli.ReasonOf(s.Proto()), message)
}

// TestCallsWhileStarting calls every method on a replica that is waiting for a peer, and then
// starts the peer. Requests must succeed only once the replica is ready.
func TestCallsWhileStarting(t *testing.T) {
	t.Parallel()
	c := clitest.Checked.NewCluster(t)
	for range 2 {
		c.Add(t, "--bootstrap-expect", "2")
	}
	launch := func(m *clitest.Member) *clitest.LogFollower {
		t.Helper()
		flags := append([]string{"--data-dir", m.Data, "--join", strings.Join(c.Addrs(), ",")},
			m.Flags...)
		return clitest.LaunchServer(m.Addr, flags...).StopAfter(t).Log
	}
	log := launch(c.Members[0])
	log.WaitMessage(t, "waiting")
	conn := clitest.Dial(t, c.Members[0].Addr)
	ctx, cancel := context.WithTimeout(t.Context(), clitest.Timeout)
	defer cancel()
	for _, call := range callsWhileStarting() {
		if got := call.answer(ctx, conn); got != call.want {
			t.Errorf("%s(%v) = %s, want %s", call.method, call.requests, got, call.want)
		}
	}
	health := func() healthpb.HealthCheckResponse_ServingStatus {
		t.Helper()
		reply, err := healthpb.NewHealthClient(conn).Check(ctx, &healthpb.HealthCheckRequest{})
		if err != nil {
			t.Fatal(err)
		}
		return reply.GetStatus()
	}
	if got := health(); got != healthpb.HealthCheckResponse_NOT_SERVING {
		t.Errorf("health status during startup = %v, want NOT_SERVING", got)
	}

	launch(c.Members[1])
	log.WaitReady(t)
	log.ApplyIgnoredPolicy(t, c.Members[0].Addr)
	check := &consentv1.CheckRequest{Subject: "anna", Permissions: []string{"crm_storage"}}
	if _, err := consentv1.NewPermissionServiceClient(conn).Check(ctx, check); err != nil {
		t.Errorf("Check() after startup = %v, want nil", err)
	}
	if got := health(); got != healthpb.HealthCheckResponse_SERVING {
		t.Errorf("health status after startup = %v, want SERVING", got)
	}
}

func TestClosingIsBounded(t *testing.T) {
	hang := make(chan struct{})
	defer close(hang)
	err := closeWithin(time.Millisecond, func() error { <-hang; return nil })
	if err == nil || !strings.Contains(err.Error(), "shutdown timed out after 1ms") {
		t.Errorf("closeWithin(blocking function) = %v, want a timeout error", err)
	}
	failed := errors.New("failed")
	if err := closeWithin(time.Minute, func() error { return failed }); !errors.Is(err, failed) {
		t.Errorf("closeWithin(failing function) = %v, want %v", err, failed)
	}
}
