package proposal

import (
	"context"
	"errors"
	"maps"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/store"
	"golang.org/x/sync/semaphore"
)

// admission limits how many stored events the commands in flight may read, which bounds the time to
// apply an entry. Commands that read long histories run one at a time, so other commands wait for
// at most one of them.
type admission struct {
	// ordinary limits how many events the commands in flight may read from normal-length histories.
	// A write holds at least its Cost.Reach, so concurrent backfills of an id can't make its
	// history long before all of them are applied.
	ordinary *semaphore.Weighted
	// long acts as a read-write lock on long event histories. A command that may read such a
	// history takes the lock exclusively, so that the history can't change between the dry run that
	// estimates its cost and its execution. Commands that only append blocking events share the
	// lock.
	long *semaphore.Weighted
}

const (
	// admissionCapacity is the capacity of each admission semaphore, in events.
	admissionCapacity = store.MaxUntestedEvents

	// admissionWait is how long a command waits for admission before it is retried.
	admissionWait = time.Second
	// ForwardedAdmissionWait is how long a forwarded command waits for admission. It is short,
	// because the command delays the rest of its batch.
	ForwardedAdmissionWait = 100 * time.Millisecond

	// blockingWait is the request age after which blocking events bypass admission, using their
	// arrival time as their timestamp. It doesn't apply to imports.
	blockingWait = consent.Time(2 * time.Second / time.Millisecond)
)

var errBusy = errors.New("busy: too many concurrent requests for ids with long histories")

func newAdmission() admission {
	return admission{
		ordinary: semaphore.NewWeighted(admissionCapacity),
		long:     semaphore.NewWeighted(admissionCapacity),
	}
}

// permit records the semaphore weights that one command holds.
type permit struct {
	admission      *admission
	long, ordinary int64
}

func (p permit) release() {
	p.admission.long.Release(p.long)
	p.admission.ordinary.Release(p.ordinary)
}

// Admit waits until a command may be proposed, and returns it, possibly modified to limit how much
// history it reads. The until argument is the deadline for acquiring the long-history semaphore.
// The caller must call release once the command is applied or dropped.
func (p *Pipeline) Admit(
	ctx context.Context, command store.Command, until time.Time,
) (admitted store.Command, release func(), err error) {
	// A dry run must use the rules version that the command will be applied with: see
	// encodeForMembers.
	asApplied := command
	asApplied.Rules = max(command.Rules, p.replica.NewestKnownRules())

	cost, err := p.store.EstimateCost(&asApplied)
	if err != nil {
		return command, nil, NotWritten(err)
	}
	if cost.Events == 0 && cost.Reach == 0 && len(cost.Long) == 0 {
		// Most commands read no history.
		return command, func() {}, nil
	}

	weight := ordinaryWeight(cost)
	for {
		if asApplied.IsDivisible() && cost.Events > admissionCapacity {
			// This error tells the sender to split the command and retry each half.
			return command, nil, consent.ErrLongHistory
		}

		attempt, err := p.tryAdmit(ctx, asApplied, cost, weight, until)
		switch {
		case errors.Is(err, consent.ErrLongHistory):
			// Wrapping this error in ErrNotWritten would cause a retry.
			return command, nil, err
		case err != nil:
			return command, nil, NotWritten(err)
		case attempt.isAdmitted:
			command.Write = attempt.write
			return command, attempt.permit.release, nil
		}

		// Ask for more than the new cost, so that a growing history can't starve the command.
		cost = attempt.newCost
		weight = 2 * ordinaryWeight(cost)
	}
}

// admissionAttempt is the result of tryAdmit.
type admissionAttempt struct {
	isAdmitted bool
	permit     permit              // held only if the command is admitted
	write      *store.WriteCommand // the write to propose, or nil for an undo command
	newCost    store.Cost          // the cost to retry with if the command isn't admitted
}

// tryAdmit acquires both semaphores for a command. It doesn't admit a command whose cost has
// outgrown the permit during the wait.
func (p *Pipeline) tryAdmit(
	ctx context.Context, command store.Command, cost store.Cost, weight int, until time.Time,
) (attempt admissionAttempt, err error) {
	held := permit{admission: &p.admission}
	defer func() {
		if !attempt.isAdmitted {
			held.release()
		}
	}()

	limited, cancel := context.WithDeadline(ctx, until)
	defer cancel()
	held.long, err = acquire(limited, p.admission.long, longWeight(cost))
	hasTurn := err == nil
	if !hasTurn && !maySkipQueue(command.Write, cost, consent.TimeOf(p.clockMonitor.Time())) {
		return admissionAttempt{}, err
	}
	if held.ordinary, err = acquire(ctx, p.admission.ordinary, weight); err != nil {
		return admissionAttempt{}, err
	}

	// Estimate again, because the commands that this one waited for may have extended its
	// histories.
	if cost.Reach > 0 {
		wasLong := cost.Long
		if cost, err = p.store.EstimateCost(&command); err != nil {
			return admissionAttempt{}, err
		}
		if ordinaryWeight(cost) > weight || !maps.Equal(cost.Long, wasLong) {
			return admissionAttempt{newCost: cost}, nil
		}
	}

	write := command.Write
	switch {
	case !hasTurn:
		// Use the arrival time as the timestamp. The events then sort last, and can be applied
		// without reading the history.
		write = write.WithArrivalTimes(cost)
	case cost.ReadsLong:
		write, err = p.store.FitToBudget(command, cost, consent.TimeOf(p.clockMonitor.Time()))
		if err != nil {
			return admissionAttempt{}, err
		}
	}

	return admissionAttempt{isAdmitted: true, permit: held, write: write}, nil
}

// ordinaryWeight returns the weight that a command must acquire from the ordinary semaphore.
func ordinaryWeight(cost store.Cost) int { return max(cost.Events, cost.Reach) }

// longWeight returns the weight that a command must acquire from the long-history semaphore.
func longWeight(cost store.Cost) int {
	switch {
	case cost.ReadsLong:
		return admissionCapacity
	case len(cost.Long) > 0:
		// The command only appends to a long history, so it needs only shared access.
		return 1
	default:
		return 0
	}
}

// maySkipQueue reports whether to propose a write although it timed out waiting for the
// long-history semaphore. This keeps opt-outs from starving. write may be nil.
func maySkipQueue(write *store.WriteCommand, cost store.Cost, now consent.Time) bool {
	switch {
	case !onlyBlocks(write):
		return false
	case !cost.ReadsLong:
		// Skipping the queue is harmless here: timestamps are overwritten only to avoid reading a
		// long history, and this write reads none.
		return true
	case write.Import:
		// Skipping the queue would overwrite the imported timestamps, so the import must retry.
		return false
	default:
		// Bypassing the queue overwrites the events' timestamps, so do it only after blockingWait.
		return (now - write.RequestID.Time()).Abs() >= blockingWait
	}
}

// acquire takes one unit per event, up to the semaphore's size. It returns the acquired weight, or
// errBusy if the context ends first.
func acquire(ctx context.Context, units *semaphore.Weighted, events int) (int64, error) {
	weight := int64(min(events, admissionCapacity))

	// Call TryAcquire first, because Acquire fails after the deadline even if capacity is
	// available.
	if weight <= 0 || units.TryAcquire(weight) {
		return weight, nil
	}
	if units.Acquire(ctx, weight) != nil {
		return 0, errBusy
	}
	return weight, nil
}
