package client

import (
	"sync/atomic"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testwait"
	"github.com/consentd/consentd/server"
	"google.golang.org/grpc/balancer"
)

type hookedSubConn struct {
	balancer.SubConn
	duringShutdown func()
}

func (s hookedSubConn) Shutdown() { s.duringShutdown() }

type countedResets int

func (c *countedResets) ResetConnectBackoff() { *c++ }

// gRPC's reset of the backoff isn't safe during the removal of a connection.
func TestNoBackoffResetDuringShutdown(t *testing.T) {
	var resets countedResets
	policy := &lbPolicy{}
	closing := &replica{
		group:   &group{policy: policy},
		SubConn: hookedSubConn{duringShutdown: func() { policy.resetBackoff(&resets) }},
	}

	closing.Shutdown()
	if resets != 0 {
		t.Error("the backoff was reset during a shutdown")
	}

	policy.resetBackoff(&resets)
	if resets != 1 {
		t.Errorf("%d resets after the shutdown, want 1", resets)
	}
}

// TestLeavesDrainingReplicaBehindBalancer has a replica that fails its health check, but keeps its
// connections open, as during --shutdown-delay.
func TestLeavesDrainingReplicaBehindBalancer(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	r := readOnlyFixture(t, 1)
	var isDraining atomic.Bool
	draining := r.serve(t, "127.0.0.1:0", func(o *server.Options) {
		o.Ready = func() error {
			if isDraining.Load() {
				return consent.ErrNotReady
			}
			return nil
		}
	})
	proxy := testnet.NewProxy(t, draining.address, 0)
	c := dial(t, proxy.Address)

	isDraining.Store(true)
	testwait.For(t, "the failed health check", func() bool {
		return c.servers().states.Any(isUnready)
	})
	proxy.SetTarget(r.servers[0].address)
	testwait.For(t, "the other replica", func() bool {
		return c.Allowed(t.Context(), anna, newsletter)
	})
}
