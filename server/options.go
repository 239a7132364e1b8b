package server

import (
	"cmp"
	"errors"
	"log/slog"
	"net"
	"time"

	"github.com/consentd/consentd/server/callers"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/stats"
)

// DefaultInFlight is the default of Options.MaxInFlight.
const DefaultInFlight = 8192

// Options configure a server. State is required. Services without a backend aren't registered.
type Options struct {
	State     State
	Records   Records
	Policies  Policies
	Cluster   Cluster
	Discovery Discovery
	Watching  Watching // needs Policies

	// Upstream is the connection to the replicas. If set, the server runs as a sidecar and proxies
	// the calls that State can't serve. State must then be a CacheState, and Records, Policies and
	// Cluster must be nil.
	Upstream grpc.ClientConnInterface
	// PlaintextUpstream is set if Upstream reaches other machines without TLS. In that case,
	// callers' tokens aren't forwarded.
	PlaintextUpstream bool

	// Ready returns nil if the server can serve requests. It determines the health status. Default:
	// always ready.
	Ready      func() error
	Logger     *slog.Logger          // nil disables logging
	Registerer prometheus.Registerer // nil disables metrics
	Now        func() time.Time      // must include a monotonic reading. Default: time.Now

	// MaxInFlight is the concurrency limit, beyond which calls are rejected. Large calls may use
	// half of it, and small lists three quarters. Default: DefaultInFlight.
	MaxInFlight int64

	// ClusterID returns the cluster id that is reported to clients. A sidecar gets it from Upstream
	// instead.
	ClusterID func() string
	NodeID    string // lets clients detect a cloned replica; empty for a sidecar
	Release   string // version reported in point-in-time results

	// RequireTenant rejects calls that don't name a tenant, instead of using "default". Sidecars
	// don't inherit this option from their replicas.
	RequireTenant bool

	// Callers enables authentication and role-based authorization. If nil, AdminUsers applies.
	Callers *callers.File
	// AdminUsers lists the ids of the local users who get the roles read, operate, back-up, policy
	// and erase. If nil, every client may make every call. The listeners must be local.
	AdminUsers []int

	// TransportCredentials, if non-nil, enables TLS. See transport.NewTLS.
	TransportCredentials credentials.TransportCredentials

	HTTP *HTTPOptions // if non-nil, also serves the API as HTTP/JSON

	// StatsHandler, if non-nil, observes all calls, for example for tracing.
	StatsHandler stats.Handler

	// MaxConnectionAge is the age, with 10% jitter, at which a connection stops accepting new
	// calls. The client reconnects, which lets a load balancer pick another replica. In-flight
	// calls and streams continue. It applies to gRPC and HTTP. 0 means no limit.
	MaxConnectionAge time.Duration
}

// HTTPOptions configure the HTTP/JSON API. Listener is required.
type HTTPOptions struct {
	// Listener may return *tls.Conn connections, as transport.TLS.Listener does. Their ALPN
	// protocols must be h2 and http/1.1. A verified client certificate identifies the caller.
	Listener net.Listener
	// AllowOrigins lists the origins that may use the API, such as https://shop.example.
	AllowOrigins []string
	// IsStopping reports whether the process is about to exit, although Options.Ready may still
	// succeed. Errors then don't ask clients to keep their connections. Default: never.
	IsStopping func() bool
}

func (o *Options) validate() error {
	_, isCache := o.State.(CacheState)
	switch {
	case o.State == nil:
		return errors.New("server: Options.State is missing")
	case o.Watching != nil && o.Policies == nil:
		return errors.New("server: Options.Policies is missing: Options.Watching requires it")
	case o.Upstream == nil:
		// The remaining rules are for sidecars.
		return nil
	case !isCache:
		return errors.New("server: Options.Upstream requires a CacheState in Options.State")
	case o.Records != nil || o.Policies != nil || o.Cluster != nil:
		return errors.New("server: Options.Upstream can't be combined with Records, Policies " +
			"or Cluster")
	}
	return nil
}

func (o *Options) setDefaults() {
	if o.Ready == nil {
		o.Ready = func() error { return nil }
	}
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	if o.Now == nil {
		o.Now = time.Now
	}
	if o.MaxInFlight <= 0 {
		o.MaxInFlight = DefaultInFlight
	}
}
