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
	"github.com/consentd/consentd/internal/apierrors"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

const (
	// maxStreamFills is the number of records that a replica accepts in one message.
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
// A fill belongs to the queue and not to its caller. It continues after the caller's deadline,
// later callers join it, and a record that arrives late is cached. So a slow replica gets one
// request for a subject, however many checks ask for the subject and however short their deadlines
// are.
//
// Fills are batched on the change stream, which takes far less CPU time than unary calls. They stay
// queued while there is no stream, and are resent if the stream breaks. A unary call is the
// fallback for records that the stream can't deliver.
type fillQueue struct {
	filler  filler
	queued  chan struct{} // holds a signal while unsent may not be empty
	waiting atomic.Int64  // number of callers in wait

	mu      sync.Mutex
	pending map[fillKey]*fill
	unsent  []*fill
	isUnary bool // the replica of the current stream is too old for fills on the stream
}

// filler is the part of a Cache that a fillQueue needs.
type filler interface {
	// startUnary fetches a record by unary calls, and passes the outcome to fillQueue.finish. With
	// isDetour, it avoids the stream's replica.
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
		Tenant: f.wanted.Tenant, Subject: f.wanted.Subject,
		Epoch: f.wanted.AtLeast.Epoch, Position: f.wanted.AtLeast.Index,
		Rules: uint32(consent.NewestRules),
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

// joinLocked is join for a caller that holds the lock.
func (q *fillQueue) joinLocked(wanted cache.FillRequest) (*fill, error) {
	f := q.pending[fillKey{wanted.AtLeast.Epoch, wanted.Tenant, wanted.Subject}]
	if f != nil {
		f.waiters++
		return f, nil
	}
	if len(q.pending) >= maxPendingFills {
		return nil, errTooManyFills
	}

	// The subject may share the memory of a message that its caller reuses.
	wanted.Subject = strings.Clone(wanted.Subject)
	f = &fill{wanted: wanted, waiters: 1, done: make(chan struct{})}
	q.pending[f.key()] = f
	q.dispatch(f)
	return f, nil
}

// dispatch queues a fill for the stream, or starts its unary call. The caller holds the lock.
func (q *fillQueue) dispatch(f *fill) {
	if q.isUnary || f.failedStreams >= maxFailedStreams {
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

// isAwaited reports whether a caller waits for a fill.
func (q *fillQueue) isAwaited(f *fill) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	return f.waiters > 0
}

// take removes the unsent fills for one message.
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

// deliver passes on the stream's response to a fill. An empty response means that the stream can't
// provide the record: it is too large, or the replica hasn't reached the position.
func (q *fillQueue) deliver(f *fill, reply *consentv1.FillResponse) {
	if reply.GetEpoch() == 0 {
		q.filler.startUnary(f, true)
		return
	}
	q.finish(f, reply, nil)
}

// finish ends a fill with a response or an error.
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

// useUnaryCalls sends all fills by unary calls until the stream ends.
func (q *fillQueue) useUnaryCalls() {
	q.mu.Lock()
	defer q.mu.Unlock()

	q.isUnary = true
	for _, f := range q.unsent {
		q.dispatch(f)
	}
	q.unsent = nil
}

// streamEnded queues the unanswered fills of a stream for the next stream. If failure isn't nil,
// no stream is expected soon, and the fills end with that error. Fills without a caller are
// dropped, so that the next replica doesn't inherit the backlog of an overloaded one.
func (q *fillQueue) streamEnded(unanswered []*fill, failure error) {
	q.mu.Lock()
	defer q.mu.Unlock()

	for _, f := range unanswered {
		f.failedStreams++
	}

	left := slices.Concat(unanswered, q.unsent)
	q.unsent = nil
	q.isUnary = false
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
