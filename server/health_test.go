package server

import (
	"errors"
	"sync/atomic"
	"testing"

	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/consentd/consentd/internal/test/testlong"
)

func TestHealthFollowsReady(t *testing.T) {
	testlong.Skip(t)
	var down atomic.Bool
	down.Store(true)
	r := newRig(t, func(o *Options) {
		o.Ready = func() error {
			if down.Load() {
				return errors.New("no proof yet")
			}
			return nil
		}
	})
	client := healthpb.NewHealthClient(r.conn)
	for _, service := range []string{
		"", "consent.v1.PermissionService", "consent.v1.RecordService", "consent.v1.PolicyService",
	} {
		watch := must[healthpb.Health_WatchClient](t)(client.Watch(background(t),
			&healthpb.HealthCheckRequest{Service: service}))
		down.Store(true)
		for _, want := range []healthpb.HealthCheckResponse_ServingStatus{
			healthpb.HealthCheckResponse_NOT_SERVING, healthpb.HealthCheckResponse_SERVING,
		} {
			for {
				if reply := must[*healthpb.HealthCheckResponse](t)(
					watch.Recv(),
				); reply.GetStatus() == want {
					break
				}
			}
			down.Store(false)
		}
	}
}

// TestUnchangedHealthIsNotSetAgain checks that UpdateHealth doesn't set an unchanged status, which
// would wake every client's health stream. A sentinel status detects the redundant call.
func TestUnchangedHealthIsNotSetAgain(t *testing.T) {
	const marker = healthpb.HealthCheckResponse_UNKNOWN
	r := newRig(t)
	r.server.health.SetServingStatus("", marker)

	r.server.UpdateHealth()

	reply := must[*healthpb.HealthCheckResponse](t)(
		r.server.health.Check(t.Context(), new(healthpb.HealthCheckRequest)),
	)
	if reply.GetStatus() != marker {
		t.Errorf("health status after UpdateHealth() = %v, want the sentinel UNKNOWN",
			reply.GetStatus())
	}
}
