package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/testcrash"
	"github.com/hashicorp/raft"

	"github.com/consentd/consentd/internal/test/logtest"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testwait"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
)

// bootCluster is a group of replicas that discover each other and bootstrap a cluster. API
// addresses are fake: replica a has the address api-a. Raft uses real loopback connections, and all
// other RPCs are direct method calls. Its methods must be called from the test goroutine.
type bootCluster struct {
	tb  testing.TB
	key string

	mu       sync.Mutex
	replicas map[string]*bootReplica // keyed by node id
}

// bootReplica is a running or stopped replica in a bootCluster.
type bootReplica struct {
	cluster *bootCluster
	id      string
	o       Options
	fs      *testcrash.Disk
	log     *logtest.Recorder
	trap    *powerLossInjector // may be nil

	node    *Node // nil while the replica is stopped
	mux     *PeerMux
	cancel  context.CancelFunc
	started chan error // receives the result of Start
}

func newBootCluster(tb testing.TB) *bootCluster {
	tb.Helper()
	s := &bootCluster{
		tb: tb, key: filepath.Join(tb.TempDir(), "pseudonym.key"),
		replicas: map[string]*bootReplica{},
	}
	if err := NewKeyFile(s.key); err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		for _, h := range s.replicas {
			h.stop()
			if tb.Failed() {
				tb.Logf("log of %s:\n%s", h.id, h.log)
			}
		}
	})
	return s
}

// build adds an unstarted replica that is configured to join the given peers.
func (b *bootCluster) build(id string, expect int, join ...string) *bootReplica {
	h := &bootReplica{cluster: b, id: id, fs: testcrash.NewDisk(), log: &logtest.Recorder{}}
	for _, other := range join {
		h.o.Join = append(h.o.Join, "api-"+other)
	}
	h.o.DataDir, h.o.NodeID, h.o.PseudonymKeyFile, h.o.BootstrapExpect = "data", id, b.key, expect
	h.o.Logger = slog.New(slog.NewTextHandler(h.log, nil))
	h.o.tuning = clusterTuning
	// Use a longer timeout, because a loaded machine delays heartbeats over real connections.
	h.o.tuning.electionTimeout = 400 * time.Millisecond
	h.o.tuning.discoveryDelay = 5 * time.Millisecond
	h.o.tuning.registerInterval, h.o.tuning.promotionInterval = 20*time.Millisecond,
		20*time.Millisecond
	b.mu.Lock()
	defer b.mu.Unlock()
	b.replicas[id] = h
	return h
}

// buildAll adds replicas that bootstrap a cluster together.
func (b *bootCluster) buildAll(ids ...string) []*bootReplica {
	replicas := make([]*bootReplica, len(ids))
	for i, id := range ids {
		replicas[i] = b.build(id, len(ids), ids...)
	}
	return replicas
}

// open opens the replica, reusing its previous address if it has one.
func (b *bootReplica) open() {
	b.cluster.tb.Helper()
	if b.mux != nil {
		b.openAt(b.mux.Address())
		return
	}
	b.openAt(testnet.FreeAddress(b.cluster.tb)) // stays reserved across restarts
}

func (b *bootReplica) openAt(listen string) {
	b.cluster.tb.Helper()
	testnet.WaitFree(b.cluster.tb, listen)
	mux, err := OpenPeerMux(context.Background(), PeerMuxOptions{Listen: listen})
	if err != nil {
		b.cluster.tb.Fatal(err)
	}
	b.o.FS, b.o.Wire = b.fs, mux
	if b.trap != nil {
		b.o.FS = b.trap.wrap(b, mux)
	}
	b.o.Peers = &bootPeers{b.cluster, b.id}
	node, err := New(b.o)
	if err != nil {
		b.cluster.tb.Fatalf("opening %s: %v", b.id, err)
	}
	b.cluster.mu.Lock()
	defer b.cluster.mu.Unlock()
	b.node, b.mux = node, mux
}

// start opens the replica and starts it asynchronously.
func (b *bootReplica) start() {
	b.cluster.tb.Helper()
	b.open()
	b.run()
}

func (b *bootReplica) run() {
	ctx, cancel := context.WithCancel(context.Background())
	started, node := make(chan error, 1), b.node
	b.cancel, b.started = cancel, started
	if b.trap != nil {
		b.trap.armed.Store(true)
	}
	go func() { started <- node.Start(ctx) }()
}

// stop closes the replica, as a process does after SIGTERM.
func (b *bootReplica) stop() {
	b.cluster.tb.Helper()
	if node := b.disconnect(); node != nil {
		b.close(node)
	}
}

// disconnect makes all calls to and from the replica fail.
func (b *bootReplica) disconnect() *Node {
	b.cluster.mu.Lock()
	defer b.cluster.mu.Unlock()
	node := b.node
	b.node = nil
	return node
}

func (b *bootReplica) close(node *Node) {
	b.cluster.tb.Helper()
	if b.cancel != nil {
		b.cancel()
		<-b.started
		b.cancel = nil
	}
	if err := errors.Join(node.Close(), b.mux.Close()); err != nil {
		b.cluster.tb.Errorf("closing %s: %v", b.id, err)
	}
}

// wipe gives a stopped replica an empty disk.
func (b *bootReplica) wipe() { b.fs = testcrash.NewDisk() }

// wantStarted waits until Start has succeeded.
func (b *bootReplica) wantStarted() {
	b.cluster.tb.Helper()
	select {
	case err := <-b.started:
		b.started <- err
		if err != nil {
			b.cluster.tb.Fatalf("starting %s: %v", b.id, err)
		}
	case <-time.After(time.Minute):
		b.cluster.tb.Fatalf("timed out waiting for %s to start; log:\n%s", b.id, b.log)
	}
}

// wantRefused waits until Start has failed.
func (b *bootReplica) wantRefused(want error, says ...string) {
	b.cluster.tb.Helper()
	select {
	case err := <-b.started:
		b.started <- err
		wantError(b.cluster.tb, err, want, says...)
	case <-time.After(time.Minute):
		b.cluster.tb.Fatalf("timed out waiting for Start() to fail on %s; log:\n%s", b.id, b.log)
	}
}

// wantError checks that err matches want and contains each of the given substrings.
func wantError(tb testing.TB, err, want error, says ...string) {
	tb.Helper()
	if !errors.Is(err, want) {
		tb.Errorf("got error %v, want %v", err, want)
		return
	}

	for _, part := range says {
		if !strings.Contains(err.Error(), part) {
			tb.Errorf("got error %v, want %v containing %q", err, want, part)
		}
	}
}

func (b *bootReplica) wantReady() {
	b.cluster.tb.Helper()
	b.wantStarted()
	waitReady(b.cluster.tb, b.node)
}

// wantLog waits until the replica's log contains the given string.
func (b *bootReplica) wantLog(says string) {
	b.cluster.tb.Helper()
	testwait.For(b.cluster.tb, fmt.Sprintf("%q in the log of %s", says, b.id), func() bool {
		return strings.Contains(b.log.String(), says)
	})
}

// wantMembers waits until the replica's configuration has exactly the given members, as formatted
// by memberText.
func (b *bootReplica) wantMembers(want ...string) {
	b.cluster.tb.Helper()
	slices.Sort(want)
	var got []string
	defer func() {
		if b.cluster.tb.Failed() {
			b.cluster.tb.Logf("members on %s = %v, want %v", b.id, got, want)
		}
	}()
	testwait.For(b.cluster.tb, "the expected members", func() bool {
		got = nil
		for _, s := range b.node.servers() {
			got = append(got, memberText(string(s.ID), s.Suffrage, string(s.Address)))
		}
		slices.Sort(got)
		return slices.Equal(got, want)
	})
}

func memberText(id string, suffrage raft.ServerSuffrage, address string) string {
	return fmt.Sprintf("%s %s %s", id, suffrage, address)
}

func (b *bootReplica) voter() string   { return memberText(b.id, raft.Voter, b.mux.Address()) }
func (b *bootReplica) learner() string { return memberText(b.id, raft.Nonvoter, b.mux.Address()) }

// bootPeers implements Peers for one replica of a bootCluster.
type bootPeers struct {
	cluster *bootCluster
	from    string
}

var errNotRunning = errors.New("connection refused")

// invoke calls another replica. It fails unless both replicas stay up for the whole call.
func (p *bootPeers) invoke(to string, call func(*Node) error) error {
	running := func() *Node {
		p.cluster.mu.Lock()
		defer p.cluster.mu.Unlock()
		h, from := p.cluster.replicas[to], p.cluster.replicas[p.from]
		if h != nil && h.node != nil && from.node != nil {
			return h.node
		}
		return nil
	}
	node := running()
	if node == nil {
		return fmt.Errorf("%s: %w", to, errNotRunning)
	}
	err := call(node)
	if running() != node {
		return fmt.Errorf("%s: %w", to, errNotRunning)
	}
	return err
}

func (p *bootPeers) invokeAt(api string, call func(*Node) error) error {
	return p.invoke(strings.TrimPrefix(api, "api-"), call)
}

// invokePeer calls a replica at its peer address.
func (p *bootPeers) invokePeer(to Peer, call func(*Node) error) error {
	return p.invoke(to.ID, func(n *Node) error {
		if string(n.address()) != to.Address {
			return errNotRunning
		}
		return call(n)
	})
}

func (p *bootPeers) Introduce(
	ctx context.Context, address string,
) (r *peerv1.IntroduceResponse, err error) {
	err = p.invokeAt(address, func(n *Node) error { r, err = n.Introduce(ctx); return err })
	return r, err
}

func (p *bootPeers) Promise(
	ctx context.Context, address string, promise *peerv1.PromiseRequest,
) error {
	return p.invokeAt(address, func(n *Node) error { return n.Promise(ctx, promise) })
}

func (p *bootPeers) Enrol(
	ctx context.Context, address string, e *peerv1.EnrolRequest,
) (r *peerv1.EnrolResponse, err error) {
	err = p.invokeAt(address, func(n *Node) error { r, err = n.Enrol(ctx, e); return err })
	return r, err
}

func (p *bootPeers) Term(ctx context.Context, of Peer) (term uint64, err error) {
	err = p.invokePeer(of, func(n *Node) error { term, err = n.Term(ctx); return err })
	return term, err
}

func (p *bootPeers) Cover(ctx context.Context, leader Peer) (index uint64, err error) {
	err = p.invokePeer(leader, func(n *Node) error { index, err = n.ReadIndex(ctx); return err })
	return index, err
}

func (p *bootPeers) Propose(
	ctx context.Context, leader Peer, commands [][]byte,
) (outcomes [][]byte, err error) {
	err = p.invokePeer(leader, func(n *Node) error {
		outcomes, err = n.Propose(ctx, commands)
		return err
	})
	return outcomes, err
}

func (p *bootPeers) Report(ctx context.Context, of Peer) (r *peerv1.ReportResponse, err error) {
	err = p.invokePeer(of, func(n *Node) error { r, err = n.Report(ctx); return err })
	return r, err
}

func (p *bootPeers) ChangeMembership(
	ctx context.Context, leader Peer, c *peerv1.ChangeMembershipRequest,
) error {
	return p.invokePeer(leader, func(n *Node) error { return n.ChangeMembership(ctx, c) })
}

func (p *bootPeers) Keep([]Peer) {}
