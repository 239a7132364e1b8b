package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"
)

// reports are the reports of members by id. Other members are unreachable.
type reports map[string]*peerv1.ReportResponse

func (r reports) report(_ context.Context, of Peer) (*peerv1.ReportResponse, error) {
	if answer := r[of.ID]; answer != nil {
		return answer, nil
	}
	return nil, fmt.Errorf("%w: connection refused", consent.ErrUnreached)
}

// healthyReport returns the report of a healthy member at term 4 that has applied some entries.
func healthyReport(applied uint64) *peerv1.ReportResponse {
	return &peerv1.ReportResponse{
		Term: 4, LastIndex: applied, Applied: applied, Ready: true, LastContactMs: 10,
	}
}

// serversOf returns a configuration of voters, and of learners with a trailing question mark.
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

func collect(tb testing.TB, answers reports, ids ...string) health {
	tb.Helper()
	return collectHealth(tb.Context(), serversOf(ids...), "n1", time.Second, answers.report)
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
		{"can't be asked", nil, "can't be reached"},
		{"other term", &peerv1.ReportResponse{Term: 5, Applied: 1000, Ready: true},
			"is at term 5 while the cluster is at 4"},
		{"silence", &peerv1.ReportResponse{Term: 4, Applied: 1000, Ready: true,
			LastContactMs: 1001}, "last heard of the leader 1.001s ago"},
		{"never heard",
			&peerv1.ReportResponse{Term: 4, Applied: 1000, Ready: true, LastContactMs: -1},
			"has never heard of the leader"},
		{"not ready", &peerv1.ReportResponse{Term: 4, Applied: 1000}, "doesn't answer checks"},
		{"full", &peerv1.ReportResponse{Term: 4, Applied: 1000, Ready: true, StorageFull: true},
			"has a nearly full disk"},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			r := collect(t, reports{"n1": healthyReport(1000), "n2": test.report}, "n2", "n1")
			if got := r.find("n2").unhealthy; got != test.ill {
				t.Errorf("n2 %q, want %q", got, test.ill)
			}
			if r.members[0].ID != "n1" || r.term != 4 {
				t.Errorf("got %v at term %d, want n1 first and term 4", r.members, r.term)
			}
		})
	}
}

func TestHealthWithoutLeader(t *testing.T) {
	t.Parallel()
	late := healthyReport(300)
	late.Term = 3
	r := collectHealth(t.Context(), serversOf("n1", "n2"), "", time.Second,
		reports{"n1": healthyReport(1000), "n2": late}.report)
	if r.term != 4 || r.find("n2").lag != 700 {
		t.Errorf("got term %d, n2 trailing by %d; want the newest term and the longest state, 4 "+
			"and 700", r.term, r.find("n2").lag)
	}
}

// TestHealthTimeout: unreachable members delay the collection by the timeout of a single report.
func TestHealthTimeout(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		r := collectHealth(t.Context(), serversOf("n1", "n2", "n3"), "n1", time.Second,
			func(ctx context.Context, of Peer) (*peerv1.ReportResponse, error) {
				if of.ID == "n1" {
					return healthyReport(1), nil
				}
				<-ctx.Done()
				return nil, ctx.Err()
			})
		if took := time.Since(began); took != reportTimeout {
			t.Errorf("it took %s, want %s", took, reportTimeout)
		}
		if countHealthy(r.members) != 1 || r.find("n3").unhealthy != "doesn't answer" {
			t.Errorf("got %v, want n1 alone healthy, and the others not answering", r.members)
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
		if got := r.failuresTolerated(); got != test.want {
			t.Errorf("%v without %v tolerate %d failures, want %d", test.ids, test.dead, got,
				test.want)
		}
	}
}

// TestFullDiskToleratesLess: a leader with a full disk takes only denials, however many other
// voters are healthy. A follower with a full disk counts as failed.
func TestFullDiskToleratesLess(t *testing.T) {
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
		if got := r.failuresTolerated(); got != want {
			t.Errorf("with the disk of %s full %d failures are tolerated, want %d", id, got, want)
		}
	}
}

func TestSpaceless(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name       string
		full, dead []string
		want       string // part of the reason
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
		got := r.whyNoSpace()
		if (got != nil) != (test.want != "") || got != nil && !strings.Contains(*got, test.want) {
			t.Errorf("%s: got %v, want %q", test.name, got, test.want)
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
		err := checkVoters(r.voters(test.removed))
		if (err == nil) != test.fit || err != nil && !errors.Is(err, consent.ErrMembership) {
			t.Errorf("%v with %v dead, without %s: %v, want it fit: %t", test.ids, test.dead,
				test.removed, err, test.fit)
		}
	}
}

func TestCheckVotersMessage(t *testing.T) {
	t.Parallel()
	r := collect(t, reports{"n1": healthyReport(1), "n2": healthyReport(1)}, "n1", "n2", "n3")
	want := "this change of the members isn't possible: of the remaining 2 voters, 1 would be " +
		"healthy, but writes need 2 (n3 can't be reached): repair or remove the unhealthy ones first"
	if diff := cmp.Diff(want, checkVoters(r.voters("n2")).Error()); diff != "" {
		t.Errorf("the refusal (-want +got):\n%s", diff)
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
	next, err := r.successor()
	if err != nil || next.ID != "n3" {
		t.Errorf("got %v, %v; want n3, which is healthy, votes, and has the newest log", next, err)
	}
	r = collect(t, reports{"n1": healthyReport(1000), "n2": healthyReport(1000), "n4": idle}, "n1",
		"n2?", "n4")
	if next, err := r.successor(); !errors.Is(err, consent.ErrMembership) ||
		!strings.Contains(err.Error(), "n4 doesn't answer checks") {
		t.Errorf("got %v, %v; want a refusal that says why it can't be n4", next, err)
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
		if got := certificateFault(errors.New(text)); got != want {
			t.Errorf("%s\ngot %q, want %q", text, got, want)
		}
	}
}
