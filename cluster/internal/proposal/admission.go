package proposal

import (
	"context"
	"errors"
	"time"

	"github.com/consentd/consentd/cluster/internal/outcome"
	"github.com/consentd/consentd/cluster/internal/requestid"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/store"
	"golang.org/x/sync/semaphore"
)

// admission bounds the events that all commands in flight may read, and with that the time to apply
// each entry. Commands about long histories wait only for each other. So they delay any other
// command for no longer than one of them takes.
type admission struct {
	// ordinary has a unit for each event that commands may read of histories that aren't long.
	ordinary *semaphore.Weighted
	// long works like a read-write lock. A command that may read a long history holds all of it, so
	// that its dry run stays true. Commands that only add blocking events to such a history share
	// it.
	long *semaphore.Weighted
}

const (
	// admittedEvents is the size of each semaphore.
	admittedEvents = store.MaxUntestedEvents

	// admissionWait is how long a command waits for its turn before it is sent again.
	admissionWait = time.Second
	// ForwardedAdmissionWait is that time for a command from another replica. It is shorter,
	// because the command delays the rest of its batch.
	ForwardedAdmissionWait = 100 * time.Millisecond

	// blockingWait is the age of a request after which its blocking events skip the queue, and are
	// dated by their arrival. An import keeps waiting.
	blockingWait = consent.Time(2 * time.Second / time.Millisecond)
)

var errBusy = errors.New("other calls about ids with many events came first")

func newAdmission() admission {
	return admission{
		ordinary: semaphore.NewWeighted(admittedEvents),
		long:     semaphore.NewWeighted(admittedEvents),
	}
}

// permit has the weights that one command holds of the semaphores of an admission.
type permit struct {
	admission      *admission
	long, ordinary int64
}

func (p permit) release() {
	p.admission.long.Release(p.long)
	p.admission.ordinary.Release(p.ordinary)
}

// Admit waits until a command may be in flight. It returns the command, whose write it may have
// changed to fit the store's budget. until ends the wait for its turn at long histories. The caller
// calls release once the command is applied or dropped.
func (p *Pipeline) Admit(
	ctx context.Context, command store.Command, until time.Time,
) (admitted store.Command, release func(), err error) {
	// A dry run needs the rules with which the command will be applied: see encodeForMembers.
	asApplied := command
	asApplied.Rules = max(command.Rules, p.replica.NewestKnownRules())

	cost, err := p.store.EstimateCost(&asApplied)
	if err != nil {
		return command, nil, outcome.NotWritten(err)
	}
	if cost.Events == 0 && len(cost.Long) == 0 {
		// Most commands read no history.
		return command, func() {}, nil
	}

	if asApplied.IsDivisible() && cost.Events > admittedEvents {
		// The sender splits the command, and sends the halves.
		return command, nil, consent.ErrLongHistory
	}

	held := permit{admission: &p.admission}
	defer func() {
		// Each failure returns no release, and has to give back the units that it has taken.
		if release == nil {
			held.release()
		}
	}()

	// A refusal for a long history is final. After "not written", the command is sent again.
	command.Write, err = p.admitLong(ctx, asApplied, cost, until, &held)
	if errors.Is(err, consent.ErrLongHistory) {
		return command, nil, err
	}
	if err != nil {
		return command, nil, outcome.NotWritten(err)
	}

	held.ordinary, err = acquire(ctx, p.admission.ordinary, cost.Events)
	if err != nil {
		return command, nil, outcome.NotWritten(err)
	}
	return command, held.release, nil
}

// admitLong waits for a command's turn at long histories, and sets held.long. It returns the write
// to propose, which is nil if the command is an undo.
func (p *Pipeline) admitLong(
	ctx context.Context, command store.Command, cost store.Cost, until time.Time, held *permit,
) (write *store.WriteCommand, err error) {
	ctx, cancel := context.WithDeadline(ctx, until)
	defer cancel()
	held.long, err = acquire(ctx, p.admission.long, longWeight(cost))
	hasTurn := err == nil

	now := consent.TimeOf(p.clockMonitor.Time())
	switch {
	case hasTurn && cost.ReadsLong:
		return p.store.FitToBudget(command, cost, now)
	case hasTurn:
		// The command reads no long history, so it fits the budget as it is.
		return command.Write, nil
	case maySkipQueue(command.Write, cost, now):
		// Without their dates, blocking events follow all other events, and need no history.
		return command.Write.WithArrivalTimes(cost), nil
	default:
		return nil, err
	}
}

// longWeight returns how much of admission.long a command needs.
func longWeight(cost store.Cost) int {
	switch {
	case cost.ReadsLong:
		return admittedEvents
	case len(cost.Long) > 0:
		// The command only adds to a long history, and shares the semaphore with its like.
		return 1
	default:
		return 0
	}
}

// maySkipQueue reports whether a write that didn't get its turn at long histories is proposed all
// the same. An opt-out mustn't wait without end behind other calls. write may be nil.
func maySkipQueue(write *store.WriteCommand, cost store.Cost, now consent.Time) bool {
	switch {
	case !OnlyBlocks(write):
		return false
	case !cost.ReadsLong:
		// The events have no dates to lose.
		return true
	case write.Import:
		// An import keeps the dates of its list, and is sent again.
		return false
	default:
		// The events would lose their dates, so the write first tries for a while to keep them.
		return (now - requestid.Time(write.RequestID)).Abs() >= blockingWait
	}
}

// acquire takes a unit of a semaphore for each of some events, but no more than its size. It
// returns the weight that it has taken, or errBusy if the context ends first.
func acquire(ctx context.Context, units *semaphore.Weighted, events int) (int64, error) {
	weight := int64(min(events, admittedEvents))

	// Acquire fails after the deadline even if the units are free. TryAcquire doesn't.
	if weight <= 0 || units.TryAcquire(weight) {
		return weight, nil
	}
	if units.Acquire(ctx, weight) != nil {
		return 0, errBusy
	}
	return weight, nil
}
