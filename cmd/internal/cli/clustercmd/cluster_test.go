package clustercmd

import (
	"context"
	"encoding/json"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/test/clitest"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/testing/protocmp"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// fakeCluster records the last request and returns fixed responses.
type fakeCluster struct {
	consentv1.UnimplementedClusterServiceServer
	status *consentv1.GetClusterStatusResponse
	asked  proto.Message
	err    error
}

func (f *fakeCluster) GetClusterStatus(
	_ context.Context, r *consentv1.GetClusterStatusRequest,
) (*consentv1.GetClusterStatusResponse, error) {
	f.asked = r
	return f.status, f.err
}

func (f *fakeCluster) JoinCluster(
	_ context.Context, r *consentv1.JoinClusterRequest,
) (*consentv1.JoinClusterResponse, error) {
	f.asked = r
	return &consentv1.JoinClusterResponse{ClusterId: "c1"}, f.err
}

func (f *fakeCluster) RemoveMember(
	_ context.Context, r *consentv1.RemoveMemberRequest,
) (*consentv1.RemoveMemberResponse, error) {
	f.asked = r
	reply := &consentv1.RemoveMemberResponse{}
	if r.GetGoneForGood() {
		reply.NewEpoch = new(false)
		reply.Lost = &consentv1.MemberStop{
			MissingSince: &timestamppb.Timestamp{Seconds: 1_800_000_000},
		}
	}
	return reply, f.err
}

func (f *fakeCluster) PromoteMember(
	_ context.Context, r *consentv1.PromoteMemberRequest,
) (*consentv1.PromoteMemberResponse, error) {
	f.asked = r
	return &consentv1.PromoteMemberResponse{}, f.err
}

func (f *fakeCluster) DemoteMember(
	_ context.Context, r *consentv1.DemoteMemberRequest,
) (*consentv1.DemoteMemberResponse, error) {
	f.asked = r
	return &consentv1.DemoteMemberResponse{}, f.err
}

func (f *fakeCluster) TransferLeadership(
	_ context.Context, r *consentv1.TransferLeadershipRequest,
) (*consentv1.TransferLeadershipResponse, error) {
	f.asked = r
	return &consentv1.TransferLeadershipResponse{Leader: "n2"}, f.err
}

func (f *fakeCluster) TakeSnapshot(
	_ context.Context, r *consentv1.TakeSnapshotRequest,
) (*consentv1.TakeSnapshotResponse, error) {
	f.asked = r
	return &consentv1.TakeSnapshotResponse{Index: 42}, f.err
}

func startFakeCluster(t *testing.T, f *fakeCluster) (addr string) {
	t.Helper()
	return clitest.StartFake(t, func(s *grpc.Server) {
		consentv1.RegisterClusterServiceServer(s,
			f)
	})
}

func TestClusterStatus(t *testing.T) {
	t.Parallel()
	addr := startFakeCluster(t, &fakeCluster{status: &consentv1.GetClusterStatusResponse{
		ClusterId: "c1", Leader: "n1", Term: 4, FailuresTolerated: 1, NodeId: "n2",
		MaxStaleness: durationpb.New(2 * time.Second), EverywhereWithin: durationpb.New(time.Minute),
		LeadsSince: &timestamppb.Timestamp{Seconds: 1_800_000_000},
		LastBackup: &timestamppb.Timestamp{Seconds: 1_800_000_060},
		ExpiringCallers: []*consentv1.ExpiringCaller{
			{Name: "dpo", Expires: &timestamppb.Timestamp{Seconds: 1_900_000_000}},
		},
		CallerLoads: []*consentv1.CallerLoad{
			{Name: "shop-web", RequestsPerSecond: 1520.4}, {Name: "dpo", RequestsPerSecond: 0.1},
		},
		CheckP99: durationpb.New(250 * time.Microsecond), RestorePercent: proto.Uint32(41),
		Rules:    uint32(version.StrictAttributeRules),
		Warnings: []string{"n1: scheduled backup failed"},
		Members: []*consentv1.Member{
			{
				Id: "n1", Address: "10.0.0.1:7435", Role: consentv1.MemberRole_MEMBER_ROLE_LEADER,
				Applied: 90, LastContact: durationpb.New(0), Version: "v1", Healthy: true,
				Listen: []string{"10.0.0.1:7433"}, Answered: true,
				CertificateExpires:     &timestamppb.Timestamp{Seconds: 1_900_000_060},
				PeerCertificateExpires: &timestamppb.Timestamp{Seconds: 1_900_000_060},
				MemoryBytes:            1 << 30, MemoryLimitBytes: 8 << 30,
			},
			{
				Id: "n2", Address: "10.0.0.2:7435", Role: consentv1.MemberRole_MEMBER_ROLE_VOTER,
				LastTerm: 4, LastIndex: 89,
				Applied: 88, TrailsLeaderBy: 2, LastContact: durationpb.New(31 * time.Millisecond),
				Version: "v1", Answered: true,
				UnhealthyBecause:       "has a nearly full disk",
				CertificateExpires:     &timestamppb.Timestamp{Seconds: 1_800_000_000},
				PeerCertificateExpires: &timestamppb.Timestamp{Seconds: 1_900_000_120},
			},
			{
				Id: "n3", Address: "10.0.0.3:7435", Role: consentv1.MemberRole_MEMBER_ROLE_LEARNER,
				UnhealthyBecause: "has stopped",
				Stopped: &consentv1.MemberStop{
					Time: &timestamppb.Timestamp{Seconds: 1_800_000_120}, Error: "writes are lost",
					Commands:    []string{"consentd cluster remove n3"},
					HasLastCopy: true, MissingSince: &timestamppb.Timestamp{Seconds: 1_800_000_000},
				},
			},
			{
				Id: "n4", Address: "10.0.0.4:7435", Role: consentv1.MemberRole_MEMBER_ROLE_LEARNER,
				UnhealthyBecause: "can't be reached",
			},
		},
	}})
	const want = `{
	"cluster_id": "c1", "leader": "n1", "term": 4,
	"members": [
		{"id": "n1", "address": "10.0.0.1:7435", "role": "LEADER", "last_term": null, "last_index": null,
			"applied": 90, "trails_leader_by": 0, "last_contact_ms": 0, "version": "v1",
			"healthy": true, "unhealthy_because": "", "listen": ["10.0.0.1:7433"],
			"certificate_expires": "2030-03-17T17:47:40Z", "peer_certificate_expires": "2030-03-17T17:47:40Z",
			"memory_bytes": 1073741824, "memory_limit_bytes": 8589934592, "stopped": null},
		{"id": "n2", "address": "10.0.0.2:7435", "role": "VOTER", "last_term": 4, "last_index": 89,
			"applied": 88, "trails_leader_by": 2, "last_contact_ms": 31, "version": "v1",
			"healthy": false, "unhealthy_because": "has a nearly full disk", "listen": [],
			"certificate_expires": "2027-01-15T08:00:00Z", "peer_certificate_expires": "2030-03-17T17:48:40Z",
			"memory_bytes": null, "memory_limit_bytes": null, "stopped": null},
		{"id": "n3", "address": "10.0.0.3:7435", "role": "LEARNER", "last_term": null, "last_index": null,
			"applied": null, "trails_leader_by": null, "last_contact_ms": null,
			"version": "", "healthy": false, "unhealthy_because": "has stopped", "listen": [],
			"certificate_expires": null, "peer_certificate_expires": null,
			"memory_bytes": null, "memory_limit_bytes": null, "stopped": {
				"time": "2027-01-15T08:02:00Z", "error": "writes are lost",
				"commands": ["consentd cluster remove n3"], "has_last_copy": true,
				"writes_missing_since": "2027-01-15T08:00:00Z"}},
		{"id": "n4", "address": "10.0.0.4:7435", "role": "LEARNER", "last_term": null, "last_index": null,
			"applied": null, "trails_leader_by": null, "last_contact_ms": null,
			"version": "", "healthy": false, "unhealthy_because": "can't be reached", "listen": [],
			"certificate_expires": null, "peer_certificate_expires": null,
			"memory_bytes": null, "memory_limit_bytes": null, "stopped": null}
	],
	"failures_tolerated": 1, "node_id": "n2", "max_staleness": "2s", "everywhere_within": "1m0s",
	"leads_since": "2027-01-15T08:00:00Z", "last_backup": "2027-01-15T08:01:00Z",
	"restore_percent": 41, "warnings": ["n1: scheduled backup failed"],
	"upgrade_holders": [], "upgrade_held": false,
	"expiring_callers": [{"name": "dpo", "expires": "2030-03-17T17:46:40Z"}], "check_p99_ms": 0.25,
	"caller_loads": [
		{"name": "shop-web", "requests_per_second": 1520.4}, {"name": "dpo", "requests_per_second": 0.1}
	]}`
	var expected any
	if err := json.Unmarshal([]byte(want), &expected); err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(
		expected, clitest.Decode[any](t, clitest.Must(t, addr, "cluster", "status", "-o", "json")),
	); diff != "" {
		t.Errorf("cluster status JSON mismatch (-want +got):\n%s", diff)
	}
	const table = `ID  ROLE     HEALTHY  APPLIED  TRAILS BY  LAST CONTACT  MEMORY              VERSION  ADDRESS        LAST TERM  LAST INDEX
n1  LEADER   yes      90       0          0s            1.0 GiB of 8.0 GiB  v1       10.0.0.1:7435  -          -
n2  VOTER    no       88       2          31ms          -                   v1       10.0.0.2:7435  4          89
n3  LEARNER  no       -        -          -             -                   -        10.0.0.3:7435  -          -
n4  LEARNER  no       -        -          -             -                   -        10.0.0.4:7435  -          -

cluster:             c1
leader:              n1 (term 4, since 2027-01-15T08:00:00Z)
failures tolerated:  1
restore:             41 % (only blocking events are accepted)
staleness bound:     2s on n2
previous bound:      1m0s (checks may be this stale until the new bound takes effect)
last backup:         2027-01-15T08:01:00Z
check p99 (1m):      0.25ms on n2

n2 has a nearly full disk
n4 can't be reached
n1: scheduled backup failed
n3 stopped at 2027-01-15T08:02:00Z: writes are lost
n3 may have the last copy of acknowledged writes since 2027-01-15T08:00:00Z, including withdrawals
Stop the service on n3. Then run on that host:
    consentd cluster remove n3
Then start n3 with an empty data directory and the same pseudonym key

REQUESTS/S  CALLER OF n2
1520.4      shop-web
0.1         dpo

EXPIRES               WHAT
2027-01-15T08:00:00Z  certificate of n2 for callers
2030-03-17T17:46:40Z  caller dpo
2030-03-17T17:47:40Z  certificate of n1
2030-03-17T17:48:40Z  certificate of n2 for replicas
`
	if diff := cmp.Diff(table, clitest.Must(t, addr, "cluster", "status")); diff != "" {
		t.Errorf("cluster status output mismatch (-want +got):\n%s", diff)
	}
}

// TestClusterWithoutLeader checks that cluster status works without a leader, which is when
// operators need it most.
func TestClusterWithoutLeader(t *testing.T) {
	t.Parallel()
	addr := startFakeCluster(t, &fakeCluster{status: &consentv1.GetClusterStatusResponse{
		ClusterId: "c1", Term: 4,
		Members:      []*consentv1.Member{{Id: "n1", Applied: 90, Answered: true}},
		MaxStaleness: durationpb.New(2 * time.Second), EverywhereWithin: durationpb.New(0), // unknown
	}})
	if got := clitest.Must(t, addr, "cluster", "status"); !strings.Contains(got,
		"none (writes are unavailable)") || strings.Contains(got, "previous bound") {
		t.Errorf("cluster status = %q, want writes unavailable and no previous bound", got)
	}
	if m := clitest.Decode[clusterOutput](
		t, clitest.Must(t, addr, "cluster", "status", "-o", "json"),
	).Members[0]; *m.Applied != 90 || m.TrailsLeaderBy != nil {
		t.Errorf("member status = %+v, want Applied = 90 and nil TrailsLeaderBy", m)
	}
}

// TestClusterChanges checks the request and output of each command.
func TestClusterChanges(t *testing.T) {
	t.Parallel()
	tests := []struct {
		args  []string
		asked proto.Message
		out   string // JSON output without whitespace
		says  string
	}{
		{
			[]string{"join", "a:1", "b:2,c:3"},
			&consentv1.JoinClusterRequest{Peers: []string{"a:1", "b:2", "c:3"}},
			`{"cluster_id":"c1"}`, "joined cluster c1",
		},
		{
			[]string{"remove", "n3"}, &consentv1.RemoveMemberRequest{Id: "n3"}, `{"id":"n3"}`,
			"n3 removed from the cluster",
		},
		{
			[]string{"remove", "n3", "--gone-for-good"},
			&consentv1.RemoveMemberRequest{Id: "n3", GoneForGood: true},
			`{"id":"n3","writes_missing_since":"2027-01-15T08:00:00Z"}`,
			"acknowledged writes since 2027-01-15T08:00:00Z are missing",
		},
		{
			[]string{"promote", "n3"}, &consentv1.PromoteMemberRequest{Id: "n3"}, `{"id":"n3"}`,
			"n3 promoted to voter",
		},
		{
			[]string{"demote", "n3"}, &consentv1.DemoteMemberRequest{Id: "n3"}, `{"id":"n3"}`,
			"n3 demoted to learner",
		},
		{
			[]string{"transfer-leader"}, &consentv1.TransferLeadershipRequest{}, `{"leader":"n2"}`,
			"leader: n2",
		},
		{
			[]string{"transfer-leader", "n2"}, &consentv1.TransferLeadershipRequest{Id: "n2"},
			`{"leader":"n2"}`, "leader: n2",
		},
		{[]string{"snapshot"}, &consentv1.TakeSnapshotRequest{}, `{"index":42}`, "at index 42"},
	}
	for _, tt := range tests {
		t.Run(strings.Join(tt.args, " "), func(t *testing.T) {
			fake := &fakeCluster{}
			addr := startFakeCluster(t, fake)
			args := append([]string{"cluster"}, tt.args...)
			if got := strings.Join(
				strings.Fields(clitest.Must(t, addr, append(args, "-o", "json")...)), "",
			); got != tt.out {
				t.Errorf("cluster %q -o json = %s, want %s", tt.args, got, tt.out)
			}
			if diff := cmp.Diff(tt.asked, fake.asked, protocmp.Transform()); diff != "" {
				t.Errorf("request mismatch (-want +got):\n%s", diff)
			}
			if got := clitest.Must(t, addr, args...); !strings.Contains(got, tt.says) {
				t.Errorf("cluster %q = %q, want it to contain %q", tt.args, got, tt.says)
			}
			fake.err = clitest.StatusError(
				t, codes.FailedPrecondition, "MEMBERSHIP", "that would leave no quorum",
			)
			got := clitest.Run(t, append(args, "--addr", addr)...)
			if got.Code != cli.ExitFailed || got.Stdout != "" ||
				!strings.Contains(got.Stderr, "that would leave no quorum (MEMBERSHIP)") {
				t.Errorf("cluster %q = %+v, want ExitFailed with the server's MEMBERSHIP error",
					tt.args, got)
			}
		})
	}
}

// clusterStatusAs returns a replica's view of a cluster of two members.
func clusterStatusAs(
	node, leader string, term uint64, healthy bool,
) *consentv1.GetClusterStatusResponse {
	n2 := &consentv1.Member{
		Id: "n2", Role: consentv1.MemberRole_MEMBER_ROLE_VOTER, Answered: true, Healthy: healthy,
	}
	if !healthy {
		n2.UnhealthyBecause = "can't be reached"
	}
	return &consentv1.GetClusterStatusResponse{
		ClusterId: "c1", NodeId: node, Leader: leader, Term: term,
		Members: []*consentv1.Member{
			{
				Id: "n1", Role: consentv1.MemberRole_MEMBER_ROLE_LEADER, Answered: true,
				Healthy: true,
			}, n2,
		},
	}
}

// TestStatusOfSeveralReplicas calls replicas with different views, as in a partition.
func TestStatusOfSeveralReplicas(t *testing.T) {
	t.Parallel()
	waiting := clusterStatusAs("n1", "", 9, false)
	waiting.Warnings = []string{"n1: n1 may be a copy"}
	cutOff := startFakeCluster(t, &fakeCluster{status: waiting})
	deposed := startFakeCluster(t, &fakeCluster{status: clusterStatusAs("n2", "n2", 4, true)})
	newest := startFakeCluster(t, &fakeCluster{status: clusterStatusAs("n3", "n3", 5, true)})
	dead := "unix://" + clitest.ShortDir(t) + "/nobody.sock"
	all := strings.Join([]string{cutOff, dead, deposed, newest}, ", ")

	out := clitest.Decode[clusterOutput](t, clitest.Must(t, all, "cluster", "status", "-o", "json"))
	if out.NodeID != "n3" || out.Leader != "n3" || len(out.Views) != 4 ||
		out.Views[2].Leader != "n2" || out.Views[1].Error == "" {
		t.Errorf("cluster status = %+v, want leader n3 and 4 views, including a stale leader and "+
			"an error", out)
	}
	table := clitest.Must(t, all, "cluster", "status")
	for _, line := range []string{
		"  n3 (term 5", "n1 at " + cutOff + " has no leader (term 9)",
		"n2 at " + deposed + " reports leader n2 (term 4)", "can't reach consentd at " + dead,
		"n1 may be a copy",
	} {
		if !strings.Contains(table, line) {
			t.Errorf("cluster status = %q, want it to contain %q", table, line)
		}
	}
	if got := clitest.Run(t, "cluster", "status", "--addr", dead+","+dead+
		"2"); got.Code != cli.ExitFailed ||
		!strings.Contains(got.Stderr, "all 2 addresses failed") {
		t.Errorf("cluster status with no reachable replica = %+v, want \"all 2 addresses failed\"",
			got)
	}
	if got := clitest.Run(
		t, "cluster", "status", "--addr", newest+",nonsense",
	); got.Code != cli.ExitUsage {
		t.Errorf("cluster status with an invalid address = %+v, want a usage error", got)
	}
}

// recoveringCluster reports an unhealthy cluster for the first two calls, and a healthy one
// afterwards.
type recoveringCluster struct {
	consentv1.UnimplementedClusterServiceServer
	calls atomic.Int32
}

func (h *recoveringCluster) GetClusterStatus(
	context.Context, *consentv1.GetClusterStatusRequest,
) (*consentv1.GetClusterStatusResponse, error) {
	return clusterStatusAs("n1", "n1", 4, h.calls.Add(1) > 2), nil
}

// TestWaitHealthy checks the exit codes that rolling-restart scripts rely on.
func TestWaitHealthy(t *testing.T) {
	t.Parallel()
	recovering := clitest.StartFake(t, func(s *grpc.Server) {
		consentv1.RegisterClusterServiceServer(s, new(recoveringCluster))
	})
	unhealthy := startFakeCluster(t, &fakeCluster{status: clusterStatusAs("n1", "n1", 4, false)})
	leaderless := startFakeCluster(t, &fakeCluster{status: clusterStatusAs("n1", "", 4, true)})
	dead := "unix://" + clitest.ShortDir(t) + "/nobody.sock"
	frozen := "unix://" + clitest.ShortDir(t) + "/frozen.sock"
	listener, err := new(net.ListenConfig).Listen(
		t.Context(), "unix", strings.TrimPrefix(frozen, "unix://"),
	)
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	tests := []struct {
		name, addr string
		flags      []string
		code       int
		says       string
	}{
		{"without waiting", unhealthy, nil, cli.ExitDone, ""},
		{"healthy after a while", recovering, []string{"--wait-healthy"}, cli.ExitDone, ""},
		{"never healthy", unhealthy, []string{"--wait-healthy", "--wait-timeout", "100ms"},
			cli.ExitFailed, "after 100ms: n2 can't be reached"},
		{
			"no leader", leaderless, []string{"--wait-healthy", "--wait-timeout", "1ms"},
			cli.ExitFailed, "no leader",
		},
		{
			"one of two addresses", recovering + "," + dead,
			[]string{"--wait-healthy", "--wait-timeout", "1ms"}, cli.ExitFailed,
			"can't reach consentd",
		},
		{
			"nobody there", dead, []string{"--wait-healthy", "--wait-timeout", "1ms"},
			cli.ExitFailed, "can't reach consentd",
		},
		{
			"one is silent", recovering + "," + frozen,
			[]string{"--wait-healthy", "--wait-timeout", "1s"}, cli.ExitFailed,
			"timed out after 1s",
		},
		{
			"no time", unhealthy, []string{"--wait-healthy", "--wait-timeout", "0s"}, cli.ExitUsage,
			"must be positive",
		},
		{
			"timeout, no wait", unhealthy, []string{"--wait-timeout", "1s"}, cli.ExitUsage,
			"--wait-healthy",
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got := clitest.Run(
				t, append([]string{"cluster", "status", "--addr", tt.addr}, tt.flags...)...,
			)
			if got.Code != tt.code || !strings.Contains(got.Stderr, tt.says) {
				t.Errorf("cluster status = %+v, want exit code %d and %q on stderr",
					got, tt.code, tt.says)
			}
		})
	}
}

// TestSeveralAddresses checks server selection among a ready, an unready and an unreachable
// address.
func TestSeveralAddresses(t *testing.T) {
	t.Parallel()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	listener.Close()
	gone := listener.Addr().String()
	start := func(f *fakeCluster, state healthpb.HealthCheckResponse_ServingStatus) string {
		return clitest.StartFake(t, func(s *grpc.Server) {
			consentv1.RegisterClusterServiceServer(s, f)
			service := health.NewServer()
			service.SetServingStatus("", state)
			healthpb.RegisterHealthServer(s, service)
		})
	}
	var stale, ready fakeCluster
	staleAddr := start(&stale, healthpb.HealthCheckResponse_NOT_SERVING)
	readyAddr := start(&ready, healthpb.HealthCheckResponse_SERVING)
	clitest.Must(t, gone+","+staleAddr+","+readyAddr, "cluster", "transfer-leader")
	if stale.asked != nil || ready.asked == nil {
		t.Error("the request was misrouted, want it sent only to the ready server")
	}
	clitest.Must(t, gone+", "+staleAddr, "cluster", "transfer-leader")
	if stale.asked == nil {
		t.Error("the only reachable server received no request, want it used although it " +
			"isn't ready")
	}
	got := clitest.Run(t, "cluster", "transfer-leader", "--addr", gone+",unix:///none.sock")
	if got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, "can't reach consentd at") ||
		!strings.Contains(got.Stderr, gone) || !strings.Contains(got.Stderr, "none.sock") {
		t.Errorf("transfer-leader = %+v, want a connection error that lists both addresses", got)
	}
}
