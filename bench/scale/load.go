//go:build linux

package main

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/consentd/consentd/bench/internal/population"
)

const (
	// Each ready replica gets 100 checks/s and 10 withdrawals/s. The load detects stalls, and is
	// light enough to leave the CPU time to the operation.
	checkInterval      = 10 * time.Millisecond
	withdrawalInterval = 100 * time.Millisecond

	// callTimeout matches the CLI's default timeout.
	callTimeout = 10 * time.Second
)

// load sends checks and withdrawals to each ready replica. They use disjoint sets of ids, so the
// expected answer for a check never changes.
type load struct {
	people population.Population
	stops  map[*replica]func() // functions that stop the load on each replica

	mu        sync.Mutex
	calls     calls
	withdrawn []string // the ids with an acknowledged withdrawal
}

// calls holds the background load's results during one operation.
type calls struct {
	checks, withdrawals tally
	wrong               int // checks that contradict the data set
	lost                int // acknowledged withdrawals later found missing on a replica
}

func (c calls) isClean() bool {
	return c.checks.failed+c.withdrawals.failed+c.wrong+c.lost == 0
}

// tally holds the results for one call type. STALE counts as a failure.
type tally struct {
	count, failed int
	longest       time.Duration
	firstErr      error
}

func (t *tally) add(took time.Duration, err error) {
	t.count++
	t.longest = max(t.longest, took)
	if err != nil {
		t.failed++
		t.firstErr = cmp.Or(t.firstErr, err)
	}
}

func newLoad(people population.Population) *load {
	return &load{people: people, stops: map[*replica]func(){}}
}

// join starts the load on a replica.
func (l *load) join(ctx context.Context, member *replica) {
	done := make(chan struct{})
	var callers sync.WaitGroup
	callers.Go(func() { repeat(checkInterval, done, func() { l.check(ctx, member) }) })
	callers.Go(func() { repeat(withdrawalInterval, done, func() { l.withdraw(ctx, member) }) })

	l.stops[member] = func() {
		close(done)
		callers.Wait()
	}
}

// leave stops sending load to member, and waits for in-flight calls.
func (l *load) leave(member *replica) {
	if stop, found := l.stops[member]; found {
		stop()
		delete(l.stops, member)
	}
}

// repeat calls f at intervals until done is closed. Calls don't overlap.
func repeat(interval time.Duration, done <-chan struct{}, f func()) {
	ticker := time.NewTicker(interval)
	defer ticker.Stop()

	for {
		select {
		case <-ticker.C:
			f()
		case <-done:
			return
		}
	}
}

// randomGroup picks a random block of population.GroupSize consecutive ids, and returns the index
// of its first id.
func (l *load) randomGroup() int {
	groups := l.people.Size / population.GroupSize
	return rand.IntN(groups) * population.GroupSize
}

func (l *load) check(ctx context.Context, member *replica) {
	i := l.randomGroup() + 1 + rand.IntN(population.GroupSize-1)
	permission, want := l.people.Check(i)

	began := time.Now()
	allowed, err := member.check(ctx, population.ID(i), permission, nil)
	took := time.Since(began)

	l.mu.Lock()
	defer l.mu.Unlock()
	l.calls.checks.add(took, annotate(member, err))
	if err == nil && allowed != want {
		l.calls.wrong++
	}
}

func (l *load) withdraw(ctx context.Context, member *replica) {
	id := population.ID(l.randomGroup())

	began := time.Now()
	err := member.withdraw(ctx, id)
	took := time.Since(began)

	l.mu.Lock()
	defer l.mu.Unlock()
	l.calls.withdrawals.add(took, annotate(member, err))
	if err == nil {
		l.withdrawn = append(l.withdrawn, id)
	}
}

func annotate(member *replica, err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s at %s: %w", member.name, time.Now().Format(time.TimeOnly), err)
}

// takeCalls returns and resets the accumulated results.
func (l *load) takeCalls() calls {
	l.mu.Lock()
	defer l.mu.Unlock()

	taken := l.calls
	l.calls = calls{}
	return taken
}

// countLostWithdrawals verifies that every withdrawal acknowledged so far is in effect on each
// replica that receives load. It returns the number of checks that are still allowed.
func (l *load) countLostWithdrawals(ctx context.Context) (lost int, err error) {
	l.mu.Lock()
	withdrawn := slices.Clone(l.withdrawn)
	l.mu.Unlock()

	for member := range l.stops {
		// Retry on error. Only the answers matter here, and the background load already counts
		// errors.
		err := waitUntil(ctx, func() (bool, error) {
			allowed, err := member.countAllowed(ctx, withdrawn)
			lost += allowed
			return err == nil, member.err()
		})
		if err != nil {
			return 0, err
		}
	}
	return lost, nil
}
