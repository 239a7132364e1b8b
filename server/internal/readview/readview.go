// Package readview loads the views used to serve reads. A view is the latest local state, together
// with the time at which that state was last confirmed to be up to date.
//
// A [Loader] enforces a request's consistency level and resolves its tenant. It doesn't guarantee
// freshness, because a view ages while in use. A handler loads the view, reads its records, reads
// the clock, and only then checks for staleness.
package readview

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/policy"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/convert"
	"github.com/consentd/consentd/server/internal/rpcerror"
)

// State provides the views of a replica or a sidecar. See server.State.
type State interface {
	View(ctx context.Context, c consent.Consistency) (backend.View, error)
}

// Bounds reports the time within which a write takes effect everywhere. See server.Records.
type Bounds interface {
	EverywhereWithin() time.Duration
}

// Options configure a Loader. State and Now are required.
type Options struct {
	State  State
	Bounds Bounds
	Now    func() time.Time
}

// Loader loads the views for calls. It is safe for concurrent use.
type Loader struct {
	state  State
	bounds Bounds
	now    func() time.Time

	lastToken atomic.Pointer[revisionToken]
}

// NewLoader returns a Loader for o.State.
func NewLoader(o Options) *Loader {
	return &Loader{state: o.State, bounds: o.Bounds, now: o.Now}
}

// Mode specifies whether a check may block on a newer state, a cache miss or a replica.
type Mode bool

const (
	// Blocking is for a check that runs in its own goroutine.
	Blocking Mode = true
	// NonBlocking is for a check on a shared stream, where blocking would delay other checks.
	NonBlocking Mode = false
)

// ErrWouldBlock is returned for a non-blocking check that would have to block. It never reaches
// callers of the API.
var ErrWouldBlock = errors.New("check would block")

// View returns the newest view, waiting until it satisfies the consistency requirement. It returns
// consent.ErrNotReady if the process has no state yet.
func (l *Loader) View(
	ctx context.Context, consistency consent.Consistency,
) (backend.View, error) {
	view, err := l.state.View(ctx, consistency)
	if err != nil {
		return backend.View{}, err
	}
	if view.Head == nil {
		return backend.View{}, consent.ErrNotReady
	}
	return view, nil
}

// LocalView returns the local state, or ErrWouldBlock if it doesn't meet the consistency yet.
func (l *Loader) LocalView(
	ctx context.Context, consistency consent.Consistency,
) (backend.View, error) {
	if consistency.Full {
		return backend.View{}, ErrWouldBlock
	}

	view, err := l.View(ctx, consent.Consistency{})
	required := consistency.AtLeast
	if required == (consent.Revision{}) {
		return view, err
	}

	// Leave errors and waiting to the caller's retry in blocking mode.
	if err != nil || view.Revision.Epoch != required.Epoch || view.Revision.Index < required.Index {
		return backend.View{}, ErrWouldBlock
	}
	return view, nil
}

// Tenant returns a view that meets the requested consistency, and the named tenant from it. The
// view is also returned if the error is consent.ErrUnknownTenant.
func (l *Loader) Tenant(
	ctx context.Context, name string, required *consentv1.Consistency, mode Mode,
) (view backend.View, tenant *policy.Tenant, err error) {
	consistency, err := convert.Consistency(required)
	if err != nil {
		return backend.View{}, nil, err
	}

	if mode == Blocking {
		view, err = l.View(ctx, consistency)
	} else {
		view, err = l.LocalView(ctx, consistency)
	}
	if err != nil {
		return backend.View{}, nil, err
	}

	name = cmp.Or(name, convert.DefaultTenant)
	tenant = view.Tenants[name]
	if tenant != nil {
		return view, tenant, nil
	}

	// A stale view doesn't prove that the tenant is unknown: it may have been created since.
	if _, fresh := view.Age(l.now()); !fresh {
		return backend.View{}, nil, consent.ErrStale
	}
	return view, nil, rpcerror.UnknownTenant(name)
}

// Refresh reloads the view after a job has waited for a pacer slot. On error, or if the tenant or
// epoch has changed, it returns the old view, which remains usable until it is stale.
func (l *Loader) Refresh(
	ctx context.Context, old backend.View, t *policy.Tenant,
) backend.View {
	newest, err := l.View(ctx, consent.Consistency{})
	if err != nil || newest.Revision.Epoch != old.Revision.Epoch || newest.Tenants[t.Name] != t {
		return old
	}
	return newest
}

// ViewSoon waits for the local view to include a revision. The timeout is an eighth of the
// staleness bound or half of the caller's remaining time, whichever is shorter.
func (l *Loader) ViewSoon(
	ctx context.Context, revision consent.Revision,
) (backend.View, error) {
	view, err := l.View(ctx, consent.Consistency{})
	if err != nil {
		return view, err
	}

	wait := l.DespiteLoss(view).Bound / 8
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, deadline.Sub(l.now())/2)
	}

	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	return l.View(ctx, consent.Consistency{AtLeast: revision})
}

// EverywhereWithin returns the staleness bound within which a write takes effect everywhere, or 0
// if it isn't known yet. This is the cluster's bound, except that the previous value still applies
// for a while after the bound is lowered. Sidecars learn it from the replicas.
func (l *Loader) EverywhereWithin() time.Duration {
	if l.bounds == nil {
		return 0
	}
	return l.bounds.EverywhereWithin()
}

// DespiteLoss restores a view's staleness bound, which is zero while checks are suspended after
// lost writes. Use it only for reads that make no decision, such as the records and histories that
// operators need to find the missing writes.
func (l *Loader) DespiteLoss(view backend.View) backend.View {
	if view.Bound == 0 {
		view.Bound = l.EverywhereWithin()
	}
	return view
}

// ClusterTime returns the local time, clamped to the range of the cluster's clocks. It is used to
// validate events and request ids.
func (l *Loader) ClusterTime(view backend.View) consent.Time {
	now := l.now()
	return view.Interval(now).Clamp(consent.TimeOf(now))
}

// revisionToken is a revision with its session token.
type revisionToken struct {
	revision consent.Revision
	text     string
}

// Token returns the session token for a revision. It caches the last result, since consecutive
// calls usually have the same revision.
func (l *Loader) Token(r consent.Revision) string {
	if t := l.lastToken.Load(); t != nil && t.revision == r {
		return t.text
	}

	t := &revisionToken{r, r.String()}
	l.lastToken.Store(t)
	return t.text
}
