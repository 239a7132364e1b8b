package cluster

import (
	"context"
	"fmt"

	"github.com/consentd/consentd/cluster/internal/peernet"
	"github.com/consentd/consentd/consent"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
)

// Peer is another replica in the cluster's configuration. It is an alias of an unnamed struct, so
// that the package server can implement Peers without importing this package.
type Peer = struct {
	ID      string
	Address string // the host:port of its peer port
}

// Peers is the client for all RPCs between replicas other than Raft's. Package server implements it
// with gRPC over Options.Wire. Each call is handled by the remote Node's method of the same name,
// and a rejection is returned as an error with the remote message.
type Peers interface {
	// Term returns a replica's current Raft term, read from its stable store after the call.
	Term(ctx context.Context, of Peer) (uint64, error)
	// Cover calls Node.ReadIndex on the leader. The returned index covers every write acknowledged
	// before the call.
	Cover(ctx context.Context, leader Peer) (uint64, error)
	// Propose sends encoded commands to the leader and returns their results. consent.ErrUnreached
	// means that the call wasn't delivered; after any other error it may have been. The caller
	// names in ctx (backend.CallersOf) are passed on to the leader.
	Propose(ctx context.Context, leader Peer, commands [][]byte) (outcomes [][]byte, err error)
	// Report returns a replica's state, from which its health is evaluated.
	Report(ctx context.Context, of Peer) (*peerv1.ReportResponse, error)
	// ChangeMembership sends a membership change to the leader.
	ChangeMembership(ctx context.Context, leader Peer, change *peerv1.ChangeMembershipRequest) error
	// Keep closes the connections to all replicas except the given peers.
	Keep(peers []Peer)

	Discovery
}

// Discovery calls replicas at their API addresses, before their cluster is known.
type Discovery interface {
	// Introduce returns a replica's identity and the cluster that it belongs to.
	Introduce(ctx context.Context, address string) (*peerv1.IntroduceResponse, error)
	// Promise asks a new replica to bind itself to the cluster that is being bootstrapped.
	Promise(ctx context.Context, address string, promise *peerv1.PromiseRequest) error
	// Enrol asks a member to add this replica to its cluster.
	Enrol(
		ctx context.Context, address string, enrol *peerv1.EnrolRequest,
	) (*peerv1.EnrolResponse, error)
}

// noPeers implements Peers for a replica without connections to other replicas.
type noPeers struct{}

func unreached(id string) error {
	return fmt.Errorf("%w: %s (this replica has no peers configured)", consent.ErrUnreached, id)
}

func (noPeers) Term(_ context.Context, of Peer) (uint64, error) { return 0, unreached(of.ID) }

func (noPeers) Cover(_ context.Context, leader Peer) (uint64, error) {
	return 0, unreached(leader.ID)
}

func (noPeers) Propose(_ context.Context, leader Peer, _ [][]byte) ([][]byte, error) {
	return nil, unreached(leader.ID)
}

func (noPeers) Report(_ context.Context, of Peer) (*peerv1.ReportResponse, error) {
	return nil, unreached(of.ID)
}

func (noPeers) ChangeMembership(
	_ context.Context, leader Peer, _ *peerv1.ChangeMembershipRequest,
) error {
	return unreached(leader.ID)
}

func (noPeers) Keep([]Peer) {}

func (noPeers) Introduce(_ context.Context, address string) (*peerv1.IntroduceResponse, error) {
	return nil, unreached(address)
}

func (noPeers) Promise(_ context.Context, address string, _ *peerv1.PromiseRequest) error {
	return unreached(address)
}

func (noPeers) Enrol(
	_ context.Context, address string, _ *peerv1.EnrolRequest,
) (*peerv1.EnrolResponse, error) {
	return nil, unreached(address)
}

// PeerMuxOptions configure a PeerMux. Its fields are:
//
//   - Listen: the host:port to listen on. Port 0 selects a free port.
//   - Advertise: the host:port at which other replicas reach this replica. It defaults to the
//     listener's address, so it is required if Listen has no host.
//   - TLS: a *TLSFiles that enables mutual TLS. Without it, anyone who can connect can read and
//     replace all data.
//   - AllowPlaintext: whether to accept plaintext connections from other machines.
//   - Logger: an optional logger.
type PeerMuxOptions = peernet.Options

// TLSFiles holds the paths of the PEM files for TLS between replicas:
//   - Cert: this replica's certificate, which contains its node id, and any intermediates.
//   - Key: the certificate's private key.
//   - CA: the certificates of the cluster's dedicated CA.
type TLSFiles = peernet.TLSFiles

// ErrPlaintext is returned for connections to other machines without TLS, unless plaintext is
// allowed explicitly.
var ErrPlaintext = peernet.ErrPlaintext

// PeerMux multiplexes Raft traffic and Peers RPCs on the peer port. Its methods are:
//
//   - Address returns the host:port at which other replicas reach this replica.
//   - PeerListener returns the listener for incoming peer gRPC connections, and DialPeer connects
//     to another replica's listener.
//   - ServerTLS and ClientTLS return configurations for mutual TLS between replicas on another
//     port, or nil if TLS is disabled.
//   - CertificateExpires returns when other replicas stop accepting this replica's certificate.
//   - Close closes all connections, and waits for the mux's goroutines to exit.
//
// The remaining methods are intended for use by Node.
type PeerMux = peernet.Mux

// OpenPeerMux listens for peer connections, and rejects them until a node sets its identity.
// Without TLS it returns ErrPlaintext for non-loopback addresses, unless AllowPlaintext is set.
func OpenPeerMux(ctx context.Context, o PeerMuxOptions) (*PeerMux, error) {
	return peernet.Open(ctx, o)
}
