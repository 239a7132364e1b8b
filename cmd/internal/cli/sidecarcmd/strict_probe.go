package sidecarcmd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/internal/lib/logs"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// roleTimeout limits the call that tests the sidecar's role. Kubernetes gives a probe one second.
const roleTimeout = 800 * time.Millisecond

// strictProbe implements /startupz?strict, which keeps failing if the sidecar's credentials are
// wrong. That stops a rollout before it replaces working pods. During an outage, it is /startupz.
type strictProbe struct {
	ready    func() error
	upstream grpc.ClientConnInterface
	log      *slog.Logger
	limiter  *logs.Limiter

	// rejection is kept until the sidecar is ready. One successful probe starts the application, so
	// the error of an unreachable replica must not hide the rejection by another.
	rejection atomic.Pointer[error]
}

func newStrictProbe(
	ready func() error, upstream grpc.ClientConnInterface, log *slog.Logger,
) *strictProbe {
	limiter := logs.NewLimiter(logs.ErrorInterval, time.Now)
	return &strictProbe{ready: ready, upstream: upstream, log: log, limiter: limiter}
}

// observe records the sidecar's readiness.
func (p *strictProbe) observe(notReady error) {
	switch {
	case notReady == nil:
		p.rejection.Store(nil)
	case isRejection(notReady):
		p.rejection.Store(&notReady)
	}
}

// isRejection reports whether either side has refused the other's credentials. An expired server
// certificate is an outage instead, because no change to the sidecar can fix it.
func isRejection(err error) bool {
	if errors.Is(err, client.ErrUnauthenticated) || errors.Is(err, client.ErrPermissionDenied) {
		return true
	}

	// gRPC keeps only the text of a handshake's error.
	_, verification, isUnverified := strings.Cut(err.Error(), "x509: ")
	isExpired := strings.Contains(verification, "has expired or is not yet valid")
	isUntrusted := isUnverified && !isExpired

	_, alert, _ := strings.Cut(err.Error(), "remote error: tls: ")
	isRefusedByReplica := strings.Contains(alert, "certificate")
	isPlaintext := strings.Contains(err.Error(), "does not look like a TLS handshake")
	return isUntrusted || isRefusedByReplica || isPlaintext
}

// wrap adds the probe to the handler of the operational endpoints.
func (p *strictProbe) wrap(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		var mistake error
		if r.URL.Path == "/startupz" && r.URL.Query().Has("strict") {
			mistake = p.mistake(r.Context())
		}
		if mistake == nil {
			next.ServeHTTP(w, r)
			return
		}

		if p.limiter.Allow("") {
			p.log.Error("sidecar is misconfigured, failing the startup probe", "error", mistake,
				"hint", "check --upstream-token-file, its roles, and the --upstream-tls flags")
		}
		http.Error(w, "misconfigured: "+mistake.Error(), http.StatusServiceUnavailable)
	})
}

// mistake returns the error that the sidecar's credentials have caused, or nil.
func (p *strictProbe) mistake(ctx context.Context) error {
	notReady := p.ready()
	p.observe(notReady)

	if notReady == nil {
		return p.checkRole(ctx)
	}
	if rejection := p.rejection.Load(); rejection != nil {
		return *rejection
	}
	return nil
}

// checkRole returns an error if the sidecar may not forward checks. Readiness doesn't show that,
// because it takes only the role follow. An empty segment counts as no check at the replica.
func (p *strictProbe) checkRole(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, roleTimeout)
	defer cancel()

	stream, err := consentv1.NewPermissionServiceClient(p.upstream).CheckSegment(ctx)
	if err == nil {
		_ = stream.CloseSend() // an error surfaces in Recv
		_, err = stream.Recv()
	}
	if status.Code(err) != codes.PermissionDenied {
		return nil
	}
	return fmt.Errorf("replica rejects forwarded checks: %s", status.Convert(err).Message())
}
