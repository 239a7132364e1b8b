package server

import (
	"cmp"
	"context"
	"errors"
	"log/slog"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/server/internal/rpcerror"
	statuspb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// statusMapper converts handler errors to gRPC statuses. It adds server-level causes, such as why
// the server isn't ready, and logs unexpected errors.
type statusMapper struct {
	state State
	ready func() error
	log   *slog.Logger
}

// callError converts err to a call's final gRPC status, truncated to fit in the response headers.
func (m *statusMapper) callError(ctx context.Context, method string, err error) error {
	return rpcerror.FitHeaders(m.toStatus(ctx, method, err)).Err()
}

// ofItem returns the status for a check or row that fails without ending its call.
func (m *statusMapper) ofItem(ctx context.Context, err error) *statuspb.Status {
	return m.toStatus(ctx, "item", err).Proto()
}

// toStatus returns the status for an error, and logs unexpected errors.
func (m *statusMapper) toStatus(ctx context.Context, method string, err error) *status.Status {
	result := rpcerror.Status(err)
	isOtherCluster := result.Code() == codes.Unavailable && apierrors.IsOtherCluster(err)

	// Add the cause, if known, to a generic "not ready" or "stale" error.
	if result.Message() == consent.ErrNotReady.Error() {
		if cause := cmp.Or(m.state.LostWrites(), m.ready()); cause != nil {
			result = rpcerror.Status(rpcerror.WithText(consent.ErrNotReady, cause.Error()))
			isOtherCluster = isOtherCluster || apierrors.IsOtherCluster(cause)
		}
	}
	if result.Message() == consent.ErrStale.Error() {
		result = cmp.Or(m.lossStatus(), m.migrationStatus(), m.otherClusterStatus(), result)
	}

	if isOtherCluster {
		result = rpcerror.WithFlag(result, apierrors.OtherClusterKey)
	}
	if result.Code() == codes.Internal {
		m.logInternalError(ctx, method, err)
	}
	return result
}

// logInternalError logs an error that is reported to the caller as INTERNAL.
func (m *statusMapper) logInternalError(ctx context.Context, method string, err error) {
	// A status without a reason comes from grpc-go, for example for an undecodable message.
	// Replicas always include a reason.
	var withStatus interface{ GRPCStatus() *status.Status }
	if errors.As(err, &withStatus) && rpcerror.ReasonOf(err) == "" {
		m.log.LogAttrs(ctx, slog.LevelWarn, "received an invalid message",
			slog.String("method", method), slog.Any("error", err))
		return
	}

	m.log.LogAttrs(ctx, slog.LevelError, "call failed", slog.String("method", method),
		slog.Any("error", err))
}

// lossStatus returns a STALE status if the cluster has lost writes, and nil otherwise.
func (m *statusMapper) lossStatus() *status.Status {
	loss := m.state.LostWrites()
	switch {
	case loss == nil:
		return nil
	case m.ready() != nil && !errors.Is(loss, apierrors.ErrCacheAhead):
		// This server is partitioned, and wouldn't know if the cluster has since recovered from the
		// loss. Return a plain STALE, so that the client tries another server. That doesn't apply
		// to a cache that is ahead, because no other server knows of that loss.
		return rpcerror.Status(rpcerror.WithText(consent.ErrStale, loss.Error()))
	default:
		return rpcerror.Status(loss)
	}
}

// otherClusterStatus returns the STALE status for a sidecar whose replicas now belong to a
// different cluster, or nil.
func (m *statusMapper) otherClusterStatus() *status.Status {
	cause := m.ready()
	if !apierrors.IsOtherCluster(cause) {
		return nil
	}
	stale := rpcerror.Status(rpcerror.WithText(consent.ErrStale, cause.Error()))
	return rpcerror.WithFlag(stale, apierrors.OtherClusterKey)
}

// migrationStatus returns a STALE status if a migration has suspended checks, and nil otherwise. It
// also returns nil on a partitioned server, which is stale anyway and may have missed the end of
// the migration.
func (m *statusMapper) migrationStatus() *status.Status {
	cause := m.state.Migrating()
	if cause == nil || m.ready() != nil {
		return nil
	}
	return rpcerror.Status(rpcerror.Public(cause))
}
