package cluster

import (
	"context"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// Wire multiplexes the peer port.
//
// Deprecated: use PeerMux.
type Wire = PeerMux

// WireOptions configure a PeerMux.
//
// Deprecated: use PeerMuxOptions.
type WireOptions = PeerMuxOptions

// OpenWire listens for peer connections.
//
// Deprecated: use OpenPeerMux.
func OpenWire(ctx context.Context, o WireOptions) (*Wire, error) { return OpenPeerMux(ctx, o) }

// Cover returns a log index that covers every write acknowledged before the call, or ErrNotLeading.
//
// Deprecated: use ReadIndex.
func (n *Node) Cover(ctx context.Context) (uint64, error) { return n.ReadIndex(ctx) }

// RemoveGoneMember removes a member whose data is lost. If the member may have held the only copy
// of acknowledged writes, it returns the member's stop reason.
//
// Deprecated: use AbandonMember, which also says whether the clients need a restart.
func (n *Node) RemoveGoneMember(
	ctx context.Context, id string,
) (lost *consentv1.MemberStop, err error) {
	response, err := n.AbandonMember(ctx, id)
	return response.GetLost(), err
}
