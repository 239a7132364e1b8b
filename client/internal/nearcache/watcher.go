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
	"github.com/consentd/consentd/internal/apierrors"
	"github.com/consentd/consentd/internal/ctxsleep"
	"github.com/consentd/consentd/internal/freshness"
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
	flush   chan struct{} // holds one request for a ping that flushes the replica's changes
	tenants []string
	bounds  bounds
	rounds  *freshness.Rounds
	now     func() time.Time
	log     *slog.Logger
	outages *outageLog

	publishedAt time.Time // when any change was last published
	startedAt   time.Time
	// lastReceived is the time of the last message from a replica, in nanoseconds since startedAt.
	lastReceived           atomic.Int64
	lastPing               atomic.Uint64                   // id of the last ping
	route                  atomic.Pointer[context.Context] // the current stream's route
	rebalancer             rebalancer
	streams, moves, resets atomic.Uint64
	// failure is the error of the last stream. It is nil once a replica has answered.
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
			route = w.calls.Route(ctx) // the next stream may be at the same replica
			continue
		}

		failure := w.failureOf(err)
		w.failure.Store(&failure)
		w.fills.streamEnded(unanswered, w.fillFailure(err))
		address, _ := w.calls.Describe(route)
		w.outages.failed(streamFailure{
			replica: address, silence: w.silence(), err: failure,
			cause: apierrors.ConnectionCause(status.Convert(err).Message()),
		})

		if !stream.reader.provenAt.IsZero() {
			delay = minReopenDelay
		}
		// The jitter keeps the readers of a failed replica from reconnecting at the same time.
		if ctxsleep.For(ctx, delay/2+rand.N(delay/2)) != nil {
			return
		}
		delay = min(2*delay, maxReopenDelay)
	}
}

func (w *watcher) newStream(route context.Context) *changeStream {
	s := &changeStream{
		watcher:      w,
		acceptsFills: make(chan struct{}),
		reader: reader{
			cache: w.cache, tenants: w.tenants, bounds: &w.bounds, pings: newPings(&w.lastPing),
			fills: w.fills, now: w.now, publishedAt: &w.publishedAt, resets: &w.resets,
			caughtUp: make(chan struct{}),
		},
	}
	s.ctx, s.cancel = context.WithCancelCause(route)
	return s
}

// fillFailure returns the error for the fills of a failed stream, or nil if they should wait for
// the next stream.
func (w *watcher) fillFailure(err error) error {
	if isRefusal(err) || w.calls.IsUnreachable() {
		return fillError(w.failureOf(err))
	}
	return nil
}

// failureOf converts the error that ended a stream into the error that Cache.Ready reports.
func (w *watcher) failureOf(err error) error {
	err = w.calls.Convert(err)
	switch {
	case apierrors.Of(err) == nil:
		// The error has no API reason. Examples are an invalid message and a missing pong.
		return apierrors.WithText(consent.ErrNotReady, err.Error())
	case errors.Is(err, consent.ErrNotReady):
		return err
	default:
		return apierrors.WithText(err, "replica rejected the change stream: "+err.Error())
	}
}

// Divisors of the staleness bound. A freshness proof is renewed every bound/renewals. The cache
// fails over before it goes stale: if a replica doesn't answer a ping within bound/pongPart, or
// provides no proof within bound/proofPart.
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

// bounds holds the maximum age of a freshness proof.
type bounds struct {
	own     time.Duration // the cache's own bound; 0 for the cluster's
	cluster atomic.Int64  // the cluster's bound in nanoseconds; 0 while unknown
	// everywhere is the time in nanoseconds within which writes take effect everywhere.
	everywhere atomic.Int64
	// loss is the error for checks while the cluster has lost writes, and otherwise nil.
	loss atomic.Pointer[error]
	// migration is the error for checks while replicas may differ after an upgrade.
	migration atomic.Pointer[error]
}

// clusterBound returns the cluster's bound, 0 while it is unknown.
func (b *bounds) clusterBound() time.Duration { return time.Duration(b.cluster.Load()) }

// effective returns the lower of the cache's own and the cluster's bound.
func (b *bounds) effective() time.Duration {
	clusterBound := cmp.Or(b.clusterBound(), DefaultBound)
	return min(cmp.Or(b.own, clusterBound), clusterBound)
}

// renewInterval returns the interval between freshness proofs.
func (b *bounds) renewInterval() time.Duration {
	return max(b.effective()/renewals, time.Millisecond)
}

// proofTimeout returns how long a stream may go without a proof. It depends on the cluster's bound
// alone, because that determines how often replicas renew their own proofs.
func (b *bounds) proofTimeout() time.Duration {
	return max(cmp.Or(b.clusterBound(), DefaultBound)/proofPart, minPongTimeout)
}

// nextProofTimeout returns how long to wait for the next proof, given the age of the last one. A
// partitioned replica's proofs keep getting older, so it is abandoned with a quarter of the bound
// left.
func (b *bounds) nextProofTimeout(age time.Duration) time.Duration {
	timeout := b.proofTimeout()
	return max(min(timeout, timeout+timeout/2-age), 0)
}

// fillTimeout returns how long a caller waits for a record.
func (b *bounds) fillTimeout() time.Duration {
	bound := b.effective()
	return bound - bound/fillMarginPart/2
}

// probationTimeout returns how long a replica may take for its first new proof after a move.
func (b *bounds) probationTimeout() time.Duration {
	return min(b.pongTimeout(), time.Second)
}

// pongTimeout returns how long a replica may take to answer a periodic ping.
func (b *bounds) pongTimeout() time.Duration { return max(b.effective()/pongPart, minPongTimeout) }
