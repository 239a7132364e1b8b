package cache

import (
	"context"
	"maps"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
)

// snapshot is the replicated state that the change stream has reached, and its freshness proof. It
// is immutable, except that the positions in its invalidation table keep growing.
type snapshot struct {
	view          backend.View // Head is never nil; FreshAsOf is zero until the first proof
	invalidations *invalidations
	next          chan struct{} // closed when there is a newer snapshot
}

func (s *snapshot) revision() consent.Revision { return s.view.Revision }

// proven reports whether the snapshot has a freshness proof, however old.
func (s *snapshot) proven() bool { return !s.view.FreshAsOf.IsZero() }

// isValid reports whether e belongs to k and is current in this snapshot. The entry must be neither
// newer than the snapshot nor older than its bucket's last change.
func (s *snapshot) isValid(e entry, k key) bool {
	at := s.revision()
	return e.matches(k, at.Epoch) && e.position() <= at.Index &&
		e.position() >= s.invalidations.minPosition(e.bucket())
}

// isAhead reports whether the entry belongs to the subject, and is newer than this snapshot.
func (s *snapshot) isAhead(e entry, k key) bool {
	at := s.revision()
	return e.matches(k, at.Epoch) && e.position() > at.Index
}

// Reset starts a new change stream at the given revision, after a gap or an epoch change. tenants
// must be current as of that revision; the cache takes ownership of the map. Older records become
// invalid. An existing freshness proof is kept only if the epoch is unchanged and the revision
// hasn't moved backward.
//
// Reset, Advance, SyncClock and Prove must be called from one goroutine, the publisher.
func (c *Cache) Reset(at consent.Revision, tenants map[string]*policy.Tenant) {
	previous := c.snapshot.Load()
	view := backend.View{Head: &backend.Head{Revision: at, Tenants: tenants}}
	view.Clocks = previous.view.Clocks

	reached := previous.revision()
	if at.Epoch == reached.Epoch && at.Index >= reached.Index {
		view.FreshAsOf = previous.view.FreshAsOf
		view.Bound = previous.view.Bound
	}

	c.publish(&snapshot{view: view, invalidations: newInvalidations(at, c.buckets)})
}

// Advance applies all changes up to position. buckets lists the changed subjects' buckets, each
// less than event.Buckets. tenants lists the tenants that are new or have a new policy. Advance
// does nothing if the cache has already reached position.
func (c *Cache) Advance(position uint64, buckets []uint32, tenants []*policy.Tenant) {
	previous := c.snapshot.Load()
	if position <= previous.revision().Index {
		return
	}

	// Invalidate before publishing, or a reader of the new snapshot could use a stale record.
	previous.invalidations.record(buckets, position)
	c.syncPoints.at("invalidated")

	// Copy on write: readers may still be using the previous head and its map.
	head := *previous.view.Head
	head.Revision.Index = position
	if len(tenants) > 0 {
		head.Tenants = maps.Clone(head.Tenants)
		for _, tenant := range tenants {
			head.Tenants[tenant.Name] = tenant
		}
	}

	view := previous.view
	view.Head = &head
	c.publish(&snapshot{view: view, invalidations: previous.invalidations})
}

// Prove records a freshness proof: the published state includes every write that was acknowledged
// before asOf, which must carry a monotonic reading. bound is how long the proof stays valid. The
// freshness time never moves backward. Before the first Reset, Prove does nothing.
func (c *Cache) Prove(asOf time.Time, bound time.Duration) {
	previous := c.snapshot.Load()
	if previous.revision() == (consent.Revision{}) {
		return
	}

	view := previous.view
	view.Bound = bound
	view.Clocks = c.clocks
	if asOf.After(view.FreshAsOf) {
		view.FreshAsOf = asOf
	}
	c.publish(&snapshot{view: view, invalidations: previous.invalidations})
}

// SyncClock sets the offset between the cluster's clocks and the local one. Its arguments are the
// local time at which the caller requested the cluster's time, which must carry a monotonic
// reading, and the cluster's response. The offset takes effect with the next Prove. Only the
// publisher may call SyncClock.
func (c *Cache) SyncClock(asked time.Time, then rules.Interval) {
	now := c.now()
	wall := consent.TimeOf(now)
	ahead := func(t consent.Time) time.Duration { return time.Duration(t-wall) * time.Millisecond }

	// Add the round-trip time to the upper bound, because the cluster's time may have been sampled
	// at the very start of the request.
	c.clocks = &backend.Clocks{
		At:       now,
		Earliest: ahead(then.Earliest),
		Latest:   ahead(then.Latest) + now.Sub(asked),
		Agreed:   true,
	}
}

// View returns the newest published state, or the zero View before the first proof.
func (c *Cache) View() backend.View {
	if s := c.snapshot.Load(); s.proven() {
		return s.view
	}
	return backend.View{}
}

// Wait returns nil once the publisher has reached a revision. It returns consent.ErrEpoch if the
// publisher is in another epoch, consent.ErrNotReady once the cache is closed, or the context's
// error.
func (c *Cache) Wait(ctx context.Context, r consent.Revision) error {
	for {
		snap := c.snapshot.Load()
		reached := snap.revision()
		hasStarted := reached != consent.Revision{} // the epoch is unknown until the first Reset
		switch {
		case reached.Epoch == r.Epoch && reached.Index >= r.Index:
			return nil
		case reached.Epoch != r.Epoch && hasStarted:
			return consent.ErrEpoch
		}

		if err := c.waitNext(ctx, snap); err != nil {
			return err
		}
	}
}

// waitNext blocks until a snapshot newer than s is published. It returns consent.ErrNotReady if the
// cache is closed, or the context's error.
func (c *Cache) waitNext(ctx context.Context, s *snapshot) error {
	select {
	case <-s.next:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-c.ctx.Done():
		return consent.ErrNotReady
	}
}

// Reached returns the latest published revision, regardless of freshness. It is zero before the
// first Reset.
func (c *Cache) Reached() consent.Revision { return c.snapshot.Load().revision() }

// LastChange returns an upper bound for the log index of the bucket's last change. It may briefly
// be ahead of Reached.
func (c *Cache) LastChange(bucket uint32) uint64 {
	return c.snapshot.Load().invalidations.minPosition(bucket)
}

// publish installs s as the current snapshot, and wakes waiting readers.
func (c *Cache) publish(s *snapshot) {
	s.next = make(chan struct{})
	previous := c.snapshot.Swap(s)
	c.syncPoints.at("published")
	close(previous.next)
}

// invalidations tracks the log position at which each bucket last changed, within one contiguous
// change stream. Positions never decrease.
type invalidations struct {
	start consent.Revision // the revision at which the stream began; older records aren't valid
	last  []atomic.Uint64  // the position of each bucket's last change; 0 for no change
}

// bucketBytes is the size of one bucket in an invalidation table.
const bucketBytes = 8

func newInvalidations(start consent.Revision, buckets int) *invalidations {
	return &invalidations{start: start, last: make([]atomic.Uint64, buckets)}
}

// record marks the buckets as changed at position.
func (i *invalidations) record(buckets []uint32, position uint64) {
	for _, bucket := range buckets {
		i.last[bucket].Store(position)
	}
}

// minPosition returns the lowest position at which a record of the bucket is still valid.
func (i *invalidations) minPosition(bucket uint32) uint64 {
	return max(i.start.Index, i.last[bucket].Load())
}
