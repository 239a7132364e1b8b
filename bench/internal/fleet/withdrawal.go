package fleet

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/consentd/consentd/consent"
)

// Tally counts checks that have a known expected result.
type Tally struct {
	Answered   uint64
	Wrong      uint64 // subset of Answered
	Unanswered uint64
}

// Add adds the counts of another tally.
func (t *Tally) Add(other Tally) {
	t.Answered += other.Answered
	t.Wrong += other.Wrong
	t.Unanswered += other.Unanswered
}

// Consent is a consent that the benchmark will withdraw.
type Consent struct {
	Subject  string
	Revision consent.Revision // revision at which the consent was written
	// Witnesses lists, by index, the caches that load the consent before the withdrawal and are
	// checked afterward.
	Witnesses []int
}

// Hold loads a consent into the caches in c.Witnesses by checking it there. It counts DENY as a
// wrong answer.
func (f *Fleet) Hold(ctx context.Context, c Consent) Tally {
	return f.verify(ctx, c.Witnesses, c.Subject, consent.Consistency{AtLeast: c.Revision}, true)
}

// verify checks a subject in several caches, and compares the answers with the expected answer.
func (f *Fleet) verify(
	ctx context.Context, numbers []int, subject string, required consent.Consistency, allowed bool,
) (tally Tally) {
	const (
		maxInFlight  = 32
		timePerCheck = time.Millisecond
	)

	// The checks share a deadline. Otherwise a hung replica would cost a timeout for each of them.
	ctx, cancel := context.WithTimeout(ctx, f.o.Timeout+time.Duration(len(numbers))*timePerCheck)
	defer cancel()

	var mu sync.Mutex
	var all errgroup.Group
	all.SetLimit(maxInFlight)
	for _, number := range numbers {
		all.Go(func() error {
			answer, err := f.members[number].check(ctx, subject, required)

			mu.Lock()
			defer mu.Unlock()
			switch {
			case err != nil:
				tally.Unanswered++
			case answer.Allowed == allowed:
				tally.Answered++
			default:
				tally.Add(Tally{Answered: 1, Wrong: 1})
			}
			return nil
		})
	}
	_ = all.Wait() // always nil; failed checks are counted in tally
	return tally
}

// Withdrawal records when each cache applies an acknowledged withdrawal.
//
// Each cache's stream reader reports when the withdrawal arrives. Polling all caches would cost
// more CPU time than the change streams do, and waiting for the revision could make a replica flush
// changes early.
type Withdrawal struct {
	fleet        *Fleet
	ended        Consent
	revision     consent.Revision
	acknowledged time.Time

	delays  []atomic.Int64 // per-cache propagation delay in nanoseconds; 0 while pending
	missing atomic.Int64   // number of caches that haven't applied the withdrawal
	arrived chan struct{}  // closed when missing reaches 0
}

// Track starts tracking a withdrawal that was just acknowledged at revision. It stops tracking the
// previous withdrawal.
func (f *Fleet) Track(ended Consent, revision consent.Revision) *Withdrawal {
	w := &Withdrawal{
		fleet:        f,
		ended:        ended,
		revision:     revision,
		acknowledged: time.Now(),
		delays:       make([]atomic.Int64, f.Len()),
		arrived:      make(chan struct{}),
	}
	w.missing.Store(int64(f.Len()))

	// Caches may apply the withdrawal before it is acknowledged. Publish w first and then scan the
	// caches, so that no arrival is missed.
	f.awaited.Store(w)
	for _, m := range f.members {
		w.observe(m)
	}
	return w
}

// observe records the propagation delay for m, the first time that m's revision includes the
// withdrawal.
func (w *Withdrawal) observe(m *member) {
	delay := &w.delays[m.number]
	if delay.Load() != 0 {
		return
	}

	reached, _ := m.near.Reached()
	if reached.Epoch != w.revision.Epoch || reached.Index < w.revision.Index {
		return
	}

	isFirst := delay.CompareAndSwap(0, max(1, int64(time.Since(w.acknowledged))))
	if isFirst && w.missing.Add(-1) == 0 {
		close(w.arrived)
	}
}

// Propagation describes how a withdrawal reached the caches.
type Propagation struct {
	// Delays holds the time from the acknowledgment to the arrival at each cache. If the withdrawal
	// hasn't arrived, it holds the time elapsed so far.
	Delays []time.Duration
	// Overdue is the number of caches that the withdrawal didn't reach within the staleness bound.
	Overdue uint64
	Checks  Tally
}

// Wait blocks until all caches have applied the withdrawal, or the staleness bound has passed. It
// then checks the subject in the caches listed in Consent.Witnesses and in any overdue cache,
// counting ALLOW as a wrong answer. It returns an error only if ctx is done.
func (w *Withdrawal) Wait(ctx context.Context) (Propagation, error) {
	var bound time.Duration
	for _, m := range w.fleet.members {
		bound = max(bound, m.near.EverywhereWithin())
	}

	overdue := time.NewTimer(bound - time.Since(w.acknowledged))
	defer overdue.Stop()
	select {
	case <-w.arrived:
	case <-overdue.C:
	case <-ctx.Done():
		return Propagation{}, ctx.Err()
	}

	isWitness := make([]bool, len(w.delays))
	for _, number := range w.ended.Witnesses {
		isWitness[number] = true
	}

	p := Propagation{Delays: make([]time.Duration, len(w.delays))}
	var checked []int
	for number := range w.delays {
		delay := time.Duration(w.delays[number].Load())
		isOverdue := delay == 0 || delay > bound
		if delay == 0 {
			delay = time.Since(w.acknowledged)
		}
		p.Delays[number] = delay

		if isOverdue {
			p.Overdue++
		}
		if isOverdue || isWitness[number] {
			checked = append(checked, number)
		}
	}

	p.Checks = w.fleet.verify(ctx, checked, w.ended.Subject, consent.Consistency{}, false)
	return p, ctx.Err()
}
