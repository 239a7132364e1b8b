package nearcache

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/api/freshness"
	"github.com/consentd/consentd/internal/lib/ctxsleep"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc/status"
)

// Delay before a broken change stream is opened again. It grows until a stream provides a freshness
// proof.
const (
	minReopenDelay = 25 * time.Millisecond
	maxReopenDelay = 500 * time.Millisecond
)

// watcher keeps the cache current by following a change stream, and reconnects when it ends.
type watcher struct {
	rpc     consentv1.WatchServiceClient
	calls   Calls
	cache   publisher
	fills   *fillQueue
	flush   chan struct{} // requests a ping, which makes the replica flush its pending changes
	tenants []string
	bounds  bounds
	loss    lossState
	rounds  *freshness.Rounds
	now     func() time.Time
	log     *slog.Logger
	outages *outageLog

	publishedAt time.Time // when any change was last published
	entryID     uint64    // see reader.entryID
	startedAt   time.Time
	// lastReceived is the time of the last message from a replica, in nanoseconds since startedAt.
	lastReceived           atomic.Int64
	lastPing               atomic.Uint64                   // id of the last ping
	route                  atomic.Pointer[context.Context] // the current stream's route
	rebalancer             rebalancer
	streams, moves, resets atomic.Uint64
	// failure is the error that ended the last stream. It is cleared once a replica responds.
	failure atomic.Pointer[error]
}

// onReceive records that a replica has sent a message.
func (w *watcher) onReceive() {
	w.lastReceived.Store(int64(w.now().Sub(w.startedAt)))
	w.failure.Store(nil)
}

// silence returns the time since the last message from a replica.
func (w *watcher) silence() time.Duration {
	return w.now().Sub(w.startedAt) - time.Duration(w.lastReceived.Load())
}

// run reads change streams until the context ends.
func (w *watcher) run(ctx context.Context) {
	defer w.rounds.End()
	route := w.calls.Route(ctx)
	delay := minReopenDelay

	for hasMoved := false; ; {
		if !hasMoved {
			w.streams.Add(1)
		}
		w.rebalancer.begin(time.Now(), hasMoved)
		w.route.Store(new(route))
		stream := w.newStream(route)
		if hasMoved {
			stream.probationStart = w.now()
		}
		unanswered, err := stream.run()
		if ctx.Err() != nil {
			w.fills.streamEnded(unanswered, consent.ErrNotReady)
			return
		}

		if hasMoved = stream.isMoving; hasMoved {
			w.moves.Add(1)
			w.fills.streamEnded(unanswered, nil)
			route = w.calls.Route(ctx) // reset the route, so the same replica stays eligible
			continue
		}

		failure := w.failureOf(err)
		w.failure.Store(&failure)
		if apierrors.IsOtherCluster(failure) {
			// Become stale at once, so that every check reports the cause. Otherwise cache misses
			// would time out, and their clients would fail over to the other cluster.
			w.cache.Prove(time.Time{}, 0)
		}
		w.fills.streamEnded(unanswered, w.fillFailure(err))
		address, _ := w.calls.Describe(route)
		w.outages.failed(streamFailure{
			replica: address,
			silence: w.silence(),
			err:     failure,
			cause:   apierrors.ConnectionCause(status.Convert(err).Message()),
		})

		if !stream.reader.provenAt.IsZero() {
			delay = minReopenDelay
		}
		// Add jitter, so that a failed replica's clients don't all reconnect at once.
		if ctxsleep.For(ctx, delay/2+rand.N(delay/2)) != nil {
			return
		}
		delay = min(2*delay, maxReopenDelay)
	}
}

func (w *watcher) newStream(route context.Context) *changeStream {
	s := &changeStream{
		watcher: w,
		reader: reader{
			cache:       w.cache,
			tenants:     w.tenants,
			bounds:      &w.bounds,
			pings:       newPings(&w.lastPing),
			fills:       w.fills,
			now:         w.now,
			publishedAt: &w.publishedAt,
			entryID:     &w.entryID,
			resets:      &w.resets,
			loss:        &w.loss,
			caughtUp:    make(chan struct{}),
		},
	}
	s.ctx, s.cancel = context.WithCancelCause(route)
	return s
}

// fillFailure returns the error to fail pending fills with after a stream breaks, or nil if they
// should be retried on the next stream.
func (w *watcher) fillFailure(err error) error {
	if isAuthError(err) || w.calls.IsUnreachable() {
		return fillError(w.failureOf(err))
	}
	return nil
}

// failureOf converts the error that ended a stream into the error that Cache.Ready reports.
func (w *watcher) failureOf(err error) error {
	err = w.calls.Convert(err)
	switch {
	case apierrors.Of(err) == nil:
		// Report errors without an API reason, such as an invalid message or a missed pong, as
		// ErrNotReady.
		return apierrors.WithText(consent.ErrNotReady, err.Error())
	case errors.Is(err, consent.ErrNotReady):
		return err
	default:
		return apierrors.WithText(err, "replica rejected the change stream: "+err.Error())
	}
}

// Timing parameters, as divisors of the staleness bound. The freshness proof is renewed 8 times per
// bound. To fail over before going stale, the cache abandons a replica that takes over 1/4 of the
// bound to answer a ping, or over 1/2 to deliver a proof.
const (
	renewals  = 8
	pongPart  = 4
	proofPart = 2
)

const (
	// DefaultBound is the default staleness bound of a cluster. It applies until a response
	// includes the actual one.
	DefaultBound = 2 * time.Second
	// minPongTimeout is a floor for timeouts derived from small staleness bounds, because even a
	// healthy replica may take this long.
	minPongTimeout = 50 * time.Millisecond
)

// bounds holds the staleness bounds, from which the stream's timeouts are derived.
type bounds struct {
	own     time.Duration // configured staleness bound; 0 to use the cluster's
	cluster atomic.Int64  // the cluster's bound in nanoseconds; 0 while unknown
	// everywhere is the maximum time for a write to become visible in all processes, in
	// nanoseconds.
	everywhere atomic.Int64
	// proven is the bound of the last published freshness proof. Only the reader uses it.
	proven time.Duration
	// migration is the error that checks return while replicas may diverge after an upgrade.
	migration atomic.Pointer[error]
}

// clusterBound returns the cluster's bound, 0 while it is unknown.
func (b *bounds) clusterBound() time.Duration { return time.Duration(b.cluster.Load()) }

// effective returns the cache's staleness bound or the cluster's, whichever is lower.
func (b *bounds) effective() time.Duration {
	clusterBound := cmp.Or(b.clusterBound(), DefaultBound)
	return min(cmp.Or(b.own, clusterBound), clusterBound)
}

// renewInterval returns the interval between freshness proofs.
func (b *bounds) renewInterval() time.Duration {
	return max(b.effective()/renewals, time.Millisecond)
}

// proofTimeout returns how long a change stream may go without a freshness proof, the replica's
// confirmation that the cache is current. It depends only on the cluster's staleness bound, which
// determines how often replicas renew their own proofs.
func (b *bounds) proofTimeout() time.Duration {
	return max(cmp.Or(b.clusterBound(), DefaultBound)/proofPart, minPongTimeout)
}

// nextProofTimeout returns how long to wait for the next freshness proof, given the age of the last
// one. A partitioned replica sends ever older proofs, so the timeout shrinks in order to fail over
// while a quarter of the staleness bound remains.
func (b *bounds) nextProofTimeout(age time.Duration) time.Duration {
	timeout := b.proofTimeout()
	return max(min(timeout, timeout+timeout/2-age), 0)
}

// fillTimeout returns how long a caller waits for a record.
func (b *bounds) fillTimeout() time.Duration {
	bound := b.effective()
	return bound - bound/fillMarginPart/2
}

// probationTimeout returns how long to wait for a new freshness proof after switching replicas.
func (b *bounds) probationTimeout() time.Duration {
	return min(b.pongTimeout(), time.Second)
}

// pongTimeout returns how long a replica may take to answer a periodic ping.
func (b *bounds) pongTimeout() time.Duration { return max(b.effective()/pongPart, minPongTimeout) }
