package cluster

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/cluster/internal/peernet"
	"github.com/consentd/consentd/consent"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/google/uuid"
	"github.com/hashicorp/raft"
)

// action is the next step of the bootstrap after a discovery. Exactly one field is set.
type action struct {
	bootstrap []peerInfo // bootstrap a cluster with these replicas
	join      []peerInfo // join the cluster of these members
	wait      string     // wait, for this reason
}

const (
	maxDiscoveryDelay = time.Second // maximum delay between two discoveries
	// refusalTimeout is how long a replica retries after a cluster has refused it. Temporary
	// reasons disappear within this time.
	refusalTimeout = 5 * time.Second
)

// bootstrapOrJoin returns once this replica is bound to a cluster, so that Raft can start. The
// replica bootstraps a cluster alone, bootstraps one with others, promises to belong to one that
// another replica bootstraps, or joins an existing one. Each step is durable before the next one,
// so that a start after a crash continues where the last one ended.
func (n *Node) bootstrapOrJoin(ctx context.Context) error {
	defer n.waitReason.Store(nil)
	b := bootstrapper{node: n, waitLog: waitLogger{log: n.log}}
	delay := n.options.tuning.discoveryDelay
	for {
		if done, err := b.next(ctx); done || err != nil {
			return err
		}
		select {
		case <-time.After(delay):
		case <-n.wake: // bound by another replica or by an operator
		case <-ctx.Done():
			return ctx.Err()
		}
		delay = min(2*delay, max(maxDiscoveryDelay, n.options.tuning.discoveryDelay))
	}
}

// bootstrapper runs the bootstrap of a replica.
type bootstrapper struct {
	node         *Node
	waitLog      waitLogger
	refusedSince time.Time // time of the first refusal in a row; zero if there is none
}

// next performs the next step, and returns whether the replica is bound.
func (b *bootstrapper) next(ctx context.Context) (done bool, err error) {
	n := b.node
	if err := n.failStop.err(); err != nil { // of a promise that couldn't be written to disk
		return false, err
	}
	binding := n.dir.binding()
	isFounder := binding.founder == n.dir.nodeID
	_, lastEntry := n.logs.Bounds()
	switch {
	case binding.state != stateNew && !isFounder:
		return true, nil
	// the log has its first entry, but the state "member" isn't recorded yet
	case isFounder && lastEntry != 0:
		return true, n.bootstrapRaft(nil)
	case n.options.bootstrapsAlone():
		if err := n.becomeFounder(); err != nil {
			return false, err
		}
		return true, n.bootstrapRaft(nil)
	}
	seen, err := n.discover(ctx, n.options.Join)
	if err != nil {
		return false, err
	}
	a, err := seen.next()
	if err != nil {
		return false, err
	}
	switch {
	case len(a.bootstrap) > 0:
		a.wait, err = n.bootstrapWith(ctx, a.bootstrap)
	case len(a.join) > 0:
		a.wait, err = b.join(ctx, a.join)
	case len(n.options.Join) == 0:
		a.wait += ", or to be told by 'consentd cluster join' where one is"
	}
	if err != nil || a.wait == "" {
		return err == nil, err
	}
	reason := a.wait + seen.probeErrors()
	n.waitReason.Store(&reason)
	b.waitLog.waiting(a.wait, seen.logFields()...)
	return false, nil
}

// join asks members to add this replica to their cluster, or returns why it has to wait.
func (b *bootstrapper) join(ctx context.Context, members []peerInfo) (wait string, err error) {
	_, err = b.node.joinVia(ctx, members)
	switch {
	case err == nil:
		return "", nil
	case b.node.failStop.err() != nil, errors.Is(err, ErrOutdatedPeer):
		return "", err
	case !errors.Is(err, consent.ErrMembership):
		b.refusedSince = time.Time{}
	case b.refusedSince.IsZero():
		b.refusedSince = time.Now()
	case time.Since(b.refusedSince) > refusalTimeout:
		return "", fmt.Errorf("%w: %w", ErrForming, err)
	}
	return fmt.Sprintf("waiting to be taken into cluster %s: %s", members[0].GetClusterId(), err),
		nil
}

// bind binds this replica to a cluster durably. The caller holds n.bindMu.
func (n *Node) bind(clusterID, founder string) error {
	err := n.dir.bind(clusterID, founder)
	if err == nil {
		select {
		case n.wake <- struct{}{}:
		default:
		}
	} else if !errors.Is(err, consent.ErrMembership) {
		n.failStop.report(err) // the state on disk after a failed write is unknown
	}
	return err
}

// Introduce returns the identity and bootstrap state of this replica (the RPC is an Identify).
func (n *Node) Introduce(context.Context) (*peerv1.IntroduceResponse, error) {
	return n.selfInfo(), nil
}

func (n *Node) selfInfo() *peerv1.IntroduceResponse {
	binding := n.dir.binding()
	return &peerv1.IntroduceResponse{
		NodeId: n.dir.nodeID, Address: string(n.address()), State: protoStates[binding.state],
		ClusterId: binding.clusterID,
		FounderId: binding.founder, BootstrapExpect: uint32(n.options.expectedReplicas()),
		Version: n.options.Version, Instance: n.instance[:],
	}
}

var protoStates = map[nodeState]peerv1.NodeState{
	stateNew:     peerv1.NodeState_NODE_STATE_NEW,
	stateJoining: peerv1.NodeState_NODE_STATE_JOINING,
	stateMember:  peerv1.NodeState_NODE_STATE_MEMBER,
}

func (o Options) bootstrapsAlone() bool {
	return o.BootstrapExpect <= 1 && len(o.Join) == 0 && !o.Learner
}

// expectedReplicas returns how many replicas bootstrap the cluster, or 0 if this one only joins.
func (o Options) expectedReplicas() int {
	if o.Learner {
		return 0
	}
	return o.BootstrapExpect
}

// becomeFounder records that this replica founds a cluster, unless that is recorded already.
func (n *Node) becomeFounder() error {
	if n.dir.binding().state != stateNew {
		return nil
	}
	return n.dir.bind(uuid.NewString(), n.dir.nodeID)
}

func newVoter(id string, address raft.ServerAddress) raft.Server {
	return raft.Server{Suffrage: raft.Voter, ID: raft.ServerID(id), Address: address}
}

// bootstrapRaft writes the first log entry, the configuration of this replica and the others, and
// records this replica as a member. A crash may have interrupted an earlier attempt after writing
// the term, or the term and the entry.
func (n *Node) bootstrapRaft(others []raft.Server) error {
	if _, last := n.logs.Bounds(); last == 0 {
		// Raft writes the term before the first entry, and refuses to bootstrap if there is a term.
		if err := n.logs.ResetTerm(); err != nil {
			return err
		}
		self := newVoter(n.dir.nodeID, n.address())
		all := raft.Configuration{Servers: append([]raft.Server{self}, others...)}
		if n.options.tuning.members != nil {
			all.Servers = n.options.tuning.members
		}
		config := raftConfig(n.options, n.dir.nodeID, nil)
		if err := raft.BootstrapCluster(config, n.logs, n.logs, n.snapshots, nil, all); err != nil {
			return fmt.Errorf("bootstrapping a cluster of %d: %w", len(all.Servers), err)
		}
		n.log.Info("created a cluster", "cluster", n.dir.binding().clusterID,
			"members", len(all.Servers))
	}
	return n.dir.becomeMember()
}

// bootstrapWith bootstraps a cluster with other replicas, or returns why it has to wait. It writes
// to the log only after all of them have promised durably to belong to this cluster and no other,
// so that there is never a second one. The others elect this replica before they have received the
// configuration, because Raft grants votes while its configuration is empty.
func (n *Node) bootstrapWith(ctx context.Context, others []peerInfo) (wait string, err error) {
	if err := n.becomeFounder(); err != nil {
		return "", err
	}
	check := n.pseudonyms.CheckValue()
	promise := &peerv1.PromiseRequest{
		FounderId: n.dir.nodeID, ClusterId: n.dir.binding().clusterID, KeyCheck: check[:],
	}
	promiseCtx, cancel := context.WithTimeout(ctx, discoveryTimeout)
	defer cancel()
	var servers []raft.Server
	var refused []string
	for i, err := range askAll(others, func(o peerInfo) error {
		return n.peers.Promise(promiseCtx, o.api, promise)
	}) {
		id, address := others[i].GetNodeId(), others[i].GetAddress()
		servers = append(servers, newVoter(id, raft.ServerAddress(address)))
		if err != nil {
			refused = append(refused, fmt.Sprintf("%s: %s", id, err))
		}
	}
	if len(refused) > 0 {
		return "waiting for all expected replicas to promise that they take part: " +
			strings.Join(refused, "; "), nil
	}
	return "", n.bootstrapRaft(servers)
}

// Promise binds this replica to a cluster that another replica is founding, and returns once that
// is durable (the RPC is a PreBootstrap). It returns consent.ErrMembership with the reason if it
// refuses.
func (n *Node) Promise(_ context.Context, p *peerv1.PromiseRequest) error {
	if err := n.checkPromise(p); err != nil {
		n.log.Warn("refused to create a cluster with another replica",
			"founder", p.GetFounderId(), "error", err)
		return err
	}
	n.bindMu.Lock()
	defer n.bindMu.Unlock()
	was := n.dir.binding()
	err := n.bind(p.GetClusterId(), p.GetFounderId())
	if err == nil && was.state == stateNew {
		n.log.Info("agreed to create a cluster", "founder", p.GetFounderId(),
			"cluster", p.GetClusterId())
	}
	return err
}

func (n *Node) checkPromise(p *peerv1.PromiseRequest) error {
	check, id := n.pseudonyms.CheckValue(), n.dir.nodeID
	switch {
	case uuid.Validate(p.GetClusterId()) != nil || !peernet.ValidNodeID(p.GetFounderId()):
		return refuse("%q of %q is no cluster", p.GetClusterId(), p.GetFounderId())
	case p.GetFounderId() == id:
		return refuse("two replicas call themselves %s: give one of them another node id", id)
	case n.options.expectedReplicas() < 2:
		return refuse("%s isn't to found a cluster with others: start it with the same "+
			"--bootstrap-expect", id)
	case !bytes.Equal(p.GetKeyCheck(), check[:]):
		return refuse("%s has another pseudonym key than %s: copy the key file of %s to %s on %s, "+
			"and restart it", id, p.GetFounderId(), p.GetFounderId(), n.options.PseudonymKeyFile,
			id)
	}
	return nil
}

// next returns the next action of a replica that is new, or has begun to found a cluster.
func (d *discovery) next() (action, error) {
	self, expect := d.self.GetNodeId(), int(d.self.GetBootstrapExpect())
	founds := d.self.GetFounderId() == self
	members := d.inState(peerv1.NodeState_NODE_STATE_MEMBER)
	switch {
	case founds && len(members) > 0:
		return action{}, formingError("%s started to create cluster %s, but %s belong to a "+
			"cluster already: start %s with an empty data directory", self, d.self.GetClusterId(),
			joinNames(members), self)
	case len(members) > 0:
		return joinAction(members)
	case founds && expect < 2:
		return action{}, formingError("%s started to create cluster %s with other replicas: start "+
			"it with the same flags as then, or with an empty data directory", self,
			d.self.GetClusterId())
	case expect < 2:
		return action{wait: "waiting for a replica that belongs to a cluster"}, nil
	}
	var cofounders []peerInfo // new replicas that expect the same number
	for _, s := range d.inState(peerv1.NodeState_NODE_STATE_NEW) {
		switch theirs := int(s.GetBootstrapExpect()); {
		case theirs == expect:
			cofounders = append(cofounders, s)
		case theirs > 1: // a replica that only joins expects none
			return action{}, formingError("%s expects %d replicas, and %s expects %d: start both "+
				"with the same --bootstrap-expect", self, expect, s, theirs)
		}
	}
	bound := d.inState(peerv1.NodeState_NODE_STATE_JOINING)
	if founds {
		promised := slices.DeleteFunc(bound, func(s peerInfo) bool {
			return s.GetClusterId() != d.self.GetClusterId()
		})
		if len(promised) >= expect-1 {
			return bootstrapAction(d.self, promised[:expect-1])
		}
		cofounders = append(promised, cofounders...)
	} else if len(bound) > 0 {
		founder := bound[0].GetFounderId()
		if founder == self {
			return action{}, formingError("%s agreed to join cluster %s, which %s started to "+
				"create before its data directory was emptied: empty their data directories too, "+
				"and start again", joinNames(bound), bound[0].GetClusterId(), founder)
		}
		return action{wait: "waiting for the cluster that " + cmp.Or(founder, "another replica") +
			" is founding"}, nil
	}
	switch missing := expect - 1 - len(cofounders); {
	case missing < 0:
		return action{}, formingError("--bootstrap-expect is %d, but there are %d new replicas: "+
			"%s, %s. Stop the extra ones, and start them again once the cluster exists", expect,
			len(cofounders)+1, self, joinNames(cofounders))
	case missing > 0:
		wait := fmt.Sprintf("waiting for %d of %d expected replicas", missing, expect)
		return action{wait: wait}, nil
	case !founds && cofounders[0].GetNodeId() < self:
		return action{wait: fmt.Sprintf("waiting for %s to found the cluster", cofounders[0])}, nil
	}
	return bootstrapAction(d.self, cofounders)
}

// bootstrapAction checks that no two of the replicas have the same id or address.
func bootstrapAction(self *peerv1.IntroduceResponse, others []peerInfo) (action, error) {
	for i, s := range others {
		if i > 0 && s.GetNodeId() == others[i-1].GetNodeId() {
			return action{wait: fmt.Sprintf("waiting until only one of %s and %s has its node id",
				others[i-1], s)}, nil
		}
		shares := func(o peerInfo) bool { return o.GetAddress() == s.GetAddress() }
		if s.GetAddress() == self.GetAddress() || slices.ContainsFunc(others[:i], shares) {
			return action{}, formingError("%s has the address %s, and so has another replica: set "+
				"a different --advertise on each", s, s.GetAddress())
		}
	}
	return action{bootstrap: others}, nil
}

// joinAction checks that the members belong to one cluster.
func joinAction(members []peerInfo) (action, error) {
	for _, m := range members[1:] {
		if m.GetClusterId() != members[0].GetClusterId() {
			return action{}, formingError("%s belongs to cluster %s, but %s to cluster %s: set "+
				"--join to addresses of one cluster", members[0], members[0].GetClusterId(), m,
				m.GetClusterId())
		}
	}
	return action{join: members}, nil
}

func formingError(format string, args ...any) error {
	return fmt.Errorf("%w: "+format, append([]any{ErrForming}, args...)...)
}
