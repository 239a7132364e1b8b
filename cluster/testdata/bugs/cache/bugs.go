package cache

import (
	"maps"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/policy"
)

func (s *snapshot) isValid(e entry, k key) bool {
	at := s.revision()
	switch {
	case deliberate("count records of moments to come"):
		return e.matches(k, at.Epoch) && e.position() >= s.invalidations.minPosition(e.bucket())
	case deliberate("forget the floors"):
		return e.matches(k, at.Epoch) && e.position() <= at.Index
	default:
		return s.soundIsValid(e, k)
	}
}

func (c *Cache) Advance(position uint64, buckets []uint32, tenants []*policy.Tenant) {
	previous := c.snapshot.Load()
	switch {
	case position <= previous.revision().Index:

	case deliberate("raise the floors late"):
		c.soundAdvance(position, nil, tenants)
		deliberatePause()
		previous.invalidations.record(buckets, position)
		return

	case deliberate("let policies take effect early") && len(tenants) > 0:
		head := *previous.view.Head
		head.Tenants = maps.Clone(head.Tenants)
		for _, tenant := range tenants {
			head.Tenants[tenant.Name] = tenant
		}

		early := previous.view
		early.Head = &head
		c.publish(&snapshot{view: early, invalidations: previous.invalidations})
		deliberatePause()
	}
	c.soundAdvance(position, buckets, tenants)
}

func (c *Cache) Reset(at consent.Revision, tenants map[string]*policy.Tenant) {
	previous := c.snapshot.Load()
	c.soundReset(at, tenants)

	if deliberate("keep the floors over a gap") && at.Epoch == previous.revision().Epoch {
		c.publish(&snapshot{view: c.snapshot.Load().view, invalidations: previous.invalidations})
	}
}

func (c *Cache) lookup(tenant *policy.Tenant, k key) (*snapshot, entry) {
	if deliberate("answer from the front without judging") {
		snap := c.snapshot.Load()
		if hot := c.l1.get(k); hot.first != nil && snap.revision().Epoch == tenant.Epoch {
			return snap, hot
		}
	}
	return c.soundLookup(tenant, k)
}
