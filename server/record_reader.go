package server

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/api/checkcore"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/server/internal/readview"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"github.com/consentd/consentd/server/internal/tasks"
)

// recordReader reads records for checks into pooled buffers. It is safe for concurrent use.
type recordReader struct {
	state      State
	batchState BatchState        // state, if it supports batch reads; otherwise nil
	cache      CacheState        // the state of a sidecar; nil on a replica
	batcher    checkcore.Batcher // cache, if it supports batch fetches; otherwise nil
	views      *readview.Loader

	persons sync.Pool // holds *person
	blocks  sync.Pool // holds *block
}

func newRecordReader(o Options, loader *readview.Loader, group *tasks.Group) *recordReader {
	r := &recordReader{
		state:   o.State,
		views:   loader,
		persons: sync.Pool{New: func() any { return new(person) }},
		blocks:  sync.Pool{New: func() any { return new(block) }},
	}
	r.batchState, _ = o.State.(BatchState)
	if cache, ok := o.State.(CacheState); ok && o.Upstream != nil {
		r.cache = &recoveringCache{cache, group}
		r.batcher, _ = cache.(checkcore.Batcher)
	}
	return r
}

// errBatched is returned for a non-blocking check whose missing records were added to its batch.
var errBatched = fmt.Errorf("waiting for a batch fetch: %w", readview.ErrWouldBlock)

// person is a pooled checkcore.Person with memory for its records.
type person struct {
	checkcore.Person
	buffers [1 + checkcore.MaxAliases]rules.Buffer
	misses  checkcore.Batch // collects and serves a sidecar's cache misses; may be nil
}

func (r *recordReader) getPerson() *person {
	return r.persons.Get().(*person) //nolint:errcheck // the pool holds nothing else
}

func (r *recordReader) putPerson(p *person) {
	p.Person = checkcore.Person{}
	p.misses = nil
	r.persons.Put(p)
}

// readPerson reads a consistent snapshot of the records of a subject and its aliases. It returns a
// view that is at least as new as the given one, and its tenant. On a sidecar, the records match
// that view exactly.
func (r *recordReader) readPerson(
	ctx context.Context, view backend.View, tenant *policy.Tenant, subject string,
	aliases []string, p *person, mode readview.Mode,
) (backend.View, *policy.Tenant, error) {
	for {
		if field, problem := p.SetIDs(tenant.KeepsCase(), subject, aliases); problem != "" {
			return view, tenant, rpcerror.Invalid(field, "it %s", problem)
		}
		if r.cache == nil {
			return view, tenant, r.readReplica(ctx, view, tenant, p, mode)
		}

		var exact backend.View
		var err error
		ids, records := p.IDs[:p.N], p.Records[:p.N]
		switch {
		case mode == readview.Blocking:
			exact, err = checkcore.LookupAll(ctx, r.cache, tenant, ids, records)
		case p.misses == nil:
			exact, err = readCachedRecords(r.cache, tenant, ids, records)
		default:
			exact, err = readCachedRecords(p.misses, tenant, ids, records)
			if err != nil && p.misses.Add(tenant, ids) {
				err = errBatched
			}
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

		// The new policy may normalize ids differently, so read the records again.
		view, tenant = exact, current
	}
}

// readReplica reads a person's records on a replica, after the view was loaded.
//
// Records are read one at a time, so the reads may race with a write. They form a consistent
// snapshot if no record is newer than the view. Otherwise they are reread under a newer view.
func (r *recordReader) readReplica(
	ctx context.Context, view backend.View, t *policy.Tenant, p *person, mode readview.Mode,
) (err error) {
	for {
		for i, id := range p.IDs[:p.N] {
			p.Records[i], err = r.state.Record(ctx, t, id, &p.buffers[i])
			if err != nil {
				return err
			}
		}
		if p.N == 1 {
			return nil // a single record is always consistent, and at least as new as the view
		}

		lastChange := checkcore.LastChange(p.Records[:p.N])
		if lastChange <= view.Revision.Index {
			return nil
		}

		at := view.Revision
		at.Index = lastChange
		if mode == readview.Blocking {
			view, err = r.views.View(ctx, consent.Consistency{AtLeast: at})
		} else {
			view, err = r.views.LocalView(ctx, consent.Consistency{AtLeast: at})
		}
		if errors.Is(err, consent.ErrEpoch) { // a backup was restored concurrently
			return consent.ErrNotReady
		}
		if err != nil {
			return err
		}
	}
}

// readCachedRecords reads records from a sidecar's cache and returns the view that they correspond
// to. It returns readview.ErrWouldBlock on a cache miss or if the tenant has changed.
func readCachedRecords(
	cache checkcore.Cache, t *policy.Tenant, ids []string, records []rules.Record,
) (backend.View, error) {
	exact, cached := checkcore.CachedAll(cache, t, ids, records)
	if !cached || exact.Tenants[t.Name] != t {
		return backend.View{}, readview.ErrWouldBlock
	}
	return exact, nil
}

// recoveringCache wraps a sidecar's cache and converts panics in Lookup to errors, because
// checkcore.LookupAll calls Lookup from other goroutines.
type recoveringCache struct {
	CacheState
	tasks *tasks.Group
}

func (c *recoveringCache) Lookup(
	ctx context.Context, t *policy.Tenant, subject string,
) (v backend.View, r rules.Record, err error) {
	defer c.tasks.Recover(ctx, &err)
	return c.CacheState.Lookup(ctx, t, subject)
}

// block is a group of subjects whose records are read in one batch.
type block struct {
	rules.Block
	subjects [rules.BlockSize]string // normalized
	indexes  [rules.BlockSize]int    // each subject's position in its batch or chunk
	used     int

	misses *missList // collects a sidecar's cache misses; nil except for small lists
}

func (r *recordReader) getBlock() *block {
	return r.blocks.Get().(*block) //nolint:errcheck // the pool holds nothing else
}

func (r *recordReader) putBlock(b *block) {
	b.empty()
	b.misses = nil
	r.blocks.Put(b)
}

func (b *block) empty() {
	clear(b.subjects[:b.used])
	clear(b.Records[:b.used])
	b.used = 0
}

func (b *block) add(subject string, index int) {
	b.subjects[b.used] = subject
	b.indexes[b.used] = index
	b.used++
}

// readBlock reads the records of a block's subjects. On a sidecar, a cache miss is deferred to
// b.misses if possible, and otherwise fails with readview.ErrWouldBlock.
func (r *recordReader) readBlock(ctx context.Context, t *policy.Tenant, b *block) (err error) {
	if r.batchState != nil {
		return r.batchState.Records(ctx, t, b.subjects[:b.used], &b.Block)
	}
	if b.misses != nil {
		return b.misses.readBlock(t, b)
	}

	for i, subject := range b.subjects[:b.used] {
		if r.cache != nil {
			_, err = readCachedRecords(r.cache, t, b.subjects[i:i+1], b.Records[i:i+1])
		} else {
			b.Records[i], err = r.state.Record(ctx, t, subject, &b.Buffers[i])
		}
		if err != nil {
			return err
		}
	}
	return nil
}
