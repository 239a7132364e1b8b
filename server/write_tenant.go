package server

import (
	"context"
	"errors"
	"sync"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/server/internal/convert"
	"github.com/consentd/consentd/server/internal/rpcerror"
)

// writeTenant holds the tenant that a write is validated against. It comes from local state, which
// may lag slightly. That is safe because the state machine validates the write again. If a name is
// unknown locally, the tenant is reloaded once from the newest state.
type writeTenant struct {
	shared *sharedState
	name   string
	tenant *policy.Tenant // nil if the tenant is unknown
	newest bool           // loaded with full consistency
	now    consent.Time   // cluster time when the tenant was loaded
	index  uint64         // the Raft index of the state that it was loaded from
}

// writeTenantOf validates a tenant name and loads the tenant for a write.
func (c *sharedState) writeTenantOf(ctx context.Context, tenant string) (*writeTenant, error) {
	name, err := convert.TenantName(tenant)
	if err != nil {
		return nil, err
	}

	t := &writeTenant{shared: c, name: name}
	if err := t.load(ctx, consent.Consistency{}); err != nil {
		return nil, err
	}
	if t.tenant != nil && t.tenant.Policy != nil {
		return t, nil
	}

	// Check the newest state for a policy, which determines how ids are normalized. The wrong
	// normalization would record an opt-out under the wrong subject.
	if err := t.loadNewest(ctx); err != nil {
		return nil, err
	}
	return t, nil
}

// load loads the tenant at consistency c.
func (t *writeTenant) load(ctx context.Context, c consent.Consistency) error {
	view, err := t.shared.views.View(ctx, c)
	if err != nil {
		return err
	}

	t.tenant = view.Tenants[t.name]
	t.newest = c.Full
	t.index = view.Revision.Index
	t.now = t.shared.views.ClusterTime(view)
	return nil
}

// loadNewest loads the tenant once the local state includes all acknowledged writes.
func (t *writeTenant) loadNewest(ctx context.Context) error {
	return t.load(ctx, consent.Consistency{Full: true})
}

// previewNewest previews a write on a state that includes all acknowledged writes, unless catching
// up would take too long.
func (t *writeTenant) previewNewest(
	ctx context.Context, w backend.Write,
) (backend.WriteResult, error) {
	if !t.newest {
		spare, cancel := withSpareTime(ctx)
		defer cancel()
		_ = t.loadNewest(spare) // a dry run also works without a leader
	}
	return t.shared.Records.Preview(ctx, w)
}

// convertFor runs a request conversion against the write's tenant. If a permission is unknown, it
// retries with the newest state, whose policy may declare it.
func convertFor[Q, A any](
	ctx context.Context, t *writeTenant, part Q,
	converter func(Q, *policy.Tenant, consent.Time) (A, error),
) (A, error) {
	converted, err := converter(part, t.tenant, t.now)
	if t.newest || !errors.Is(err, apierrors.ErrUnknownPermission) {
		return converted, rpcerror.NameTenant(err, t.name)
	}

	if err := t.loadNewest(ctx); err != nil {
		return converted, err
	}
	return converter(part, t.tenant, t.now)
}

// tenantAfterWrite returns the tenant as of a completed write. If the write isn't applied locally
// in time, it falls back to the tenant from before the write. It returns nil for an unknown tenant.
type tenantAfterWrite func() *policy.Tenant

// afterWrite returns a function that lazily loads the tenant as of the written revision. It waits
// for that revision at most once, and not at all if the response doesn't need the tenant.
func (t *writeTenant) afterWrite(ctx context.Context, written consent.Revision) tenantAfterWrite {
	return sync.OnceValue(func() *policy.Tenant {
		view, err := t.shared.views.ViewSoon(ctx, written)
		if err != nil {
			return t.tenant
		}
		return view.Tenants[t.name]
	})
}
