// Package nearcache implements an in-process record cache, which a replica's change stream keeps
// current.
//
// To avoid an import cycle, the SDK injects its routing, health probes and error conversion through
// [Calls].
package nearcache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/cache"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/api/checkcore"
	"github.com/consentd/consentd/internal/api/freshness"
	"github.com/consentd/consentd/internal/lib/retrybudget"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc"
)

// Cache serves records from memory, within the staleness bound. Each record matches the cluster's
// state at the revision returned with it. Missing records are fetched from a replica, and a change
// stream invalidates outdated ones. If no replica is reachable, the cache keeps serving until its
// data exceeds the bound.
//
// It is safe for concurrent use.
type Cache struct {
	cache      *cache.Cache
	watcher    watcher
	fills      *fillQueue
	unaryFills sync.WaitGroup
	batched    atomic.Uint64      // number of records fetched by batches
	retries    retrybudget.Budget // limits retries of record fetches by unary RPC
	ctx        context.Context    // ends with Close
	cancel     context.CancelFunc
	done       chan struct{} // closed when the watcher goroutine exits

	backlogAt atomic.Pointer[time.Time] // when a large batch last found the fill queue backlogged
}

// Options configure a Cache. Conn is required.
type Options struct {
	// Conn is a connection to one or more replicas of a cluster. The caller must close it after
	// closing the Cache.
	Conn grpc.ClientConnInterface
	// MaxBytes limits the cache's memory, including overhead. The default is 256 MiB, and the
	// minimum is cache.MinBytes.
	MaxBytes int64
	// MaxStaleness tightens the staleness bound for this cache. It is ignored if it is 0 or exceeds
	// the cluster's bound.
	MaxStaleness time.Duration
	// Tenants lists the tenants to cache, which need not exist yet. An empty list means all
	// tenants. An empty name means the default tenant, and is rejected by replicas with
	// --require-tenant.
	Tenants []string
	// Logger, if non-nil, logs change stream interruptions and lost writes.
	Logger *slog.Logger
	// Now is the clock, which must return monotonic readings. The default is time.Now.
	Now func() time.Time
}

// Calls provides the SDK's routing and failure detection. Each context argument must come from
// Route, and identifies the replica that served the last call made with it.
type Calls interface {
	// Route returns a context whose consecutive calls go to different replicas.
	Route(ctx context.Context) context.Context
	// Detour is like Route, but the first call avoids ctx's replica if possible.
	Detour(ctx context.Context) context.Context
	// Expect starts failure detection for a pending response. If the replica stays silent while
	// another one responds, its calls fail.
	Expect(ctx context.Context)
	// Avoid temporarily deprioritizes the replica, and reports whether another one is available.
	Avoid(ctx context.Context) (hasAlternative bool)
	// Placement reports whether the stream would be better served by another replica.
	Placement(ctx context.Context) Placement
	// Describe returns the replica's address and round-trip time, or zeros if they are unknown.
	Describe(ctx context.Context) (address string, rtt time.Duration)
	// SetBound passes the cluster's staleness bound on to the connection.
	SetBound(ctx context.Context, bound time.Duration)
	// Convert converts an RPC error to one that wraps the matching sentinel of package consent.
	Convert(err error) error
	// IsUnreachable reports whether all replicas are unreachable, so callers should fail fast.
	IsUnreachable() bool
}

// New returns a Cache that starts to follow the change stream. Its methods return
// consent.ErrNotReady until it has received the current state. New returns an error if the options
// are invalid.
func New(o Options, calls Calls) (*Cache, error) {
	if o.Conn == nil {
		return nil, errors.New("the cache requires Conn, a connection to replicas")
	}
	if o.MaxStaleness < 0 {
		return nil, fmt.Errorf("invalid staleness bound %s: use a positive duration, or 0 for "+
			"the cluster's bound", o.MaxStaleness)
	}
	o.Logger = cmp.Or(o.Logger, slog.New(slog.DiscardHandler))
	if o.Now == nil {
		o.Now = time.Now
	}

	n := &Cache{done: make(chan struct{})}
	var err error
	n.cache, err = cache.New(cache.Options{MaxBytes: o.MaxBytes, Fill: n.fill, Now: o.Now})
	if err != nil {
		return nil, err
	}

	n.fills = newFillQueue(n)
	n.watcher = watcher{
		rpc:       consentv1.NewWatchServiceClient(o.Conn),
		calls:     calls,
		cache:     n.cache,
		fills:     n.fills,
		tenants:   o.Tenants,
		bounds:    bounds{own: o.MaxStaleness},
		rounds:    freshness.NewRounds(),
		now:       o.Now,
		log:       o.Logger,
		startedAt: o.Now(),
		flush:     make(chan struct{}, 1),
		outages:   newOutageLog(o.Logger, o.Now),
		loss:      lossState{log: o.Logger},
	}

	n.ctx, n.cancel = context.WithCancel(context.Background())
	go func() {
		defer close(n.done)
		n.watcher.run(n.ctx)
	}()
	return n, nil
}

// Resize changes Options.MaxBytes. A cache that exceeds the new limit is emptied.
func (n *Cache) Resize(maxBytes int64) { n.cache.Resize(maxBytes) }

// Close stops the cache and waits for its goroutines to exit. Blocked calls and later cache misses
// return an error.
func (n *Cache) Close() {
	n.cancel()
	<-n.done
	n.unaryFills.Wait()
	n.cache.Close()
}

// Lookup returns a subject's record (nil if the subject is unknown) and a View consistent with it.
// The View is at least as new as any View loaded before the call. If the View's tenant is no longer
// t, the tenant's policy has changed. The caller must not modify the record.
//
// On a cache miss, Lookup fetches the record from a replica, waiting until ctx's deadline or at
// most the staleness bound. A late record is still cached for the next call. A miss can fail with:
//   - consent.ErrStale, if the last freshness proof is older than the bound;
//   - consent.ErrNotReady, if no replica is reachable, t is from another epoch, or the id is
//     mangled;
//   - consent.ErrOverloaded, or the context's error.
func (n *Cache) Lookup(
	ctx context.Context, t *policy.Tenant, subject string,
) (backend.View, rules.Record, error) {
	if subjectid.RestoredForm(subject) != "" {
		return backend.View{}, nil, checkcore.ErrNotCached
	}
	return n.cache.Get(ctx, t, subject)
}

// Record is like Lookup, but returns no View.
func (n *Cache) Record(
	ctx context.Context, t *policy.Tenant, subject string, _ *rules.Buffer,
) (rules.Record, error) {
	if subjectid.RestoredForm(subject) != "" {
		return nil, checkcore.ErrNotCached
	}
	return n.cache.Record(ctx, t, subject)
}

// Cached is like Lookup, but never fetches on a cache miss.
func (n *Cache) Cached(
	t *policy.Tenant, subject string,
) (v backend.View, r rules.Record, here bool) {
	return n.cache.Peek(t, subject)
}

// LookupAll is like Lookup, but reads several records from one consistent state, whereas separate
// calls could straddle a write. It fills records (nil for unknown subjects), and returns a View at
// which all are current. If the View's tenant differs from t, the policy has changed and the
// records must be discarded.
func (n *Cache) LookupAll(
	ctx context.Context, t *policy.Tenant, subjects []string, records []rules.Record,
) (backend.View, error) {
	return checkcore.LookupAll(ctx, n, t, subjects, records)
}

// CachedAll is like LookupAll, but never fetches on a cache miss.
func (n *Cache) CachedAll(
	t *policy.Tenant, subjects []string, records []rules.Record,
) (v backend.View, here bool) {
	return checkcore.CachedAll(n, t, subjects, records)
}

// Prefetch loads the memory that Cached will read for the subjects. It affects only performance.
func (n *Cache) Prefetch(t *policy.Tenant, subjects []string) { n.cache.Prefetch(t, subjects) }

// LastChange returns the latest log position at which a record in the bucket may have changed. A
// cache reset counts as a change. CheckSegment reports which bucket each subject belongs to.
func (n *Cache) LastChange(bucket uint32) uint64 { return n.cache.LastChange(bucket) }

// Ready returns nil if the cache is fresh, or an error that explains why it isn't. The cache stays
// ready while checks are paused for lost writes or a migration, so that a sidecar still receives
// opt-outs.
func (n *Cache) Ready() error {
	v := n.cache.View()
	failure := n.watcher.failure.Load()
	// v.Bound is 0 while checks are paused, so fall back to the watcher's staleness bound.
	v.Bound = cmp.Or(v.Bound, n.watcher.bounds.effective())
	age, fresh := v.Age(n.watcher.now())

	switch {
	case failure != nil && (v.Head == nil || apierrors.IsOtherCluster(*failure)):
		return *failure
	case v.Head == nil:
		return apierrors.WithText(consent.ErrNotReady, "not yet synchronized with a replica")
	case !fresh && failure != nil:
		return fmt.Errorf("%w: last confirmed fresh %s ago, limit %s (%w)",
			consent.ErrStale, age.Round(time.Millisecond), v.Bound, *failure)
	case !fresh:
		return fmt.Errorf("%w: last confirmed fresh %s ago, limit %s", consent.ErrStale,
			age.Round(time.Millisecond), v.Bound)
	}
	return nil
}

// LostWrites returns a consent.ErrLostWrites with recovery instructions if the cluster has detected
// the loss of acknowledged writes, or no longer has writes that this cache has seen. No View is
// fresh in that state. Otherwise LostWrites returns nil.
func (n *Cache) LostWrites() error { return n.watcher.loss.err() }

// Migrating returns a consent.ErrStale while replicas may diverge after an upgrade, and otherwise
// nil. No View is fresh in that state, which clears automatically.
func (n *Cache) Migrating() error {
	if cause := n.watcher.bounds.migration.Load(); cause != nil {
		return *cause
	}
	return nil
}

// Reached returns the newest revision received, or false if none has been received yet.
func (n *Cache) Reached() (r consent.Revision, heard bool) {
	r = n.cache.Reached()
	return r, r != consent.Revision{}
}

// ClusterBound returns the cluster's staleness bound, 0 while it is unknown. The cache's own bound
// may be lower.
func (n *Cache) ClusterBound() time.Duration { return n.watcher.bounds.clusterBound() }

// EverywhereWithin returns the maximum time for a write to become visible in every process, or 0 if
// unknown. This is the cluster's staleness bound or, shortly after it was lowered, its old value.
func (n *Cache) EverywhereWithin() time.Duration {
	return time.Duration(n.watcher.bounds.everywhere.Load())
}

// Stats holds the cache's current size and cumulative counters.
type Stats struct {
	cache.Stats
	// Streams counts attempts to open a change stream, at startup or after a failure.
	Streams uint64
	// Resets counts full cache resets, which happen at startup, after a gap in the change stream,
	// and after a restore.
	Resets uint64
	// Moves counts the healthy streams that were replaced to reach a closer replica or to
	// rebalance.
	Moves uint64
	// RoundTrip is the round-trip time to the most recently watched replica, or 0 if unknown.
	RoundTrip time.Duration
}

// Stats returns the counters and the current size.
func (n *Cache) Stats() Stats {
	w := &n.watcher
	stats := Stats{
		Stats:   n.cache.Stats(),
		Streams: w.streams.Load(),
		Resets:  w.resets.Load(),
		Moves:   w.moves.Load(),
	}

	batched := n.batched.Load()
	stats.Misses += batched
	stats.Fills += batched

	if route := w.route.Load(); route != nil {
		_, stats.RoundTrip = w.calls.Describe(*route)
	}
	return stats
}

// View returns the newest state that satisfies c, with its freshness proof. If c is zero, View
// doesn't lock, allocate or read the clock. The caller must verify with View.Age that the state is
// still fresh.
//
// If the cached state is too old, View waits until the context's deadline, or for the staleness
// bound if there is no deadline. On timeout it returns consent.ErrStale (a backend.StaleError if c
// requires a revision), or consent.ErrNotReady if no freshness proof has arrived yet. It returns
// consent.ErrEpoch if the required revision belongs to a different epoch.
func (n *Cache) View(ctx context.Context, c consent.Consistency) (backend.View, error) {
	if c != (consent.Consistency{}) {
		if err := n.waitFor(ctx, c); err != nil {
			return backend.View{}, err
		}
	}

	v := n.cache.View()
	switch at := c.AtLeast; {
	case v.Head == nil:
		return backend.View{}, consent.ErrNotReady
	case at != (consent.Revision{}) && at.Epoch != v.Revision.Epoch:
		return backend.View{}, consent.ErrEpoch // a backup was restored after that revision
	}
	return v, nil
}

// waitFor blocks until the cached state satisfies c.
func (n *Cache) waitFor(ctx context.Context, c consent.Consistency) error {
	ctx, cancel := freshness.WithReplyMargin(ctx, n.watcher.bounds.effective())
	defer cancel()

	state := n.replicated()
	if c.AtLeast != (consent.Revision{}) {
		if err := freshness.WaitRevision(ctx, state, c.AtLeast); err != nil {
			return err
		}
	}

	if n.needsProof(c) {
		return state.WaitProof(ctx)
	}
	return nil
}

// needsProof reports whether a check has to wait for a new freshness proof.
func (n *Cache) needsProof(c consent.Consistency) bool {
	// Head is nil before the first freshness proof and after a restore.
	unproven := n.cache.View().Head == nil
	return unproven || c.Full
}

// replicated adapts the cache to freshness.Replicated.
type replicated struct {
	*cache.Cache
	rounds *freshness.Rounds
	flush  chan<- struct{}
}

func (n *Cache) replicated() replicated {
	return replicated{n.cache, n.watcher.rounds, n.watcher.flush}
}

// Bounds for the exponential backoff between flush requests while waiting for a revision.
const minFlushInterval, maxFlushInterval = time.Millisecond, 64 * time.Millisecond

// Wait blocks until the cache has reached r. A replica with many watchers coalesces changes, so
// Wait pings it to force a flush. It pings repeatedly, because the replica itself may not have
// reached r yet.
func (s replicated) Wait(ctx context.Context, r consent.Revision) error {
	if reached := s.Reached(); reached.Epoch == r.Epoch && reached.Index >= r.Index {
		return nil
	}

	for interval := minFlushInterval; ; interval = min(2*interval, maxFlushInterval) {
		intervalCtx, cancel := context.WithTimeout(ctx, interval)
		err := s.Cache.Wait(intervalCtx, r)
		cancel()
		if !errors.Is(err, context.DeadlineExceeded) || ctx.Err() != nil {
			return err
		}
		signal(s.flush)
	}
}

// MayMissRestore is always true, because the change stream may not have reported a restore yet.
func (replicated) MayMissRestore(consent.Revision) bool { return true }

// WaitProof waits for a freshness proof that was requested after this call began.
func (s replicated) WaitProof(ctx context.Context) error {
	return s.rounds.Wait(ctx, func() bool { return s.View().Head != nil })
}
