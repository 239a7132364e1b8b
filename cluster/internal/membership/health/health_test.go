package health

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/cluster/internal/raftconf"
	"github.com/consentd/consentd/consent"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"
)

// reports maps member ids to status reports. Members without a report are unreachable.
type reports map[string]*peerv1.ReportResponse

func (r reports) report(_ context.Context, of raftconf.Peer) (*peerv1.ReportResponse, error) {
	if answer := r[of.ID]; answer != nil {
		return answer, nil
	}
	return nil, fmt.Errorf("%w: connection refused", consent.ErrUnreached)
}

// healthyReport returns the report of a healthy member at term 4 with the given applied index.
func healthyReport(applied uint64) *peerv1.ReportResponse {
	return &peerv1.ReportResponse{
		Term: 4, LastIndex: applied, Applied: applied, Ready: true, LastContactMs: 10,
	}
}

// serversOf returns a Raft configuration for the given ids. A trailing "?" marks a learner.
func serversOf(ids ...string) []raft.Server {
	var servers []raft.Server
	for _, id := range ids {
		id, learner := strings.CutSuffix(id, "?")
		s := raft.Server{ID: raft.ServerID(id), Address: raft.ServerAddress(id + ":7444")}
		if learner {
			s.Suffrage = raft.Nonvoter
		}
		servers = append(servers, s)
	}
	return servers
}

func collect(tb testing.TB, answers reports, ids ...string) Cluster {
	tb.Helper()
	return Collect(tb.Context(), serversOf(ids...), "n1", time.Second, answers.report)
}

func TestMemberHealth(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name   string
		report *peerv1.ReportResponse
		ill    string
	}{
		{"fine", healthyReport(1000), ""},
		{"a little behind", healthyReport(1000 - maxLag), ""},
		{"ahead, because it reported later", healthyReport(1007), ""},
		{"behind", healthyReport(999 - maxLag), "trails the leader by 257 entries"},
		{"failed to report its status", nil, "can't be reached"},
		{"other term", &peerv1.ReportResponse{Term: 5, Applied: 1000, Ready: true},
			"is at term 5 while the cluster is at 4"},
		{"silence", &peerv1.ReportResponse{Term: 4, Applied: 1000, Ready: true,
			LastContactMs: 1001}, "last heard from the leader 1.001s ago"},
		{"never heard",
			&peerv1.ReportResponse{Term: 4, Applied: 1000, Ready: true, LastContactMs: -1},
			"has never heard from the leader"},
		{"not ready", &peerv1.ReportResponse{Term: 4, Applied: 1000}, "doesn't answer checks"},
		{"full", &peerv1.ReportResponse{Term: 4, Applied: 1000, Ready: true, StorageFull: true},
			"has a nearly full disk"},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			r := collect(t, reports{"n1": healthyReport(1000), "n2": test.report}, "n2", "n1")
			if got := r.Find("n2").Unhealthy; got != test.ill {
				t.Errorf("Find(n2).Unhealthy = %q, want %q", got, test.ill)
			}
			if r.Members[0].ID != "n1" || r.Term != 4 {
				t.Errorf("Collect() = %v at term %d, want n1 first and term 4", r.Members, r.Term)
			}
		})
	}
}

func TestHealthWithoutLeader(t *testing.T) {
	t.Parallel()
	late := healthyReport(300)
	late.Term = 3
	r := Collect(t.Context(), serversOf("n1", "n2"), "", time.Second,
		reports{"n1": healthyReport(1000), "n2": late}.report)
	if r.Term != 4 || r.Find("n2").Lag != 700 {
		t.Errorf("Collect() without a leader: term = %d, n2 lag = %d, want 4, 700",
			r.Term, r.Find("n2").Lag)
	}
}

// TestHealthTimeout checks that Collect takes only one ReportTimeout, however many members are
// unresponsive.
func TestHealthTimeout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		r := Collect(t.Context(), serversOf("n1", "n2", "n3"), "n1", time.Second,
			func(ctx context.Context, of raftconf.Peer) (*peerv1.ReportResponse, error) {
				if of.ID == "n1" {
					return healthyReport(1), nil
				}
				<-ctx.Done()
				return nil, ctx.Err()
			})
		if took := time.Since(began); took != ReportTimeout {
			t.Errorf("Collect() took %s, want %s", took, ReportTimeout)
		}
		if CountHealthy(r.Members) != 1 || r.Find("n3").Unhealthy != "doesn't answer" {
			t.Errorf("Collect() members = %v, want n1 healthy and the rest unresponsive", r.Members)
		}
	})
}

func TestFailuresTolerated(t *testing.T) {
	t.Parallel()
	all := reports{
		"n1": healthyReport(1), "n2": healthyReport(1), "n3": healthyReport(1),
		"n4": healthyReport(1), "n5": healthyReport(1),
	}
	for _, test := range []struct {
		ids  []string
		dead []string
		want int
	}{
		{[]string{"n1"}, nil, 0},
		{[]string{"n1", "n2"}, nil, 0},
		{[]string{"n1", "n2", "n3"}, nil, 1},
		{[]string{"n1", "n2", "n3"}, []string{"n2"}, 0},
		{[]string{"n1", "n2", "n3"}, []string{"n2", "n3"}, 0},
		{[]string{"n1", "n2", "n3", "n4"}, nil, 1},
		{[]string{"n1", "n2", "n3", "n4?"}, nil, 1},
		{[]string{"n1", "n2", "n3", "n4", "n5"}, nil, 2},
		{[]string{"n1", "n2", "n3", "n4", "n5"}, []string{"n4"}, 1},
	} {
		r := collect(t, without(all, test.dead), test.ids...)
		if got := r.FailuresTolerated(); got != test.want {
			t.Errorf("FailuresTolerated(%v with %v down) = %d, want %d",
				test.ids, test.dead, got, test.want)
		}
	}
}

// TestFullDiskReducesFaultTolerance checks how full disks reduce fault tolerance. A leader with a
// full disk accepts only blocking events, regardless of the other voters. A follower with a full
// disk counts as failed.
func TestFullDiskReducesFaultTolerance(t *testing.T) {
	t.Parallel()
	full := healthyReport(1)
	full.StorageFull = true
	for id, want := range map[string]int{"n1": 0, "n2": 1} {
		all := reports{
			"n1": healthyReport(1), "n2": healthyReport(1), "n3": healthyReport(1),
			"n4": healthyReport(1), "n5": healthyReport(1),
		}
		all[id] = full
		r := collect(t, all, "n1", "n2", "n3", "n4", "n5")
		if got := r.FailuresTolerated(); got != want {
			t.Errorf("FailuresTolerated() with a full disk on %s = %d, want %d", id, got, want)
		}
	}
}

func TestWhyNoSpace(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name       string
		full, dead []string
		want       string // expected substring of the reason
	}{
		{"all have space", nil, nil, ""},
		{"the leader's disk is checked elsewhere", []string{"n1"}, nil, ""},
		{"a majority without the full ones", []string{"n2", "n3"}, nil, ""},
		{"a majority is full", []string{"n2", "n3", "n4"}, nil, "n3 has a nearly full disk"},
		{"no majority without the full one", []string{"n2"}, []string{"n3", "n4"},
			"n2 has a nearly full disk; n3 can't be reached"},
		{"no majority answers", nil, []string{"n2", "n3", "n4"}, ""},
		{"a learner is full", []string{"n2", "n3", "n6"}, nil, ""},
	} {
		all := reports{}
		for _, id := range []string{"n1", "n2", "n3", "n4", "n5", "n6"} {
			all[id] = healthyReport(1)
			all[id].StorageFull = slices.Contains(test.full, id)
		}
		r := collect(t, without(all, test.dead), "n1", "n2", "n3", "n4", "n5", "n6?")
		got := r.WhyNoSpace()
		if (got != nil) != (test.want != "") || got != nil && !strings.Contains(*got, test.want) {
			t.Errorf("%s: WhyNoSpace() = %v, want %q", test.name, got, test.want)
		}
	}
}

func without(all reports, dead []string) reports {
	left := reports{}
	for id, r := range all {
		left[id] = r
	}
	for _, id := range dead {
		delete(left, id)
	}
	return left
}

func TestCheckVoters(t *testing.T) {
	t.Parallel()
	all := reports{
		"n1": healthyReport(1), "n2": healthyReport(1), "n3": healthyReport(1),
		"n4": healthyReport(1), "n5": healthyReport(1),
	}
	for _, test := range []struct {
		ids, dead []string
		removed   string
		fit       bool
	}{
		{[]string{"n1", "n2", "n3"}, nil, "n3", true},
		{[]string{"n1", "n2", "n3"}, []string{"n3"}, "n3", true},
		{[]string{"n1", "n2", "n3"}, []string{"n3"}, "n2", false},
		{[]string{"n1", "n2"}, nil, "n2", true},
		{[]string{"n1", "n2"}, []string{"n2"}, "n1", false},
		{[]string{"n1", "n2", "n3", "n4", "n5"}, []string{"n4", "n5"}, "n4", true},
		{[]string{"n1", "n2", "n3", "n4", "n5"}, []string{"n4", "n5"}, "n3", false},
		{[]string{"n1", "n2?"}, nil, "n1", false},
	} {
		r := collect(t, without(all, test.dead), test.ids...)
		err := CheckVoters(r.Voters(test.removed))
		if (err == nil) != test.fit || err != nil && !errors.Is(err, consent.ErrMembership) {
			t.Errorf("CheckVoters(%v with %v down, removing %s) = %v, want error: %t "+
				"(ErrMembership)", test.ids, test.dead, test.removed, err, !test.fit)
		}
	}
}

func TestCheckVotersMessage(t *testing.T) {
	t.Parallel()
	r := collect(t, reports{"n1": healthyReport(1), "n2": healthyReport(1)}, "n1", "n2", "n3")
	want := "membership change rejected: of the remaining 2 voters, 1 would be healthy, but " +
		"quorum requires 2 (n3 can't be reached): repair or remove the unhealthy ones first"
	if diff := cmp.Diff(want, CheckVoters(r.Voters("n2")).Error()); diff != "" {
		t.Errorf("CheckVoters() error mismatch (-want +got):\n%s", diff)
	}
}

func TestSuccessor(t *testing.T) {
	t.Parallel()
	idle := healthyReport(1000)
	idle.Ready = false
	r := collect(t,
		reports{
			"n1": healthyReport(1000), "n2": healthyReport(990), "n3": healthyReport(995),
			"n4": idle, "n5": healthyReport(1000),
		},
		"n1", "n2", "n3", "n4", "n5?")
	next, err := r.Successor()
	if err != nil || next.ID != "n3" {
		t.Errorf("Successor() = %v, %v, want n3 (the most up-to-date healthy voter)", next, err)
	}
	r = collect(t, reports{"n1": healthyReport(1000), "n2": healthyReport(1000), "n4": idle}, "n1",
		"n2?", "n4")
	if next, err := r.Successor(); !errors.Is(err, consent.ErrMembership) ||
		!strings.Contains(err.Error(), "n4 doesn't answer checks") {
		t.Errorf("Successor() = %v, %v, want ErrMembership explaining that n4 isn't ready",
			next, err)
	}
}

func TestCertificateFault(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		`n1 at a:1: unreached (connection error: desc = "transport: Error while dialing: connecting to ` +
			`node n1: dial tcp a:1: connect: connection refused")`: "",
		`n1 at a:1: unreached (connection error: desc = "transport: Error while dialing: connecting to ` +
			`node n1 at a:1: TLS: x509: certificate has expired or is not yet valid")`: ": TLS: x509: " +
			"certificate has expired or is not yet valid",
	} {
		if got := certificateProblem(errors.New(text)); got != want {
			t.Errorf("certificateProblem(%q) = %q, want %q", text, got, want)
		}
	}
}

// membersWithDisks returns the health of voters n1, n2, ... with the given log sync latencies. The
// leader is n1.
func membersWithDisks(tb testing.TB, syncs ...time.Duration) *Cluster {
	tb.Helper()
	answers, ids := reports{}, []string{}
	for i, sync := range syncs {
		id := "n" + string(rune('1'+i))
		ids = append(ids, id)
		answers[id] = healthyReport(1000)
		answers[id].LogSyncUs = sync.Microseconds()
	}
	h := collect(tb, answers, ids...)
	return &h
}

func TestFasterDisk(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	for _, test := range []struct {
		name   string
		syncs  []time.Duration
		faster string // member with a faster disk than n1
		next   string // successor of n1
		gives  bool   // whether n1 should step down
		named  string // slow-disk status text for n1
	}{
		{"all fast", []time.Duration{ms, ms, ms}, "", "n2", false, ""},
		{"not slow yet", []time.Duration{99 * ms, ms, ms}, "", "n2", false, ""},
		{"slow", []time.Duration{100 * ms, 20 * ms, 20 * ms}, "n2", "n2", true, "100ms (n2: 20ms)"},
		{"another is as slow", []time.Duration{1500 * ms, 1500 * ms, ms}, "n3", "n3", false,
			"1.5s (n3: 1ms)"},
		{"all slow", []time.Duration{1500 * ms, 1500 * ms, 400 * ms}, "", "n2", false, "1.5s"},
		{"all a little slow", []time.Duration{500 * ms, 500 * ms, 400 * ms}, "", "n2", false, ""},
		{"only another is slow", []time.Duration{ms, 1500 * ms, ms}, "", "n3", false, ""},
		{"others of an older version", []time.Duration{1500 * ms, 0, 0}, "", "n2", false, "1.5s"},
		{"alone", []time.Duration{1500 * ms}, "", "", false, "1.5s"},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			h := membersWithDisks(t, test.syncs...)
			idOf := func(m *Member) string {
				if m == nil {
					return ""
				}
				return m.ID
			}
			if got := idOf(h.FasterDisk(h.Find("n1"))); got != test.faster {
				t.Errorf("FasterDisk(n1) = %q, want %q", got, test.faster)
			}
			if next, _ := h.Successor(); idOf(next) != test.next {
				t.Errorf("Successor() = %q, want %q", idOf(next), test.next)
			}
			if gives := h.MajorityFaster(h.Find("n1")); gives != test.gives {
				t.Errorf("MajorityFaster(n1) = %t, want %t", gives, test.gives)
			}
			for i := range h.Members { // simulate a leaderless cluster
				h.Members[i].Unhealthy = "doesn't answer checks"
			}
			named, _ := strings.CutPrefix(h.SlowDisk(h.Find("n1")),
				"has a slow disk: a log sync takes ")
			if named != test.named {
				t.Errorf("SlowDisk(n1) = %q, want %q", named, test.named)
			}
		})
	}
}

// sumReport returns a healthy member's report with state checksums at indexes 10, 20 and so on.
// Zero checksums are omitted.
func sumReport(version string, sums ...uint64) *peerv1.ReportResponse {
	report := healthyReport(1000)
	report.Version = version
	for i, sum := range sums {
		if sum != 0 {
			report.Checksums = append(report.Checksums,
				&peerv1.StateChecksum{Index: uint64(10 * (i + 1)), Sum: sum})
		}
	}
	return report
}

func TestDifferentStates(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name    string
		members []*peerv1.ReportResponse
		want    string // joined DifferentState results
	}{
		{"equal", []*peerv1.ReportResponse{
			sumReport("1", 5, 6), sumReport("1", 5, 6), sumReport("1", 5, 6),
		}, ""},
		{"one is behind", []*peerv1.ReportResponse{
			sumReport("1", 5, 6), sumReport("1", 5), sumReport("1", 0, 6),
		}, ""},
		{"another version", []*peerv1.ReportResponse{
			sumReport("1", 5, 6), sumReport("2", 5, 7), sumReport("1", 5, 6),
		}, ""},
		{"no longer different", []*peerv1.ReportResponse{
			sumReport("1", 5, 6), sumReport("1", 4, 6), sumReport("1", 5, 6),
		}, ""},
		{"one of three differs", []*peerv1.ReportResponse{
			sumReport("1", 5, 6), sumReport("1", 5, 6), sumReport("1", 5, 7),
		}, "n3 has different records than n1 and n2 after entry 20"},
		{"one of two that answer differs", []*peerv1.ReportResponse{
			sumReport("1", 5, 6), nil, sumReport("1", 5, 7),
		}, "n1 has different records than n3 after entry 20; n3 has different records than n1 " +
			"after entry 20"},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			answers := reports{}
			for i, id := range []string{"n1", "n2", "n3"} {
				if test.members[i] != nil {
					answers[id] = test.members[i]
				}
			}
			h := collect(t, answers, "n1", "n2", "n3")
			var got []string
			for i := range h.Members {
				if text := h.DifferentState(&h.Members[i]); text != "" {
					got = append(got, h.Members[i].ID+" "+text)
				}
			}
			if text := strings.Join(got, "; "); text != test.want {
				t.Errorf("DifferentState() = %q, want %q", text, test.want)
			}
		})
	}
}

// TestOnlyAQuorumOutvotesAMember checks that learners don't count toward the majority when replica
// states diverge.
func TestOnlyAQuorumOutvotesAMember(t *testing.T) {
	t.Parallel()
	answers := reports{"n1": sumReport("1", 7), "n2": sumReport("1", 5), "n3": sumReport("1", 5)}
	for third, want := range map[string]string{"n3": "n2 n3", "n3?": ""} {
		all := collect(t, answers, "n1", "n2", third)
		got := all.CompareStates(all.Find("n1"))
		if len(got.Differing) != 2 || got.Index != 10 || JoinIDs(got.Majority, " ") != want {
			t.Errorf("CompareStates(n1) with %s = %+v, want 2 differing members at index 10 and "+
				"majority %q", third, got, want)
		}
	}
}
