// Package raftfix works around bugs and omissions in hashicorp/raft. Each workaround describes the
// bug and links the upstream report. TestRaftStillNeeds reproduces each bug on unmodified Raft.
// When one of its cases fails, the bug is fixed upstream, and the workaround can be removed.
package raftfix

import (
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
)

// Network is the transport between Raft and the other replicas.
type Network interface {
	raft.Transport
	raft.WithPreVote
	raft.WithClose
}

// Log stores Raft's log, its term and its vote.
type Log interface {
	raft.LogStore
	raft.MonotonicLogStore
	raft.StableStore
	// SetPhantomEntry makes GetLog return a fake entry with term 0 if the given index is missing.
	// An index of 0 turns this off.
	SetPhantomEntry(index uint64)
	// RunInTerm returns false unless term is the current term. Otherwise it returns the result of
	// f, and blocks term changes while f runs.
	RunInTerm(term uint64, f func() bool) bool
	// SyncTime returns the disk's current sync latency.
	SyncTime() time.Duration
	// NoteReplicated is called when a follower has stored the entries up to match. The log retains
	// the entries that a lagging follower needs, which Raft would otherwise truncate.
	NoteReplicated(follower string, match, committed uint64)
}

// Transport is a Raft transport that combines all workarounds. Its layers, from Raft down to the
// network, are requestFilter (for incoming requests), electionBackoff, replicationBackoff and
// commitNotifier, which also applies the requestSizer. They share an overlappingLog with Raft.
type Transport struct {
	*requestFilter
	notifier  *commitNotifier
	backoff   *replicationBackoff
	elections *electionBackoff
}

// New returns a Transport that uses the given stores. Call Close after Raft has shut down.
func New(network Network, disk Log, snapshots raft.SnapshotStore, ledger Ledger) *Transport {
	own := &raftRef{}
	log := &overlappingLog{Log: disk, raft: own, failed: ledger.Failed}
	notifier := &commitNotifier{
		Network: network,
		raft:    own,
		log:     log,
		sizer:   requestSizer{log, own},
	}
	backoff := &replicationBackoff{Network: notifier, raft: own}
	elections := &electionBackoff{
		Network:  backoff,
		raft:     own,
		syncTime: log.SyncTime,
		ledger:   ledger,
	}
	filter := &requestFilter{
		Network:   elections,
		raft:      own,
		logs:      log,
		ledger:    ledger,
		snapshots: &receivedSnapshots{SnapshotStore: snapshots},
		requests:  make(chan raft.RPC),
		received:  make(chan *snapshotReceiver),
		closed:    make(chan struct{}),
	}

	filter.running.Go(filter.run)
	return &Transport{filter, notifier, backoff, elections}
}

// NewRaft starts Raft on the transport and its stores.
func (t *Transport) NewRaft(config *raft.Config, machine raft.BatchingFSM) (*raft.Raft, error) {
	r, err := raft.NewRaft(
		config, notifyingFSM{machine, t.notifier}, t.logs, t.logs, t.snapshots, t,
	)
	if err != nil {
		return nil, fmt.Errorf("starting Raft: %w", err)
	}

	t.raft.Store(r)
	t.elections.start(r)
	return r, nil
}

// Close implements raft.WithClose. Nothing writes to the log after it has returned.
func (t *Transport) Close() error {
	err := t.requestFilter.Close()
	_ = t.logs.waitAllSynced() // a failure was reported to the Ledger
	return err
}

// SetTrailingLogs sets how many entries Raft keeps after a snapshot.
func (t *Transport) SetTrailingLogs(entries uint64) error {
	return t.raft.reload(func(c *raft.ReloadableConfig) { c.TrailingLogs = entries })
}

// Campaign makes a follower that has never heard from a leader start an election immediately.
//
// Raft has no call for that, and makes even a cluster's only member wait for one to two heartbeat
// timeouts. However, it fires the follower's timer whenever that timeout is lowered.
func (t *Transport) Campaign() error {
	t.raft.reloading.Lock()
	defer t.raft.reloading.Unlock()

	r := t.raft.Load()
	usual := r.ReloadableConfig()
	longer := usual
	longer.HeartbeatTimeout *= 2
	longer.ElectionTimeout *= 2
	return errors.Join(r.ReloadConfig(longer), r.ReloadConfig(usual))
}

// Abdicate stops this replica's heartbeats for the given term, so that the followers elect a new
// leader even while Raft is blocked on the disk. Raft steps down once it is unblocked. Abdicate
// returns false if the heartbeats were already stopped.
//
// Without it, a leader with a hung disk keeps sending heartbeats and blocks all writes:
// https://github.com/hashicorp/raft/issues/503.
func (t *Transport) Abdicate(term uint64) bool { return t.notifier.abdicate(term) }

// Leader returns the current leader, even if Raft is blocked on the disk and hasn't processed that
// leader's heartbeat yet.
func (t *Transport) Leader() (raft.ServerAddress, raft.ServerID) {
	r := t.raft.Load()
	if next := t.nextLeader.Load(); next != nil && next.term > r.CurrentTerm() {
		return next.address, next.id
	}
	return r.LeaderWithID()
}

// Unresponsive reports whether an RPC to the follower has failed, or the follower hasn't accepted
// any request for longer than limit.
func (t *Transport) Unresponsive(id string, limit time.Duration) bool {
	progress, _ := t.notifier.progressOf(raft.ServerID(id))
	if t.backoff.isBlocked(raft.ServerID(id)) {
		return true
	}

	// The time is zero if no request was sent to the follower yet.
	return !progress.lastAck.IsZero() && time.Since(progress.lastAck) > limit
}

// LeaderTransfer returns a LeaderTransfer for this replica. NewRaft must be called first.
func (t *Transport) LeaderTransfer(electionTimeout time.Duration) *LeaderTransfer {
	return &LeaderTransfer{
		raft:     t.raft.Load(),
		notifier: t.notifier,
		timeout:  electionTimeout,
		syncTime: t.logs.SyncTime,
	}
}

// raftRef points to the transport's Raft instance. It is set late, because creating that instance
// requires the transport.
type raftRef struct {
	atomic.Pointer[raft.Raft]
	reloading sync.Mutex
}

// is reports whether Raft has started and is in the given state.
func (r *raftRef) is(state raft.RaftState) bool {
	current := r.Load()
	return current != nil && current.State() == state
}

// reload updates Raft's configuration. The lock prevents lost updates.
func (r *raftRef) reload(change func(*raft.ReloadableConfig)) error {
	r.reloading.Lock()
	defer r.reloading.Unlock()

	config := r.Load().ReloadableConfig()
	change(&config)
	return r.Load().ReloadConfig(config)
}

// DecodeConfiguration is like raft.DecodeConfiguration, but doesn't panic on invalid input.
// Upstream fixed that only for the older format: https://github.com/hashicorp/raft/pull/465.
func DecodeConfiguration(encoded []byte) (c raft.Configuration, ok bool) {
	defer func() { ok = recover() == nil }()
	return raft.DecodeConfiguration(encoded), true
}

// pipeline is a raft.AppendPipeline that reports its requests and responses to a commitNotifier,
// and doesn't block after Raft has stopped reading responses.
//
// After a rejected request, for example by a replica in a newer term, Raft stops reading responses
// and signals its sending goroutine to stop. If that goroutine is already in AppendEntries, it
// waits forever for an earlier response to be read. That halts replication to the follower and
// blocks shutdown (https://github.com/hashicorp/raft/issues/612). To avoid this, pipeline buffers
// more responses than can accumulate before the sender stops.
type pipeline struct {
	raft.AppendPipeline
	notifier  *commitNotifier
	id        raft.ServerID
	address   raft.ServerAddress
	responses chan raft.AppendFuture
	closed    chan struct{}
	once      sync.Once
}

// responseBuffer is the number of responses that a pipeline holds for Raft.
const responseBuffer = 64

func (p *pipeline) AppendEntries(
	request *raft.AppendEntriesRequest, response *raft.AppendEntriesResponse,
) (raft.AppendFuture, error) {
	if err := p.notifier.recordRequest(p.id, p.address, request); err != nil {
		return nil, err
	}
	return p.AppendPipeline.AppendEntries(request, response)
}

func (p *pipeline) Consumer() <-chan raft.AppendFuture { return p.responses }

func (p *pipeline) Close() error {
	p.once.Do(func() { close(p.closed) })
	return p.AppendPipeline.Close()
}

// forward relays responses to Raft until Close is called.
func (p *pipeline) forward() {
	for {
		select {
		case answer := <-p.AppendPipeline.Consumer():
			request, response := answer.Request(), answer.Response()
			p.notifier.adaptWindow(p.id, request, response.Success, time.Since(answer.Start()))
			if p.notifier.handleResponse(p.id, request, response) != nil {
				_ = p.Close() // makes Raft's next request fail
				return
			}

			select {
			case p.responses <- answer:
			case <-p.closed:
				return
			}
		case <-p.closed:
			return
		}
	}
}
