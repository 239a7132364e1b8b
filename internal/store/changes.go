package store

import (
	"cmp"
	"maps"
	"slices"
	"sort"
	"sync"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
)

const (
	// defaultChanges is the change log's capacity: 4 MiB, or 26 s at 10,000 changes a second.
	defaultChanges = 1 << 18
	// maxTenantChanges limits the logged tenant changes, because each keeps a policy in memory.
	maxTenantChanges = 1024
)

// changeLog holds the most recent changes of a state, for subscribers that keep copies of records.
// A restored state starts with an empty log.
//
// A subscriber passes its current position, and receives the changes up to a later one. Positions
// fall on entry boundaries, so the subscriber never sees a partially applied entry. A record is
// published before its change appears in the log.
//
// # Invariants
//
//  1. The log has all changes after base. Dropping a change raises base to the end of its entry.
//  2. Entries are in the order of their indexes, as in the Raft log.
//  3. head is the newest published head, or the one about to be published, and the changes lead
//     up to it.
//
// Apply is the only writer. It collects an entry's changes in pending, and takes the lock only to
// copy them into the ring. Readers therefore never see a partial entry, and delay Apply only while
// they copy a batch.
type changeLog struct {
	mu    sync.RWMutex
	head  *backend.Head // the newest position
	start uint64        // the index at which this state became the current one
	base  uint64        // the log is complete after this index

	// Record changes have sequence numbers. Change n is stored at ring[n%len(ring)].
	ring  []recordChange
	first uint64 // sequence number of the oldest change in the ring
	next  uint64 // sequence number of the next change to be added

	tenants []tenantChange // the newest tenant changes, in order

	// pending buffers the changes of the entry being applied. Only Apply uses it, without the lock.
	pending []recordChange
}

// recordChange notes that a log entry changed a record in the given tenant and bucket.
type recordChange struct {
	index          uint64
	tenant, bucket uint32
}

// tenantChange records that the entry at index created a tenant or changed its policy.
type tenantChange struct {
	index  uint64
	tenant *policy.Tenant
}

func newChangeLog(size int) *changeLog {
	return &changeLog{ring: make([]recordChange, size)}
}

// reset starts the log at head. It is called when the state becomes current.
func (c *changeLog) reset(head *backend.Head) {
	c.head = head
	c.start = head.Revision.Index
	c.base = head.Revision.Index
}

// forgetBefore forces all subscribers that haven't reached head to resynchronize.
func (c *changeLog) forgetBefore(head *backend.Head) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.reset(head)
}

// record adds a subject to the changes of the entry being applied.
func (c *changeLog) record(index uint64, tenant uint32, key Key) {
	c.pending = append(c.pending, recordChange{index, tenant, key.Bucket()})
}

// publish makes an entry's record changes, tenant changes and head visible to subscribers.
func (c *changeLog) publish(head *backend.Head, tenants []tenantChange) {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.head = head
	c.addToRing(c.pending)
	c.pending = c.pending[:0]
	c.addTenants(tenants)
}

// addToRing appends the record changes of one entry, and overwrites the oldest changes if the ring
// is full.
func (c *changeLog) addToRing(entry []recordChange) {
	size := uint64(len(c.ring))
	if uint64(len(entry)) > size {
		// The entry doesn't fit, and can't be served in part. Empty the ring and resume after it.
		c.base = entry[0].index
		c.first = c.next
		return
	}

	if end := c.next + uint64(len(entry)); end > c.first+size {
		c.first = end - size
		// Advance c.base past the overwritten changes, so that a subscriber that still needs them
		// gets an error.
		lastDropped := c.at(c.first - 1)
		c.base = max(c.base, lastDropped.index)
	}

	// Copy the changes, wrapping around at the end of the ring.
	for offset := int(c.next % size); len(entry) > 0; offset = 0 {
		n := copy(c.ring[offset:], entry)
		entry = entry[n:]
		c.next += uint64(n)
	}
}

// addTenants appends the tenant changes of one entry. Beyond maxTenantChanges, it drops the changes
// of earlier entries, the oldest first.
func (c *changeLog) addTenants(entry []tenantChange) {
	earlier := len(c.tenants)
	c.tenants = append(c.tenants, entry...)

	surplus := min(len(c.tenants)-maxTenantChanges, earlier)
	if surplus <= 0 {
		return
	}

	// The log is now complete only after the last surplus change. Record that in c.base, and drop
	// all tenant changes up to that index, which subscribers can no longer request.
	c.base = max(c.base, c.tenants[surplus-1].index)
	kept := len(c.tenantsAfter(c.base))
	c.tenants = slices.Delete(c.tenants, 0, len(c.tenants)-kept)
}

// firstAfter returns the sequence number of the first change after index, or c.next if there is
// none.
func (c *changeLog) firstAfter(index uint64) uint64 {
	skipped := sort.Search(int(c.next-c.first), func(i int) bool {
		return c.at(c.first+uint64(i)).index > index
	})
	return c.first + uint64(skipped)
}

// at returns the change with the given sequence number.
func (c *changeLog) at(number uint64) *recordChange { return &c.ring[number%uint64(len(c.ring))] }

// tenantsAfter returns the tenant changes after an index.
func (c *changeLog) tenantsAfter(index uint64) []tenantChange {
	first := sort.Search(len(c.tenants), func(i int) bool { return c.tenants[i].index > index })
	return c.tenants[first:]
}

// since returns the changes after a position: see Store.Changes. It appends the subjects to buf.
func (c *changeLog) since(
	after consent.Revision, limit int, buf []backend.ChangedSubject,
) (backend.Changes, error) {
	c.mu.RLock()
	defer c.mu.RUnlock()

	now := c.head.Revision
	switch {
	case after == consent.Revision{}:
		// A new subscriber has no copies of records yet, and needs only the tenants.
		all := slices.SortedFunc(maps.Values(c.head.Tenants), func(a, b *policy.Tenant) int {
			return cmp.Compare(a.Number, b.Number)
		})
		return backend.Changes{To: now, Tenants: all}, nil
	case after.Epoch != now.Epoch:
		return backend.Changes{}, consent.ErrEpoch
	case after.Index < c.start:
		// The subscriber's position predates the last reset of the change log, by a restart, a
		// snapshot or forgetBefore. Test this first, because ErrOverrun would make the server
		// disconnect the subscriber as too slow.
		return backend.Changes{}, consent.ErrPositionGone
	case after.Index < c.base:
		return backend.Changes{}, consent.ErrOverrun
	case after.Index >= now.Index:
		// Nothing has changed, or the subscriber comes from a replica that is ahead.
		return backend.Changes{To: after}, nil
	}

	// Cut the batch after the first entry that changes a tenant, because backend.Changes holds only
	// one version of each tenant. Cut it earlier if it exceeds limit.
	to := now.Index
	tenants := c.tenantsAfter(after.Index)
	if len(tenants) > 0 {
		to = tenants[0].index
	}
	first := c.firstAfter(after.Index)
	end := c.firstAfter(to)
	if end-first > uint64(limit) {
		end = c.endOfWholeEntries(first, limit)
		to = c.at(end - 1).index
	}

	for n := first; n < end; n++ {
		buf = append(buf, backend.ChangedSubject{Tenant: c.at(n).tenant, Bucket: c.at(n).bucket})
	}
	changes := backend.Changes{To: consent.Revision{Epoch: now.Epoch, Index: to}, Subjects: buf}
	for i := 0; i < len(tenants) && tenants[i].index <= to; i++ {
		changes.Tenants = append(changes.Tenants, tenants[i].tenant)
	}
	return changes, nil
}

// endOfWholeEntries returns the exclusive end of a batch that starts at the given sequence number,
// and holds as many whole log entries as fit into limit changes. The ring must hold more than limit
// changes from that start.
func (c *changeLog) endOfWholeEntries(first uint64, limit int) uint64 {
	crossing := c.at(first + uint64(limit)).index // the first entry that doesn't fit
	if end := c.firstAfter(crossing - 1); end != first {
		return end
	}

	// The first entry alone exceeds the limit. Return it anyway, so that the subscriber advances.
	return c.firstAfter(crossing)
}

// Changes returns the changes after the given position. If more than limit subjects have changed,
// it stops at an earlier entry boundary; an entry is never split. One call returns the tenant
// changes of at most one entry.
//
// For the zero position, Changes returns the newest position and all tenants, but no subjects,
// because the caller can't have copies yet. It returns the given position if nothing has changed,
// or if that position is ahead of this replica.
//
// Subjects are appended to buf[:0]. Changes returns consent.ErrEpoch if the position is from
// another epoch, consent.ErrPositionGone if it predates the state loaded at startup or from a
// snapshot, consent.ErrOverrun if the changes were already dropped from the log, and ErrClosed
// after Close.
func (s *Store) Changes(
	after consent.Revision, limit int, buf []backend.ChangedSubject,
) (backend.Changes, error) {
	if s.closed.Load() {
		return backend.Changes{}, ErrClosed
	}
	return s.state.Load().changes.since(after, limit, buf[:0])
}

// WaitAfter returns a channel that is closed once the log is applied beyond an index, or when the
// store is closed. A caller that stops waiting earlier must call cancel.
func (s *Store) WaitAfter(index uint64) (reached <-chan struct{}, cancel func()) {
	return s.applied.waitAfter(index)
}

// Fill returns a copy of a subject's record for a cache, and the exact log position at which it is
// valid. The position is no older than the applied index at the time of the call. Fields that
// decisions don't need are omitted. The result is zero if an evicted record can't be read: see
// Restore.
func (s *Store) Fill(key Key) backend.FillResult {
	st := s.state.Load()

	// Load the position before the record, so that the record is at least as new.
	position := st.head.Load().Revision
	var buf Buffer
	record := rules.Record(st.memory.Get(key, &buf))
	if record == nil && st.memory.Err() != nil {
		return backend.FillResult{}
	}

	// Records are published before the applied index, so this one may be newer than position. If
	// so, use the index of the log entry that wrote it. That is exact, because an entry replaces
	// each record only once.
	position.Index = max(position.Index, record.Index())
	return backend.FillResult{
		Revision: position,
		Bucket:   key.Bucket(),
		Record:   record.ForDecisions(nil),
	}
}
