package client

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/logs"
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

// TestOtherClusterWaitsForTheBound stops the only server of a cluster with a long staleness bound.
// A client, and a near cache as a sidecar has it, don't change to the other cluster meanwhile.
func TestOtherClusterWaitsForTheBound(t *testing.T) {
	t.Parallel()
	node, err := cluster.Open(t.Context(), cluster.Options{InMemory: true, MaxStaleness: time.Hour})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = node.Close() })
	r := &fixture{node: node}
	r.fill(t)
	for name, learnBound := range map[string]func(*testing.T, string) *shared{
		"client": func(t *testing.T, target string) *shared {
			t.Helper()
			c := dial(t, target)
			testwait.For(t, "an answer", func() bool {
				_, err := c.Check(t.Context(), Question{Subject: anna, Permission: newsletter})
				return err == nil
			})
			return c.shared
		},
		"client that only writes": func(t *testing.T, target string) *shared {
			t.Helper()
			return dial(t, target).shared
		},
		"sidecar": func(t *testing.T, target string) *shared {
			t.Helper()
			c := &shared{mistakeLimiter: logs.NewLimiter(mistakeInterval, time.Now)}
			conn, err := connect(target, ConnOptions{}, c)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = conn.Close() })
			near, err := NewNearCache(NearOptions{Conn: conn})
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(near.Close)
			testwait.For(t, "the bound", func() bool { return c.streams.bound.Load() != 0 })
			return c
		},
	} {
		t.Run(name, func(t *testing.T) {
			serve := func(id string) *testServer {
				return r.serve(t, "127.0.0.1:0", func(o *server.Options) {
					o.ClusterID = func() string { return id }
				})
			}
			own, other := serve("own"), serve("other")
			chooser := learnBound(t, own.address+","+other.address).lbPolicy.Load().cluster
			// state returns the choice as it is when the own cluster has been away for a time.
			state := func(away time.Duration) (chosen string, isHere bool, answered int) {
				chooser.mu.Lock()
				defer chooser.mu.Unlock()
				chooser.seenAt = time.Now().Add(-away)
				chooser.choose()
				return chooser.chosen, chooser.isServed, len(chooser.answered)
			}
			testwait.For(t, "both to name their cluster", func() bool {
				chosen, _, answered := state(0)
				return chosen == "own" && answered == 2
			})
			own.stop(t)
			testwait.For(t, "the loss", func() bool { _, isHere, _ := state(0); return !isHere })
			if chosen, _, _ := state(59 * time.Minute); chosen != "own" {
				t.Errorf("it changed to cluster %s within the bound", chosen)
			}
			if chosen, _, _ := state(61 * time.Minute); chosen != "other" {
				t.Errorf("it stays with cluster %s after the bound", chosen)
			}
		})
	}
}

// TestCopyOfAReplica has two processes with one node id in a client's list. Only the first is
// asked, at both of its addresses. The second takes over afterwards, as a moved replica has to.
func TestCopyOfAReplica(t *testing.T) {
	t.Parallel()
	r := readOnlyFixture(t, 0)
	serve := func() (*testServer, *checkCounter) {
		counter := new(checkCounter)
		return r.serve(t, "127.0.0.1:0", func(o *server.Options) {
			o.ClusterID, o.NodeID, o.StatsHandler = func() string { return "own" }, "n1", counter
		}), counter
	}
	own, _ := serve()
	clone, askedClone := serve()
	alias, log := strings.Replace(own.address, "127.0.0.1", "localhost", 1), new(logtest.Recorder)
	c := dial(t, own.address+","+clone.address+","+alias, WithLogger(log.Logger()))
	check := func() bool {
		_, err := c.Check(t.Context(), Question{Subject: "anna", Permission: newsletter})
		return err == nil
	}
	testwait.For(t, "the refusal", func() bool {
		return strings.Contains(log.String(), clone.address+" and "+own.address+" both run replica n1")
	})
	testwait.For(t, "an answer", check)
	before := askedClone.asked.Load()
	for range 50 {
		check()
	}
	if got := askedClone.asked.Load() - before; got > 0 {
		t.Errorf("the copy was asked %d times", got)
	}
	if strings.Contains(log.String(), alias+" and "+own.address) {
		t.Errorf("one process at two addresses was refused:\n%s", log)
	}
	own.stop(t)
	testwait.For(t, "the change", func() bool { return check() && askedClone.asked.Load() > before })
}
