package nearcache

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/freshness"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc"
)

var (
	// errNoPong ends a stream whose replica doesn't respond.
	errNoPong = errors.New("the replica doesn't answer")
	// errUnproven ends a stream without a recent freshness proof. Its replica may still respond.
	errUnproven = errors.New("the replica has had no proof of fresh data for a while")
)

// retryDelay is the pause after a failed round or fill.
const retryDelay = 25 * time.Millisecond

// maxWatchBytes limits the size of a message. It is large, because messages include policy
// documents.
const maxWatchBytes = 16 << 20

// changeStream is one change stream. One goroutine reads it and another one writes to it.
type changeStream struct {
	*watcher
	stream    grpc.BidiStreamingClient[consentv1.WatchRequest, consentv1.WatchResponse]
	reader    reader
	cancel    context.CancelCauseFunc
	fills     chan streamFill // requests for records that aren't sent yet
	idleTimer *time.Timer     // ends the stream unless it is reset

	acceptsFills bool // the replica takes requests for records
}

// run opens the stream and publishes its messages until it ends. It waits for its goroutines, and
// always returns an error.
func (s *changeStream) run(ctx context.Context) (err error) {
	ctx, s.cancel = context.WithCancelCause(ctx)
	s.idleTimer = time.AfterFunc(s.bounds.proofTimeout(), func() { s.cancel(errUnproven) })
	var writing sync.WaitGroup
	defer func() {
		s.cancel(err)
		s.idleTimer.Stop()
		writing.Wait()
		s.reader.pings.end(err)
	}()

	err = s.open(ctx)
	if err == nil {
		writing.Go(func() { s.sendPings(ctx) })
		err = s.read()
	}

	// A timer may have ended the stream. If no message came at all, the replica doesn't respond.
	err = cmp.Or(context.Cause(ctx), err)
	if errors.Is(err, errUnproven) && s.reader.sequence == 0 {
		return errNoPong
	}
	return err
}

// open opens the stream. The replica continues from the cache's revision, or starts with a reset if
// there is none.
func (s *changeStream) open(ctx context.Context) (err error) {
	s.stream, err = s.rpc.Watch(ctx, grpc.MaxCallRecvMsgSize(maxWatchBytes))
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

		hadCaughtUp := s.reader.hasCaughtUp()
		formerProof := s.reader.provenAt
		formerReset := s.reader.pendingReset
		if err := s.reader.apply(m); err != nil {
			return err
		}

		// Any message shows that the replica responds, so it gets requests for records again.
		s.acceptsFills = s.acceptsFills || m.GetCaughtUp().GetAcceptsFills()
		if s.acceptsFills && s.filling.Load() != s {
			s.filling.Store(s)
		}

		// A reset to another epoch is published only after a proof.
		if s.reader.pendingReset != nil && s.reader.pendingReset != formerReset {
			s.rounds.Request()
		}

		hasNewProof := s.reader.provenAt != formerProof
		if hasNewProof {
			s.calls.Bound(s.stream.Context(), s.bounds.clusterBound())
		}

		// A large reset takes time, so until the stream has caught up, each message resets the
		// timer. After that only recent proofs do: a partitioned replica proves ever older states.
		timeout := s.bounds.proofTimeout()
		if !hadCaughtUp || (hasNewProof && s.now().Sub(s.reader.provenAt) < timeout) {
			s.idleTimer.Reset(timeout)
		}
	}
}

// sendPings sends a ping whenever a proof is due for renewal, and one for each round, until the
// stream ends. At most one ping of each kind is unanswered at a time. It also sends the requests
// for records, because only one goroutine may send.
func (s *changeStream) sendPings(ctx context.Context) {
	renew := time.NewTimer(0)
	defer renew.Stop()
	pause := time.NewTimer(0) // runs after a failed round
	defer pause.Stop()
	pause.Stop()

	// A nil channel switches its case off. requested is nil until the stream has caught up, while a
	// round waits for its pong, and in the pause. The Done of an empty round is nil too.
	var requested <-chan struct{}
	caughtUp := s.reader.caughtUp
	round := new(freshness.Round)

	for {
		var err error
		select {
		case <-renew.C:
			renew.Reset(s.bounds.renewInterval())
			if !s.reader.pings.isRenewing() {
				err = s.sendPing(nil)
			}
		case <-caughtUp:
			caughtUp = nil
			requested = s.rounds.Requested
		case <-requested:
			round = s.rounds.Begin()
			requested = nil
			err = s.sendPing(round)
		case <-round.Done:
			if round.Err != nil {
				pause.Reset(retryDelay)
			} else {
				requested = s.rounds.Requested
			}
			round = new(freshness.Round)
		case <-pause.C:
			requested = s.rounds.Requested
		case fill := <-s.fills:
			err = s.sendFills(fill)
		case <-ctx.Done():
			return
		}
		if err != nil {
			return // read returns the reason
		}
	}
}

// sendPing asks the replica for a freshness proof, for a round if r isn't nil.
func (s *changeStream) sendPing(r *freshness.Round) error {
	// Until the stream has caught up, a pong follows all other messages, however long they take.
	// For a round, a replica needs up to the staleness bound to prove its state anew or to give up.
	var timeout time.Duration
	if s.reader.hasCaughtUp() {
		timeout = max(s.bounds.effective()/pongPart, minPongTimeout)
		if r != nil {
			timeout += cmp.Or(s.bounds.clusterBound(), DefaultBound)
		}
	}

	sent := &ping{sentAt: s.now(), round: r}
	s.reader.pings.add(sent, timeout, func() {
		s.calls.Probe(s.stream.Context())
		s.cancel(errNoPong)
	})

	message := &consentv1.WatchRequest_Ping{Ping: &consentv1.WatchPing{Id: sent.id, Full: r != nil}}
	return s.stream.Send(&consentv1.WatchRequest{Message: message})
}

// pings holds the unanswered pings of one stream. They end with the stream, but their ids continue
// in the next one, so a duplicate pong or one on the wrong stream matches no ping.
type pings struct {
	last *atomic.Uint64 // last id of any stream

	mu      sync.Mutex
	pending map[uint64]*ping
}

// ping asks a replica for a freshness proof, or for records.
type ping struct {
	id     uint64
	sentAt time.Time        // read just before the ping was sent
	round  *freshness.Round // nil for a periodic ping
	timer  *time.Timer      // ends the stream; nil for a ping without a time limit
	fills  []streamFill     // the requests for records; nil for a freshness proof
}

func newPings(last *atomic.Uint64) *pings { return &pings{last: last, pending: map[uint64]*ping{}} }

// add registers a ping that is sent next. If no pong arrives within the timeout, onTimeout is
// called; 0 means no timeout.
func (p *pings) add(sent *ping, timeout time.Duration, onTimeout func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	sent.id = p.last.Add(1)
	if timeout > 0 {
		sent.timer = time.AfterFunc(timeout, onTimeout)
	}
	p.pending[sent.id] = sent
}

// take removes and returns the ping for a pong, nil if there is none.
func (p *pings) take(id uint64) *ping {
	p.mu.Lock()
	defer p.mu.Unlock()
	sent := p.pending[id]
	if sent != nil {
		p.remove(sent)
	}
	return sent
}

// isRenewing reports whether a periodic ping is unanswered.
func (p *pings) isRenewing() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, sent := range p.pending {
		if sent.round == nil && sent.fills == nil {
			return true
		}
	}
	return false
}

// end removes all pings and ends their rounds.
func (p *pings) end(why error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, sent := range p.pending {
		p.remove(sent)
		sent.finish(why)
	}
}

func (p *pings) remove(sent *ping) {
	delete(p.pending, sent.id)
	if sent.timer != nil {
		sent.timer.Stop()
	}
}

// provenAt returns when the state was fresh, by a pong whose proof has the given age. The replica
// answered at an unknown time after the ping was sent, so the earliest such time is assumed.
func (p *ping) provenAt(age time.Duration) time.Time { return p.sentAt.Add(-age) }

// finish ends the ping's round, if it has one.
func (p *ping) finish(err error) {
	if p.round != nil {
		p.round.End(err)
	}
}
