// Package retrybudget limits a client's retries while they keep failing.
package retrybudget

import (
	"sync"
	"sync/atomic"
	"time"
)

// The bucket holds maxFailures tokens, and each failed retry takes one. It regains a token for
// every ten successful requests, and another every refillInterval. Retries stop when the bucket is
// empty.
const (
	successesPerToken = 10
	refillInterval    = 100 * time.Millisecond
	maxFailures       = 100

	maxDebt = maxFailures * successesPerToken
)

// Budget is a token bucket for retries. Only failed retries consume tokens, so any number of
// requests can fail over at once. Under overload, failed retries are limited to about 10% of
// successful requests.
//
// The zero value is a full budget. It is safe for concurrent use.
type Budget struct {
	debt atomic.Int64 // number of successful requests needed to refill the bucket

	mu         sync.Mutex
	refilledAt time.Time
}

// Succeeded records a successful request. It is a no-op if the budget is full.
func (b *Budget) Succeeded() {
	if debt := b.debt.Load(); debt > 0 {
		b.debt.CompareAndSwap(debt, debt-1) // a lost update only delays the refill
	}
}

// Failed records a failed attempt (1-based), and reports whether the budget allows a retry.
func (b *Budget) Failed(attempt int) (mayRetry bool) {
	b.mu.Lock()
	defer b.mu.Unlock()

	now := time.Now()
	debt := b.debt.Load()
	if refills := now.Sub(b.refilledAt) / refillInterval; refills > 0 {
		debt = max(debt-int64(refills)*successesPerToken, 0)
		b.refilledAt = now
	}

	// Concurrent retries can overdraw the budget. Cap the overdraft at one full budget.
	if attempt > 1 {
		debt = min(debt+successesPerToken, 2*maxDebt)
	}
	b.debt.Store(debt)
	return debt < maxDebt
}
