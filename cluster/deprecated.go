package cluster

import "context"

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
