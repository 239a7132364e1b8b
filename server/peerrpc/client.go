package peerrpc

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/api/writetrace"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"github.com/consentd/consentd/server/transport"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
)

const (
	// maxPeerBytes is the maximum size of a peer RPC message.
	maxPeerBytes = 16 << 20

	// peerWindow is the flow control window for peer streams and connections. It is static because
	// grpc-go's dynamic sizing sends a ping with nearly every message on a quiet connection. It
	// fits the largest message and equals grpc-go's dynamic maximum, so it doesn't limit throughput
	// on a slow link.
	peerWindow = maxPeerBytes

	// peerConnectTime is the connect timeout. It allows for handshakes over a slow link.
	peerConnectTime = 3 * time.Second

	// The backoff is short, because writes on this replica fail until a restarted leader is
	// reachable again.
	firstPeerBackoff = 50 * time.Millisecond
	lastPeerBackoff  = time.Second

	// peerPing is the keepalive interval, set to the minimum that grpc-go allows.
	peerPing        = 10 * time.Second
	peerPingTimeout = 2 * time.Second
)

// Peer is another replica. The type is identical to cluster.Peer, so that this package needn't
// import package cluster.
type Peer = struct {
	ID      string
	Address string // address of the peer port
}

// ClientOptions configure a Client.
type ClientOptions struct {
	// Dial connects to the peer port of a member, and verifies the member's identity.
	Dial func(ctx context.Context, id, address string) (net.Conn, error)
	// Discovery connects to the API address of a replica.
	Discovery transport.ReplicaDialer
}

// Client calls other replicas. It keeps one connection to each member, made on first use. It is
// safe for concurrent use.
type Client struct {
	options ClientOptions

	mu     sync.Mutex
	conns  map[Peer]*grpc.ClientConn
	closed bool
}

// NewClient returns a client without connections. Close it after use.
func NewClient(o ClientOptions) *Client {
	return &Client{options: o, conns: map[Peer]*grpc.ClientConn{}}
}

// Term returns a replica's current Raft term, read from its stable store after the call.
func (c *Client) Term(ctx context.Context, of Peer) (uint64, error) {
	response, err := callPeer(ctx, c, of, peerv1.PeerServiceClient.Term, &peerv1.TermRequest{})
	return response.GetTerm(), err
}

// Cover returns the leader's ReadIndex: an index that includes every write acknowledged before the
// call.
func (c *Client) Cover(ctx context.Context, leader Peer) (uint64, error) {
	request := &peerv1.CoverRequest{}
	response, err := callPeer(ctx, c, leader, peerv1.PeerServiceClient.Cover, request)
	return response.GetIndex(), err
}

// Propose forwards commands to the leader, and returns their outcomes. consent.ErrUnreached means
// that the call definitely didn't arrive. After any other error, it may have.
func (c *Client) Propose(
	ctx context.Context, leader Peer, commands [][]byte,
) (outcomes [][]byte, err error) {
	recorder := writetrace.Of(ctx)
	began := time.Now()

	request := &peerv1.ProposeRequest{
		Commands: commands,
		Callers:  backend.CallersOf(ctx),
		Traced:   recorder != nil,
	}
	response, err := callPeer(ctx, c, leader, peerv1.PeerServiceClient.Propose, request)

	recordLeaderSteps(recorder, response.GetSteps(), began)
	return response.GetOutcomes(), err
}

// recordLeaderSteps adds the timings that the leader reported for a forwarded write to the local
// trace. The two clocks may differ, so it places them by assuming equal network delay in both
// directions.
func recordLeaderSteps(
	recorder *writetrace.Recorder, leaderSteps []*peerv1.WriteStep, began time.Time,
) {
	if len(leaderSteps) == 0 {
		return
	}

	last := leaderSteps[len(leaderSteps)-1]
	onLeader := microseconds(last.GetBeganUs() + last.GetTookUs())
	onNetwork := time.Since(began) - onLeader

	for _, step := range leaderSteps {
		start := began.Add(onNetwork/2 + microseconds(step.GetBeganUs()))
		recorder.Add(step.GetName(), start, start.Add(microseconds(step.GetTookUs())))
	}
}

func microseconds(n int64) time.Duration { return time.Duration(n) * time.Microsecond }

// Report returns a replica's term, log position and readiness.
func (c *Client) Report(ctx context.Context, of Peer) (*peerv1.ReportResponse, error) {
	return callPeer(ctx, c, of, peerv1.PeerServiceClient.Report, &peerv1.ReportRequest{})
}

// ChangeMembership forwards a membership change to the leader.
func (c *Client) ChangeMembership(
	ctx context.Context, leader Peer, change *peerv1.ChangeMembershipRequest,
) error {
	_, err := callPeer(ctx, c, leader, peerv1.PeerServiceClient.ChangeMembership, change)
	return err
}

// Keep closes the connections to all replicas that aren't in the list.
func (c *Client) Keep(peers []Peer) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for replica, conn := range c.conns {
		if !slices.Contains(peers, replica) {
			delete(c.conns, replica)
			conn.Close() //nolint:errcheck // fails only if already closed
		}
	}
}

// Close closes all connections. In-flight and subsequent calls fail.
func (c *Client) Close() error {
	c.Keep(nil)

	c.mu.Lock()
	defer c.mu.Unlock()
	c.closed = true
	return nil
}

// conn returns the connection to a replica, which may not be established yet.
func (c *Client) conn(to Peer) (*grpc.ClientConn, error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.closed {
		return nil, fmt.Errorf("%w (this replica is closing)", consent.ErrUnreached)
	}
	if conn := c.conns[to]; conn != nil {
		return conn, nil
	}

	conn, err := newConn(func(ctx context.Context) (net.Conn, error) {
		return c.options.Dial(ctx, to.ID, to.Address)
	})
	if err != nil {
		return nil, err
	}
	c.conns[to] = conn
	return conn, nil
}

// newConn returns a gRPC connection that connects and reconnects lazily using dial, bypassing name
// resolution.
func newConn(dial func(context.Context) (net.Conn, error)) (*grpc.ClientConn, error) {
	return grpc.NewClient("passthrough:///replica",
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			return dial(ctx)
		}),
		// The dialer handles TLS where required.
		grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff: backoff.Config{
				BaseDelay:  firstPeerBackoff,
				Multiplier: 1.6,
				Jitter:     0.2,
				MaxDelay:   lastPeerBackoff,
			},
			MinConnectTimeout: peerConnectTime,
		}),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{
			Time:                peerPing,
			Timeout:             peerPingTimeout,
			PermitWithoutStream: true,
		}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxPeerBytes)),
		grpc.WithDisableServiceConfig(),
		grpc.WithStaticStreamWindowSize(peerWindow),
		grpc.WithStaticConnWindowSize(peerWindow),
	)
}

// peerMethod is a method expression on a generated client stub.
type peerMethod[Stub, Request, Response any] func(
	stub Stub, ctx context.Context, request Request, o ...grpc.CallOption,
) (Response, error)

// callPeer calls a replica. The error wraps ErrUnreached if the request was never sent.
func callPeer[Request, Response any](
	ctx context.Context, c *Client, to Peer,
	call peerMethod[peerv1.PeerServiceClient, Request, Response], request Request,
) (response Response, err error) {
	conn, err := c.conn(to)
	if err != nil {
		return response, err
	}

	var remote peer.Peer
	response, err = call(peerv1.NewPeerServiceClient(conn), ctx, request, grpc.Peer(&remote))
	switch {
	case err == nil:
		return response, nil
	case !transport.WasSent(&remote):
		return response, fmt.Errorf("%s at %s: %w (%w)", to.ID, to.Address, consent.ErrUnreached,
			fromPeerStatus(err))
	default:
		return response, fmt.Errorf("%s at %s: %w", to.ID, to.Address, fromPeerStatus(err))
	}
}

// fromPeerStatus converts a peer's gRPC status to an error that wraps the corresponding sentinel.
// Cancellations and timeouts map to the context errors. Others keep only their message.
func fromPeerStatus(err error) error {
	s := status.Convert(err)
	if known := apierrors.Named(rpcerror.Reason(s)); known != nil {
		return apierrors.WithText(known.Err, s.Message())
	}

	switch s.Code() {
	case codes.DeadlineExceeded:
		return apierrors.WithText(context.DeadlineExceeded, s.Message())
	case codes.Canceled:
		return apierrors.WithText(context.Canceled, s.Message())
	default:
		return errors.New(s.Message())
	}
}
