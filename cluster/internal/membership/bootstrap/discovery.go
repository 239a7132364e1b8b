package bootstrap

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/cluster/internal/async"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
)

// DiscoveryTimeout limits a discovery round. Replicas that don't respond in time are considered
// unreachable.
const DiscoveryTimeout = 2 * time.Second

// peerInfo is the result of probing one address.
type peerInfo struct {
	api string // the probed address
	*peerv1.IntroduceResponse
	err error // the error of a failed probe
}

// String returns the replica's id and API address, for messages.
func (p peerInfo) String() string { return fmt.Sprintf("%s (%s)", p.GetNodeId(), p.api) }

// discovery is the result of probing a list of addresses.
type discovery struct {
	self         *peerv1.IntroduceResponse
	others       []peerInfo // other replicas, deduplicated and sorted by id
	unreachable  []peerInfo
	ownAddresses int // number of addresses that point to this replica
}

// discover probes all addresses in parallel. Addresses of this replica itself are only counted;
// another replica with the same id is an error.
func (b *Bootstrapper) discover(ctx context.Context, addresses []string) (discovery, error) {
	neverEnough := func(peerInfo) bool { return false }
	answers := b.probe(ctx, DiscoveryTimeout, addresses, neverEnough)
	return newDiscovery(b.Introduce(), answers)
}

// probe returns a result for each address. It stops at the timeout or as soon as a response
// satisfies isEnough, and reports an error for the remaining addresses.
func (b *Bootstrapper) probe(
	ctx context.Context, timeout time.Duration, addresses []string, isEnough func(peerInfo) bool,
) []peerInfo {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	return async.Map(addresses, func(address string) peerInfo {
		info, err := b.peers.Introduce(ctx, address)
		answer := peerInfo{address, info, err}
		if err == nil && isEnough(answer) {
			cancel()
		}
		return answer
	})
}

// newDiscovery groups probe responses by sender. It identifies processes by instance, because
// several addresses may lead to one process, and two processes may share a node id.
func newDiscovery(self *peerv1.IntroduceResponse, answers []peerInfo) (discovery, error) {
	found := discovery{self: self}
	for _, answer := range answers {
		isSameProcess := func(other peerInfo) bool {
			return bytes.Equal(answer.GetInstance(), other.GetInstance())
		}

		switch {
		case answer.err != nil:
			found.unreachable = append(found.unreachable, answer)
		case bytes.Equal(answer.GetInstance(), self.GetInstance()):
			found.ownAddresses++
		case slices.ContainsFunc(found.others, isSameProcess):
			// Skip a replica that already responded at another address.
		case answer.GetNodeId() == self.GetNodeId():
			return found, formingError("this replica and the one at %s both have the node id %s: "+
				"change one of them", answer.api, self.GetNodeId())
		default:
			found.others = append(found.others, answer)
		}
	}

	slices.SortFunc(found.others, func(a, b peerInfo) int {
		return cmp.Compare(a.GetNodeId(), b.GetNodeId())
	})
	return found, nil
}

// inState returns the other replicas in the given state, sorted by id.
func (d *discovery) inState(state peerv1.NodeState) []peerInfo {
	return slices.DeleteFunc(slices.Clone(d.others), func(other peerInfo) bool {
		return other.GetState() != state
	})
}

// ofCluster returns the replicas that are bound to clusterID.
func ofCluster(replicas []peerInfo, clusterID string) []peerInfo {
	return slices.DeleteFunc(slices.Clone(replicas), func(replica peerInfo) bool {
		return replica.GetClusterId() != clusterID
	})
}

// logFields returns log attributes that summarize the discovery results.
func (d *discovery) logFields() []any {
	var fields []any
	if len(d.others) > 0 {
		states := make([]string, len(d.others))
		for i, other := range d.others {
			state := strings.TrimPrefix(other.GetState().String(), "NODE_STATE_")
			states[i] = fmt.Sprintf("%s is %s", other, strings.ToLower(state))
		}
		fields = append(fields, "found", strings.Join(states, ", "))
	}

	failures := d.probeErrors()
	switch {
	case failures != "":
		fields = append(fields, "unreachable", strings.TrimPrefix(failures, "; "))
	case d.ownAddresses > 0 && len(d.others) == 0:
		// All addresses lead to this replica itself.
		fields = append(fields, "hint", "add the --listen addresses of the other replicas to "+
			"--join")
	}
	return fields
}

// probeErrors returns the errors of the unreachable addresses, each preceded by "; ".
func (d *discovery) probeErrors() (text string) {
	for _, answer := range d.unreachable {
		text += "; " + answer.err.Error()
	}
	return text
}

// joinNames formats replicas as a comma-separated list.
func joinNames(replicas []peerInfo) string {
	names := make([]string, len(replicas))
	for i, replica := range replicas {
		names[i] = replica.String()
	}
	return strings.Join(names, ", ")
}
