package nearcache

import (
	"cmp"
	"context"
	"errors"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/ctxsleep"
	"github.com/consentd/consentd/internal/freshness"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc"
)

var (
	// errNoPong ends a stream whose replica doesn't respond.
	errNoPong = errors.New("the replica isn't responding")
	// errUnproven ends a stream without a recent freshness proof. Its replica may still respond.
	errUnproven = errors.New("timed out waiting for the replica to confirm freshness")
	// errMoved closes a healthy stream in order to switch to a better replica.
	errMoved = errors.New("the change stream has moved to another replica")
)

// retryDelay is the pause after a failed round or fill.
const retryDelay = 25 * time.Millisecond

// maxWatchBytes limits the size of a message. It is large, because messages include policy
// documents.
const maxWatchBytes = 16 << 20

const (
	// heartbeatInterval is the idle time after which the replica is pinged. It ensures failover
	// from a hung replica within a second, regardless of the staleness bound.
	heartbeatInterval = 300 * time.Millisecond
	// drainTimeout is how long a stream that moves waits for its outstanding responses.
	drainTimeout = 250 * time.Millisecond
	// stuckBounds is how many staleness bounds a freshness proof may be overdue before the stream
	// is reopened, if no other replica is healthy. Reopening sooner would only add load to a slow
	// replica.
	stuckBounds = 2
)

// changeStream is one change stream. One goroutine reads it and another one writes to it.
type changeStream struct {
	*watcher
	ctx    context.Context //nolint:containedctx // has the stream's route, and ends with the stream
	cancel context.CancelCauseFunc
	stream grpc.BidiStreamingClient[consentv1.WatchRequest, consentv1.WatchResponse]
	reader reader

	acceptsFills chan struct{} // closed once the replica is known to take requests for records
	isMoving     bool          // the writer has ended the stream in favor of a better replica

	// probationStart is the start time of a moved stream, until its replica provides a newer proof.
	// Otherwise it is zero. A partitioned replica looks healthy for a whole staleness bound, so it
	// must be detected sooner than usual.
	probationStart time.Time

	// proofTimer calls checkProof, at proofDue or earlier.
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

	err = cmp.Or(context.Cause(s.ctx), err) // a timer may have ended the stream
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
		Tenants: s.tenants, Epoch: at.Epoch, Position: at.Index,
		Rules: uint32(consent.NewestRules),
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
		if err := s.reader.apply(m); err != nil {
			return err
		}

		if caughtUp := m.GetCaughtUp(); caughtUp != nil {
			s.onCaughtUp(caughtUp)
		}

		// A reset to another epoch is published only after a proof.
		if s.reader.pendingReset != nil && s.reader.pendingReset != formerReset {
			s.rounds.Request()
		}

		switch {
		case s.reader.provenAt != formerProof:
			s.onProof(proofAge(m.GetPong()).AsDuration())
		case m.GetCaughtUp() != nil && !s.probationStart.IsZero():
			s.rounds.Request()
			s.expectProof(s.bounds.probationTimeout())
		case !hadCaughtUp:
			s.expectProof(s.bounds.proofTimeout()) // a large reset takes time
		}
	}
}

// onCaughtUp starts sending the queued fills.
func (s *changeStream) onCaughtUp(m *consentv1.WatchCaughtUp) {
	address, rtt := s.calls.Describe(s.ctx)
	s.log.Debug("following changes", "replica", address, "rtt", rtt)

	if m.GetAcceptsFills() {
		close(s.acceptsFills)
	} else {
		s.fills.useUnaryCalls()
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

// expectProof sets the time within which the replica has to provide its next freshness proof.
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

// abandon ends the stream if another replica is healthy. Otherwise Cache.Ready reports the cause
// until the next message.
func (s *changeStream) abandon(cause error) {
	if s.calls.Avoid(s.ctx) {
		s.cancel(cause)
		return
	}
	s.failure.Store(new(s.failureOf(cause)))
}

// write sends pings and fills until the stream ends or moves. Only one goroutine may send.
//
// A periodic ping renews the proof, shows that the replica responds, and flushes its changes. A
// round has its own ping. At most one ping of each kind is unanswered at a time.
func (s *changeStream) write() {
	renew := time.NewTimer(0)
	defer renew.Stop()
	heartbeat := time.NewTimer(heartbeatInterval)
	defer heartbeat.Stop()
	retry := time.NewTimer(0) // runs after a failed round
	defer retry.Stop()
	retry.Stop()

	// A nil channel disables its select case. requested is nil during catch-up, while a round is in
	// flight, and during the retry delay. Done is nil for the zero Round.
	var requested, queued <-chan struct{}
	caughtUp := s.reader.caughtUp
	acceptsFills := s.acceptsFills
	round := new(freshness.Round)

	for {
		var err error
		select {
		case <-renew.C:
			renew.Reset(s.bounds.renewInterval())
			err = s.sendPeriodicPing()
		case <-s.flush:
			err = s.sendPeriodicPing()
		case <-heartbeat.C:
			err = s.onHeartbeat(heartbeat)
		case <-caughtUp:
			caughtUp = nil
			requested = s.rounds.Requested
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
		case <-acceptsFills:
			acceptsFills = nil
			queued = s.fills.queued
		case <-queued:
			err = s.sendFills()
		case <-s.ctx.Done():
			return
		}
		if err != nil {
			return // read returns the reason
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

// move ends the stream after the replica has answered the outstanding fills. It returns errMoved.
func (s *changeStream) move() error {
	s.isMoving = true
	_ = s.stream.CloseSend() // read returns the error of a broken stream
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

// sendPing asks the replica for a freshness proof, for a round if r isn't nil.
func (s *changeStream) sendPing(r *freshness.Round) error {
	// There is no timeout until the stream has caught up, because the pong queues behind all other
	// messages. For a round, the replica may need a whole staleness bound to get a new proof.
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

// send sends a message that the replica has to answer.
func (s *changeStream) send(m *consentv1.WatchRequest) error {
	s.calls.Expect(s.ctx)
	return s.stream.Send(m)
}
