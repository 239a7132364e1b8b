package client

import (
	"testing"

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
