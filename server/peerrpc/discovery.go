package peerrpc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"

	"github.com/consentd/consentd/internal/api/apierrors"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/consentd/consentd/server/internal/convert"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"github.com/consentd/consentd/server/transport"
)

// maxKeyCheck is the size limit of the key_check field, in bytes.
const maxKeyCheck = 64

// Discovery handles cluster discovery requests. See server.Discovery for the methods.
type Discovery interface {
	Introduce(ctx context.Context) (*peerv1.IntroduceResponse, error)
	Promise(ctx context.Context, promise *peerv1.PromiseRequest) error
	Enrol(ctx context.Context, enrol *peerv1.EnrolRequest) (*peerv1.EnrolResponse, error)
}

// NewDiscoveryService returns a gRPC service that checks that requests are well-formed and
// delegates to discovery.
func NewDiscoveryService(discovery Discovery) peerv1.DiscoveryServiceServer {
	return &discoveryService{discovery: discovery}
}

type discoveryService struct {
	peerv1.UnimplementedDiscoveryServiceServer
	discovery Discovery
}

func (s *discoveryService) Introduce(
	ctx context.Context, _ *peerv1.IntroduceRequest,
) (*peerv1.IntroduceResponse, error) {
	response, err := s.discovery.Introduce(ctx)
	return response, rpcerror.Public(err)
}

func (s *discoveryService) Promise(
	ctx context.Context, r *peerv1.PromiseRequest,
) (*peerv1.PromiseResponse, error) {
	err := cmp.Or(
		convert.CheckName("founder_id", r.GetFounderId()),
		convert.CheckName("cluster_id", r.GetClusterId()),
		checkKeyCheck(r.GetKeyCheck()),
	)
	if err != nil {
		return nil, err
	}

	return &peerv1.PromiseResponse{}, rpcerror.Public(s.discovery.Promise(ctx, r))
}

func (s *discoveryService) Enrol(
	ctx context.Context, r *peerv1.EnrolRequest,
) (*peerv1.EnrolResponse, error) {
	err := cmp.Or(
		convert.CheckName("node_id", r.GetNodeId()),
		convert.CheckHostPort("address", r.GetAddress()),
		checkKeyCheck(r.GetKeyCheck()),
	)
	if err != nil {
		return nil, err
	}

	response, err := s.discovery.Enrol(ctx, r)
	return response, rpcerror.Public(err)
}

// checkKeyCheck validates the length of a pseudonym key fingerprint.
func checkKeyCheck(check []byte) error {
	if n := len(check); n == 0 || n > maxKeyCheck {
		return rpcerror.Invalid("key_check", "expected 1 to %d bytes, got %d", maxKeyCheck, n)
	}
	return nil
}

// Introduce returns the identity of the replica at an API address.
func (c *Client) Introduce(ctx context.Context, address string) (*peerv1.IntroduceResponse, error) {
	return callDiscovery(
		ctx, c, address, peerv1.DiscoveryServiceClient.Introduce, &peerv1.IntroduceRequest{},
	)
}

// Promise asks the new replica at address to commit to the cluster that is about to be
// bootstrapped.
func (c *Client) Promise(
	ctx context.Context, address string, promise *peerv1.PromiseRequest,
) error {
	_, err := callDiscovery(ctx, c, address, peerv1.DiscoveryServiceClient.Promise, promise)
	return err
}

// Enrol asks the replica at address to add a new replica to its cluster.
func (c *Client) Enrol(
	ctx context.Context, address string, enrol *peerv1.EnrolRequest,
) (*peerv1.EnrolResponse, error) {
	return callDiscovery(ctx, c, address, peerv1.DiscoveryServiceClient.Enrol, enrol)
}

// callDiscovery calls a replica's API on a new connection. Connections aren't reused, because
// addresses may move between replicas before a cluster is formed.
func callDiscovery[Request, Response any](
	ctx context.Context, c *Client, address string,
	call peerMethod[peerv1.DiscoveryServiceClient, Request, Response], request Request,
) (response Response, err error) {
	conn, err := newConn(func(ctx context.Context) (net.Conn, error) {
		return c.options.Discovery.Dial(ctx, address)
	})
	if err != nil {
		return response, fmt.Errorf("%s: %w", address, err)
	}
	defer func() { err = errors.Join(err, conn.Close()) }()

	response, err = call(peerv1.NewDiscoveryServiceClient(conn), ctx, request)
	if err != nil {
		return response, fmt.Errorf("%s: %w", address, fromDiscoveryStatus(err))
	}
	return response, nil
}

// fromDiscoveryStatus is like fromPeerStatus, but shortens grpc-go's verbose connection errors.
func fromDiscoveryStatus(statusErr error) error {
	err := fromPeerStatus(statusErr)
	cause := apierrors.ConnectionCause(err.Error())

	switch {
	case cause == "EOF", strings.HasSuffix(cause, "connection reset by peer"):
		// The peer closed the connection immediately, so this isn't an API port.
		return transport.ErrWrongPort
	case cause != err.Error():
		return errors.New(cause)
	default:
		return err
	}
}
