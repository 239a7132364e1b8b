package server

import (
	"context"
	"errors"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/answers"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"github.com/consentd/consentd/server/internal/views"
)

// person is a pooled answers.Person with memory for its records.
type person struct {
	answers.Person
	buffers [1 + answers.MaxFurtherIDs]consent.Buffer
}

func (c *sharedState) getPerson() *person {
	return c.persons.Get().(*person) //nolint:errcheck // the pool holds nothing else
}

func (c *sharedState) putPerson(p *person) {
	p.Person = answers.Person{}
	c.persons.Put(p)
}

// readPerson reads the records of a subject and its further ids, all of one state. It returns a
// view that is as new as the given view or newer, and its tenant. On a sidecar the records are
// exactly of that view.
func (c *sharedState) readPerson(
	ctx context.Context, view consent.View, tenant *consent.Tenant, subject string,
	further []string, p *person, mode views.Mode,
) (consent.View, *consent.Tenant, error) {
	for {
		if field, fault := p.SetIDs(tenant.KeepsCase(), subject, further); fault != "" {
			return view, tenant, rpcerror.Invalid(field, "it %s", fault)
		}
		if c.cache == nil {
			return view, tenant, c.readReplica(ctx, view, tenant, p, mode)
		}

		var exact consent.View
		var err error
		ids, records := p.IDs[:p.N], p.Records[:p.N]
		if mode == views.Blocking {
			exact, err = answers.LookAll(ctx, c.cache, tenant, ids, records)
		} else {
			exact, err = c.heldRecords(tenant, ids, records)
		}
		if err != nil {
			return view, tenant, err
		}

		current := exact.Tenants[tenant.Name]
		if current == tenant {
			return exact, tenant, nil
		}
		if current == nil {
			return exact, nil, consent.ErrUnknownTenant
		}

		// The policy has changed, and may normalize the ids in another way. So they are read again.
		view, tenant = exact, current
	}
}

// readReplica reads a person's records on a replica, after the view was loaded.
//
// The records are read one by one, so a write may come in between. They are of one state if none
// has changed after the view. Otherwise they are read again, after a view with that change.
func (c *sharedState) readReplica(
	ctx context.Context, view consent.View, t *consent.Tenant, p *person, mode views.Mode,
) (err error) {
	for {
		for i, id := range p.IDs[:p.N] {
			p.Records[i], err = c.State.Record(ctx, t, id, &p.buffers[i])
			if err != nil {
				return err
			}
		}
		if p.N == 1 {
			return nil // a single record is of one state, which is as new as the view or newer
		}

		lastChange := answers.LastChange(p.Records[:p.N])
		if lastChange <= view.Revision.Index {
			return nil
		}

		at := view.Revision
		at.Index = lastChange
		if mode == views.Blocking {
			view, err = c.views.View(ctx, consent.Consistency{AtLeast: at})
		} else {
			view, err = c.views.LocalView(ctx, consent.Consistency{AtLeast: at})
		}
		if errors.Is(err, consent.ErrEpoch) { // a backup was restored meanwhile
			return consent.ErrNotReady
		}
		if err != nil {
			return err
		}
	}
}

// heldRecords reads the records of a sidecar, and returns the view at which they are exact. If a
// record isn't cached, or the tenant has changed, it returns views.ErrWouldBlock.
func (c *sharedState) heldRecords(
	t *consent.Tenant, ids []string, records []consent.Record,
) (consent.View, error) {
	exact, cached := answers.HeldAll(c.cache, t, ids, records)
	if !cached || exact.Tenants[t.Name] != t {
		return consent.View{}, views.ErrWouldBlock
	}
	return exact, nil
}

// recoveringCache is the cache of a sidecar. It turns a panic of Look into an error, because
// answers.LookAll calls it in other goroutines.
type recoveringCache struct {
	CacheState
	shared *sharedState
}

func (c *recoveringCache) Look(
	ctx context.Context, t *consent.Tenant, subject string,
) (v consent.View, r consent.Record, err error) {
	defer c.shared.tasks.Recover(ctx, &err)
	return c.CacheState.Look(ctx, t, subject)
}
