package cluster

import (
	"context"
	"time"

	"github.com/consentd/consentd/cluster/internal/membership/health"
	"github.com/consentd/consentd/cluster/internal/raftconf"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/consentd/consentd/store"
	"github.com/hashicorp/raft"
)

// components is a Node as its components see it. It implements the interfaces that they declare, so
// that these methods stay out of the API of Node.
type components struct{ *Node }

func (n components) Now() time.Time { return n.now() }

func (n components) Servers() []raft.Server { return n.servers() }

func (n components) MemberReport(
	ctx context.Context, member raft.Server,
) (*peerv1.ReportResponse, error) {
	return n.memberReport(ctx, raftconf.PeerOf(member))
}

// The following methods are for package membership.

func (n components) Health(ctx context.Context) health.Cluster { return n.clusterHealth(ctx) }

func (n components) ProbeDisks() { n.probeDisks() }

func (n components) StaysLearner(id string) bool { return n.store.StaysLearner(id) }

func (n components) SetMember(ctx context.Context, m store.MemberCommand) error {
	return n.proposeLocal(ctx, store.Command{Member: &m})
}

func (n components) TransferTo(next Peer) error { return n.transfer.To(next.ID, next.Address) }

// Unresponsive reports whether a member accepts nothing from Raft. Raft sends a message at least
// every two commit timeouts.
func (n components) Unresponsive(id string) bool {
	tuning := n.options.tuning
	return n.transport.Unresponsive(id, 2*tuning.commitTimeout+tuning.electionTimeout)
}

// AnswersAt reports whether the member with the peer's id can be reached at the peer's address.
func (n components) AnswersAt(ctx context.Context, peer Peer) bool {
	if peer.ID == n.dir.NodeID() {
		return peer.Address == string(n.address())
	}

	ctx, cancel := context.WithTimeout(ctx, health.ReportTimeout)
	defer cancel()
	_, err := n.peers.Report(ctx, peer)
	return err == nil
}

// MovedAddress returns a placeholder for the address of a member that has moved, and whose old
// address belongs to another member now. The cluster's configuration has the placeholder until the
// member registers its new address. Meanwhile a redirection lets this replica reach the member.
func (n components) MovedAddress(peer Peer) string {
	placeholder := peer.ID + " moved"
	if wire := n.options.Wire; wire != nil {
		wire.Redirect(peer.ID, placeholder, wire.AddressOf(peer.ID, peer.Address))
	}
	return placeholder
}
