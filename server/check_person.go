package server

import (
	"context"
	"errors"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/answers"
	"github.com/consentd/consentd/server/internal/rpcerror"
)

// person is a pooled answers.Person with memory for its records.
type person struct {
	answers.Person
	buffers [1 + answers.MaxFurtherIDs]consent.Buffer
}

func (c *core) getPerson() *person {
	return c.persons.Get().(*person) //nolint:errcheck // the pool holds nothing else
}

func (c *core) putPerson(p *person) {
	p.Person = answers.Person{}
	c.persons.Put(p)
}

// readPerson reads the records of a subject and its further ids, all of one state. It returns a
// view that is as new as the given one or newer, and its tenant. On a sidecar the records are
// exactly of that view.
func (c *core) readPerson(
	ctx context.Context, view consent.View, t *consent.Tenant, subject string, further []string,
	p *person, mode blockingMode,
) (consent.View, *consent.Tenant, error) {
	for {
		if field, fault := p.SetIDs(t.KeepsCase(), subject, further); fault != "" {
			return view, t, rpcerror.Invalid(field, "it %s", fault)
		}
		if c.cache == nil {
			return view, t, c.readReplica(ctx, view, t, p, mode)
		}
		var exact consent.View
		var err error
		ids, records := p.IDs[:p.N], p.Records[:p.N]
		if mode == blocking {
			exact, err = answers.LookAll(ctx, c.cache, t, ids, records)
		} else {
			exact, err = c.heldRecords(t, ids, records)
		}
		if err != nil {
			return view, t, err
		}
		current := exact.Tenants[t.Name]
		if current == t {
			return exact, t, nil
		}
		if current == nil {
			return exact, nil, consent.ErrUnknownTenant
		}
		view, t = exact, current // the policy has changed, and with it maybe the normalized ids
	}
}

// readReplica reads the records of a replica. The view was loaded before.
func (c *core) readReplica(
	ctx context.Context, view consent.View, t *consent.Tenant, p *person, mode blockingMode,
) (err error) {
	for {
		for i, id := range p.IDs[:p.N] {
			if p.Records[i], err = c.State.Record(ctx, t, id, &p.buffers[i]); err != nil {
				return err
			}
		}
		if p.N == 1 { // it is as new as the view, or newer
			return nil
		}
		at := view.Revision
		last := answers.LastChange(p.Records[:p.N])
		if last <= at.Index {
			return nil
		}
		if at.Index = last; mode == blocking {
			view, err = c.view(ctx, consent.Consistency{AtLeast: at})
		} else {
			view, err = c.localView(ctx, consent.Consistency{AtLeast: at})
		}
		if errors.Is(err, consent.ErrEpoch) { // a backup was restored meanwhile
			err = consent.ErrNotReady
		}
		if err != nil {
			return err
		}
	}
}

// heldRecords reads the records of a sidecar, and returns the view at which they are exact. If one
// isn't cached, or the tenant has changed, it returns errWouldBlock.
func (c *core) heldRecords(
	t *consent.Tenant, ids []string, records []consent.Record,
) (consent.View, error) {
	exact, here := answers.HeldAll(c.cache, t, ids, records)
	if !here || exact.Tenants[t.Name] != t {
		return consent.View{}, errWouldBlock
	}
	return exact, nil
}

// recoveringCache is the cache of a sidecar. It turns a panic of Look into an error, because
// answers.LookAll calls it in other goroutines.
type recoveringCache struct {
	CacheState
	core *core
}

func (c *recoveringCache) Look(
	ctx context.Context, t *consent.Tenant, subject string,
) (v consent.View, r consent.Record, err error) {
	defer c.core.recoverTo(ctx, &err)
	return c.CacheState.Look(ctx, t, subject)
}
