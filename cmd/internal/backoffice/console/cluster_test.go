package console

import (
	"context"
	"net"
	"net/http"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// fakeCluster is a ClusterService that returns a fixed status.
type fakeCluster struct {
	consentv1.UnimplementedClusterServiceServer
	status *consentv1.GetClusterStatusResponse
}

func (f *fakeCluster) GetClusterStatus(
	context.Context, *consentv1.GetClusterStatusRequest,
) (*consentv1.GetClusterStatusResponse, error) {
	return f.status, nil
}

// openFake returns a browser for a console whose server reports the given cluster status.
func openFake(t *testing.T, status *consentv1.GetClusterStatusResponse) *browser {
	t.Helper()
	path := testnet.SocketPath(t)
	listener, err := new(net.ListenConfig).Listen(t.Context(), "unix", path)
	if err != nil {
		t.Fatal(err)
	}
	s := grpc.NewServer()
	consentv1.RegisterClusterServiceServer(s, &fakeCluster{status: status})
	served := make(chan error, 1)
	go func() { served <- s.Serve(listener) }()
	t.Cleanup(func() { s.Stop(); <-served })
	c, err := client.Dial(t.Context(), "unix://"+path, client.WithoutWaiting())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return open(t, c)
}

// threeReplicas returns the status of a healthy three-node cluster with n1 as leader.
func threeReplicas() *consentv1.GetClusterStatusResponse {
	status := &consentv1.GetClusterStatusResponse{
		Leader: "n1", LeadsSince: timestamppb.New(time.Now().Add(-48 * time.Hour)),
		FailuresTolerated: 1,
	}
	for _, id := range []string{"n1", "n2", "n3"} {
		status.Members = append(status.Members, &consentv1.Member{
			Id: id, Role: consentv1.MemberRole_MEMBER_ROLE_VOTER, Answered: true, Healthy: true,
			MemoryBytes: 2e9, MemoryLimitBytes: 8e9, DiskFreeBytes: 83e9,
			Load: &consentv1.MemberLoad{
				ChecksPerSecond: 700, CheckP50: durationpb.New(25 * time.Microsecond),
				CheckP99: durationpb.New(250 * time.Microsecond),
			},
		})
	}
	return status
}

func TestClusterPage(t *testing.T) {
	t.Parallel()
	b := open(t, newClient(t))
	b.get("/cluster", http.StatusOK).mustHave(t, "All is well", "healthy", "a single replica",
		"There were no checks")
}

func TestClusterPageSaysWhatIsWrong(t *testing.T) {
	t.Parallel()
	since := timestamppb.New(time.Now().Add(-24 * time.Hour))
	for name, test := range map[string]struct {
		change func(*consentv1.GetClusterStatusResponse)
		want   []string
	}{
		"nothing": {func(*consentv1.GetClusterStatusResponse) {}, []string{
			"<h1>All is well</h1>", "may still fail: 1 of 3", "Now 2,100, at most 2,100",
			"answered within 0.25 ms", "Now 25 %", "2 GB of 8 GB", "83 GB",
		}},
		"unreachable": {func(s *consentv1.GetClusterStatusResponse) {
			s.FailuresTolerated = 0
			s.Members[2] = &consentv1.Member{
				Id: "n3", Role: consentv1.MemberRole_MEMBER_ROLE_VOTER, UnhealthySince: since,
				UnhealthyBecause: "can't be reached",
			}
		}, []string{
			"<h1>n3 can&#39;t be reached</h1>", "If another voter fails, nothing can be written",
			"since " + since.AsTime().Format("2 Jan 2006, 15:04") + ".",
			"consentd cluster remove n3 --addr n1:7433</pre>",
		}},
		"unhealthy since an earlier leader": {func(s *consentv1.GetClusterStatusResponse) {
			s.Members[1].Healthy, s.Members[1].UnhealthyBecause = false, "has a nearly full disk"
			s.Members[1].UnhealthySince, s.LeadsSince = since, since
		}, []string{
			"<h1>n2 isn&#39;t healthy</h1>", "has a nearly full disk", "or earlier",
			"consentd cluster status --wait-healthy --addr n1:7433</pre>",
		}},
		"no leader": {func(s *consentv1.GetClusterStatusResponse) { s.Leader = "" }, []string{
			"consentd is down", "Tell IT.", "More than half of the voters",
		}},
		"certificate": {func(s *consentv1.GetClusterStatusResponse) {
			s.Members[0].CertificateExpires = timestamppb.New(time.Now().Add(100 * 24 * time.Hour))
			s.Members[0].PeerCertificateExpires = timestamppb.New(time.Now().Add(24 * time.Hour))
		}, []string{
			"A certificate ends soon",
			"n1: the certificate ends " + time.Now().UTC().Add(24*time.Hour).Format("2 Jan 2006"),
		}},
		"no load yet": {func(s *consentv1.GetClusterStatusResponse) {
			for _, m := range s.GetMembers() {
				m.Load, m.DiskFreeBytes = nil, 0
			}
		}, []string{"All is well", "These replicas don&#39;t report their load yet"}},
	} {
		t.Run(name, func(t *testing.T) {
			status := threeReplicas()
			test.change(status)
			b := openFake(t, status)
			b.console.o.CommandFlags = "--addr n1:7433"
			page := b.get("/cluster", http.StatusOK)
			page.mustHave(t, test.want...)
			if name == "no load yet" && strings.Contains(page.text, "<figure") {
				t.Error("cluster page contains a plot, want none without load data")
			}
		})
	}
}

func TestClusterPageWithoutReplicas(t *testing.T) {
	t.Parallel()
	b := newConsole(t, Options{
		Client:        unreachable(t),
		Servers:       "n1:7433",
		AnswerTimeout: 50 * time.Millisecond,
	})
	b.openLink()

	// Replicas that the console doesn't know may be working.
	page := b.get("/cluster", http.StatusOK)
	page.mustHave(t, "<h1>The console can&#39;t reach n1:7433</h1>", "list all of them in --addr",
		"consentd cluster status --wait-healthy")
	page.mustLack(t, "consentd is down", "Send nothing")
}

// TestLoadHistory polls the cluster load for more than an hour, and checks that polling stops once
// the session's token is rejected.
func TestLoadHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var h loadHistory
		ctx, stop := context.WithCancel(t.Context())
		var asked atomic.Int32
		var refused atomic.Bool
		ask := func(context.Context) (*consentv1.GetClusterStatusResponse, error) {
			asked.Add(1)
			if refused.Load() {
				return nil, client.ErrClosed
			}
			return threeReplicas(), nil
		}
		h.poll(ctx, ask)
		h.poll(ctx, ask) // no-op: already polling
		time.Sleep(2*historyLength + time.Second)
		if n, want := asked.Load(), int32(2*historyLength/sampleInterval); n != want {
			t.Errorf("got %d status requests in two hours, want %d", n, want)
		}
		samples := h.record(nil, time.Now())
		if n := len(samples); n != int(historyLength/sampleInterval) || samples[0].checks != 2100 {
			t.Errorf("got %d samples starting with %+v, want one hour of samples at 2100 checks/s",
				n, samples[0])
		}
		asked.Store(0)
		refused.Store(true)
		time.Sleep(historyLength)
		if n := asked.Load(); n != 1 {
			t.Errorf("got %d status requests after the session ended, want 1", n)
		}
		refused.Store(false)
		h.poll(ctx, ask) // a new session restarts polling
		time.Sleep(sampleInterval + time.Second)
		stop()
		h.poll(ctx, ask) // no-op: the context is canceled
		time.Sleep(historyLength)
		if n := asked.Load(); n != 2 {
			t.Errorf("got %d status requests, want 2 (none after cancellation)", n)
		}
	})
}

// TestPlot plots two consecutive samples and a third sample after a gap.
func TestPlot(t *testing.T) {
	t.Parallel()
	now := time.Date(2026, 12, 21, 10, 15, 0, 0, time.UTC)
	var samples []loadSample
	for _, s := range []struct {
		ago   time.Duration
		value float64
	}{{time.Hour, 0}, {time.Hour - 30*time.Second, 3000}, {0, 1500}} {
		samples = append(samples, loadSample{at: now.Add(-s.ago), checks: s.value})
	}
	r := &request{console: &Console{o: Options{Zone: time.UTC}}, language: 1}
	got := r.plot(samples, now, func(s loadSample) float64 { return s.checks })
	want := plotData{
		Now: 1500, Most: 3000, At: "09:15", Top: 5000, Middle: 2500,
		Lines: []string{"M0.0 180.0h1L5.0 72.0M600.0 126.0h1"},
	}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("plot() mismatch (-want +got):\n%s", diff)
	}
}

// TestCloseEndsGoroutines checks that Close stops background goroutines such as the load poller.
func TestCloseEndsGoroutines(t *testing.T) {
	t.Parallel()
	b := openFake(t, threeReplicas())
	b.get("/cluster", http.StatusOK)
	count := func() int {
		stacks := make([]byte, 1<<20)
		return strings.Count(string(stacks[:runtime.Stack(stacks, true)]), "loadHistory).poll.func")
	}
	before := count()
	b.console.Close()
	testwait.For(t, "the poll to end", func() bool { return count() < before })
}
