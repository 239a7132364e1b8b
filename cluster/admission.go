package cluster

import (
	"context"
	"errors"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/store"
	"golang.org/x/sync/semaphore"
)

// admission bounds the events that all commands in flight may read, and with that each entry.
// Commands about long histories wait for each other alone, so they delay nobody else for longer
// than one of them takes.
type admission struct {
	ordinary *semaphore.Weighted // counts the events of ordinary histories
	// long is held completely by a command that may read a long history, so that its trial run
	// stays true. Commands that only add blocking events to such a history share it.
	long *semaphore.Weighted
}

const (
	admittedEvents = store.LongHistory
	// A command waits so long for its turn before it is sent again. One from another replica
	// delays the others in its batch.
	admissionWait, forwardedAdmissionWait = time.Second, 100 * time.Millisecond
	// denialWait is the age from which on a blocking event no longer waits for its turn. An import
	// does.
	denialWait = consent.Time(2 * time.Second / time.Millisecond)
)

var errBusy = errors.New("other calls about ids with many events came first")

func newAdmission() admission {
	return admission{semaphore.NewWeighted(admittedEvents), semaphore.NewWeighted(admittedEvents)}
}

// admit waits until a command may be in flight, and returns it within the limits of
// store.Store.Limit. until ends the wait for its turn at long histories. The caller calls release
// once the command is applied or dropped.
func (p *writePath) admit(
	ctx context.Context, c store.Command, until time.Time,
) (limited store.Command, release func(), err error) {
	load, err := p.store.LoadOf(&c)
	if err != nil {
		return c, nil, notWritten(err)
	}
	if load.Events == 0 && len(load.Long) == 0 {
		return c, func() {}, nil
	}
	tried, readsLong, turn := c, load.ReadsLong, min(len(load.Long), 1)
	if tried.Rules = max(c.Rules, p.rules.newestKnown()); readsLong {
		turn = admittedEvents
	}
	if tried.IsDivisible() && load.Events > admittedEvents {
		return c, nil, consent.ErrLongHistory
	}
	var long, ordinary int64 // as acquired
	giveBack := func() {
		p.admission.long.Release(long)
		p.admission.ordinary.Release(ordinary)
	}
	defer func() {
		if release == nil {
			giveBack()
		}
	}()
	waiting, cancel := context.WithDeadline(ctx, until)
	defer cancel()
	long, err = acquire(waiting, p.admission.long, turn)
	switch now := consent.TimeOf(p.clockMonitor.Time()); {
	case err == nil && readsLong:
		c.Write, err = p.store.Limit(tried, load, now)
	case err != nil && c.Write != nil && c.Write.OnlyDenies() &&
		(!readsLong || !c.Write.Import && (now-requestTime(c.Write.RequestID)).Abs() >= denialWait):
		c.Write, err = c.Write.FromArrival(load), nil
	}
	if err == nil {
		ordinary, err = acquire(ctx, p.admission.ordinary, load.Events)
	}
	if err == nil {
		return c, giveBack, nil
	} else if !errors.Is(err, consent.ErrLongHistory) {
		err = notWritten(err) // so it is sent again
	}
	return c, nil, err
}

// acquire returns the weight that it has acquired for some events, or errBusy.
func acquire(ctx context.Context, s *semaphore.Weighted, events int) (int64, error) {
	weight := int64(min(events, admittedEvents))
	if weight > 0 && !s.TryAcquire(weight) && s.Acquire(ctx, weight) != nil {
		return 0, errBusy
	}
	return weight, nil
}
