package client

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/logtest"
	"github.com/consentd/consentd/internal/test/testwait"
	"github.com/consentd/consentd/server"
	"google.golang.org/grpc/stats"
)

// checkCounter counts the questions that a server gets.
type checkCounter struct {
	stats.Handler

	asked atomic.Int64
}

type isCheck struct{}

func (*checkCounter) TagRPC(ctx context.Context, info *stats.RPCTagInfo) context.Context {
	return context.WithValue(ctx, isCheck{},
		strings.HasPrefix(info.FullMethodName, "/consent.v1.PermissionService/"))
}

func (c *checkCounter) HandleRPC(ctx context.Context, s stats.RPCStats) {
	if _, isMessage := s.(*stats.InPayload); isMessage && ctx.Value(isCheck{}) == true {
		c.asked.Add(1)
	}
}

func (*checkCounter) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context { return ctx }

func (*checkCounter) HandleConn(context.Context, stats.ConnStats) {}

// TestOneCluster has an address of another cluster in a client's list. That one isn't asked while a
// replica of the client's cluster is connected, even if it isn't ready. It takes over afterwards.
func TestOneCluster(t *testing.T) {
	t.Parallel()
	r := readOnlyFixture(t, 0)
	var isStale atomic.Bool
	serve := func(address, cluster string) (*testServer, *checkCounter) {
		counter := new(checkCounter)
		return r.serve(t, address, func(o *server.Options) {
			o.ClusterID, o.StatsHandler = func() string { return cluster }, counter
			o.Ready = func() error {
				if cluster == "own" && isStale.Load() {
					return consent.ErrStale
				}
				return nil
			}
		}), counter
	}
	reused, _ := serve("127.0.0.1:0", "own")
	own, asked := serve("127.0.0.1:0", "own")
	log := new(logtest.Recorder)
	c := dial(t, reused.address+","+own.address, WithTimeout(200*time.Millisecond),
		WithLogger(log.Logger()))
	check := func() error {
		_, err := c.Check(t.Context(), Question{Subject: "anna", Permission: newsletter})
		return err
	}
	waitFor := func(counter *checkCounter) {
		t.Helper()
		before := counter.asked.Load()
		testwait.For(t, "an answer of the right cluster", func() bool {
			return check() == nil && counter.asked.Load() > before
		})
	}
	testwait.For(t, "an answer", func() bool { return check() == nil })
	testwait.For(t, "both replicas to name their cluster", func() bool {
		chooser := c.lbPolicy.Load().cluster
		chooser.mu.Lock()
		defer chooser.mu.Unlock()
		return len(chooser.answered) == 2
	})
	reused.stop(t)
	_, askedOther := serve(reused.address, "other")
	isStale.Store(true)
	refusal := reused.address + " has cluster other, but this client uses cluster own of " +
		own.address
	testwait.For(t, "the refusal", func() bool { return strings.Contains(log.String(), refusal) })
	for began := time.Now(); time.Since(began) < otherClusterWait+time.Second/2; {
		if _ = check(); askedOther.asked.Load() > 0 {
			t.Fatal("the other cluster was asked")
		}
	}
	isStale.Store(false)
	waitFor(asked)
	own.stop(t)
	waitFor(askedOther)
	if !strings.Contains(log.String(), "changing to another cluster") {
		t.Errorf("the change isn't logged:\n%s", log)
	}
}

// TestLateFirstAddress starts the server of the first address a moment after the client. The client
// changes to its cluster, and its open streams too.
func TestLateFirstAddress(t *testing.T) {
	t.Parallel()
	r := readOnlyFixture(t, 0)
	counters := map[string]*checkCounter{"own": {}, "other": {}}
	serve := func(address, cluster string) *testServer {
		return r.serve(t, address, func(o *server.Options) {
			o.ClusterID, o.StatsHandler = func() string { return cluster }, counters[cluster]
		})
	}
	own, other := serve("127.0.0.1:0", "own"), serve("127.0.0.1:0", "other")
	own.stop(t)
	c := dial(t, own.address+","+other.address)
	check := func() bool {
		_, err := c.Check(t.Context(), Question{Subject: "anna", Permission: newsletter})
		return err == nil
	}
	testwait.For(t, "an answer", check)
	chooser := c.lbPolicy.Load().cluster
	chooser.mu.Lock()
	chooser.startedAt = time.Now().Add(time.Hour) // however busy the machine is
	chooser.mu.Unlock()
	serve(own.address, "own")
	testwait.For(t, "the change", func() bool { return check() && counters["own"].asked.Load() > 0 })
	before := counters["other"].asked.Load()
	for range 50 {
		check()
	}
	if got := counters["other"].asked.Load() - before; got > 0 {
		t.Errorf("the other cluster was asked %d more times", got)
	}
}
