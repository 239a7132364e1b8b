package bootstrap

import (
	"cmp"
	"fmt"
	"slices"

	peerv1 "github.com/consentd/consentd/proto/peer/v1"
)

// action is the next bootstrap step, chosen after discovery. Exactly one field is set.
type action struct {
	bootstrap []peerInfo // bootstrap a cluster with these replicas
	join      []peerInfo // join the cluster of these members
	wait      string     // the reason to keep waiting
}

// next decides the next step for a replica that is new, or is partway through bootstrapping.
func (d *discovery) next() (action, error) {
	self := d.self.GetNodeId()
	isFounder := d.self.GetFounderId() == self
	expectsOthers := d.self.GetBootstrapExpect() >= 2
	members := d.inState(peerv1.NodeState_NODE_STATE_MEMBER)

	switch {
	case isFounder && len(members) > 0:
		// A replica that has started bootstrapping is bound to its own cluster, and can't join
		// another.
		return action{}, formingError("%s began bootstrapping cluster %s, but found an existing "+
			"cluster on %s: start %s with an empty data directory", self, d.self.GetClusterId(),
			joinNames(members), self)
	case len(members) > 0:
		// Prefer joining an existing cluster to creating one, regardless of --bootstrap-expect.
		return joinAction(members)
	case isFounder && !expectsOthers:
		// Fail, because the founder was restarted without --bootstrap-expect, so the cluster size
		// is unknown.
		return action{}, formingError("%s began bootstrapping cluster %s with other replicas: "+
			"start it with its original flags, or with an empty data directory", self,
			d.self.GetClusterId())
	case !expectsOthers:
		return action{wait: "waiting for a replica that belongs to a cluster"}, nil
	default:
		return d.foundingAction(isFounder)
	}
}

// foundingAction returns the next action of a replica that expects to bootstrap a cluster with
// others, and has found no member of an existing cluster.
func (d *discovery) foundingAction(isFounder bool) (action, error) {
	self := d.self.GetNodeId()
	expected := int(d.self.GetBootstrapExpect())
	cofounders, err := d.newCofounders()
	if err != nil {
		return action{}, err
	}

	bound := d.inState(peerv1.NodeState_NODE_STATE_JOINING)
	switch {
	case isFounder:
		// Prefer replicas that promised to join in an earlier attempt, because they can't join any
		// other cluster. If there are enough of them, the remaining replicas join after bootstrap.
		promised := ofCluster(bound, d.self.GetClusterId())
		if len(promised) >= expected-1 {
			return bootstrapAction(d.self, promised[:expected-1])
		}
		cofounders = slices.Concat(promised, cofounders)
	case len(bound) > 0:
		return d.waitForFounder(bound)
	}

	missing := expected - 1 - len(cofounders)
	switch {
	case missing < 0:
		// Refuse to proceed with more replicas than expected: two groups could each form a cluster.
		return action{}, formingError("--bootstrap-expect is %d, but there are %d new replicas: "+
			"%s, %s. Stop the extra ones, and start them again once the cluster exists", expected,
			len(cofounders)+1, self, joinNames(cofounders))
	case missing > 0:
		wait := fmt.Sprintf("waiting for %d of %d expected replicas", missing, expected)
		if joiners := d.newJoiners(); len(joiners) > 0 {
			wait += ", not counting those with --join-only, --learner or no --bootstrap-expect: " +
				joinNames(joiners)
		}
		return action{wait: wait}, nil
	case !isFounder && cofounders[0].GetNodeId() < self:
		// The replica with the lowest id becomes the founder. An existing founder continues
		// regardless, because it is bound to its own cluster.
		return action{wait: fmt.Sprintf("waiting for %s to bootstrap the cluster",
			cofounders[0])}, nil
	default:
		return bootstrapAction(d.self, cofounders)
	}
}

// newCofounders returns the new replicas with the same --bootstrap-expect value, sorted by id. It
// skips join-only replicas, and returns an error if a replica expects a different cluster size.
func (d *discovery) newCofounders() ([]peerInfo, error) {
	expected := d.self.GetBootstrapExpect()

	var cofounders []peerInfo
	for _, other := range d.inState(peerv1.NodeState_NODE_STATE_NEW) {
		switch theirs := other.GetBootstrapExpect(); {
		case theirs == expected:
			cofounders = append(cofounders, other)
		case theirs > 1:
			return nil, formingError("%s expects %d replicas, and %s expects %d: start both "+
				"with the same --bootstrap-expect", d.self.GetNodeId(), expected, other, theirs)
		}
	}
	return cofounders, nil
}

// newJoiners returns the new replicas that don't take part in a bootstrap.
func (d *discovery) newJoiners() (joiners []peerInfo) {
	for _, other := range d.inState(peerv1.NodeState_NODE_STATE_NEW) {
		if other.GetBootstrapExpect() < 2 {
			joiners = append(joiners, other)
		}
	}
	return joiners
}

// waitForFounder makes a new replica wait for the cluster that other replicas are already joining,
// instead of bootstrapping a second cluster.
func (d *discovery) waitForFounder(bound []peerInfo) (action, error) {
	founder := bound[0].GetFounderId()
	if founder == d.self.GetNodeId() {
		// The others are waiting for this replica, which began the bootstrap and then lost its
		// data. Fail, because waiting would deadlock.
		return action{}, formingError("%s already agreed to bootstrap cluster %s with %s, which "+
			"has since lost its data: restart all of them with empty data "+
			"directories", joinNames(bound), bound[0].GetClusterId(), founder)
	}

	founder = cmp.Or(founder, "another replica")
	return action{wait: "waiting for the cluster that " + founder + " is bootstrapping"}, nil
}

// bootstrapAction returns the action to bootstrap a cluster with other replicas, unless two of the
// replicas have the same id or address.
func bootstrapAction(self *peerv1.IntroduceResponse, others []peerInfo) (action, error) {
	for i, replica := range others {
		// If two other replicas share an id, just wait: they fail when they discover each other.
		// newDiscovery has already rejected any duplicate of this replica's own id.
		hasID := func(other peerInfo) bool { return other.GetNodeId() == replica.GetNodeId() }
		if first := slices.IndexFunc(others, hasID); first < i {
			return action{wait: fmt.Sprintf("waiting for %s and %s to have distinct node ids",
				others[first], replica)}, nil
		}

		address := replica.GetAddress()
		hasAddress := func(other peerInfo) bool { return other.GetAddress() == address }
		if address == self.GetAddress() || slices.ContainsFunc(others[:i], hasAddress) {
			return action{}, formingError("%s shares the address %s with another replica: set a "+
				"different --advertise on each", replica, address)
		}
	}
	return action{bootstrap: others}, nil
}

// joinAction returns the action to join the given members' cluster. It fails if they belong to
// different clusters.
func joinAction(members []peerInfo) (action, error) {
	first := members[0]
	for _, other := range members[1:] {
		if other.GetClusterId() != first.GetClusterId() {
			return action{}, formingError("%s belongs to cluster %s, but %s to cluster %s: set "+
				"--join to addresses of one cluster", first, first.GetClusterId(), other,
				other.GetClusterId())
		}
	}
	return action{join: members}, nil
}

// formingError returns an ErrForming with a reason.
func formingError(format string, args ...any) error {
	return fmt.Errorf("%w: "+format, append([]any{ErrForming}, args...)...)
}
