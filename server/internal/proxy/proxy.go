// Package proxy forwards the calls that a sidecar can't answer from its cache. [Proxy.Services]
// forwards entire services. Check handlers forward individual requests with [Proxy.Check],
// [Proxy.Batch], [Proxy.Segment] or [Proxy.Explain]. A replica's status is returned unchanged.
//
// # Freshness
//
// Reads through a sidecar are monotonic. A proxied request carries the local revision as its
// minimum, and its response is held back until the local state has reached the response's revision.
//
// A response's age is measured on the local clock, starting before the request was sent. A response
// older than the local staleness bound fails with STALE. If an older replica ignored part of the
// request, it fails with UPGRADE_REPLICAS.
//
// # Credentials
//
// A sidecar forwards checks and CountRecords with its own connection-level credentials, after
// authorizing the caller itself. Other calls are forwarded with the original caller's token.
//
// # Retries
//
// A read is retried on another replica if its connection fails. Other calls aren't retried: they
// fail with NOT_WRITTEN if they were definitely not delivered, and with OUTCOME_UNKNOWN otherwise.
package proxy

import (
	"time"

	"github.com/consentd/consentd/internal/lib/pacer"
	"github.com/consentd/consentd/server/internal/auth"
	"github.com/consentd/consentd/server/internal/propagation"
	"github.com/consentd/consentd/server/internal/readview"
	"github.com/consentd/consentd/server/internal/tasks"
	"google.golang.org/grpc"
)

// Options configure a Proxy. All fields but PlaintextUpstream are required.
type Options struct {
	Upstream grpc.ClientConnInterface // the connection to the replicas
	// PlaintextUpstream is set if Upstream reaches other machines without TLS.
	PlaintextUpstream bool

	Views       *readview.Loader // loads views of the sidecar's state
	Gate        *auth.Gate
	Propagation *propagation.Waiter
	Tasks       *tasks.Group
	Pacer       *pacer.Pacer
	Now         func() time.Time
}

// Proxy forwards the calls of a sidecar to the replicas. It is safe for concurrent use.
type Proxy struct {
	upstream    grpc.ClientConnInterface
	isPlaintext bool

	views       *readview.Loader
	gate        *auth.Gate
	propagation *propagation.Waiter
	tasks       *tasks.Group
	pacer       *pacer.Pacer
	now         func() time.Time
}

// New returns a proxy. It doesn't own the connection.
func New(o Options) *Proxy {
	return &Proxy{
		upstream:    o.Upstream,
		isPlaintext: o.PlaintextUpstream,
		views:       o.Views,
		gate:        o.Gate,
		propagation: o.Propagation,
		tasks:       o.Tasks,
		pacer:       o.Pacer,
		now:         o.Now,
	}
}
