package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testwait"
	"github.com/consentd/consentd/server"
	"github.com/consentd/consentd/server/peerrpc"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
)

// realCluster runs production replicas in a single process, with a real disk and real loopback
// connections. Benchmarks use the default timeouts.
type realCluster struct {
	tb       testing.TB
	key      string
	replicas []*realReplica
}

// realReplica is a running or stopped replica in a realCluster.
type realReplica struct {
	*Node
	cluster     *realCluster
	o           Options
	listen      string // address of the API
	peerAddress string // address for peers
	advertised  string // address of a proxy for peerAddress, or ""
	stop        func()
}

// newRealCluster bootstraps a cluster and waits until all replicas are ready.
func newRealCluster(tb testing.TB, size int) *realCluster {
	tb.Helper()
	c := emptyRealCluster(tb)
	for range size {
		c.build().o.BootstrapExpect = size
	}
	var starts []<-chan error
	for _, r := range c.replicas {
		if size > 1 {
			r.o.Join = c.addresses()
		}
		starts = append(starts, r.start())
	}
	for i, r := range c.replicas {
		r.wantReady(starts[i])
	}
	c.putPolicy()
	return c
}

// emptyRealCluster returns a cluster without replicas.
func emptyRealCluster(tb testing.TB) *realCluster {
	tb.Helper()
	c := &realCluster{tb: tb, key: filepath.Join(tb.TempDir(), "pseudonym.key")}
	if err := NewKeyFile(c.key); err != nil {
		tb.Fatal(err)
	}
	return c
}

// build adds a replica without starting it.
func (c *realCluster) build() *realReplica {
	c.tb.Helper()
	r := &realReplica{
		cluster: c, listen: testnet.FreeAddress(c.tb), peerAddress: testnet.FreeAddress(c.tb),
	}
	r.o = Options{
		DataDir: c.tb.TempDir(), NodeID: fmt.Sprintf("n%d", len(c.replicas)+1),
		PseudonymKeyFile: c.key, MinFreeBytes: -1, Listen: []string{r.listen},
	}

	// Tests must also pass on a loaded machine, where the default timeout causes constant leader
	// churn.
	if _, isTest := c.tb.(*testing.T); isTest {
		r.o.ElectionTimeout = time.Second
		r.o.MaxStaleness = 10 * time.Second
	}

	c.replicas = append(c.replicas, r)
	return r
}

func (c *realCluster) addresses() []string {
	var all []string
	for _, r := range c.replicas {
		all = append(all, r.listen)
	}
	return all
}

// start opens and starts the replica. The channel receives the result of Start.
func (r *realReplica) start() <-chan error {
	tb := r.cluster.tb
	tb.Helper()
	testnet.WaitFree(tb, r.peerAddress)
	testnet.WaitFree(tb, r.listen)

	mux, err := OpenPeerMux(context.Background(), PeerMuxOptions{
		Listen: r.peerAddress, Advertise: r.advertised,
	})
	if err != nil {
		tb.Fatal(err)
	}
	peers := peerrpc.NewClient(peerrpc.ClientOptions{Dial: mux.DialPeer})
	r.o.Wire, r.o.Peers = mux, peers
	if r.Node, err = New(r.o); err != nil {
		tb.Fatal(err)
	}
	listener, err := net.Listen("tcp", r.listen)
	if err != nil {
		tb.Fatal(err)
	}
	api, err := server.New(server.Options{
		State: r.Node, Records: r.Node, Policies: r.Node, Cluster: r.Node, Discovery: r.Node,
		Ready: r.Ready,
	})
	if err != nil {
		tb.Fatal(err)
	}
	peerServer, err := peerrpc.NewServer(peerrpc.ServerOptions{Backend: r.Node})
	if err != nil {
		tb.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	served, started, node := make(chan error, 2), make(chan error, 1), r.Node
	go func() { served <- api.Serve(listener) }()
	go func() { served <- peerServer.Serve(mux.PeerListener()) }()
	go func() { started <- node.Start(ctx) }()
	stopped := false
	r.stop = func() {
		if stopped {
			return
		}
		stopped = true
		cancel()
		drainCtx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
		defer cancel()
		if err := errors.Join(
			api.Drain(drainCtx), peerServer.Stop(drainCtx), node.Close(), peers.Close(),
			mux.Close(), <-served,
			<-served,
		); err != nil {
			tb.Errorf("stopping %s: %v", r.o.NodeID, err)
		}
	}
	tb.Cleanup(r.stop)
	return started
}

func (r *realReplica) wantReady(started <-chan error) {
	r.cluster.tb.Helper()
	if err := <-started; err != nil {
		r.cluster.tb.Fatalf("starting %s: %v", r.o.NodeID, err)
	}
	waitReady(r.cluster.tb, r.Node)
}

// putPolicy installs a policy with the permission newsletter/email for the tenant "shop".
func (c *realCluster) putPolicy() {
	c.tb.Helper()
	put := backend.PolicyPut{
		Tenant: "shop", RequestID: newRequestID(c.tb),
		Document: []byte("purposes: {newsletter: {channels: {email: {bases: [consent]}}}}\n"),
	}
	if _, _, err := c.replicas[0].PutPolicy(context.Background(), put); err != nil {
		c.tb.Fatal(err)
	}
}

// leader waits for a leader and returns it along with the followers.
func (c *realCluster) leader() (leader *realReplica, followers []*realReplica) {
	c.tb.Helper()
	testwait.For(c.tb, "a leader", func() bool {
		leader, followers = nil, nil
		for _, r := range c.replicas {
			if r.Stats().Leads {
				leader = r
			} else {
				followers = append(followers, r)
			}
		}
		return leader != nil && len(followers) == len(c.replicas)-1
	})
	return leader, followers
}

// dial returns a connection to the replica's API. It is closed when the test ends.
func (r *realReplica) dial() *grpc.ClientConn {
	tb := r.cluster.tb
	tb.Helper()
	conn, err := grpc.NewClient(
		"passthrough:///"+r.listen, grpc.WithTransportCredentials(insecure.NewCredentials()),
	)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() { _ = conn.Close() })
	return conn
}
