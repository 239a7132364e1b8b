package nearcache

import (
	"cmp"
	"context"
	"errors"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/internal/api/freshness"
	"github.com/consentd/consentd/internal/lib/ctxsleep"
	"github.com/consentd/consentd/internal/rules/version"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc"
)

var (
	// errNoPong ends a stream whose replica doesn't respond.
	errNoPong = errors.New("the replica isn't responding")
	// errUnproven cancels a stream whose freshness proof is overdue, even if it still answers
	// pings.
	errUnproven = errors.New("timed out waiting for the replica to confirm freshness")
	// errMoved closes a healthy stream in order to switch to a better replica.
	errMoved = errors.New("the change stream has moved to another replica")
)

// retryDelay is the delay before retrying a failed freshness request or record fetch.
const retryDelay = 25 * time.Millisecond

// maxWatchBytes limits the size of a message. It is large, because messages include policy
// documents.
const maxWatchBytes = 16 << 20

const (
	// heartbeatInterval is the idle time after which the replica is pinged. It ensures failover
	// from a hung replica within a second, regardless of the staleness bound.
	heartbeatInterval = 300 * time.Millisecond
	// drainTimeout is how long to wait for outstanding responses when switching replicas.
	drainTimeout = 250 * time.Millisecond
	// stuckBounds is how many staleness bounds a freshness proof may be overdue before the stream
	// is reopened, if no other replica is healthy. Reopening sooner would only add load to a slow
	// replica.
	stuckBounds = 2
)

// changeStream is a single Watch stream, with one reader goroutine and one writer goroutine.
type changeStream struct {
	*watcher
	ctx    context.Context // has the stream's route, and ends with the stream
	cancel context.CancelCauseFunc
	stream grpc.BidiStreamingClient[consentv1.WatchRequest, consentv1.WatchResponse]
	reader reader

	isMoving bool // the writer closed the stream to switch to a better replica

	// probationStart is when the stream switched to this replica. It is zero if there was no
	// switch, or once the replica delivers a newer freshness proof. Probation detects a partitioned
	// replica early, which would otherwise look healthy for a whole staleness bound.
	probationStart time.Time

	// proofTimer checks for an overdue freshness proof. It fires no later than proofDue.
	proofTimer *time.Timer
	proofDue   atomic.Pointer[time.Time]
	hasReplied atomic.Bool
}

// run opens the stream and applies its messages until it ends, and then waits for its goroutines.
// It returns the unanswered fills and a non-nil error.
func (s *changeStream) run() (unanswered []*fill, err error) {
	s.proofTimer = time.AfterFunc(time.Hour, s.checkProof)
	s.expectProof(s.bounds.proofTimeout())

	var writing sync.WaitGroup
	if err = s.open(); err == nil {
		writing.Go(s.write)
		err = s.read()
	}

	err = cmp.Or(context.Cause(s.ctx), err) // prefer the cancellation cause, such as a timeout
	s.cancel(err)
	s.proofTimer.Stop()
	writing.Wait()
	return s.reader.pings.end(err), err
}

// open opens the stream. The replica continues from the cache's revision, or starts with a reset if
// there is none.
func (s *changeStream) open() (err error) {
	s.stream, err = s.rpc.Watch(s.ctx, grpc.MaxCallRecvMsgSize(maxWatchBytes))
	if err != nil {
		return err
	}

	at := s.cache.Reached()
	start := &consentv1.WatchStart{
		Tenants:  s.tenants,
		Epoch:    at.Epoch,
		Position: at.Index,
		EntryId:  s.entryID,
		Rules:    uint32(version.NewestRules),
	}
	return s.stream.Send(&consentv1.WatchRequest{
		Message: &consentv1.WatchRequest_Start{Start: start},
	})
}

// read applies messages until one is invalid or the stream ends.
func (s *changeStream) read() error {
	for {
		m, err := s.stream.Recv()
		if err != nil {
			return err
		}
		s.onReceive()
		s.hasReplied.Store(true)

		hadCaughtUp := s.reader.hasCaughtUp()
		formerProof := s.reader.provenAt
		formerReset := s.reader.pendingReset
		formerBound := s.bounds.effective()
		if err := s.reader.apply(m); err != nil {
			return err
		}

		if m.GetCaughtUp() != nil {
			address, rtt := s.calls.Describe(s.ctx)
			s.log.Debug("following changes", "replica", address, "rtt", rtt)
		}

		// Request a freshness proof now, because a reset to another epoch can't be applied without
		// one.
		if s.reader.pendingReset != nil && s.reader.pendingReset != formerReset {
			s.rounds.Request()
		}

		// Under a lowered bound, the replica's proof may be too old, and the next periodic ping too
		// far away.
		if s.bounds.effective() < formerBound {
			s.rounds.Request()
			signal(s.flush)
		}

		switch {
		case s.reader.provenAt != formerProof:
			s.onProof(proofAge(m.GetPong()).AsDuration())
		case m.GetCaughtUp() != nil && !s.probationStart.IsZero():
			s.rounds.Request()
			s.expectProof(s.bounds.probationTimeout())
		case !hadCaughtUp:
			// Extend the deadline with each message during catch-up, because a large cache reset
			// takes time.
			s.expectProof(s.bounds.proofTimeout())
		}
	}
}

// onProof handles a freshness proof of the given age, and sets the deadline for the next proof.
func (s *changeStream) onProof(age time.Duration) {
	s.calls.SetBound(s.ctx, s.bounds.clusterBound())
	if s.reader.provenAt.Before(s.probationStart) {
		return
	}

	s.probationStart = time.Time{}
	s.expectProof(s.bounds.nextProofTimeout(age))
	if age < s.bounds.effective() {
		s.outages.recovered()
	}
}

// expectProof sets the deadline for the replica's next freshness proof.
func (s *changeStream) expectProof(timeout time.Duration) {
	s.proofDue.Store(new(time.Now().Add(timeout)))
	s.proofTimer.Reset(timeout)
}

// checkProof abandons the replica if its proof is overdue.
func (s *changeStream) checkProof() {
	overdue := time.Since(*s.proofDue.Load())
	cause := errUnproven
	if !s.hasReplied.Load() {
		cause = errNoPong
	}

	switch {
	case s.ctx.Err() != nil:
	case overdue < 0:
		s.proofTimer.Reset(-overdue)
	case overdue >= stuckBounds*cmp.Or(s.bounds.clusterBound(), DefaultBound):
		s.cancel(cause)
	default:
		s.abandon(cause)
		s.proofTimer.Reset(min(s.bounds.renewInterval(), heartbeatInterval))
	}
}

// abandon cancels the stream if another replica is healthy. Otherwise it keeps the stream open, and
// Cache.Ready returns cause until the next message arrives.
func (s *changeStream) abandon(cause error) {
	if s.calls.Avoid(s.ctx) {
		s.cancel(cause)
		return
	}
	s.failure.Store(new(s.failureOf(cause)))
}

// write sends pings and fill requests until the stream ends or switches replicas. Only one
// goroutine may send on a stream.
//
// There are two kinds of pings, and at most one of each is in flight. Periodic pings renew the
// freshness proof, check liveness, and make the replica flush its changes. On-demand pings each
// serve one freshness.Round.
func (s *changeStream) write() {
	renew := time.NewTimer(0)
	defer renew.Stop()
	heartbeat := time.NewTimer(heartbeatInterval)
	defer heartbeat.Stop()
	retry := time.NewTimer(0) // delays the next freshness round after a failure
	defer retry.Stop()
	retry.Stop()

	// Nil channels disable their select cases. No freshness round starts during catch-up, while
	// another is in flight, or during the retry delay. The zero Round's Done channel is nil.
	var requested, queued <-chan struct{}
	caughtUp := s.reader.caughtUp
	round := new(freshness.Round)

	for {
		var err error
		select {
		case <-renew.C:
			renew.Reset(s.bounds.renewInterval())
			err = s.sendPeriodicPing()
		case <-s.flush:
			renew.Reset(s.bounds.renewInterval())
			err = s.sendPeriodicPing()
		case <-heartbeat.C:
			err = s.onHeartbeat(heartbeat)
		case <-caughtUp:
			caughtUp = nil
			requested = s.rounds.Requested
			queued = s.fills.queued
		case <-requested:
			round = s.rounds.Begin()
			requested = nil
			err = s.sendPing(round)
		case <-round.Done:
			if round.Err != nil {
				retry.Reset(retryDelay)
			} else {
				requested = s.rounds.Requested
			}
			round = new(freshness.Round)
		case <-retry.C:
			requested = s.rounds.Requested
		case <-queued:
			err = s.sendFills()
		case <-s.ctx.Done():
			return
		}
		if err != nil {
			return // the read loop reports the error
		}
	}
}

// onHeartbeat moves the stream if rebalancing is due, and otherwise pings the replica if the stream
// is idle.
func (s *changeStream) onHeartbeat(timer *time.Timer) error {
	if s.reader.hasCaughtUp() && s.rebalancer.isDue(time.Now(), s.calls.Placement(s.ctx)) {
		return s.move()
	}

	if left := heartbeatInterval - s.silence(); left > 0 {
		timer.Reset(min(left, heartbeatInterval))
		return nil
	}
	timer.Reset(heartbeatInterval)
	return s.sendPeriodicPing()
}

// move closes the stream in order to switch replicas, after waiting up to drainTimeout for
// outstanding responses. It always returns errMoved.
func (s *changeStream) move() error {
	s.isMoving = true
	_ = s.stream.CloseSend() // the read loop reports stream errors
	_ = ctxsleep.For(s.ctx, drainTimeout)
	s.cancel(errMoved)
	return errMoved
}

// sendPeriodicPing sends a periodic ping, unless one is unanswered.
func (s *changeStream) sendPeriodicPing() error {
	if s.reader.pings.isRenewing() {
		s.calls.Expect(s.ctx)
		return nil
	}
	return s.sendPing(nil)
}

// sendPing asks the replica for a freshness proof. If r is non-nil, the replica must obtain a new
// proof, and its pong completes r.
func (s *changeStream) sendPing(r *freshness.Round) error {
	// Set no timeout during catch-up, because the pong queues behind all other messages. If a new
	// freshness proof is required, allow the replica an extra staleness bound to obtain it.
	var timeout time.Duration
	if s.reader.hasCaughtUp() {
		timeout = s.bounds.pongTimeout()
		if r != nil {
			timeout += cmp.Or(s.bounds.clusterBound(), DefaultBound)
		}
	}

	sent := &ping{sentAt: s.now(), round: r}
	s.reader.pings.add(sent, timeout, func() { s.abandon(errNoPong) })

	message := &consentv1.WatchRequest_Ping{Ping: &consentv1.WatchPing{Id: sent.id, Full: r != nil}}
	return s.send(&consentv1.WatchRequest{Message: message})
}

// sendFills sends one message with queued fills.
func (s *changeStream) sendFills() error {
	// Yield, so that callers woken by the last response can add their next requests to this
	// message.
	runtime.Gosched()
	sent := &ping{fills: s.fills.take()}
	if len(sent.fills) == 0 {
		return nil
	}

	s.reader.pings.add(sent, 0, nil)
	message := &consentv1.WatchFills{Id: sent.id}
	for _, f := range sent.fills {
		message.Requests = append(message.Requests, f.request())
	}
	return s.send(&consentv1.WatchRequest{Message: &consentv1.WatchRequest_Fills{Fills: message}})
}

// send sends a request, and starts failure detection for its response.
func (s *changeStream) send(m *consentv1.WatchRequest) error {
	s.calls.Expect(s.ctx)
	return s.stream.Send(m)
}
