package nearcache

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/cache"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/rules/version"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

const (
	// maxStreamFills is the maximum number of fill requests per stream message.
	maxStreamFills = 64
	// maxPendingFills limits the memory of fills that have outlived their callers. At a round-trip
	// time of 150 ms, it still allows 200,000 misses/s.
	maxPendingFills = 1 << 15
	// maxFailedStreams is how many streams may fail with a fill in flight before the fill switches
	// to a unary call. The fill itself may cause the failures, for example if its subject is too
	// large or isn't UTF-8.
	maxFailedStreams = 2
)

var (
	errTooManyFills = apierrors.WithText(consent.ErrOverloaded, "too many pending cache "+
		"misses: check the replicas and their load")
	errNoReply = apierrors.WithText(consent.ErrNotReady, "timed out fetching the record from a "+
		"replica: try again, or run 'consentd cluster status'")
)

// fillQueue holds pending record fetches (fills), deduplicated by subject.
//
// Fills are owned by the queue, so they outlive the caller's deadline: later callers join a pending
// fill, and a record that arrives late is still cached. A slow replica therefore receives only one
// request per subject, even if many checks for that subject time out.
//
// Fills are batched on the change stream, which takes far less CPU time than unary calls. They stay
// queued while there is no stream, and are resent if the stream breaks. A unary call is the
// fallback for records that the stream can't deliver.
type fillQueue struct {
	filler  filler
	queued  chan struct{} // signaled when unsent may be non-empty
	waiting atomic.Int64  // number of callers in wait

	mu      sync.Mutex
	pending map[fillKey]*fill
	unsent  []*fill
}

// filler is the part of a Cache that a fillQueue needs.
type filler interface {
	// startUnary fetches a record with unary RPCs, and passes the result to fillQueue.finish. If
	// isDetour is set, it avoids the replica that serves the change stream.
	startUnary(f *fill, isDetour bool)
	// keep caches a record that arrived after all its waiters left.
	keep(wanted cache.FillRequest, reply *consentv1.FillResponse)
}

type fillKey struct {
	epoch           uint64
	tenant, subject string
}

// fill is the request for one record.
type fill struct {
	wanted cache.FillRequest

	// The queue's lock guards both counters.
	waiters       int
	failedStreams int // streams that ended without a response to the fill

	done  chan struct{} // closed once reply or err is set
	reply *consentv1.FillResponse
	err   error
}

func (f *fill) key() fillKey {
	return fillKey{f.wanted.AtLeast.Epoch, f.wanted.Tenant, f.wanted.Subject}
}

func (f *fill) request() *consentv1.FillRequest {
	return &consentv1.FillRequest{
		Tenant:   f.wanted.Tenant,
		Subject:  f.wanted.Subject,
		Epoch:    f.wanted.AtLeast.Epoch,
		Position: f.wanted.AtLeast.Index,
		Rules:    uint32(version.NewestRules),
	}
}

func newFillQueue(f filler) *fillQueue {
	return &fillQueue{filler: f, queued: make(chan struct{}, 1), pending: map[fillKey]*fill{}}
}

// join returns the subject's pending fill, or starts one. The caller must call wait or leave.
func (q *fillQueue) join(wanted cache.FillRequest) (*fill, error) {
	q.mu.Lock()
	defer q.mu.Unlock()
	return q.joinLocked(wanted)
}

// joinLocked is like join, but requires q.mu to be held.
func (q *fillQueue) joinLocked(wanted cache.FillRequest) (*fill, error) {
	f := q.pending[fillKey{wanted.AtLeast.Epoch, wanted.Tenant, wanted.Subject}]
	if f != nil {
		f.waiters++
		return f, nil
	}
	if len(q.pending) >= maxPendingFills {
		return nil, errTooManyFills
	}

	// Clone the subject, because it may alias a message buffer that the caller reuses.
	wanted.Subject = strings.Clone(wanted.Subject)
	f = &fill{wanted: wanted, waiters: 1, done: make(chan struct{})}
	q.pending[f.key()] = f
	q.dispatch(f)
	return f, nil
}

// dispatch queues a fill for the stream, or starts its unary call. The caller holds the lock.
func (q *fillQueue) dispatch(f *fill) {
	if f.failedStreams >= maxFailedStreams {
		q.filler.startUnary(f, false)
		return
	}
	q.unsent = append(q.unsent, f)
	signal(q.queued)
}

// wait returns the outcome of a fill, the context's error, or errNoReply after the timeout. The
// fill continues in these cases.
func (q *fillQueue) wait(
	ctx context.Context, f *fill, timeout time.Duration,
) (*consentv1.FillResponse, error) {
	q.waiting.Add(1)
	defer q.waiting.Add(-1)
	timer := time.NewTimer(timeout)
	defer timer.Stop()

	select {
	case <-f.done:
		return f.reply, f.err
	case <-ctx.Done():
	case <-timer.C:
	}

	if !q.leave(f) {
		return f.reply, f.err
	}
	return nil, cmp.Or(ctx.Err(), errNoReply)
}

// leave stops waiting for a fill. It returns false if the fill has already finished, in which case
// the caller is responsible for caching the record.
func (q *fillQueue) leave(f *fill) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.pending[f.key()] != f {
		return false
	}
	f.waiters--
	return true
}

// isAwaited reports whether any caller is still waiting for f.
func (q *fillQueue) isAwaited(f *fill) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return f.waiters > 0
}

// take dequeues as many unsent fills as fit in one message.
func (q *fillQueue) take() []*fill {
	q.mu.Lock()
	defer q.mu.Unlock()

	n := min(len(q.unsent), maxStreamFills)
	taken := slices.Clone(q.unsent[:n])
	clear(q.unsent[:n])
	if n == len(q.unsent) {
		q.unsent = q.unsent[:0]
	} else {
		q.unsent = q.unsent[n:]
		signal(q.queued)
	}
	return taken
}

// deliver completes a fill with the stream's response. It falls back to a unary call if the
// response is empty, which means that the record is too large or the replica is lagging.
func (q *fillQueue) deliver(f *fill, reply *consentv1.FillResponse) {
	if reply.GetEpoch() == 0 {
		q.filler.startUnary(f, true)
		return
	}
	q.finish(f, reply, nil)
}

// finish completes a fill. If no caller is still waiting, it caches the fetched record itself.
func (q *fillQueue) finish(f *fill, reply *consentv1.FillResponse, err error) {
	q.mu.Lock()
	isLate := f.waiters == 0
	q.remove(f, reply, err)
	q.mu.Unlock()

	if isLate && err == nil {
		q.filler.keep(f.wanted, reply)
	}
}

// remove is like finish, but doesn't cache the record. The caller holds the lock.
func (q *fillQueue) remove(f *fill, reply *consentv1.FillResponse, err error) {
	f.reply, f.err = reply, err
	delete(q.pending, f.key())
	close(f.done)
}

// streamEnded requeues a closed stream's unanswered fills. A non-nil failure means that no new
// stream is expected soon, so the fills fail with that error instead. Fills without waiters are
// dropped, so that the next replica doesn't inherit an overloaded replica's backlog.
func (q *fillQueue) streamEnded(unanswered []*fill, failure error) {
	q.mu.Lock()
	defer q.mu.Unlock()

	for _, f := range unanswered {
		f.failedStreams++
	}

	left := slices.Concat(unanswered, q.unsent)
	q.unsent = nil
	for _, f := range left {
		if f.waiters == 0 || failure != nil {
			q.remove(f, nil, failure)
		} else {
			q.dispatch(f)
		}
	}
}

// signal does a non-blocking send on a channel of capacity one.
func signal(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}
