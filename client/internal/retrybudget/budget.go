// Package retrybudget limits a client's retries while they keep failing.
package retrybudget

import (
	"sync"
	"sync/atomic"
	"time"
)

// Each failed retry adds to a debt. It is repaid by ten successful requests, or after one
// refillInterval. Retries stop once maxFailures failed retries are outstanding.
const (
	successes      = 10
	refillInterval = 100 * time.Millisecond
	maxFailures    = 100

	maxDebt = maxFailures * successes
)

// Budget is a token bucket for retries. Only failed retries consume tokens, so any number of
// requests can fail over at once, while retries add only about 10% to the requests that overloaded
// servers complete.
//
// The zero value is a full budget. It is safe for concurrent use.
type Budget struct {
	debt atomic.Int64 // measured in successful requests

	mu         sync.Mutex
	refilledAt time.Time
}

// Succeeded records a successful request. With a full budget it writes nothing.
func (b *Budget) Succeeded() {
	if debt := b.debt.Load(); debt > 0 {
		b.debt.CompareAndSwap(debt, debt-1) // a lost update only delays the refill
	}
}

// Failed records a failed attempt, counted from 1, and reports whether a retry is within the
// budget.
func (b *Budget) Failed(attempt int) (mayRetry bool) {
	b.mu.Lock()
	defer b.mu.Unlock()

	now := time.Now()
	debt := b.debt.Load()
	if refills := now.Sub(b.refilledAt) / refillInterval; refills > 0 {
		debt = max(debt-int64(refills)*successes, 0)
		b.refilledAt = now
	}

	// Retries that were admitted together may overdraw the budget, up to its size.
	if attempt > 1 {
		debt = min(debt+successes, 2*maxDebt)
	}
	b.debt.Store(debt)
	return debt < maxDebt
}
