package cluster

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/raftnet"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
)

// testNet is a raftnet.Net that also carries Peers RPCs.
type testNet struct {
	*raftnet.Net
	mu       sync.Mutex
	nodes    map[string]*Node
	proposed atomic.Int64 // Propose calls sent
	answered atomic.Int64 // Propose calls completed by the receiver
}

func newTestNet() *testNet { return &testNet{Net: raftnet.New(), nodes: map[string]*Node{}} }

// testPeers implements Peers for one replica of a testNet.
type testPeers struct {
	Peers // methods that aren't overridden always fail
	net   *testNet
	from  string
}

// callPeer calls another replica. As in gRPC, the remaining timeout is propagated when the request
// is sent. Unlike in gRPC, cancellation isn't propagated.
func callPeer[T any](
	ctx context.Context, p *testPeers, of Peer, method func(context.Context, *Node) (T, error),
) (T, error) {
	p.net.mu.Lock()
	n := p.net.nodes[of.ID]
	p.net.mu.Unlock()
	var none T
	if n == nil {
		return none, consent.ErrUnreached
	}
	deadline, limited := ctx.Deadline()
	left := time.Until(deadline)
	return raftnet.Exchange(ctx, p.net.Net, p.from, of.ID, func() (T, error) {
		ctx := context.WithoutCancel(ctx)
		if limited {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, left)
			defer cancel()
		}
		value, err := method(ctx, n)
		if !p.net.runs(of.ID, n) { // drop the response if the replica crashed
			<-p.net.Closed()
			return none, raftnet.ErrRefused
		}
		return value, err
	})
}

// runs reports whether n is still the running node for id.
func (t *testNet) runs(id string, n *Node) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.nodes[id] == n
}

func (p *testPeers) Term(ctx context.Context, of Peer) (uint64, error) {
	return callPeer(ctx, p, of, func(ctx context.Context, n *Node) (uint64, error) {
		return n.Term(ctx)
	})
}

func (p *testPeers) Cover(ctx context.Context, leader Peer) (uint64, error) {
	return callPeer(ctx, p, leader, func(ctx context.Context, n *Node) (uint64, error) {
		return n.ReadIndex(ctx)
	})
}

func (p *testPeers) Propose(ctx context.Context, leader Peer, commands [][]byte) ([][]byte, error) {
	p.net.proposed.Add(1)
	return callPeer(ctx, p, leader, func(ctx context.Context, n *Node) ([][]byte, error) {
		defer p.net.answered.Add(1)
		return n.Propose(ctx, commands)
	})
}

func (p *testPeers) Report(ctx context.Context, of Peer) (*peerv1.ReportResponse, error) {
	return callPeer(ctx, p, of, func(ctx context.Context, n *Node) (*peerv1.ReportResponse, error) {
		return n.Report(ctx)
	})
}

func (p *testPeers) ChangeMembership(
	ctx context.Context, leader Peer, c *peerv1.ChangeMembershipRequest,
) error {
	_, err := callPeer(ctx, p, leader, func(ctx context.Context, n *Node) (any, error) {
		return nil, n.ChangeMembership(ctx, c)
	})
	return err
}
