package nearcache

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/cache"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/api/checkcore"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
)

// batchWaitPart limits a batch's wait to a quarter of the staleness bound, so that its caller has
// time to try another replica. The fills keep running, and late records are still cached.
const batchWaitPart = 4

// Load shedding for list checks. A fill costs a replica several times as much as a check, and fills
// are served in order, so a flood of uncached lists would starve single checks of CPU and delay
// their fills. Once a batch finds maxBacklog fills pending, batches too large for one message are
// rejected for listBackoff.
const (
	maxBacklog  = checkcore.MaxListIDs
	listBackoff = 500 * time.Millisecond
)

// NewBatch returns an empty batch for fetching several cache misses at once. It is intended only
// for the sidecar and the SDK.
func (n *Cache) NewBatch() checkcore.Batch { return &batch{Cache: n} }

// batch implements checkcore.Batch. It retains the fetched records, because the cache may not admit
// them.
type batch struct {
	*Cache
	misses    []miss
	isFetched bool
	next      int // index in misses at which find resumes; lookups come in insertion order
}

// miss is a record that a batch needs and the cache doesn't hold.
type miss struct {
	tenant  *policy.Tenant
	subject string

	fill   *fill            // nil if the record wasn't requested
	result cache.FillResult // Revision is zero until a valid record arrives
}

// Add implements checkcore.Batch.
func (b *batch) Add(t *policy.Tenant, subjects []string) bool {
	isUncacheable := func(subject string) bool { return subjectid.RestoredForm(subject) != "" }
	if b.isFetched || slices.ContainsFunc(subjects, isUncacheable) {
		return false
	}
	if len(b.misses) >= maxStreamFills && b.isBackingOff() {
		return false
	}

	for _, subject := range subjects {
		if len(subjects) > 1 {
			if _, _, isHeld := b.cache.Peek(t, subject); isHeld {
				continue
			}
		}
		// Copy the subject, because the caller may reuse its memory.
		b.misses = append(b.misses, miss{tenant: t, subject: strings.Clone(subject)})
	}
	return true
}

// isBackingOff reports whether a batch found the fill queue backlogged less than listBackoff ago.
func (b *batch) isBackingOff() bool {
	last := b.backlogAt.Load()
	return last != nil && b.watcher.now().Sub(*last) < listBackoff
}

// Fetch implements checkcore.Batch.
func (b *batch) Fetch(ctx context.Context) {
	b.isFetched = true

	// Skip the fetch if the cache is stale or fills are being rejected. batch.Lookup then returns
	// the error immediately.
	view := b.cache.View()
	if _, isFresh := view.Age(b.watcher.now()); !isFresh || b.admitFill() != nil {
		return
	}
	b.request(view.Revision)

	ctx, cancel := context.WithTimeout(ctx, view.Bound/batchWaitPart)
	defer cancel()
	for i := range b.misses {
		if m := &b.misses[i]; m.fill != nil && b.await(ctx, m.fill) {
			b.store(m)
		}
	}
}

// request queues all fills at once, so that they share messages and one round trip.
func (b *batch) request(atLeast consent.Revision) {
	b.fills.mu.Lock()
	defer b.fills.mu.Unlock()
	if len(b.misses) > maxStreamFills && len(b.fills.pending) >= maxBacklog {
		b.backlogAt.Store(new(b.watcher.now()))
		return
	}

	for i := range b.misses {
		m := &b.misses[i]
		wanted := cache.FillRequest{Tenant: m.tenant.Name, Subject: m.subject, AtLeast: atLeast}
		// Ignore a full queue here. batch.Lookup reports it later.
		m.fill, _ = b.fills.joinLocked(wanted)
	}
}

// await waits for f to complete. It returns false if ctx is done first.
func (b *batch) await(ctx context.Context, f *fill) bool {
	// Fast path: responses arrive together, so most fills are already done, and a non-blocking
	// receive is much cheaper than the select below.
	select {
	case <-f.done:
		return f.err == nil
	default:
	}

	select {
	case <-f.done:
	case <-ctx.Done():
	}
	return !b.fills.leave(f) && f.err == nil
}

// store validates the response to a miss, and adds its record to the batch and to the cache.
func (b *batch) store(m *miss) {
	result, err := b.resultOf(m.fill.reply, m.fill.wanted)
	if err == nil && b.cache.Add(m.fill.wanted, result) == nil {
		m.result = result
		b.batched.Add(1)
	}
}

// Cached returns the record that the batch fetched if it is still current, and otherwise looks in
// the cache.
func (b *batch) Cached(t *policy.Tenant, subject string) (backend.View, rules.Record, bool) {
	if m := b.find(t, subject); m != nil {
		if view, isExact := b.exactView(m); isExact {
			return view, m.result.Record, true
		}
	}
	return b.cache.Peek(t, subject)
}

// CachedEach implements checkcore.Batch.
func (b *batch) CachedEach(t *policy.Tenant, ids []string, records []rules.Record, held []bool) {
	if !b.isFetched {
		b.cache.PeekEach(t, ids, records, held)
		return
	}

	for i, id := range ids {
		view, record, isHeld := b.Cached(t, id)
		records[i] = record
		held[i] = isHeld && view.Tenants[t.Name] == t
	}
}

// find returns the batch's entry for a cache miss. It returns nil if the subject has no entry or
// the batch hasn't been fetched yet.
func (b *batch) find(t *policy.Tenant, subject string) *miss {
	if !b.isFetched {
		return nil
	}
	for range b.misses {
		m := &b.misses[b.next]
		b.next = (b.next + 1) % len(b.misses)
		if m.subject == subject && m.tenant == t {
			return m
		}
	}
	return nil
}

// Reset implements checkcore.Batch.
func (b *batch) Reset() {
	clear(b.misses)
	*b = batch{Cache: b.Cache, misses: b.misses[:0]}
}

// exactView returns the current view, and reports whether m's record is valid in it. The record
// must be from the view's epoch, no newer than the view, and no older than its bucket's last change
// (invariant 4 of cache.Cache).
func (b *batch) exactView(m *miss) (view backend.View, isExact bool) {
	view = b.cache.View()
	at := m.result.Revision
	if view.Head == nil || at.Epoch != view.Revision.Epoch || at.Epoch != m.tenant.Epoch {
		return view, false
	}
	isCurrent := at.Index <= view.Revision.Index && at.Index >= b.cache.LastChange(m.result.Bucket)

	// A concurrent reset invalidates the result of LastChange. Detect it by comparing Head, which
	// every reset replaces.
	return view, isCurrent && b.cache.View().Head == view.Head
}
