package fanout

import (
	"errors"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
)

const ms = time.Millisecond

// fakeLog is a change log that stores only a subject count for each entry.
type fakeLog struct {
	bound time.Duration

	mu      sync.Mutex
	epoch   uint64
	entries []int // log index i is at entries[i-1]
	grown   chan struct{}
	closed  bool
}

func (l *fakeLog) ClusterBound() time.Duration { return l.bound }

// update applies change to the log and waits until all goroutines are idle.
func (l *fakeLog) update(change func()) {
	l.mu.Lock()
	change()
	close(l.grown)
	l.grown = make(chan struct{})
	l.mu.Unlock()

	synctest.Wait()
}

func (l *fakeLog) write(subjects int) {
	l.update(func() { l.entries = append(l.entries, subjects) })
}

func (l *fakeLog) ChangedAfter(index uint64) (reached <-chan struct{}, leave func()) {
	l.mu.Lock()
	defer l.mu.Unlock()

	if l.closed || uint64(len(l.entries)) > index {
		return closed, func() {}
	}
	return l.grown, func() {}
}

// Changes returns one entry at a time.
func (l *fakeLog) Changes(
	after consent.Revision, _ int, _ []backend.ChangedSubject,
) (backend.Changes, error) {
	l.mu.Lock()
	defer l.mu.Unlock()

	newest := consent.Revision{Epoch: l.epoch, Index: uint64(len(l.entries))}
	switch {
	case l.closed:
		return backend.Changes{}, errors.New("closed")
	case after == consent.Revision{}:
		return backend.Changes{To: newest}, nil
	case after.Epoch != l.epoch:
		return backend.Changes{}, consent.ErrEpoch
	case after.Index >= newest.Index:
		return backend.Changes{To: after}, nil
	}

	subjects := make([]backend.ChangedSubject, l.entries[after.Index])
	after.Index++
	return backend.Changes{To: after, Subjects: subjects}, nil
}

// fleet is a Group whose log has one entry and has been idle for longer than the maximum interval.
type fleet struct {
	log       *fakeLog
	group     *Group
	followers []*Follower
}

func newFleet(t *testing.T, followers int, bound time.Duration) *fleet {
	t.Helper()
	log := &fakeLog{bound: bound, epoch: 1, entries: []int{0}, grown: make(chan struct{})}
	f := &fleet{log: log, group: NewGroup(log)}
	f.resize(followers)
	t.Cleanup(func() { f.resize(0) })

	sleep(time.Second)
	return f
}

func (f *fleet) resize(followers int) {
	for len(f.followers) < followers {
		f.followers = append(f.followers, f.group.Join())
	}
	for _, follower := range f.followers[followers:] {
		follower.Leave()
	}
	f.followers = f.followers[:followers]
	synctest.Wait()
}

// changedAfter returns the first follower's notification channel for entries after index.
func (f *fleet) changedAfter(index uint64) <-chan struct{} {
	due, _ := f.followers[0].ChangedAfter(index)
	return due
}

// holdEntry writes entry 2, which starts a round, and then entry 3. It returns the channel of a
// follower that is waiting for entry 3.
func (f *fleet) holdEntry() <-chan struct{} {
	f.log.write(1)
	due := f.changedAfter(2)
	f.log.write(1)
	return due
}

func sleep(d time.Duration) {
	synctest.Sleep(d)
}

// never is the result of waitFor for a channel that doesn't fire.
const never = time.Hour

// waitFor returns the time until a channel fires.
func waitFor[T any](c <-chan T) time.Duration {
	began := time.Now()
	select {
	case <-c:
	case <-time.After(never):
	}
	return time.Since(began)
}

func wantWait[T any](t *testing.T, what string, c <-chan T, want time.Duration) {
	t.Helper()
	if got := waitFor(c); got != want {
		t.Errorf("%s: waited %s, want %s", what, got, want)
	}
}

func TestInterval(t *testing.T) {
	for _, tt := range []struct {
		name        string
		followers   int
		bound, want time.Duration
	}{
		{"one follower", 1, time.Minute, 0},
		{"few followers", MaxDirect, time.Minute, 0},
		{"one more", MaxDirect + 1, time.Minute, (MaxDirect + 1) * intervalPerFollower},
		{"hundreds", 200, time.Minute, 15 * ms},
		{"a thousand", 1000, 2 * time.Second, 75 * ms},
		{"thousands", 3000, time.Minute, 75 * ms},
		{"a low bound", 1000, 400 * ms, 25 * ms},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f := newFleet(t, tt.followers, tt.bound)
				wantWait(t, "the second write", f.holdEntry(), tt.want)
			})
		})
	}
}

func TestSparseWritesAreNotDelayed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 1000, time.Minute)
		for index := uint64(1); index < 5; index++ {
			due := f.changedAfter(index)
			f.log.write(1)
			wantWait(t, "a write", due, 0)
			sleep(maxInterval + ms)
		}
		wantWait(t, "no write", f.changedAfter(5), never)
	})
}

func TestSteadyWritesHaveOneRoundPerInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 1000, time.Minute)

		var rounds []time.Duration
		began := time.Now()
		var follower sync.WaitGroup
		follower.Go(func() {
			for index := uint64(1); waitFor(f.changedAfter(index)) != never; {
				rounds = append(rounds, time.Since(began))
				newest, _ := f.log.Changes(consent.Revision{}, 0, nil)
				index = newest.To.Index
			}
		})

		for range 100 {
			f.log.write(1)
			sleep(2 * ms)
		}
		follower.Wait()

		if want := []time.Duration{0, 75 * ms, 150 * ms, 225 * ms}; !slices.Equal(rounds, want) {
			t.Errorf("round start times = %v, want %v", rounds, want)
		}
	})
}

func TestFollowerBehindARoundDoesNotWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 1000, time.Minute)
		f.holdEntry()
		wantWait(t, "a follower that missed the round", f.changedAfter(1), 0)
	})
}

func TestFullBatchBeginsARound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 1000, time.Minute)
		due := f.holdEntry()
		f.log.write(MaxBatch - 1)
		wantWait(t, "a full batch", due, 0)

		due = f.changedAfter(4)
		f.log.write(MaxBatch - 1)
		wantWait(t, "less than a batch", due, maxInterval)
	})
}

func TestRestoreBeginsARound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 1000, time.Minute)
		due := f.holdEntry()
		f.log.update(func() {
			f.log.epoch++
			f.log.entries = append(f.log.entries, 0)
		})
		wantWait(t, "a restore", due, 0)

		due = f.changedAfter(4)
		f.log.write(1)
		wantWait(t, "a write in the new epoch", due, maxInterval)
	})
}

// TestClosedLogWakesFollowers checks that closing the log wakes the followers. It also catches a
// busy loop, which would make synctest.Wait hang.
func TestClosedLogWakesFollowers(t *testing.T) {
	for _, bound := range []time.Duration{time.Minute, 0} {
		synctest.Test(t, func(t *testing.T) {
			f := newFleet(t, 1000, bound)
			due := f.changedAfter(1)
			f.log.update(func() { f.log.closed = true })
			wantWait(t, "a closed log", due, 0)
		})
	}
}

func TestGroupShrinksAndGrows(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(t, 1000, time.Minute)
		due := f.holdEntry()
		f.resize(MaxDirect)
		wantWait(t, "a held write after most followers left", due, 0)

		due = f.changedAfter(3)
		f.resize(1000)
		f.log.write(1)
		wantWait(t, "a follower that began to wait in a small group", due, 0)

		sleep(time.Second)
		f.log.write(1)
		due = f.changedAfter(5)
		f.log.write(1)
		wantWait(t, "a second write in the large group", due, maxInterval)
	})
}

func TestFlushBetweenPings(t *testing.T) {
	for _, tt := range []struct {
		name         string
		followers    int
		period, want time.Duration
	}{
		{"a low bound", 1000, 60 * ms, 30 * ms},
		{"the default bound", 1000, 250 * ms, never},
		{"few followers", MaxDirect, ms, never},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				follower := newFleet(t, tt.followers, time.Minute).followers[0]
				follower.NotePing(time.Now())
				wantWait(t, "the first ping", follower.Flush(), never)

				follower.NotePing(time.Now())
				sleep(tt.period)
				follower.NotePing(time.Now())
				wantWait(t, "a periodic ping", follower.Flush(), tt.want)
				wantWait(t, "no further ping", follower.Flush(), never)
			})
		})
	}
}
