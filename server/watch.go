package server

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/apierrors"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/types/known/durationpb"
)

// errRestoredMeanwhile ends a change stream because the state it describes was replaced.
var errRestoredMeanwhile = fmt.Errorf("a backup was restored meanwhile: %w", consent.ErrNotReady)

type watchStream = grpc.BidiStreamingServer[consentv1.WatchRequest, consentv1.WatchResponse]

// watchService implements WatchService, which keeps near caches up to date.
type watchService struct {
	consentv1.UnimplementedWatchServiceServer
	*core
}

// Watch sends changes until the near cache disconnects or is disconnected. One goroutine sends and
// one receives. Watch doesn't wait for them, because a client that reads nothing blocks the sender
// for ever. gRPC ends both after Watch has returned, and Drain waits for that.
func (s *watchService) Watch(stream watchStream) error {
	first, err := stream.Recv()
	if err != nil {
		return ignoreEOF(err)
	}
	start := first.GetStart()
	switch {
	case start == nil:
		return rpcerror.Invalid("start", "missing: the first message must contain it")
	case start.GetEpoch() == 0 && start.GetPosition() != 0:
		return rpcerror.Invalid("start.epoch", "missing: send the epoch of the position")
	}
	r := &watchReader{
		service: s, stream: stream, ctx: stream.Context(), pings: make(chan ping, maxPings),
		sendTimedOut: make(chan struct{}, 1),
		position:     consent.Revision{Epoch: start.GetEpoch(), Index: start.GetPosition()},
		rules:        consent.Rules(start.GetRules()),
	}
	if len(start.GetTenants()) > 0 {
		r.tenants, r.tenantNumbers = map[string]bool{}, map[uint32]bool{}
	}
	for _, name := range start.GetTenants() {
		name, err := tenantName(name)
		if err != nil {
			return err
		}
		r.tenants[name] = true
	}
	// it ends the stream, so it isn't set again
	r.sendTimer = time.AfterFunc(time.Hour, func() { r.sendTimedOut <- struct{}{} })
	r.sendTimer.Stop()
	s.watchMetrics.readers.Inc()
	defer s.watchMetrics.readers.Dec()
	done := make(chan error, 2)
	for _, run := range []func() error{r.receivePings, r.sendLoop} {
		s.streams.Go(func() { done <- s.recoverErr(r.ctx, run) })
	}
	select {
	case err = <-done:
	case <-r.sendTimedOut:
		err = apierrors.ErrSlowReader
	}
	if errors.Is(err, apierrors.ErrSlowReader) {
		s.watchMetrics.cutOff.Inc()
	}
	return ignoreEOF(err)
}

// Fill returns a copy of one record. The caller has normalized the id by the tenant's policy.
func (s *watchService) Fill(
	ctx context.Context, r *consentv1.FillRequest,
) (*consentv1.FillResponse, error) {
	tenant, err := tenantName(r.GetTenant())
	if err != nil {
		return nil, err
	}
	subject, err := checkedSubject(r.GetSubject(), true)
	if err != nil {
		return nil, err
	}
	if r.GetEpoch() == 0 {
		return nil, rpcerror.Invalid("epoch", "missing: send the epoch of the position")
	}

	s.pacer.NoteCheck() // a check at a sidecar waits for this record
	filled, err := s.Watching.Fill(ctx, tenant, subject, consent.Revision{
		Epoch: r.GetEpoch(), Index: r.GetPosition(),
	})
	if err != nil {
		return nil, err
	}
	return &consentv1.FillResponse{
		Epoch: filled.Revision.Epoch, Position: filled.Revision.Index, Bucket: filled.Bucket,
		Format: consent.RecordFormat, Record: filled.Record.Downgrade(consent.Rules(r.GetRules())),
	}, nil
}

const (
	maxChanges     = 8192 // that are copied at once: 64 KiB
	maxPings       = 16   // without an answer, on a stream
	maxFills       = 64   // records that one message may request
	maxFilledWords = 4096 // of a record that a change stream returns: 32 KiB
	// sendTimeoutBounds is the timeout for sending a message, in staleness bounds. After one bound
	// without a message, a near cache already answers STALE.
	sendTimeoutBounds = 2
)

// watchReader is the server's side of one near cache's change stream.
//
// When a pong arrives, the near cache has to be at least as new as the pong claims. So the proof of
// freshness and the head are loaded first (State.View, in that order). Then all changes up to that
// head are sent, and then the pong. The age in a pong ends when the ping arrived, which was after
// the near cache noted its time.
type watchReader struct {
	service       *watchService
	stream        watchStream
	ctx           context.Context
	tenants       map[string]bool // tenants that the near cache follows; nil for all
	tenantNumbers map[uint32]bool // numbers of those that exist
	numbersAt     uint64          // the position up to which tenantNumbers are known
	position      consent.Revision
	rules         consent.Rules // the newest rules that the near cache knows
	caughtUp      bool
	sequence      uint64
	subjectBuf    []consent.ChangedSubject // reused memory
	bucketBuf     []uint32                 // reused memory

	mu sync.Mutex // held by the goroutine that sends; protects the fields above

	pings      chan ping // buffered for the largest number of unanswered ones
	unanswered atomic.Int64

	sendTimer    *time.Timer
	sendTimedOut chan struct{} // receives an element when a message couldn't be sent in time
}

// ping is a received ping, with the view that the pong is based on.
type ping struct {
	id         uint64
	receivedAt time.Time
	view       *consent.View // nil until it is loaded
	err        error
}

// receivePings receives pings and requests for records until the near cache disconnects.
func (r *watchReader) receivePings() error {
	for {
		message, err := r.stream.Recv()
		if err != nil {
			return err
		}
		if fills := message.GetFills(); fills != nil {
			if err := r.sendRecords(fills); err != nil {
				return err
			}
			continue
		}
		request := message.GetPing()
		if request == nil {
			return rpcerror.Invalid("ping", "missing: every message after the first must be a ping or fills")
		}
		if r.unanswered.Add(1) > maxPings {
			return rpcerror.Invalid("ping", "more than %d pings without an answer: wait for the pongs",
				maxPings)
		}
		p := ping{id: request.GetId(), receivedAt: r.service.Now()}
		if !request.GetFull() {
			r.pings <- p
			continue
		}
		r.service.streams.Go(func() {
			p.err = r.service.recoverErr(r.ctx, func() error {
				// the proof of freshness begins after the ping arrived
				view, err := r.service.State.View(r.ctx, consent.Consistency{Full: true})
				p.view = &view
				return err
			})
			r.pings <- p
		})
	}
}

// sendLoop brings the near cache to the current position, and then sends changes and pongs.
func (r *watchReader) sendLoop() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	now, err := r.newestState()
	switch {
	case err != nil:
		return err
	case r.position == consent.Revision{}:
		err = r.reset(consentv1.WatchResetReason_WATCH_RESET_REASON_START)
	case r.position.Epoch == now.To.Epoch:
		r.filterTenants(&now)
	}
	if err == nil {
		err = r.sendUpTo(now.To)
	}
	if err != nil {
		return err
	}
	r.caughtUp = true
	caughtUp := &consentv1.WatchCaughtUp{AcceptsFills: true}
	if err := r.send(&consentv1.WatchResponse{
		Message: &consentv1.WatchResponse_CaughtUp{CaughtUp: caughtUp},
	}); err != nil {
		return err
	}
	for {
		more, leave := r.service.Watching.Beyond(r.position.Index)
		r.mu.Unlock()
		next := r.sendNext
		select {
		case <-more:
		case p := <-r.pings:
			next = func() error { return r.sendPong(p) }
		case <-r.ctx.Done():
			next = r.ctx.Err
		}
		leave()
		r.mu.Lock()
		if err := next(); err != nil {
			return err
		}
	}
}

// sendUpTo sends the changes up to a revision that the local state has reached. If the epochs
// differ, one of them has ended, and any newer state will do.
func (r *watchReader) sendUpTo(to consent.Revision) error {
	if r.position.Epoch != to.Epoch {
		if err := r.sendNext(); err != nil {
			return err
		}
	}
	for r.position.Epoch == to.Epoch && r.position.Index < to.Index {
		if err := r.sendNext(); err != nil {
			return err
		}
	}
	return nil
}

// sendNext sends the next batch of changes, if there are any.
func (r *watchReader) sendNext() error {
	changes, err := r.service.Watching.Changes(r.position, maxChanges, r.subjectBuf)
	switch {
	case errors.Is(err, consent.ErrEpoch):
		return r.reset(consentv1.WatchResetReason_WATCH_RESET_REASON_EPOCH)
	case errors.Is(err, consent.ErrOverrun) && r.caughtUp:
		return apierrors.ErrSlowReader
	case errors.Is(err, consent.ErrPositionGone):
		return r.reset(consentv1.WatchResetReason_WATCH_RESET_REASON_POSITION_GONE)
	case err != nil, changes.To == r.position:
		return err
	}
	if r.subjectBuf = changes.Subjects; cap(r.subjectBuf) > maxChanges {
		r.subjectBuf = nil // releases the memory of a huge entry
	}
	return r.sendChanges(&changes)
}

// sendPong sends a pong after all changes that it covers.
func (r *watchReader) sendPong(p ping) error {
	if p.view == nil {
		view, err := r.service.State.View(r.ctx, consent.Consistency{})
		p.view, p.err = &view, err
	}
	pong := &consentv1.WatchPong{Id: p.id, Bound: durationpb.New(r.service.Watching.ClusterBound())}
	if p.err == nil && p.view.Head != nil {
		if p.view.MaxStaleness > 0 { // of the state that the pong proves
			pong.Bound = durationpb.New(p.view.MaxStaleness)
		}
		if p.view.EverywhereWithin > p.view.MaxStaleness {
			pong.EverywhereWithin = durationpb.New(p.view.EverywhereWithin)
		}
		if err := r.sendUpTo(p.view.Revision); err != nil {
			return err
		}
		age, _ := p.view.Age(p.receivedAt)
		// a proof that began after the ping makes it no fresher
		r.setAge(pong, p.view, max(age, 0))
		times := p.view.Interval(r.service.Now())
		pong.EarliestTime, pong.LatestTime = timestamp(times.Earliest), timestamp(times.Latest)
	}
	pong.Position = r.position.Index
	r.unanswered.Add(-1)
	return r.send(&consentv1.WatchResponse{Message: &consentv1.WatchResponse_Pong{Pong: pong}})
}

// setAge sets the age of the view that a pong proves. After a loss of writes, it sets it where only
// near caches look that know of losses. For the others, the pong proves nothing.
func (r *watchReader) setAge(pong *consentv1.WatchPong, view *consent.View, age time.Duration) {
	switch loss := r.service.lostWrites(); {
	case loss != nil:
		pong.LostWrites = &consentv1.WatchLostWrites{Error: loss.Error(), Age: durationpb.New(age)}
	case view.Bound > 0: // otherwise the view is from before the loss has ended
		pong.Age = durationpb.New(age)
	}
}

// sendRecords answers a request for records, after all changes up to their positions. Pongs must not
// wait for it, so it leaves large records to Fill, and positions that this replica hasn't reached.
func (r *watchReader) sendRecords(fills *consentv1.WatchFills) error {
	if n := len(fills.GetRequests()); n > maxFills {
		return rpcerror.Invalid("fills", "%d records requested: request at most %d", n, maxFills)
	}
	view, err := r.service.State.View(r.ctx, consent.Consistency{})
	if err != nil {
		return err
	}
	reply := &consentv1.WatchFilled{Id: fills.GetId()}
	for _, request := range fills.GetRequests() {
		response := new(consentv1.FillResponse)
		if view.Revision.Epoch == request.GetEpoch() &&
			view.Revision.Index >= request.GetPosition() &&
			(r.tenants == nil || r.tenants[request.GetTenant()]) {
			filled, err := r.service.Fill(r.ctx, request)
			if err == nil && len(filled.GetRecord()) <= maxFilledWords {
				response = filled
			}
		}
		reply.Responses = append(reply.Responses, response)
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := r.sendUpTo(view.Revision); err != nil {
		return err
	}
	return r.send(&consentv1.WatchResponse{Message: &consentv1.WatchResponse_Filled{Filled: reply}})
}

// send sends the next message. If that takes too long, the stream ends.
func (r *watchReader) send(m *consentv1.WatchResponse) error {
	r.sequence++
	m.Sequence = r.sequence
	r.sendTimer.Reset(sendTimeoutBounds * r.service.Watching.ClusterBound())
	defer r.sendTimer.Stop()
	return r.stream.Send(m)
}

// watchMetrics are the metrics of change streams.
type watchMetrics struct {
	readers         prometheus.Gauge
	changes, cutOff prometheus.Counter
	resets          *prometheus.CounterVec
}

func newWatchMetrics() *watchMetrics {
	return &watchMetrics{
		readers: prometheus.NewGauge(prometheus.GaugeOpts{
			Name: "consentd_change_readers",
			Help: "Number of sidecars and other caches connected to the change stream.",
		}),
		changes: newCounter("consentd_change_buckets_sent_total",
			"Total number of changed buckets sent to sidecars and other caches.").WithLabelValues(),
		cutOff: newCounter("consentd_change_readers_cut_off_total",
			"Total number of sidecars and other caches disconnected because they were too "+
				"slow.").WithLabelValues(),
		resets: newCounter("consentd_change_resets_total", "Total number of sidecars and other "+
			"caches told to empty themselves, by reason: start, position_gone or epoch.", "reason"),
	}
}
