package retrybudget

import (
	"testing"
	"testing/synctest"
	"time"
)

// request simulates a request with up to eight attempts, and returns the number of attempts made.
func request(b *Budget, succeeds func() bool) (attempts int) {
	for attempts = 1; !succeeds(); attempts++ {
		if attempts == 8 || !b.Failed(attempts) {
			return attempts
		}
	}
	b.Succeeded()
	return attempts
}

func TestRetryAmplificationIsBounded(t *testing.T) {
	for _, served := range []int{0, 1, 3, 5} { // successes per 10 attempts
		synctest.Test(t, func(t *testing.T) {
			var b Budget
			const requests = 100_000
			attempts, n := 0, 0
			for range requests {
				attempts += request(&b, func() bool { n++; return n*7%10 < served })
			}
			if attempts > requests*12/10 {
				t.Errorf("success rate %d/10: got %d attempts for %d requests, want at most 1.2 "+
					"per request", served, attempts, requests)
			}
		})
	}
}

func TestFailoverIsFree(t *testing.T) {
	var b Budget
	for i := range 100 * maxFailures {
		if !b.Failed(1) {
			t.Fatalf("request %d: Failed(1) = false, want the first retry to be allowed", i)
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
					t.Fatal("Failed(1) with an exhausted budget = true, want false")
				}

				refill(&b)
				if !b.Failed(1) {
					t.Error("Failed(1) after a refill = false, want true")
				}
			})
		})
	}
}
