// Package bootstrap creates or joins a cluster, and keeps the replica's registered address up to
// date.
//
// A new replica probes its configured addresses, and then joins an existing cluster, bootstraps a
// new one, or waits. The decision is a pure function of the probe responses.
//
// The bootstrapping replica, or founder, writes the first log entry only after every expected
// replica has durably promised to join. Each replica promises only once, so the same replicas can
// never form two clusters.
package bootstrap

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"uuid"

	"github.com/consentd/consentd/cluster/internal/async"
	"github.com/consentd/consentd/cluster/internal/datadir"
	"github.com/consentd/consentd/cluster/internal/failstop"
	"github.com/consentd/consentd/cluster/internal/nodeerr"
	"github.com/consentd/consentd/cluster/internal/peernet"
	"github.com/consentd/consentd/cluster/internal/raftconf"
	"github.com/consentd/consentd/consent"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/hashicorp/raft"
)

var (
	// ErrForming is returned when a replica can neither bootstrap a cluster with the replicas that
	// it finds nor join theirs.
	ErrForming = errors.New("failed to create or join a cluster")
	// ErrOutdatedPeer is returned when a running replica is older than the last release.
	ErrOutdatedPeer = errors.New("a running replica is too old for this version")
)

// Bootstrapper binds a replica to a cluster, and serves discovery requests from other replicas. It
// is safe for concurrent use, but Run must be called only once.
type Bootstrapper struct {
	options  Options
	replica  Replica
	peers    Peers
	dir      *datadir.Dir
	failStop *failstop.Guard
	log      *slog.Logger

	bindMu     sync.Mutex             // held while this replica is being bound to a cluster
	wake       chan struct{}          // interrupts Run's backoff; capacity 1
	waitReason atomic.Pointer[string] // why Run is waiting, or nil

	// Only Run uses the following fields.
	waitLog      waitLogger
	refusedSince time.Time // the start of the current series of rejections, or zero
}

// Replica is the interface that a Bootstrapper needs from the local replica.
type Replica interface {
	// HasEntries reports whether the Raft log has an entry.
	HasEntries() bool
	// WriteFirstEntry writes a configuration with these members to the empty Raft log.
	WriteFirstEntry(members []raft.Server) error
	// RefuseOutdatedPeers returns ErrOutdatedPeer if a reachable member's version is too old.
	RefuseOutdatedPeers(ctx context.Context, clusterID string, members []raftconf.Peer) error
}

// Peers is a client for the other replicas. Methods that take an address use the API port, because
// they are called before the cluster is known.
type Peers interface {
	Introduce(ctx context.Context, address string) (*peerv1.IntroduceResponse, error)
	Promise(ctx context.Context, address string, promise *peerv1.PromiseRequest) error
	Enrol(
		ctx context.Context, address string, enrol *peerv1.EnrolRequest,
	) (*peerv1.EnrolResponse, error)
	ChangeMembership(context.Context, raftconf.Peer, *peerv1.ChangeMembershipRequest) error
}

// Options configure a Bootstrapper.
type Options struct {
	Replica  Replica
	Peers    Peers
	Dir      *datadir.Dir
	FailStop *failstop.Guard
	Logger   *slog.Logger

	// The following fields describe this replica to the others.
	Address  raft.ServerAddress // the peer address
	Version  string
	Instance []byte   // distinguishes two processes with the same node id
	KeyCheck [16]byte // the pseudonym key's check value
	KeyFile  string   // the key file's path, for messages
	// MergeCommand merges this replica's data into the running cluster. Messages show it.
	MergeCommand string

	// The following fields control how a new replica creates or joins a cluster.
	Join     []string // API addresses of replicas, which may include this replica's own
	Expect   int      // the number of initial replicas; 0 if this one only joins
	Alone    bool     // bootstrap a single-replica cluster
	Learner  bool     // join as a permanent learner
	JoinOnly bool     // the operator has forbidden a bootstrap, for messages
	Isolated bool     // the replica has no peer port

	DiscoveryDelay time.Duration // the initial backoff between discovery rounds
}

// New returns a Bootstrapper. The data directory must be open.
func New(o Options) *Bootstrapper {
	return &Bootstrapper{
		options:  o,
		replica:  o.Replica,
		peers:    o.Peers,
		dir:      o.Dir,
		failStop: o.FailStop,
		log:      o.Logger,
		wake:     make(chan struct{}, 1),
		waitLog:  waitLogger{log: o.Logger},
	}
}

// WaitReason returns why Run is waiting, or "" if it isn't.
func (b *Bootstrapper) WaitReason() string {
	if reason := b.waitReason.Load(); reason != nil {
		return *reason
	}
	return ""
}

const (
	maxDiscoveryDelay = time.Second // maximum backoff between discovery rounds

	// refusalTimeout is how long a replica retries a rejected join request, in case the rejection
	// is temporary.
	refusalTimeout = 5 * time.Second
)

// Run blocks until this replica is bound to a cluster, so that Raft can start. The replica either
// bootstraps a cluster (alone or with others), promises to join one that another replica is
// bootstrapping, or joins an existing one. Each step is persisted before the next, so Run can
// resume after a crash.
func (b *Bootstrapper) Run(ctx context.Context) error {
	defer b.waitReason.Store(nil)

	delay := b.options.DiscoveryDelay

	for {
		if done, err := b.next(ctx); done || err != nil {
			return err
		}

		select {
		case <-time.After(delay):
		case <-b.wake: // Promise or Join has bound this replica to a cluster
		case <-ctx.Done():
			return ctx.Err()
		}
		delay = min(2*delay, max(maxDiscoveryDelay, b.options.DiscoveryDelay))
	}
}

// next performs one bootstrap step, and reports whether the replica now belongs to a cluster.
func (b *Bootstrapper) next(ctx context.Context) (done bool, err error) {
	// Stop after a fatal error, such as a failed disk write in a concurrent Promise call.
	if err := b.failStop.Err(); err != nil {
		return false, err
	}

	binding := b.dir.Binding()
	isFounder := binding.Founder == b.dir.NodeID()
	switch {
	case binding.State != datadir.StateNew && !isFounder:
		// The replica is already a member, or only needs to wait for its leader.
		return true, nil
	case isFounder && b.replica.HasEntries():
		// The replica crashed after writing the first log entry, but before saving StateMember.
		return true, b.bootstrapRaft(nil)
	case b.options.Alone:
		return true, b.bootstrapAlone()
	default:
		return b.discoverAndAct(ctx)
	}
}

// discoverAndAct probes the addresses in Options.Join, and bootstraps or joins a cluster with the
// replicas that it finds. If this replica has to wait instead, it publishes the reason.
func (b *Bootstrapper) discoverAndAct(ctx context.Context) (done bool, err error) {
	seen, err := b.discover(ctx, b.options.Join)
	if err != nil {
		return false, err
	}
	step, err := seen.next()
	if err != nil {
		return false, err
	}

	wait := step.wait
	if b.options.JoinOnly {
		wait += " (--join-only forbids creating one)"
	}
	switch {
	case len(step.bootstrap) > 0:
		wait, err = b.bootstrapWith(ctx, step.bootstrap)
	case len(step.join) > 0:
		wait, err = b.join(ctx, step.join)
	case len(b.options.Join) == 0:
		// There are no addresses to probe, so point the operator to the join command.
		wait += ", or for 'consentd cluster join'"
	}
	if err != nil {
		return false, err
	}
	if wait == "" {
		return true, nil
	}

	reason := wait + seen.probeErrors()
	b.waitReason.Store(&reason)
	b.waitLog.waiting(wait, seen.logFields()...)
	return false, nil
}

// join asks members to add this replica to their cluster, or returns why it has to wait.
func (b *Bootstrapper) join(ctx context.Context, members []peerInfo) (wait string, err error) {
	_, err = b.joinVia(ctx, members)
	switch {
	case err == nil:
		return "", nil
	case b.failStop.Err() != nil, errors.Is(err, ErrOutdatedPeer):
		// Give up: retrying can't fix a failed disk or a member whose version is too old.
		return "", err
	case !errors.Is(err, consent.ErrMembership):
		// This isn't a rejection. The cluster may have no leader, so retry indefinitely.
		b.refusedSince = time.Time{}
	case b.refusedSince.IsZero():
		// The rejection may be temporary, so keep retrying until refusalTimeout.
		b.refusedSince = time.Now()
	case time.Since(b.refusedSince) > refusalTimeout:
		return "", fmt.Errorf("%w: %w", ErrForming, err)
	}

	clusterID := members[0].GetClusterId()
	return fmt.Sprintf("waiting to join cluster %s: %s", clusterID, err), nil
}

// bind binds this replica to a cluster durably, and wakes Run. The caller holds
// b.bindMu.
func (b *Bootstrapper) bind(clusterID, founder string) error {
	if err := b.dir.Bind(clusterID, founder); err != nil {
		// Any error other than a rejection is a failed write, which leaves the disk state unknown.
		if !errors.Is(err, consent.ErrMembership) {
			b.failStop.Report(err)
		}
		return err
	}

	select {
	case b.wake <- struct{}{}:
	default:
	}
	return nil
}

// Introduce returns the identity and bootstrap state of this replica.
func (b *Bootstrapper) Introduce() *peerv1.IntroduceResponse {
	binding := b.dir.Binding()
	return &peerv1.IntroduceResponse{
		NodeId:          b.dir.NodeID(),
		Address:         string(b.options.Address),
		State:           protoStates[binding.State],
		ClusterId:       binding.ClusterID,
		FounderId:       binding.Founder,
		BootstrapExpect: uint32(b.options.Expect),
		Version:         b.options.Version,
		Instance:        b.options.Instance,
	}
}

var protoStates = map[datadir.State]peerv1.NodeState{
	datadir.StateNew:     peerv1.NodeState_NODE_STATE_NEW,
	datadir.StateJoining: peerv1.NodeState_NODE_STATE_JOINING,
	datadir.StateMember:  peerv1.NodeState_NODE_STATE_MEMBER,
}

// becomeFounder records that this replica is bootstrapping a cluster. It is idempotent. It returns
// false if a concurrent Join or Promise has bound the replica to another cluster. The caller must
// then stop, or it would create a second cluster with the same id.
func (b *Bootstrapper) becomeFounder() (isFounder bool, err error) {
	// Wait for any Join in progress, because that cluster may already have added this replica.
	b.bindMu.Lock()
	defer b.bindMu.Unlock()

	if binding := b.dir.Binding(); binding.State != datadir.StateNew {
		return binding.Founder == b.dir.NodeID(), nil
	}
	if err := b.dir.Bind(uuid.New().String(), b.dir.NodeID()); err != nil {
		return false, err
	}
	return true, nil
}

// bootstrapAlone bootstraps a single-replica cluster, unless this replica is bound to another
// cluster.
func (b *Bootstrapper) bootstrapAlone() error {
	if isFounder, err := b.becomeFounder(); err != nil || !isFounder {
		return err
	}
	return b.bootstrapRaft(nil)
}

// bootstrapRaft writes the initial configuration as the first log entry, and marks this replica as
// a member. The entry may already exist if an earlier attempt crashed.
func (b *Bootstrapper) bootstrapRaft(others []raft.Server) error {
	if !b.replica.HasEntries() {
		self := raftconf.Voter(b.dir.NodeID(), b.options.Address)
		if err := b.replica.WriteFirstEntry(append([]raft.Server{self}, others...)); err != nil {
			return err
		}
	}

	// Add this process to the directory's start history before becoming a member, without waiting
	// for startRaft. A member's directory without that history looks as if an outdated release last
	// used it (see Dir.LacksStarts).
	if b.dir.Start() == nil {
		if err := b.dir.AddStart(b.options.Instance); err != nil {
			return err
		}
	}
	return b.dir.BecomeMember()
}

// bootstrapWith bootstraps a cluster with other replicas, or returns the reason to wait. To prevent
// two clusters from forming, it writes to the log only after every replica has durably promised to
// join this one. They can elect this replica before receiving the configuration, because Raft
// grants votes while its configuration is empty.
func (b *Bootstrapper) bootstrapWith(
	ctx context.Context, others []peerInfo,
) (wait string, err error) {
	if isFounder, err := b.becomeFounder(); err != nil || !isFounder {
		return "", err
	}

	promise := &peerv1.PromiseRequest{
		FounderId: b.dir.NodeID(),
		ClusterId: b.dir.Binding().ClusterID,
		KeyCheck:  b.options.KeyCheck[:],
	}
	promiseCtx, cancel := context.WithTimeout(ctx, DiscoveryTimeout)
	defer cancel()
	answers := async.Map(others, func(other peerInfo) error {
		return b.peers.Promise(promiseCtx, other.api, promise)
	})

	var refusals []string
	for i, err := range answers {
		if err != nil {
			refusals = append(refusals, fmt.Sprintf("%s: %s", others[i].GetNodeId(), err))
		}
	}
	if len(refusals) > 0 {
		return "waiting for all expected replicas to agree to the bootstrap: " +
			strings.Join(refusals, "; "), nil
	}

	voters := make([]raft.Server, len(others))
	for i, other := range others {
		voters[i] = raftconf.Voter(other.GetNodeId(), raft.ServerAddress(other.GetAddress()))
	}
	return "", b.bootstrapRaft(voters)
}

// Promise binds this replica to a cluster that another replica is bootstrapping, and returns once
// that is durable. It returns consent.ErrMembership with the reason if it refuses.
func (b *Bootstrapper) Promise(p *peerv1.PromiseRequest) error {
	if err := b.checkPromise(p); err != nil {
		b.log.Warn("refused to create a cluster with another replica",
			"founder", p.GetFounderId(), "error", err)
		return err
	}

	b.bindMu.Lock()
	defer b.bindMu.Unlock()
	was := b.dir.Binding()
	err := b.bind(p.GetClusterId(), p.GetFounderId())

	// Log only the first request, because the founder retries until all replicas have agreed.
	if err == nil && was.State == datadir.StateNew {
		b.log.Info("agreed to create a cluster", "founder", p.GetFounderId(),
			"cluster", p.GetClusterId())
	}
	return err
}

// checkPromise returns consent.ErrMembership if this replica can't be part of a founder's cluster.
func (b *Bootstrapper) checkPromise(p *peerv1.PromiseRequest) error {
	self := b.dir.NodeID()
	founder := p.GetFounderId()
	_, idErr := uuid.Parse(p.GetClusterId())

	switch {
	case idErr != nil || !peernet.ValidNodeID(founder):
		return nodeerr.Refuse("invalid cluster id %q or founder id %q", p.GetClusterId(), founder)
	case founder == self:
		return nodeerr.Refuse("duplicate node id %s: give each replica a unique --node-id",
			self)
	case b.options.Expect < 2:
		return nodeerr.Refuse("%s isn't configured to bootstrap with other replicas: start it "+
			"with the same --bootstrap-expect", self)
	case !bytes.Equal(p.GetKeyCheck(), b.options.KeyCheck[:]):
		return nodeerr.Refuse("pseudonym key mismatch between %s and %s: copy the key file from "+
			"%s to %s on %s, and restart it", self, founder, founder, b.options.KeyFile, self)
	}
	return nil
}
