package cache

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/consentd/consentd/consent"
)

// Get returns a subject's record, nil for an unknown subject, and the View at which it is exact.
// That View is at least as new as any View loaded before the call. If its tenant isn't t any more,
// the tenant's policy has changed. The caller must not modify the record.
//
// A missing record is requested with Options.Fill, within the staleness bound. Get returns
// consent.ErrStale if the bound has passed since the last proof, or passes while it waits;
// consent.ErrNotReady if the tenant is of another epoch than the publisher, or the cache is closed;
// or the error of the context or of Options.Fill.
func (c *Cache) Get(
	ctx context.Context, t *consent.Tenant, subject string,
) (consent.View, consent.Record, error) {
	k := c.hasher.key(t.Number, subject)
	s, e := c.lookup(t, k)
	if e.first == nil {
		var err error
		if s, e, err = c.fetch(ctx, t, subject, k); err != nil {
			return consent.View{}, nil, err
		}
	}
	return s.view, e.record(), nil
}

// Record returns the record of Get without its View.
func (c *Cache) Record(
	ctx context.Context, t *consent.Tenant, subject string,
) (consent.Record, error) {
	_, r, err := c.Get(ctx, t, subject)
	return r, err
}

// Peek returns a subject's record like Get if the cache holds it, and never requests it.
func (c *Cache) Peek(
	t *consent.Tenant, subject string,
) (v consent.View, r consent.Record, here bool) {
	s, e := c.lookup(t, c.hasher.key(t.Number, subject))
	if e.first == nil {
		return consent.View{}, nil, false
	}
	return s.view, e.record(), true
}

// lookup returns a subject's entry and the snapshot in which it is valid, or nil.
func (c *Cache) lookup(t *consent.Tenant, k key) (*snapshot, entry) {
	counts := c.refs.own()
	n := counts.lookups.Add(1)
	s := c.snapshot.Load()
	c.syncPoints.at("snapshot loaded")
	if s.revision().Epoch == t.Epoch {
		if !c.l1.bypasses(n) {
			e := c.l1.get(k)
			c.syncPoints.at("L1 table read")
			if s.isValid(e, k) {
				return s, e
			}
		}
		if e := c.stored(s, k, counts, n); e.first != nil {
			return s, e
		}
	}
	counts.missed.Add(1)
	return nil, entry{}
}

// stored returns a subject's entry from ristretto if it is valid in the snapshot. The n-th lookup
// may promote it.
func (c *Cache) stored(s *snapshot, k key, counts *stripe, n uint64) entry {
	if !c.refs.acquire(counts) {
		return entry{}
	}
	defer counts.released.Add(1)
	e, _ := c.store.Get(k.hash())
	c.syncPoints.at("entry loaded")
	if !s.isValid(e, k) {
		return entry{}
	}
	if c.l1.promotes(n, k, e) {
		c.l1.put(k, e)
		c.syncPoints.at("promoted")
	}
	return e
}

// fetch requests a record until it is valid in the current snapshot.
func (c *Cache) fetch(
	ctx context.Context, t *consent.Tenant, subject string, k key,
) (*snapshot, entry, error) {
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	defer context.AfterFunc(c.ctx, func() { end(consent.ErrNotReady) })()
	bound := c.snapshot.Load().view.Bound
	ctx, cancel := context.WithTimeoutCause(ctx, bound, consent.ErrStale)
	defer cancel()
	c.misses.Add(1)
	var e entry
	for {
		s := c.snapshot.Load()
		c.syncPoints.at("snapshot loaded again")
		if c.refs.closed.Load() || s.revision().Epoch != t.Epoch || !s.proven() {
			return nil, entry{}, consent.ErrNotReady
		}
		if _, fresh := s.view.Age(c.now()); !fresh {
			return nil, entry{}, consent.ErrStale
		}
		if s.isValid(e, k) {
			return s, e, nil
		}
		var err error
		if s.isAhead(e, k) {
			err = c.waitNext(ctx, s)
		} else {
			want := FillRequest{Tenant: t.Name, Subject: subject, AtLeast: s.revision()}
			e, err = c.singleflight.do(ctx, k, t.Epoch,
				func() (entry, error) { return c.fill(ctx, want, k) })
		}
		switch {
		case err != nil && ctx.Err() != nil:
			return nil, entry{}, context.Cause(ctx)
		case err != nil:
			return nil, entry{}, err
		}
	}
}

// fill requests a record and adds it to the cache.
func (c *Cache) fill(ctx context.Context, w FillRequest, k key) (entry, error) {
	c.fills.Add(1)
	f, err := c.fillFunc(ctx, w)
	switch {
	case err != nil:
		return entry{}, err
	case f.Revision.Epoch != w.AtLeast.Epoch:
		return entry{}, consent.ErrNotReady
	case f.Revision.Index < w.AtLeast.Index:
		return entry{}, &consent.StaleError{Reached: f.Revision}
	case len(f.Record) > maxRecord:
		return entry{},
			fmt.Errorf("filled with a record of %d words, which is too long", len(f.Record))
	case f.Revision.Index > maxPosition || int(f.Bucket) >= c.buckets:
		return entry{},
			fmt.Errorf("filled from position %d, bucket %d, which is out of range", f.Revision.Index,
				f.Bucket)
	}
	e := newEntry(k, f)
	c.syncPoints.at("filled")
	c.put(k, e)
	c.syncPoints.at("stored")
	return e, nil
}

// singleflight holds the running fills, at most one for each subject.
type singleflight struct {
	mu    sync.Mutex
	calls map[key]*call
}

// call is one fill. Its result is valid once done is closed.
type call struct {
	epoch    uint64
	done     chan struct{}
	result   entry
	err      error
	canceled bool // the caller that ran the fill gave up, so the result says nothing to others
}

// do returns the result of the subject's running call, or runs fill if there is none. If the
// context of the caller that runs the fill ends, the others get a zero entry and no error, and try
// again.
func (s *singleflight) do(
	ctx context.Context, k key, epoch uint64, fill func() (entry, error),
) (entry, error) {
	s.mu.Lock()
	c := s.calls[k]
	isNew := c == nil || c.epoch != epoch
	if isNew {
		if s.calls == nil {
			s.calls = map[key]*call{}
		}
		c = &call{epoch: epoch, done: make(chan struct{}), canceled: true}
		s.calls[k] = c
	}
	s.mu.Unlock()
	if !isNew {
		select {
		case <-c.done:
		case <-ctx.Done():
			return entry{}, context.Cause(ctx)
		}
		if c.canceled {
			return entry{}, nil
		}
		return c.result, c.err
	}
	defer func() { // also when fill panics, with a zero result
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.calls[k] == c {
			delete(s.calls, k)
		}
		close(c.done)
	}()
	c.result, c.err = fill()
	c.canceled = ctx.Err() != nil
	return c.result, c.err
}

// MaxPrefetch is the number of subjects that one Prefetch covers.
const MaxPrefetch = 64

// Prefetch loads the cache lines that the next lookups of some subjects read. It changes no result.
//
// A lookup waits for memory three times: for the slot of the L1 table, for the entry, and for the
// invalidation position of its bucket. Separate lookups wait one after another. Prefetch takes each
// step for all subjects before the next step, so that the processor overlaps the waits.
func (c *Cache) Prefetch(t *consent.Tenant, subjects []string) {
	var (
		keys    [MaxPrefetch]key
		entries [MaxPrefetch]entry
	)
	subjects = subjects[:min(len(subjects), MaxPrefetch)]
	for i, subject := range subjects {
		keys[i] = c.hasher.key(t.Number, subject)
	}
	for i := range subjects {
		c.l1.slots[keys[i].first>>c.l1.shift].hash.Load()
	}
	for i := range subjects {
		entries[i] = c.l1.get(keys[i])
	}
	for i := range subjects {
		if e := entries[i]; e.first != nil {
			atomic.LoadUint64(e.first)
		}
	}
	// Not nil, because an entry was added after the first Reset.
	invalidations := c.snapshot.Load().invalidations
	for i := range subjects {
		if e := entries[i]; e.first != nil {
			invalidations.minPosition(e.bucket())
		}
	}
}
