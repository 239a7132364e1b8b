package sidecarcmd

import (
	"context"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/connectivity"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/consentd/consentd/cmd/internal/cli/daemon"
	"github.com/consentd/consentd/internal/api/apierrors"
)

// upstreamCluster detects when the upstream cluster has been replaced by a different one.
type upstreamCluster struct{ conn *grpc.ClientConn }

func (u upstreamCluster) metrics() []daemon.Metric {
	return []daemon.Metric{
		{"upstream_cluster_mismatch", "Whether all reachable replicas belong to another cluster " +
			"than the one that the sidecar has used (1 for yes, 0 for no).", u.isReplaced()},
	}
}

// isReplaced reports whether calls fail because all reachable replicas belong to another cluster.
func (u upstreamCluster) isReplaced() bool {
	if u.conn.GetState() != connectivity.TransientFailure {
		return false
	}

	// In TransientFailure, an RPC fails immediately with the connection error. The timeout is
	// needed only if the state changes concurrently.
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_, err := healthpb.NewHealthClient(u.conn).Check(ctx, new(healthpb.HealthCheckRequest))
	return apierrors.IsOtherCluster(err)
}
