// Package peerrpc implements the client and server for gRPC calls between replicas, except for
// Raft's own messages.
//
// Cluster members call each other on the peer port, where package cluster authenticates the
// connections (see [Server]). Before replicas share a cluster, they know only each other's API
// addresses, so discovery runs on the API server (see [NewDiscoveryService]). A [Client] makes both
// kinds of calls.
//
// Errors keep their sentinel and message across a call. consent.ErrUnreached means that the request
// was definitely not delivered, so a proposal is safe to retry. After any other error, it may have
// been delivered.
package peerrpc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"

	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/api/writetrace"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"github.com/consentd/consentd/server/internal/tasks"
	"github.com/consentd/consentd/server/internal/telemetry"
	"github.com/consentd/consentd/server/transport"
	"github.com/grpc-ecosystem/go-grpc-middleware/v2/interceptors"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/status"
)

// maxPeerCalls limits concurrent calls per connection. Excess calls queue at the forwarding
// replica. The leader sheds load independently of this limit.
const maxPeerCalls = 8192

// peerMetricsPrefix is the name prefix for peer RPC metrics, which keeps their errors separate from
// API errors.
const peerMetricsPrefix = "consentd_peers_"

// Backend handles RPCs from other replicas, which the transport has already authenticated.
type Backend interface {
	// Term returns the current Raft term, read from the stable store.
	Term(ctx context.Context) (uint64, error)
	// ReadIndex returns the ReadIndex on the leader: an index that includes every write
	// acknowledged before the call.
	ReadIndex(ctx context.Context) (uint64, error)
	// Propose submits commands on the leader and returns their outcomes.
	Propose(ctx context.Context, commands [][]byte) (outcomes [][]byte, err error)
	// Report returns this replica's term, log position and readiness.
	Report(ctx context.Context) (*peerv1.ReportResponse, error)
	// ChangeMembership applies a membership change on the leader.
	ChangeMembership(ctx context.Context, change *peerv1.ChangeMembershipRequest) error
}

// ServerOptions configure a Server. Backend is required.
type ServerOptions struct {
	Backend    Backend
	Logger     *slog.Logger          // nil disables logging
	Registerer prometheus.Registerer // nil disables metrics
}

// Server answers the calls of other replicas.
type Server struct {
	grpc *grpc.Server
}

// NewServer creates a server without starting it. It fails if a metric can't be registered.
func NewServer(o ServerOptions) (*Server, error) {
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))

	// Discard the slow-call log, because the calling replica already logs them.
	metrics := telemetry.NewCalls(slog.New(slog.DiscardHandler))
	s := &Server{grpc: grpc.NewServer(
		grpc.MaxRecvMsgSize(maxPeerBytes),
		grpc.MaxHeaderListSize(transport.MaxHeaderBytes),
		grpc.MaxConcurrentStreams(maxPeerCalls),
		grpc.StaticStreamWindowSize(peerWindow),
		grpc.StaticConnWindowSize(peerWindow),
		grpc.ConnectionTimeout(transport.HandshakeTimeout),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{
			MinTime:             peerPing / 2,
			PermitWithoutStream: true,
		}),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: peerPing, Timeout: peerPingTimeout}),
		grpc.UnaryInterceptor(peerInterceptor(metrics, o.Logger)),
		grpc.WaitForHandlers(true),
	)}

	peerv1.RegisterPeerServiceServer(s.grpc, &peerService{backend: o.Backend})
	metrics.Resolve(s.grpc.GetServiceInfo())
	if o.Registerer == nil {
		return s, nil
	}

	named := prometheus.WrapRegistererWithPrefix(peerMetricsPrefix, o.Registerer)
	for _, collector := range metrics.Collectors() {
		if err := named.Register(collector); err != nil {
			return nil, fmt.Errorf("server: registering peer metrics: %w", err)
		}
	}
	return s, nil
}

// Serve accepts calls on l until Stop is called, then closes l and returns nil. It must be called
// at most once.
func (s *Server) Serve(l net.Listener) error {
	if err := s.grpc.Serve(l); !errors.Is(err, grpc.ErrServerStopped) {
		return err
	}
	return nil
}

// Stop rejects new calls and waits for in-flight calls. If ctx is done first, Stop cancels them and
// returns the context's error.
func (s *Server) Stop(ctx context.Context) error {
	cancelForcedStop := context.AfterFunc(ctx, s.grpc.Stop)
	s.grpc.GracefulStop()
	if cancelForcedStop() {
		return nil
	}

	// A forced stop is running in another goroutine. Call Stop again to wait for it.
	s.grpc.Stop()
	return ctx.Err()
}

// peerInterceptor records metrics and converts handler errors and panics to statuses. It doesn't
// log errors, because the calling replica receives the full message and failures are expected
// during elections.
func peerInterceptor(metrics *telemetry.Calls, log *slog.Logger) grpc.UnaryServerInterceptor {
	reported := interceptors.UnaryServerInterceptor(metrics)
	return func(
		ctx context.Context, request any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler,
	) (any, error) {
		return reported(ctx, request, info, func(
			ctx context.Context, request any,
		) (response any, err error) {
			defer func() {
				if value := recover(); value != nil {
					tasks.LogPanic(ctx, log, "peer call panicked", value,
						slog.String("method", info.FullMethod))
					response, err = nil, toPeerStatus(apierrors.ErrInternal).Err()
				}
			}()

			response, err = handler(ctx, request)
			if err != nil {
				return nil, toPeerStatus(err).Err()
			}
			return response, nil
		})
	}
}

// peerService adapts a Backend to PeerService.
type peerService struct {
	peerv1.UnimplementedPeerServiceServer
	backend Backend
}

func (s *peerService) Term(
	ctx context.Context, _ *peerv1.TermRequest,
) (*peerv1.TermResponse, error) {
	term, err := s.backend.Term(ctx)
	return &peerv1.TermResponse{Term: term}, err
}

func (s *peerService) Cover(
	ctx context.Context, _ *peerv1.CoverRequest,
) (*peerv1.CoverResponse, error) {
	index, err := s.backend.ReadIndex(ctx)
	return &peerv1.CoverResponse{Index: index}, err
}

func (s *peerService) Propose(
	ctx context.Context, r *peerv1.ProposeRequest,
) (*peerv1.ProposeResponse, error) {
	if callers := r.GetCallers(); len(callers) > 0 {
		ctx = backend.WithCallers(ctx, callers)
	}

	if !r.GetTraced() {
		outcomes, err := s.backend.Propose(ctx, r.GetCommands())
		return &peerv1.ProposeResponse{Outcomes: outcomes}, err
	}

	// Trace steps are timed relative to the request's arrival, because clocks may differ.
	recorder := new(writetrace.Recorder)
	began := time.Now()
	outcomes, err := s.backend.Propose(writetrace.With(ctx, recorder), r.GetCommands())

	response := &peerv1.ProposeResponse{Outcomes: outcomes}
	for _, step := range recorder.List() {
		response.Steps = append(response.Steps, &peerv1.WriteStep{
			Name:    step.Name,
			BeganUs: step.Began.Sub(began).Microseconds(),
			TookUs:  step.Ended.Sub(step.Began).Microseconds(),
		})
	}
	return response, err
}

func (s *peerService) Report(
	ctx context.Context, _ *peerv1.ReportRequest,
) (*peerv1.ReportResponse, error) {
	return s.backend.Report(ctx)
}

func (s *peerService) ChangeMembership(
	ctx context.Context, r *peerv1.ChangeMembershipRequest,
) (*peerv1.ChangeMembershipResponse, error) {
	return &peerv1.ChangeMembershipResponse{}, s.backend.ChangeMembership(ctx, r)
}

// toPeerStatus returns the status for an error between replicas. It contains the full message,
// because replicas know subjects only by their pseudonyms. fromPeerStatus is the inverse.
func toPeerStatus(err error) *status.Status {
	return rpcerror.NewStatus(rpcerror.Lookup(err).Reason, rpcerror.Truncate(err.Error()))
}
