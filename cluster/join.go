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

	"github.com/consentd/consentd/consent"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/hashicorp/raft"
)

// Join makes a new replica join the cluster of a member at one of the addresses. It returns the
// cluster's id once the replica is bound to the cluster. It returns consent.ErrMembership with the
// reason if the cluster refuses, and consent.ErrNoLeader if no leader can be reached.
func (n *Node) Join(ctx context.Context, addresses []string) (clusterID string, err error) {
	if n.options.isolated() {
		return "", refuse("%s can't be reached by other replicas: start it with --raft-listen",
			n.dir.nodeID)
	}
	seen, err := n.discover(ctx, addresses)
	if err != nil {
		return "", refuse("%w", err)
	}
	members := seen.inState(peerv1.NodeState_NODE_STATE_MEMBER)
	if len(members) == 0 {
		return "", fmt.Errorf("%w (no member of a cluster answers at %s%s)", consent.ErrNoLeader,
			strings.Join(addresses, ", "), seen.probeErrors())
	}
	s, err := joinAction(members)
	if err != nil {
		return "", refuse("%w", err)
	}
	return n.joinVia(ctx, s.join)
}

// joinVia asks the members of a cluster, one after the other, to add this replica, and binds it to
// that cluster. It does nothing if the replica is bound to the cluster already.
func (n *Node) joinVia(ctx context.Context, members []peerInfo) (clusterID string, err error) {
	n.bindMu.Lock()
	defer n.bindMu.Unlock()
	clusterID = members[0].GetClusterId()
	switch binding := n.dir.binding(); {
	case binding.clusterID == clusterID:
		return clusterID, nil
	case binding.state != stateNew:
		return "", binding.refuseOther(n.dir.nodeID)
	}
	peers := mapped(members, func(m peerInfo) Peer {
		return Peer{ID: m.GetNodeId(), Address: m.GetAddress()}
	})
	if err := n.refuseOutdatedPeers(ctx, clusterID, peers); err != nil {
		return "", refuse("%w", err)
	}
	if err := n.registerVia(ctx, members, ""); err != nil {
		return "", err
	}
	if err := n.bind(clusterID, ""); err != nil {
		return "", err
	}
	n.log.Info("joined a cluster", "cluster", clusterID, "replica", members[0].String())
	return clusterID, nil
}

// registerVia asks members, one after the other, to add this replica with its address to their
// cluster. A new replica passes an empty boundTo.
func (n *Node) registerVia(ctx context.Context, members []peerInfo, boundTo string) (err error) {
	check := n.pseudonyms.CheckValue()
	request := &peerv1.EnrolRequest{
		NodeId: n.dir.nodeID, Address: string(n.address()), KeyCheck: check[:],
		Learner: n.options.Learner, ClusterId: boundTo, Instance: n.instance[:],
	}
	for _, m := range members {
		enrolCtx, cancel := context.WithTimeout(ctx, changeTimeout)
		reply, failed := n.options.Peers.Enrol(enrolCtx, m.api, request)
		cancel()
		switch {
		case failed == nil && reply.GetClusterId() == m.GetClusterId():
			return nil
		case failed == nil:
			failed = fmt.Errorf("%s answered for cluster %s", m, reply.GetClusterId())
		case errors.Is(failed, consent.ErrMembership), errors.Is(failed, consent.ErrUnknownMember):
			return failed // another member would answer the same
		}
		err = errors.Join(err, failed)
	}
	return err
}

// Enrol adds a replica to this one's cluster as a learner, or updates the address of a member (the
// RPC is a Join). It returns consent.ErrMembership with the reason for a refusal,
// consent.ErrUnknownMember if a replica claims to be a member and isn't, and consent.ErrNoLeader if
// no leader can make the change.
func (n *Node) Enrol(ctx context.Context, e *peerv1.EnrolRequest) (*peerv1.EnrolResponse, error) {
	if err := n.checkRunning(); err != nil {
		return nil, err
	}
	if err := n.checkEnrol(e); err != nil {
		n.log.Warn("refused to add a replica to the cluster", "replica", e.GetNodeId(),
			"address", e.GetAddress(), "error", err)
		return nil, err
	}
	if _, err := n.change(ctx, addRequest(e.GetNodeId(), e.GetAddress(), e.GetLearner(),
		e.GetClusterId() != "", e.GetInstance())); err != nil {
		return nil, err
	}
	return &peerv1.EnrolResponse{ClusterId: n.dir.binding().clusterID}, nil
}

func (n *Node) checkEnrol(e *peerv1.EnrolRequest) error {
	check, binding := n.pseudonyms.CheckValue(), n.dir.binding()
	switch {
	case n.options.isolated():
		return refuse("%s can't be reached by other replicas: restart it with --raft-listen",
			n.dir.nodeID)
	case binding.state != stateMember:
		return fmt.Errorf("%w (%s doesn't belong to a cluster yet)", consent.ErrNoLeader,
			n.dir.nodeID)
	case e.GetClusterId() != "" && e.GetClusterId() != binding.clusterID:
		return refuse("%s belongs to cluster %s, and %s to cluster %s: check its addresses",
			e.GetNodeId(), e.GetClusterId(), n.dir.nodeID, binding.clusterID)
	case e.GetNodeId() == n.dir.nodeID:
		return refuse("two replicas call themselves %s: give one of them another node id",
			n.dir.nodeID)
	case !bytes.Equal(e.GetKeyCheck(), check[:]):
		return refuse("%s has another pseudonym key than the cluster: copy %s of %s to the file "+
			"that its --pseudonym-key-file names, and restart it", e.GetNodeId(),
			n.options.PseudonymKeyFile, n.dir.nodeID)
	}
	return nil
}

func addRequest(
	id, address string, learner, bound bool, instance []byte,
) *peerv1.ChangeMembershipRequest {
	return &peerv1.ChangeMembershipRequest{
		Change: peerv1.MembershipChange_MEMBERSHIP_CHANGE_ADD,
		NodeId: id, Address: address, Learner: learner, Bound: bound, Instance: instance,
	}
}

// checkAdd returns nil if a replica may be added, given the leader's knowledge of a member with the
// same id, if there is one. A voter that has lost its data may not return under its id: it has
// forgotten its votes, and could vote twice in a term. A member's id without its cluster id (Bound)
// shows that the data was lost, even at the member's old address. A learner may return without its
// data, because candidates don't ask it for votes.
func checkAdd(known *member, c *peerv1.ChangeMembershipRequest) error {
	switch {
	case known == nil && c.GetBound():
		return fmt.Errorf("%w (%s isn't in the cluster, or was removed)", consent.ErrUnknownMember,
			c.GetNodeId())
	case known == nil:
		return nil
	case known.report != nil && bytes.Equal(known.report.GetInstance(), c.GetInstance()):
		return nil // the request comes from the running member itself
	case known.report != nil:
		return refuse("two replicas call themselves %s: the one at %s belongs to the cluster, so "+
			"give the one at %s another node id", known.ID, known.Address, c.GetAddress())
	case known.voter && !c.GetBound():
		return refuse("%s is a voter, and the replica at %s that calls itself so has an empty "+
			"data directory. If the data of %s is lost, run 'consentd cluster remove %s' on "+
			"another replica, and start this one again", known.ID, c.GetAddress(), known.ID,
			known.ID)
	}
	return nil
}

// discoveryTimeout limits a discovery. Replicas that haven't answered by then count as unreachable.
const discoveryTimeout = 2 * time.Second

// peerInfo is the answer of one address to the discovery probe.
type peerInfo struct {
	api string // the probed address
	*peerv1.IntroduceResponse
	err error // why there is no answer
}

// String returns the replica's id and API address, for messages.
func (p peerInfo) String() string { return fmt.Sprintf("%s (%s)", p.GetNodeId(), p.api) }

// discovery is the result of probing a list of addresses.
type discovery struct {
	self         *peerv1.IntroduceResponse
	others       []peerInfo // other replicas, each once, sorted by id
	unreachable  []peerInfo
	ownAddresses int // number of addresses that lead to this replica itself
}

// discover probes all addresses in parallel. Addresses of this replica itself are only counted;
// another replica with the same id is an error.
func (n *Node) discover(ctx context.Context, addresses []string) (discovery, error) {
	answers := n.probe(ctx, discoveryTimeout, addresses, func(peerInfo) bool { return false })
	return newDiscovery(n.selfInfo(), answers)
}

// probe returns the answers of all addresses. It stops at the timeout or as soon as an answer
// satisfies enough; the remaining addresses then have an error.
func (n *Node) probe(
	ctx context.Context, timeout time.Duration, addresses []string, enough func(peerInfo) bool,
) []peerInfo {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return askAll(addresses, func(address string) peerInfo {
		info, err := n.peers.Introduce(ctx, address)
		answer := peerInfo{address, info, err}
		if err == nil && enough(answer) {
			cancel()
		}
		return answer
	})
}

func newDiscovery(self *peerv1.IntroduceResponse, answers []peerInfo) (discovery, error) {
	c := discovery{self: self}
	for _, a := range answers {
		switch {
		case a.err != nil:
			c.unreachable = append(c.unreachable, a)
		case bytes.Equal(a.GetInstance(), self.GetInstance()):
			c.ownAddresses++
		case slices.ContainsFunc(c.others, func(other peerInfo) bool {
			return bytes.Equal(a.GetInstance(), other.GetInstance())
		}):
		case a.GetNodeId() == self.GetNodeId():
			return c, formingError("this replica and the one at %s both have the node id %s: "+
				"change one of them", a.api, self.GetNodeId())
		default:
			c.others = append(c.others, a)
		}
	}
	slices.SortFunc(c.others, func(a, b peerInfo) int {
		return cmp.Compare(a.GetNodeId(), b.GetNodeId())
	})
	return c, nil
}

func (d *discovery) inState(state peerv1.NodeState) []peerInfo {
	return slices.DeleteFunc(slices.Clone(d.others), func(s peerInfo) bool {
		return s.GetState() != state
	})
}

func (d *discovery) logFields() []any {
	var fields []any
	if len(d.others) > 0 {
		seen := mapped(d.others, func(s peerInfo) string {
			return fmt.Sprintf("%s is %s", s,
				strings.ToLower(strings.TrimPrefix(s.GetState().String(), "NODE_STATE_")))
		})
		fields = append(fields, "found", strings.Join(seen, ", "))
	}
	if silent := d.probeErrors(); silent != "" {
		fields = append(fields, "unreachable", strings.TrimPrefix(silent, "; "))
	} else if d.ownAddresses > 0 && len(d.others) == 0 {
		fields = append(fields, "hint", "add the --listen addresses of the other replicas to "+
			"--join")
	}
	return fields
}

// probeErrors returns the errors of the unreachable addresses, if any, as the end of a sentence.
func (d *discovery) probeErrors() (text string) {
	for _, s := range d.unreachable {
		text += "; " + s.err.Error()
	}
	return text
}

func joinNames(of []peerInfo) string { return strings.Join(mapped(of, peerInfo.String), ", ") }

// clusterCheckTimeout limits how long a start waits for the replicas in Options.Join. The first
// answer from a replica of the same cluster ends the wait.
const clusterCheckTimeout = time.Second

// warnIgnoredOptions logs options that are ignored on a member and differ from its actual state,
// for example because one was missing at the first start. They aren't errors, so that the same
// options can be used for every start.
func (n *Node) warnIgnoredOptions(ctx context.Context) {
	if self, _ := splitMembers(n.servers(), n.dir.nodeID); n.options.Learner && self.ID != "" &&
		self.Suffrage == raft.Voter {
		n.log.Warn("ignoring --learner: this replica votes already", "hint",
			"consentd cluster demote "+n.dir.nodeID)
	}
	if len(n.options.Join) == 0 {
		return
	}
	seen, err := n.discover(ctx, n.options.Join)
	if err != nil {
		n.log.Warn("invalid addresses in --join", "error", err)
		return
	}
	own := n.dir.binding().clusterID
	for _, s := range seen.others {
		if s.GetClusterId() != "" && s.GetClusterId() != own {
			n.log.Warn("replica in --join belongs to another cluster", "hint",
				"remove its address from --join", "cluster", own, "replica", s.String(),
				"other_cluster", s.GetClusterId())
		}
	}
}

// checkClusterID returns ErrDataDir if this replica is bound to one cluster, and Options.Join names
// members of another. The data directory is then the wrong one, and writes to it would never reach
// the intended cluster. If a replica of its own cluster answers too, the address is wrong and not
// the directory; without any answer nothing is known. Neither case may keep a member from starting.
func (n *Node) checkClusterID(ctx context.Context) error {
	own := n.dir.binding().clusterID
	ours := func(s peerInfo) bool {
		return s.err == nil && s.GetClusterId() == own &&
			!bytes.Equal(s.GetInstance(), n.instance[:])
	}
	seen := n.probe(ctx, clusterCheckTimeout, n.options.Join, ours)
	at := slices.IndexFunc(seen, func(s peerInfo) bool {
		return s.err == nil && s.GetState() == peerv1.NodeState_NODE_STATE_MEMBER &&
			s.GetClusterId() != own
	})
	if at < 0 || slices.ContainsFunc(seen, ours) {
		return nil
	}
	return fmt.Errorf("%w: %s is that of a replica of cluster %s, and the one to join at %s "+
		"belongs to cluster %s: move the directory away to join that cluster with an empty one, "+
		"or name the addresses of this directory's own cluster. If that one was made by 'consentd "+
		"cluster force-new', stop what still runs of the one before it", ErrDataDir, n.dir.path,
		own, seen[at].api, seen[at].GetClusterId())
}
