package peernet

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/consentd/consentd/cluster/internal/raftfix"
	"github.com/consentd/consentd/cluster/internal/raftlog"
	"github.com/consentd/consentd/internal/test/raftnet"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testwait"
	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// muxRaft is a Raft node with an in-memory store and a Mux.
type muxRaft struct {
	*raft.Raft
	id       string
	fsm      *raft.MockFSM
	logs     *stallingLog
	network  *raftfix.Transport
	transfer *raftfix.LeaderTransfer
}

// openMuxRafts starts a cluster of voters on the given muxes.
func openMuxRafts(t *testing.T, muxes map[string]*Mux) []muxRaft {
	t.Helper()
	var servers []raft.Server
	for id, m := range muxes {
		servers = append(servers, raft.Server{
			ID: raft.ServerID(id), Address: raft.ServerAddress(m.Address()),
		})
	}
	var rafts []muxRaft
	for _, server := range servers {
		rafts = append(rafts, openMuxRaft(t, muxes[string(server.ID)], server.ID, servers))
	}
	return rafts
}

// muxCommitTimeout is long enough that followers learn of commits from the commit notifier, and
// short enough that a failed request doesn't delay a test much.
const muxCommitTimeout = 2 * time.Second

// openMuxRaft starts a Raft node on a mux. Without servers, the node waits to be added to a
// cluster.
func openMuxRaft(t *testing.T, m *Mux, id raft.ServerID, servers []raft.Server) muxRaft {
	t.Helper()
	config := raft.DefaultConfig()
	config.LocalID = id
	config.Logger = hclog.NewNullLogger()
	config.HeartbeatTimeout, config.ElectionTimeout = time.Second/2, time.Second/2
	config.LeaderLeaseTimeout = time.Second / 2
	config.NoLegacyTelemetry, config.ShutdownOnRemove = true, false
	config.CommitTimeout = muxCommitTimeout
	config.MaxAppendEntries = raftfix.MaxAppendEntries
	config.TrailingLogs = 1
	logs, fsm := openStallingLog(t), &raft.MockFSM{}
	snapshots := raftnet.NewSnapshots()
	transport := raftfix.New(m.RaftTransport(config.Logger), logs, snapshots, emptyLedger())
	var err error
	if len(servers) > 0 {
		err = raft.BootstrapCluster(config, logs, logs, snapshots, transport,
			raft.Configuration{Servers: servers})
	}
	var r *raft.Raft
	if err == nil {
		r, err = transport.NewRaft(config, raftnet.BatchingFSM{MockFSM: fsm})
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := r.Shutdown().Error(); err != nil {
			t.Errorf("failed to shut down Raft: %v", err)
		}
	})
	transfer := transport.LeaderTransfer(config.ElectionTimeout)
	return muxRaft{r, string(id), fsm, logs, transport, transfer}
}

func waitLeader(t *testing.T, rafts []muxRaft) *raft.Raft {
	t.Helper()
	var leader *raft.Raft
	testwait.For(t, "a leader", func() bool {
		for _, r := range rafts {
			if r.State() == raft.Leader {
				leader = r.Raft
				return true
			}
		}
		return false
	})
	return leader
}

// TestRaftOverMux elects a leader, replicates entries, and transfers leadership.
func TestRaftOverMux(t *testing.T) {
	t.Parallel()
	for way, options := range withAndWithoutTLS(t) {
		t.Run(way, func(t *testing.T) {
			muxes := map[string]*Mux{}
			for _, id := range []string{"a", "b", "c"} {
				muxes[id] = openMuxAs(t, id, options(id))
			}
			rafts := openMuxRafts(t, muxes)
			for i := range 100 {
				apply(t, rafts, i)
			}
			wantVisible(t, rafts)
			first := waitLeader(t, rafts)
			if err := first.LeadershipTransfer().Error(); err != nil {
				t.Fatal(err)
			}
			testwait.For(t, "the other leader", func() bool {
				return first.State() != raft.Leader && waitLeader(t, rafts) != first
			})
			apply(t, rafts, 100)
			for _, r := range rafts {
				testwait.For(t, "all entries to be replicated", func() bool {
					return distinct(r.fsm.Logs()) == 101
				})
				if address, id := r.LeaderWithID(); string(address) != muxes[string(id)].Address() {
					t.Errorf("LeaderWithID(): address of %s = %q, want %q",
						id, address, muxes[string(id)].Address())
				}
			}
		})
	}
}

// apply commits an entry. It retries after a leader change, which may happen on a busy machine.
func apply(t *testing.T, rafts []muxRaft, number int) {
	t.Helper()
	var err error
	for range 5 {
		if err = waitLeader(t, rafts).Apply(
			fmt.Appendf(nil, "entry %d", number), 0,
		).Error(); err == nil {
			return
		}
	}
	t.Fatal(err)
}

// wantVisible checks that all replicas apply most entries before the commit timeout. A busy machine
// may delay a few.
func wantVisible(t *testing.T, rafts []muxRaft) {
	t.Helper()
	const entries, maxLate = 10, 2
	late := 0
	for i := range entries {
		began := time.Now()
		apply(t, rafts, i)
		last := waitLeader(t, rafts).AppliedIndex()
		testwait.For(t, "an entry to be replicated", func() bool {
			return !slices.ContainsFunc(rafts, func(r muxRaft) bool {
				return r.AppliedIndex() < last
			})
		})
		if time.Since(began) >= muxCommitTimeout {
			late++
		}
	}
	if late > maxLate {
		t.Errorf("%d of %d entries took over %s to reach all replicas, want at most %d",
			late, entries, muxCommitTimeout, maxLate)
	}
}

func distinct(entries [][]byte) int {
	seen := map[string]bool{}
	for _, entry := range entries {
		seen[string(entry)] = true
	}
	return len(seen)
}

// TestSnapshotOverMux adds a replica that needs a snapshot.
func TestSnapshotOverMux(t *testing.T) {
	t.Parallel()
	a, b := openMuxAs(t, "a", Options{}), openMuxAs(t, "b", Options{})
	first := openMuxRaft(t, a, "a", []raft.Server{
		{ID: "a", Address: raft.ServerAddress(a.Address())},
	})
	leader := waitLeader(t, []muxRaft{first})
	for i := range 100 {
		if err := leader.Apply(fmt.Appendf(nil, "entry %d", i), 0).Error(); err != nil {
			t.Fatal(err)
		}
	}
	if err := leader.Snapshot().Error(); err != nil {
		t.Fatal(err)
	}
	late := openMuxRaft(t, b, "b", nil)
	if err := leader.AddNonvoter("b", raft.ServerAddress(b.Address()), 0, 0).Error(); err != nil {
		t.Fatal(err)
	}
	testwait.For(t, "the late replica to catch up", func() bool {
		return len(late.fsm.Logs()) == 100
	})
	testwait.For(t, "the snapshot index to be set", func() bool {
		return late.Stats()["last_snapshot_index"] != "0"
	})
}

// TestLargeEntriesOverMux adds a replica that needs more entries than fit into one request.
func TestLargeEntriesOverMux(t *testing.T) {
	t.Parallel()
	a, b := openMuxAs(t, "a", Options{}), openMuxAs(t, "b", Options{})
	leader := openMuxRaft(t, a, "a", []raft.Server{
		{ID: "a", Address: raft.ServerAddress(a.Address())},
	})
	waitLeader(t, []muxRaft{leader})
	entry := make([]byte, raftlog.MaxAppendBytes/3)
	for range 10 {
		if err := leader.Apply(entry, 0).Error(); err != nil {
			t.Fatal(err)
		}
	}
	late := openMuxRaft(t, b, "b", nil)
	if err := leader.AddNonvoter("b", raft.ServerAddress(b.Address()), 0, 0).Error(); err != nil {
		t.Fatal(err)
	}
	testwait.For(t, "the late replica to catch up", func() bool {
		return len(late.fsm.Logs()) == 10
	})
}

// TestDistantLearner counts the requests needed to replicate a backlog of small entries to a
// high-latency learner. Raft sends one request per round trip during catch-up, and two when
// pipelining.
func TestDistantLearner(t *testing.T) {
	t.Parallel()
	const backlog, roundTrip = 2000, 50 * time.Millisecond

	a, b := openMuxAs(t, "a", Options{}), openMuxAs(t, "b", Options{})
	leader := openMuxRaft(t, a, "a", []raft.Server{
		{ID: "a", Address: raft.ServerAddress(a.Address())},
	})
	waitLeader(t, []muxRaft{leader})
	learner := openMuxRaft(t, b, "b", nil)
	proxy := testnet.NewProxy(t, b.Address(), roundTrip)

	write := func(entries int) {
		var last raft.Future
		for range entries {
			last = leader.Apply(make([]byte, 200), 0)
		}
		if err := last.Error(); err != nil {
			t.Fatal(err)
		}
	}
	// The learner writes its log once for each request with new entries.
	requestsUntilCaughtUp := func() int64 {
		testwait.For(t, "the learner to catch up", func() bool {
			return learner.LastIndex() == leader.LastIndex()
		})
		return learner.logs.writes.Swap(0)
	}

	write(backlog)
	if err := leader.AddNonvoter("b", raft.ServerAddress(proxy.Address), 0, 0).Error(); err != nil {
		t.Fatal(err)
	}
	// Batch sizes ramp up, more slowly on a loaded machine. Raft's default batching would need 32
	// requests.
	const maxRequests = 8
	if requests := requestsUntilCaughtUp(); requests > maxRequests {
		t.Errorf("catch-up replication of %d entries took %d requests, want at most %d",
			backlog, requests, maxRequests)
	}

	// Raft sends the next entry through its pipeline.
	write(1)
	requestsUntilCaughtUp()

	// Freeze the proxy so that all writes fall within one round trip, even on a slow machine.
	thaw := proxy.Freeze()
	write(backlog)
	thaw()
	if requests := requestsUntilCaughtUp(); requests > maxRequests {
		t.Errorf("pipelined replication of %d entries took %d requests, want at most %d",
			backlog, requests, maxRequests)
	}
}

// openTransport opens a transport that answers every request with an empty response.
func openTransport(t *testing.T, m *Mux) *RaftTransport {
	t.Helper()
	transport := m.RaftTransport(hclog.NewNullLogger())
	var answering sync.WaitGroup
	stop := make(chan struct{})
	answering.Go(func() {
		for {
			select {
			case rpc := <-transport.Consumer():
				switch rpc.Command.(type) {
				case *raft.AppendEntriesRequest:
					rpc.Respond(&raft.AppendEntriesResponse{}, nil)
				case *raft.RequestVoteRequest:
					rpc.Respond(&raft.RequestVoteResponse{Granted: true}, nil)
				default:
					rpc.Respond(nil, errors.New("unexpected"))
				}
			case <-stop:
				return
			}
		}
	})
	t.Cleanup(func() {
		transport.Close()
		close(stop)
		answering.Wait()
	})
	return transport
}

// emptyLedger returns a ledger with no applied entries.
func emptyLedger() raftfix.Ledger {
	return raftfix.Ledger{Applied: func() uint64 { return 0 }}
}

// TestPipelineWithoutConsumer checks that the pipeline doesn't block when Raft keeps sending
// requests after it has stopped reading responses.
func TestPipelineWithoutConsumer(t *testing.T) {
	a, b := openMuxAs(t, "a", Options{}), openMuxAs(t, "b", Options{})
	openTransport(t, b)
	transport := raftfix.New(
		openTransport(t, a), openStallingLog(t), raftnet.NewSnapshots(), emptyLedger(),
	)
	defer transport.Close()
	p, err := transport.AppendEntriesPipeline("b", raft.ServerAddress(b.Address()))
	if err != nil {
		t.Fatal(err)
	}
	sent := make(chan error, 1)
	go func() {
		var err error
		for range 32 { // upper bound on Raft's remaining sends
			if err == nil {
				_, err = p.AppendEntries(&raft.AppendEntriesRequest{Term: 1},
					&raft.AppendEntriesResponse{})
			}
		}
		sent <- err
	}()
	select {
	case err := <-sent:
		if err != nil {
			t.Error(err)
		}
	case <-time.After(5 * time.Second):
		t.Error("AppendEntries() blocked for 5s without a response consumer")
	}
	if err := p.Close(); err != nil {
		t.Error(err)
	}
}

// TestVotesOnStaleConnections requests a vote from a replica that was restarted since the last
// request.
func TestVotesOnStaleConnections(t *testing.T) {
	a, b := openMuxAs(t, "a", Options{}), openMuxAs(t, "b", Options{})
	transport, answers := openTransport(t, a), openTransport(t, b)
	address := raft.ServerAddress(b.Address())
	var asking sync.WaitGroup
	for range 3 * pooledConns { // fill the connection pool
		asking.Go(func() {
			if err := transport.RequestVote(
				"b", address, &raft.RequestVoteRequest{}, &raft.RequestVoteResponse{},
			); err != nil {
				t.Error(err)
			}
		})
	}
	asking.Wait()
	answers.Close()
	if err := b.Close(); err != nil {
		t.Fatal(err)
	}
	openTransport(t, openMuxAs(t, "b", Options{Listen: string(address)}))
	var vote raft.RequestVoteResponse
	if err := transport.RequestVote("b", address, &raft.RequestVoteRequest{}, &vote); err != nil ||
		!vote.Granted {
		t.Errorf("RequestVote() to a restarted replica: granted = %v, err = %v, want true, nil",
			vote.Granted, err)
	}
}
