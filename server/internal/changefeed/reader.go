package changefeed

import (
	"context"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/api/protoevent"
	"github.com/consentd/consentd/internal/rules/version"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/fanout"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"google.golang.org/protobuf/types/known/durationpb"
)

const (
	// MaxFills is the maximum number of records requested in one change stream message.
	MaxFills = 64

	maxPings       = 16   // maximum unanswered pings per stream
	maxFilledWords = 4096 // size of the largest record that a change stream returns: 32 KiB

	// sendTimeoutBounds is the send timeout, as a multiple of the staleness bound. A near cache
	// already answers STALE after one bound without a message.
	sendTimeoutBounds = 2
)

// reader is the server's side of one near cache's change stream.
//
// A pong must never claim that the near cache is fresher than it is. The reader therefore loads the
// freshness proof, then the newest revision (see State.View), and sends all changes up to that
// revision before the pong. The pong's age is relative to the ping's arrival. The near cache
// subtracts it from the time at which it sent the ping, which is earlier and thus conservative.
type reader struct {
	service *Service
	stream  watchStream
	ctx     context.Context
	tenants map[string]bool // the tenants that the near cache follows; nil for all
	rules   version.Rules   // newest rules version that the near cache supports
	resumed resumption

	// mu serializes sends, and protects the following fields.
	mu            sync.Mutex
	position      consent.Revision         // the near cache has all changes up to here
	tenantNumbers map[uint32]bool          // internal numbers of the followed tenants
	numbersAt     uint64                   // log index as of which tenantNumbers is complete
	caughtUp      bool                     // the initial catch-up is complete
	unverified    uint64                   // the id of the resumed entry; 0 once it has matched
	isCacheAhead  bool                     // see noteCacheAhead
	sequence      uint64                   // sequence number of the last message sent
	subjectBuf    []backend.ChangedSubject // scratch buffer
	bucketBuf     []uint32                 // scratch buffer

	// follower decides when changes are sent. Only sendLoop uses it.
	follower *fanout.Follower

	pings      chan ping // has room for all unanswered pings, so sending never blocks
	unanswered atomic.Int64

	sendTimer    *time.Timer
	sendTimedOut chan struct{} // signaled when a send times out
}

// ping is a near cache's request to confirm that it is up to date. The response (pong) is computed
// from a view of this server's state.
type ping struct {
	id         uint64
	receivedAt time.Time
	view       *backend.View // nil until it is loaded
	err        error         // error from loading the view
}

// follows reports whether the near cache subscribed to a tenant's changes.
func (r *reader) follows(tenant string) bool { return r.tenants == nil || r.tenants[tenant] }

// receiveLoop receives pings and requests for records until the near cache disconnects.
func (r *reader) receiveLoop() error {
	for {
		message, err := r.stream.Recv()
		if err != nil {
			return err
		}

		switch {
		case message.GetFills() != nil:
			err = r.sendRecords(message.GetFills())
		case message.GetPing() != nil:
			err = r.queuePing(message.GetPing())
		default:
			err = rpcerror.Invalid("ping",
				"missing: every message after the first must set the ping or fills field")
		}
		if err != nil {
			return err
		}
	}
}

// queuePing passes a ping to sendLoop.
func (r *reader) queuePing(request *consentv1.WatchPing) error {
	if r.unanswered.Add(1) > maxPings {
		return rpcerror.Invalid("ping", "more than %d unanswered pings: wait for the pongs",
			maxPings)
	}

	p := ping{id: request.GetId(), receivedAt: r.service.now()}
	if !request.GetFull() && !r.mayBeCacheAhead() {
		r.pings <- p
		return nil
	}

	// This server must confirm that it is up to date as of the ping's arrival. Do that in the
	// background to avoid blocking other messages.
	r.service.tasks.Go(func() {
		if request.GetFull() {
			p.view, p.err = r.provenView(r.ctx)
		} else {
			r.tryProof()
		}
		r.pings <- p
	})
	return nil
}

// provenView returns a view whose freshness proof began after the call.
func (r *reader) provenView(ctx context.Context) (*backend.View, error) {
	var view backend.View
	err := r.service.tasks.Try(ctx, func() (err error) {
		view, err = r.service.state.View(ctx, consent.Consistency{Full: true})
		return err
	})
	return &view, err
}

// sendLoop brings the near cache to the current position, and then sends changes and pongs.
func (r *reader) sendLoop() error {
	r.follower = r.service.followers.Join()
	defer r.follower.Leave()

	r.mu.Lock()
	defer r.mu.Unlock()

	if err := r.catchUp(); err != nil {
		return err
	}

	for {
		p, isPing, err := r.waitForWork()
		if err != nil {
			return err
		}

		if isPing {
			err = r.sendPong(p)
		} else {
			err = r.sendNext()
		}
		if err != nil {
			return err
		}
	}
}

// catchUp brings the near cache to the current position and notifies it that it has caught up.
func (r *reader) catchUp() error {
	newest, err := r.newestState()
	if err != nil {
		return err
	}

	// If the near cache's position is from another epoch, as after a restore, neither case matches,
	// and sendUpTo resets the cache.
	switch r.position.Epoch {
	case 0:
		// The near cache has no position yet.
		if err := r.reset(consentv1.WatchResetReason_WATCH_RESET_REASON_START); err != nil {
			return err
		}
	case newest.To.Epoch:
		// The near cache is resuming. Look up the tenant numbers that filter its changes.
		r.filterTenants(&newest)
		if r.isUnverifiable(newest.To) {
			err := r.reset(consentv1.WatchResetReason_WATCH_RESET_REASON_POSITION_GONE)
			if err != nil {
				return err
			}
		}
	}
	if err := r.sendUpTo(newest.To); err != nil {
		return err
	}

	r.caughtUp = true
	caughtUp := &consentv1.WatchCaughtUp{AcceptsFills: true}
	return r.send(&consentv1.WatchResponse{
		Message: &consentv1.WatchResponse_CaughtUp{CaughtUp: caughtUp},
	})
}

// waitForWork blocks until changes are due or a ping arrives, and returns an error if the stream
// ends first. It releases r.mu while waiting, so that sendRecords can proceed.
func (r *reader) waitForWork() (p ping, isPing bool, err error) {
	due, cancel := r.follower.ChangedAfter(r.position.Index)
	r.mu.Unlock()

	select {
	case <-due:
	case <-r.follower.Flush():
	case p = <-r.pings:
		isPing = true
	case <-r.ctx.Done():
		err = r.ctx.Err()
	}

	cancel()
	r.mu.Lock()
	return p, isPing, err
}

// sendUpTo sends the changes up to a revision that the local state has reached.
func (r *reader) sendUpTo(to consent.Revision) error {
	// If the epochs differ, a backup was restored and the indexes can't be compared. sendNext sends
	// a reset if the near cache is in the old epoch.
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
func (r *reader) sendNext() error {
	changes, err := r.service.log.Changes(r.position, fanout.MaxBatch, r.subjectBuf)
	switch {
	case errors.Is(err, consent.ErrEpoch):
		// A backup was restored.
		return r.reset(consentv1.WatchResetReason_WATCH_RESET_REASON_EPOCH)
	case errors.Is(err, consent.ErrOverrun) && r.caughtUp:
		// The near cache was up to date, and has fallen behind the change log since.
		return apierrors.ErrSlowReader
	case errors.Is(err, consent.ErrPositionGone):
		// The change log no longer reaches back to the near cache's position.
		return r.reset(consentv1.WatchResetReason_WATCH_RESET_REASON_POSITION_GONE)
	case err != nil:
		return err
	case changes.To == r.position:
		return nil
	}

	// Reuse the buffer, unless an unusually large log entry has grown it.
	r.subjectBuf = changes.Subjects
	if cap(r.subjectBuf) > fanout.MaxBatch {
		r.subjectBuf = nil
	}
	return r.sendChanges(&changes)
}

// sendPong sends a pong after all changes that it covers.
func (r *reader) sendPong(p ping) error {
	// A periodic ping has no view yet, because queuePing loads one only if the ping asks for full
	// consistency.
	if p.view == nil {
		r.follower.NotePing(p.receivedAt)

		view, err := r.service.state.View(r.ctx, consent.Consistency{})
		p.view = &view
		p.err = err
	}

	// If no view could be loaded, the pong carries no age and doesn't prove freshness.
	pong := &consentv1.WatchPong{Id: p.id, Bound: durationpb.New(r.service.log.ClusterBound())}
	if p.err == nil && p.view.Head != nil {
		if err := r.sendProvenChanges(p.view); err != nil {
			return err
		}
		pong.CacheAhead = r.noteCacheAhead(p.view)
		r.setProof(pong, p.view, p.receivedAt)
	}

	pong.Position = r.position.Index
	r.unanswered.Add(-1)
	return r.send(&consentv1.WatchResponse{Message: &consentv1.WatchResponse_Pong{Pong: pong}})
}

// sendProvenChanges sends the changes that a view's proof of freshness covers. They must arrive
// before the pong, or the near cache would consider itself fresh while missing an opt-out.
func (r *reader) sendProvenChanges(view *backend.View) error {
	return r.sendUpTo(view.Revision)
}

// setProof copies a view's staleness bounds, age and cluster time into the pong.
func (r *reader) setProof(pong *consentv1.WatchPong, view *backend.View, pingedAt time.Time) {
	// The staleness bound can change at runtime, so send the one that applies to this view.
	if view.MaxStaleness > 0 {
		pong.Bound = durationpb.New(view.MaxStaleness)
	}
	if view.EverywhereWithin > view.MaxStaleness {
		pong.EverywhereWithin = durationpb.New(view.EverywhereWithin)
	}

	// The age is measured at the ping's arrival, so it is negative if the view was confirmed fresh
	// after that. Send zero in that case.
	age, _ := view.Age(pingedAt)
	r.setAge(pong, view, max(age, 0))

	times := view.Interval(r.service.now())
	pong.EarliestTime = protoevent.Timestamp(times.Earliest)
	pong.LatestTime = protoevent.Timestamp(times.Latest)
}

// setAge stores the view's age in the pong.
func (r *reader) setAge(pong *consentv1.WatchPong, view *backend.View, age time.Duration) {
	// If the cluster has lost acknowledged writes, leave pong.Age unset, and send the age along
	// with the error. Older near caches ignore that field, so they don't treat the pong as proof of
	// freshness.
	if loss := r.service.state.LostWrites(); loss != nil {
		pong.LostWrites = &consentv1.WatchLostWrites{Error: loss.Error(), Age: durationpb.New(age)}
		return
	}

	// Likewise leave pong.Age unset while checks are suspended for a migration after an upgrade.
	if cause := r.service.state.Migrating(); cause != nil {
		pong.Migration = &consentv1.WatchMigration{Error: cause.Error(), Age: durationpb.New(age)}
		return
	}

	// A staleness bound of zero means that the view was loaded while checks were suspended. Omit
	// the age in that case, so that the near cache doesn't consider itself fresh.
	if view.Bound == 0 {
		return
	}

	// Older near caches ignore pong.CacheAhead, but they stop answering for lost writes.
	if pong.GetCacheAhead() {
		pong.LostWrites = &consentv1.WatchLostWrites{
			Error: apierrors.ErrCacheAhead.Error(),
			Age:   durationpb.New(age),
		}
		return
	}
	pong.Age = durationpb.New(age)
}

// sendRecords sends the requested records, preceded by all changes up to their positions.
func (r *reader) sendRecords(fills *consentv1.WatchFills) error {
	if n := len(fills.GetRequests()); n > MaxFills {
		return rpcerror.Invalid("fills",
			"too many records requested: got %d, limit is %d", n, MaxFills)
	}
	view, err := r.service.state.View(r.ctx, consent.Consistency{})
	if err != nil {
		return err
	}

	response := &consentv1.WatchFilled{Id: fills.GetId()}
	for _, request := range fills.GetRequests() {
		response.Responses = append(response.Responses, r.tryFill(request, view.Revision))
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	if err := r.sendUpTo(view.Revision); err != nil {
		return err
	}

	// A concurrent write may have made a record newer than the stream's position. Send the pending
	// changes first, because the near cache can't use the record until it has them.
	isAhead := func(f *consentv1.FillResponse) bool { return f.GetPosition() > r.position.Index }
	if slices.ContainsFunc(response.GetResponses(), isAhead) {
		if err := r.sendNext(); err != nil {
			return err
		}
	}
	return r.send(&consentv1.WatchResponse{
		Message: &consentv1.WatchResponse_Filled{Filled: response},
	})
}

// tryFill looks up a record to send on the change stream. If the record is large or this replica
// is behind the requested position, serving it would delay pongs. In that case the response is
// empty, which tells the near cache to call Fill.
func (r *reader) tryFill(
	request *consentv1.FillRequest, reached consent.Revision,
) *consentv1.FillResponse {
	hasPosition := reached.Epoch == request.GetEpoch() && reached.Index >= request.GetPosition()

	// Serve only the tenants that the stream follows: the caller was authorized for no others.
	if !hasPosition || !r.follows(request.GetTenant()) {
		return new(consentv1.FillResponse)
	}

	filled, err := r.service.Fill(r.ctx, request)
	if err != nil || len(filled.GetRecord()) > maxFilledWords {
		return new(consentv1.FillResponse)
	}
	return filled
}

// send sends the next message. A send timeout terminates the stream.
func (r *reader) send(m *consentv1.WatchResponse) error {
	r.sequence++
	m.Sequence = r.sequence

	r.sendTimer.Reset(sendTimeoutBounds * r.service.log.ClusterBound())
	defer r.sendTimer.Stop()
	return r.stream.Send(m)
}
