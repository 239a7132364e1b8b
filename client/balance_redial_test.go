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

// gRPC's ResetConnectBackoff isn't safe to call while a connection is being removed.
func TestNoBackoffResetDuringShutdown(t *testing.T) {
	var resets countedResets
	policy := &lbPolicy{}
	closing := &replica{
		group:   &group{policy: policy},
		SubConn: hookedSubConn{duringShutdown: func() { policy.resetBackoff(&resets) }},
	}

	closing.Shutdown()
	if resets != 0 {
		t.Errorf("got %d backoff resets during Shutdown, want 0", resets)
	}

	policy.resetBackoff(&resets)
	if resets != 1 {
		t.Errorf("got %d backoff resets after Shutdown, want 1", resets)
	}
}

// TestLeavesDrainingReplicaBehindBalancer checks that the client reconnects when a replica fails
// its health check but keeps its connections open, as it does during --shutdown-delay.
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
