package client

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/consentd/consentd/cache/nearcache"
	"github.com/consentd/consentd/client/internal/serverstate"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server"
	"google.golang.org/grpc"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
)

// These tests run real servers behind proxies that add latency. They wait for conditions and make
// no timing assertions.

// asReplica makes a server report a cluster ID and a node ID, as "consentd serve" does.
func asReplica(o *server.Options) {
	o.ClusterID = func() string { return "cluster" }
	o.NodeID = fmt.Sprint("n", replicaCount.Add(1))
}

var replicaCount atomic.Int64

// follower is a near cache with its own connection, as in a sidecar.
type follower struct {
	*nearcache.Cache
	conn         *grpc.ClientConn
	unaryFills   atomic.Int64
	healthChecks atomic.Int64 // sent on behalf of the sidecar's clients
}

// follow starts a follower and waits until it is ready.
func follow(t *testing.T, target string) *follower {
	t.Helper()
	f := new(follower)
	countCalls := grpc.WithChainUnaryInterceptor(func(
		ctx context.Context, method string, request, reply any, conn *grpc.ClientConn,
		invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
	) error {
		switch method {
		case consentv1.WatchService_Fill_FullMethodName:
			f.unaryFills.Add(1)
		case healthpb.Health_Check_FullMethodName:
			f.healthChecks.Add(1)
		}
		return invoke(ctx, method, request, reply, conn, opts...)
	})

	var err error
	if f.conn, err = Connect(target, ConnOptions{More: []grpc.DialOption{countCalls}}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { f.conn.Close() })
	f.Cache, err = NewNearCache(nearcache.Options{Conn: f.conn, MaxBytes: nearBytes})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(f.Close)

	awaitNil(t, f.Ready)
	return f
}

func (f *follower) look(ctx context.Context, subject string) error {
	view, err := f.View(ctx, consent.Consistency{})
	if err == nil {
		_, _, err = f.Lookup(ctx, view.Tenants[defaultTenant], subject)
	}
	return err
}

// fleetFixture returns a fixture whose servers act as replicas.
func fleetFixture(t *testing.T, servers int, change ...func(*server.Options)) *fixture {
	t.Helper()
	return newFixture(t, servers, append(change, asReplica)...)
}

// startSidecar starts a sidecar backed by f and returns its address.
func (r *fixture) startSidecar(t *testing.T, f *follower) string {
	t.Helper()
	return r.serve(t, "127.0.0.1:0", func(o *server.Options) {
		*o = server.Options{State: f.Cache, Upstream: f.conn, Ready: f.Ready, Logger: o.Logger}
	}).address
}

// TestBurstOfMisses triggers concurrent misses in a fleet of caches. Each cache must request each
// record only once, even though responses are slow.
func TestBurstOfMisses(t *testing.T) {
	testlong.Skip(t)
	const caches, misses = 20, 10
	proxy := testnet.NewProxy(t, fleetFixture(t, 1).target(), 80*time.Millisecond)
	fleet := make([]*follower, caches)
	var starting sync.WaitGroup
	for i := range fleet {
		starting.Go(func() { fleet[i] = follow(t, proxy.Address) })
	}
	starting.Wait()

	var callers sync.WaitGroup
	for _, f := range fleet {
		for i := range misses {
			callers.Go(func() {
				if err := f.look(t.Context(), fmt.Sprint("visitor-", i)); err != nil {
					t.Error(err)
				}
			})
		}
	}
	callers.Wait()

	// A new client learns the size of the fleet.
	next := dial(t, proxy.Address)
	awaitNil(t, func() error {
		if clients := next.servers().replicas[0].clients.Load(); clients <= caches {
			return fmt.Errorf("replica reported %d clients, want more than %d", clients, caches)
		}
		return nil
	})

	for _, f := range fleet {
		stats := f.Stats()
		if f.unaryFills.Load() != 0 || stats.Fills != misses {
			t.Fatalf("got %d unary fills and stats %+v, want 0 unary fills and Fills = %d",
				f.unaryFills.Load(), stats, misses)
		}
	}
}

// TestDistantSidecar covers a sidecar whose round-trip time to its replica exceeds the check
// deadline.
func TestDistantSidecar(t *testing.T) {
	testlong.Skip(t)
	r := fleetFixture(t, 1)
	proxy := testnet.NewProxy(t, r.target(), 150*time.Millisecond)
	upstream := follow(t, proxy.Address)
	c := dial(t, r.startSidecar(t, upstream), WithTimeout(20*time.Millisecond))
	check := func(subject string) error {
		_, err := c.Check(t.Context(), Question{Subject: subject, Permission: newsletter})
		return err
	}

	// A record that arrives after the deadline is cached and serves a later check.
	awaitNil(t, func() error { return check(anna) })

	// A client with fallbacks uses a sidecar only after the sidecar has reported its cluster ID.
	awaitNil(t, func() error {
		pinner := c.lbPolicy.Load().cluster
		pinner.mu.Lock()
		defer pinner.mu.Unlock()
		if pinner.chosen == "" {
			return errors.New("the sidecar hasn't named its cluster")
		}
		return nil
	})

	// Cache misses that hang must not open the circuit breaker, which would also block cached ids.
	healthChecks := upstream.healthChecks.Load()
	defer proxy.Freeze()()
	for i := range 40 {
		if err := check(fmt.Sprint("visitor-", i)); errors.Is(err, errBreakerOpen) || err == nil {
			t.Fatalf("Check(uncached id %d) = %v, want an error other than errBreakerOpen", i, err)
		}
	}
	if state := c.servers().states[0].State(); state == serverstate.Stalled {
		t.Errorf("sidecar state = %v, want any state but Stalled", state)
	}
	if more := upstream.healthChecks.Load() - healthChecks; more > 0 {
		t.Errorf("client probes caused %d upstream health checks, want 0", more)
	}
}

// TestFollowersLeaveDrainingConnections checks that a follower moves its stream to a new connection
// after the server's --max-connection-age, without losing its cache.
func TestFollowersLeaveDrainingConnections(t *testing.T) {
	testlong.Skip(t)
	r := fleetFixture(t, 1, func(o *server.Options) { o.MaxConnectionAge = 500 * time.Millisecond })
	f := follow(t, r.target())
	if err := f.look(t.Context(), anna); err != nil {
		t.Fatal(err)
	}

	awaitNil(t, func() error {
		if f.Stats().Moves == 0 {
			return errors.New("the stream hasn't moved")
		}
		return nil
	})
	if err := f.look(t.Context(), anna); err != nil {
		t.Fatal(err)
	}
	if stats := f.Stats(); stats.Fills != 1 || stats.Resets != 1 {
		t.Errorf("Stats() = %+v, want 1 fill and 1 reset", stats)
	}
}
