package client

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/test/logtest"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testwait"
	"github.com/consentd/consentd/server"
	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/stats"
)

// checkCounter counts the check requests that a server receives.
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

// TestOneCluster puts a server from a different cluster in the client's address list. That server
// must get no checks, whether the client's cluster is ready, stale or down.
func TestOneCluster(t *testing.T) {
	testlong.Skip(t)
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
	reused, _ := serve(testnet.FreeAddress(t), "own")
	own, asked := serve(testnet.FreeAddress(t), "own")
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
		testwait.For(t, "a response from the pinned cluster", func() bool {
			return check() == nil && counter.asked.Load() > before
		})
	}
	testwait.For(t, "a successful check", func() bool { return check() == nil })
	testwait.For(t, "both replicas to report their cluster id", func() bool {
		return namedClusters(c) == 2
	})
	reused.stop(t)
	_, askedOther := serve(reused.address, "other")
	isStale.Store(true)
	refusal := reused.address + " belongs to cluster other, but this client uses cluster own at " +
		own.address
	testwait.For(t, "the rejection to be logged", func() bool {
		return strings.Contains(log.String(), refusal)
	})
	testwait.For(t, "all replicas to become unusable", func() bool {
		_ = check() // an open stream may still get an answer from the stale replica
		return c.servers().connectivity != connectivity.Ready
	})
	isStale.Store(false)
	waitFor(asked)

	own.stop(t)
	testwait.For(t, "a cluster mismatch error", func() bool {
		return apierrors.IsOtherCluster(check())
	})
	if got := askedOther.asked.Load(); got > 0 {
		t.Errorf("the other cluster got %d checks, want none", got)
	}
}

// namedClusters returns the number of connected servers that have reported their cluster ID to c.
func namedClusters(c *Client) int {
	pinner := c.lbPolicy.Load().cluster
	pinner.mu.Lock()
	defer pinner.mu.Unlock()
	_, answered := pinner.firstWithCluster(nil)
	return answered
}

// TestReplacedCluster restarts a client's only server with a different cluster ID, and then with
// the original ID.
func TestReplacedCluster(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	const dev = apierrors.DevClusterPrefix
	const nobodyListens = "127.0.0.1:1"
	idle := WithDialOptions(grpc.WithIdleTimeout(500 * time.Millisecond))

	for _, test := range []struct {
		name, first, second string
		options             []Option
		idles, follows      bool
	}{
		{name: "one address", first: "own", second: "other"},
		{name: "unary calls", first: "own", second: "other", options: []Option{WithUnaryCalls()}},
		{name: "near cache", first: "own", second: "other", options: []Option{WithNearCache(0)}},
		{name: "fallback", first: "own", second: "other",
			options: []Option{WithFallback(nobodyListens)}},
		{name: "idle connection", first: "own", second: "other", idles: true,
			options: []Option{WithUnaryCalls(), idle}},
		{name: "real to development", first: "own", second: dev + "2"},
		{name: "development to real", first: dev + "1", second: "other"},
		{name: "development", first: dev + "1", second: dev + "2", follows: true},
	} {
		t.Run(test.name, func(t *testing.T) {
			t.Parallel()
			r := newFixture(t, 0)
			serve := func(address, cluster string) *testServer {
				return r.serve(t, address, func(o *server.Options) {
					o.ClusterID = func() string { return cluster }
				})
			}
			first := serve(testnet.FreeAddress(t), test.first)
			log := new(logtest.Recorder)
			c := dial(t, first.address, append(test.options, WithLogger(log.Logger()),
				WithTimeout(300*time.Millisecond), WithWriteTimeout(300*time.Millisecond))...)
			check := func() error {
				_, err := c.Check(t.Context(), Question{Subject: anna, Permission: newsletter})
				return err
			}
			testwait.For(t, "a successful check", func() bool {
				return check() == nil && namedClusters(c) > 0
			})

			first.stop(t)
			if test.idles {
				testwait.For(t, "idleness", func() bool { return c.servers() == noServers })
			}
			second := serve(first.address, test.second)
			if test.follows {
				testwait.For(t, "an answer after the restart", func() bool { return check() == nil })
				return
			}

			testwait.For(t, "a check to report the cluster mismatch", func() bool {
				return apierrors.IsOtherCluster(apierrors.WithText(check(), "reworded"))
			})
			testwait.For(t, "a write to report the cluster mismatch", func() bool {
				return apierrors.IsOtherCluster(c.Withdraw(t.Context(), "ben", newsletter))
			})
			if !strings.Contains(log.String(), apierrors.OtherClusterRemedy) {
				t.Errorf("log does not contain OtherClusterRemedy:\n%s", log)
			}

			second.stop(t)
			serve(first.address, test.first)
			testwait.For(t, "the client to recover", func() bool { return check() == nil })
		})
	}
}

// TestStartingReplicaOfAnotherCluster connects without gRPC's health checks, as the CLI does, to a
// replica that has no cluster yet.
func TestStartingReplicaOfAnotherCluster(t *testing.T) {
	t.Parallel()
	r := readOnlyFixture(t, 0)
	own := r.serve(t, testnet.FreeAddress(t), func(o *server.Options) {
		o.ClusterID = func() string { return "own" }
	})
	c := dial(t, own.address, WithTimeout(300*time.Millisecond),
		WithDialOptions(grpc.WithDisableHealthCheck()))
	testwait.For(t, "the cluster's id", func() bool { return namedClusters(c) > 0 })
	own.stop(t)

	var hasAnswered atomic.Bool
	r.serve(t, own.address, func(o *server.Options) {
		o.Ready = func() error { return consent.ErrNotReady }
		o.ClusterID = func() string {
			if hasAnswered.Swap(true) {
				return "other"
			}
			return ""
		}
	})
	testwait.For(t, "a cluster mismatch error", func() bool {
		_, err := c.Check(t.Context(), Question{Subject: anna, Permission: newsletter})
		return apierrors.IsOtherCluster(err)
	})
}

// TestClonedReplica gives a client two processes with the same node ID. Only the first gets
// requests, at either of its addresses. The second takes over when the first stops, which is
// required to support moving a replica.
func TestClonedReplica(t *testing.T) {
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
	testwait.For(t, "the rejection to be logged", func() bool {
		return strings.Contains(log.String(), clone.address+" and "+own.address+" both run replica n1")
	})
	testwait.For(t, "a successful check", check)
	before := askedClone.asked.Load()
	for range 50 {
		check()
	}
	if got := askedClone.asked.Load() - before; got > 0 {
		t.Errorf("cloned replica got %d checks, want 0", got)
	}
	if strings.Contains(log.String(), alias+" and "+own.address) {
		t.Errorf("client rejected one process at two addresses as a clone; log:\n%s", log)
	}
	own.stop(t)
	testwait.For(t, "failover to the clone", func() bool {
		return check() && askedClone.asked.Load() > before
	})
}
