package retrybudget

import (
	"testing"
	"testing/synctest"
	"time"
)

// request makes attempts until one succeeds, up to eight, and returns their number.
func request(b *Budget, succeeds func() bool) (attempts int) {
	for attempts = 1; !succeeds(); attempts++ {
		if attempts == 8 || !b.Failed(attempts) {
			return attempts
		}
	}
	b.Succeeded()
	return attempts
}

func TestRetriesAddATenthToAnOverload(t *testing.T) {
	for _, served := range []int{0, 1, 3, 5} { // of 10 attempts
		synctest.Test(t, func(t *testing.T) {
			var b Budget
			const requests = 100_000
			attempts, n := 0, 0
			for range requests {
				attempts += request(&b, func() bool { n++; return n*7%10 < served })
			}
			if attempts > requests*12/10 {
				t.Errorf("%d of 10 are served: %d attempts for %d requests", served, attempts, requests)
			}
		})
	}
}

func TestFailoverIsFree(t *testing.T) {
	var b Budget
	for i := range 100 * maxFailures {
		if !b.Failed(1) {
			t.Fatalf("request %d may not fail over", i)
		}
	}
}

func TestBudgetRefills(t *testing.T) {
	for name, refill := range map[string]func(*Budget){
		"by time": func(*Budget) { time.Sleep((maxFailures + 1) * refillInterval) },
		"by successes": func(b *Budget) {
			for range maxDebt + 1 {
				b.Succeeded()
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var b Budget
				for range 100 * maxFailures {
					b.Failed(2)
				}
				if b.Failed(1) {
					t.Fatal("an empty budget allows a retry")
				}

				refill(&b)
				if !b.Failed(1) {
					t.Error("no retry after the refill")
				}
			})
		})
	}
}
