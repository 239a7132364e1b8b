package bench_test

import (
	"context"
	"testing"
	"time"

	"github.com/consentd/consentd/bench"
)

// TestEmptyHandlerAnswers checks that the baseline handler serves both unary and streaming checks.
func TestEmptyHandlerAnswers(t *testing.T) {
	listener, _ := listen(t, "unix")
	ctx, stop := context.WithCancel(t.Context())
	served := make(chan error, 1)
	go func() { served <- bench.ServeEmpty(ctx, listener) }()
	defer func() {
		stop()
		<-served
	}()

	for _, scenario := range []string{"check", "check-stream"} {
		r, err := bench.RunEmpty(ctx, bench.Options{
			Empty: "unix://" + listener.Addr().String(), Scenario: scenario, Subjects: 10,
			Rate: 100, Warmup: -1, Duration: 200 * time.Millisecond, Timeout: time.Minute,
		})
		if err != nil {
			t.Fatal(err)
		}
		if run := r.Runs[0]; run.Errors > 0 || run.Wrong > 0 {
			t.Errorf("RunEmpty(%s) = %d errors and %d wrong decisions, want none",
				scenario, run.Errors, run.Wrong)
		}
	}
}
