package pacer

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/internal/lib/cgroup"
)

const (
	// budgetShare is the fraction of the CPU quota above which bulk work is delayed. The rest is
	// reserved for bursts of checks and for the garbage collector.
	budgetShare = 0.6
	// burstShare is the token bucket's burst size, as a fraction of one period's quota.
	burstShare = 0.1
	// minBulkShare is the fraction of the quota granted to bulk work regardless of check load.
	minBulkShare = 0.2

	// chargeInterval is how much work a loop does between charges. Each charge costs a system call.
	chargeInterval = 500 * time.Microsecond
	// budgetActiveFor is how long bulk work stays throttled after a check. It is much longer than
	// the window in which the pacer counts checks, to protect infrequent checks too: once the CPU
	// quota is used up, the kernel stalls the process until the next cgroup period.
	budgetActiveFor = 10 * time.Second
)

// cpuBudget keeps the process below its CPU quota by delaying bulk work. It is a token bucket of
// CPU time, and is safe for concurrent use.
//
// The bucket is charged with the CPU time of the whole process, but only bulk work waits for it. A
// duty cycle per loop wouldn't account for checks, gRPC and the garbage collector, which share the
// quota.
type cpuBudget struct {
	isActive atomic.Bool // there is a quota, and there were checks recently

	mu          sync.Mutex
	quota       cgroup.CPUQuota
	activeUntil time.Duration
	cpuTime     time.Duration // process CPU time at the last charge
	debt        time.Duration // CPU time not yet offset by delays; negative for credit
	paidUntil   time.Duration // the end of the last delay, or the time of the last charge
}

func (b *cpuBudget) setQuota(quota cgroup.CPUQuota) {
	b.mu.Lock()
	defer b.mu.Unlock()

	if quota == b.quota {
		return
	}
	b.quota = quota
	b.debt = 0
	if quota.Cores == 0 {
		b.isActive.Store(false)
	}
}

// noteChecks activates the budget until now+budgetActiveFor, if there is a CPU quota.
func (b *cpuBudget) noteChecks(now time.Duration, s scheduler) {
	b.mu.Lock()
	defer b.mu.Unlock()

	if b.quota.Cores == 0 {
		return
	}
	b.activeUntil = now + budgetActiveFor
	if !b.isActive.Swap(true) {
		b.cpuTime = s.cpuTime()
		b.debt = 0
		b.paidUntil = now
	}
}

// allowsAtMost reports whether the budget is active, with a quota of at most the given cores.
func (b *cpuBudget) allowsAtMost(now time.Duration, cores float64) bool {
	if !b.isActive.Load() {
		return false
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	return b.applies(now) && b.quota.Cores <= cores
}

// applies deactivates an expired budget, and reports whether it is active. The caller holds mu.
func (b *cpuBudget) applies(now time.Duration) bool {
	if now >= b.activeUntil {
		b.isActive.Store(false)
	}
	return b.isActive.Load()
}

// charge accounts for work, and returns how long the job must sleep. Delays of concurrent jobs are
// staggered, so that the jobs don't consume the quota all at once.
func (b *cpuBudget) charge(now, work time.Duration, s scheduler) (delay time.Duration) {
	if !b.isActive.Load() {
		return 0
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.applies(now) {
		return 0
	}

	cpuTime := s.cpuTime()
	b.debt += cpuTime - b.cpuTime
	b.cpuTime = cpuTime

	rate := budgetShare * b.quota.Cores
	if now > b.paidUntil {
		b.debt -= scale(now-b.paidUntil, rate)
		b.paidUntil = now
	}

	// Cap the debt at one period's quota, because the kernel resets usage every period.
	periodQuota := scale(b.quota.Period, b.quota.Cores)
	b.debt = min(max(b.debt, -scale(periodQuota, burstShare)), periodQuota)

	// Cap a job's delay at a multiple of its own work. Otherwise checks could starve it.
	covered := min(max(b.debt, 0), scale(work, budgetShare/minBulkShare))
	b.debt -= covered
	b.paidUntil += scale(covered, 1/rate)
	return b.paidUntil - now
}

func scale(d time.Duration, factor float64) time.Duration {
	return time.Duration(float64(d) * factor)
}
