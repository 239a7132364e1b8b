//go:build unix

//nolint:thelper // the functions for forEachPool are subtests, not helpers
package conformance_test

import (
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testwait"
)

const (
	poolTimeout = time.Second
	slowAnswer  = poolTimeout * 6 / 10
)

// pool is a client whose first server and fallback are proxies for the same sidecar.
type pool struct {
	caller

	sidecar         *server
	first, fallback *testnet.Proxy
}

// forEachPool runs a scenario for each HTTP client that adapts to slow servers. The servers begin
// fast. Each attempt has a new client.
func forEachPool(t *testing.T, want string, scenario func(*testing.T, pool) bool) {
	t.Helper()
	forEachPoolWith(t, poolTimeout, want, scenario)
}

func forEachPoolWith(
	t *testing.T, timeout time.Duration, want string, scenario func(*testing.T, pool) bool,
) {
	t.Helper()
	testlong.Skip(t)
	t.Parallel()
	replica := startReplica(t, clitest.Checked)

	forEachTCPPath(t, func(t *testing.T, p path) {
		if p.driver == nil {
			t.Skip("client/slow_links_test.go has the Go SDK's scenarios, in simulated time")
		}
		if p.streams == 0 {
			t.Skip("PHP doesn't adapt to slow servers, and filters cover Java's single requests")
		}

		sidecar := startSidecar(t, clitest.Checked, replica)
		wantHalf(t, want, func() bool {
			first := testnet.NewProxy(t, p.address(sidecar), 0)
			fallback := testnet.NewProxy(t, p.address(sidecar), 0)
			c := p.connect(t, clientConfig{
				URL: p.url(first.Address), Fallback: p.url(fallback.Address),
				Timeout: int(timeout.Milliseconds()),
			})

			// A slow first call of a new process would move its client to the fallback for seconds.
			thaw := fallback.Freeze()
			warmUp(t, c)
			p.awaitUse(t, sidecar, c)
			thaw()

			return scenario(t, pool{c.logged(t), sidecar, first, fallback})
		})
	})
}

// logged logs the outcome and duration of each call, which explain a failed attempt.
func (c caller) logged(t *testing.T) caller {
	return func(call driverCall) string {
		began := time.Now()
		outcome := c(call)
		t.Logf("%s = %q after %v", call.Action, outcome, time.Since(began).Round(time.Millisecond))
		return outcome
	}
}

// warmUp makes a client's first check and filter, which are slow in a new process. They are fully
// consistent, because the client would take an ordinary slow call for a slow server.
func warmUp(t *testing.T, c caller) {
	for action, want := range map[string]string{"check": allowed, "filter": anna} {
		call := driverCall{
			Action: action, Subject: anna, Permission: permission, FullyConsistent: true,
		}
		testwait.For(t, "a first "+action, func() bool { return c(call) == want })
	}
}

func (p pool) setRoundTrip(d time.Duration) {
	p.first.SetRoundTrip(d)
	p.fallback.SetRoundTrip(d)
}

func (p pool) answers() bool { return p.check(anna) == allowed }

// slowDown delays both servers, and makes the one call that the client may lose.
func (p pool) slowDown(roundTrip time.Duration, call func(subject string) string) {
	p.setRoundTrip(roundTrip)
	call(anna)
}

// adaptsTo returns whether checks are answered again after both servers have slowed down.
func (p pool) adaptsTo(roundTrip time.Duration) bool {
	p.slowDown(roundTrip, p.check)
	return p.answers()
}

// answersWhileFirstHangs returns whether a check is answered while the first server hangs.
func (p pool) answersWhileFirstHangs() bool {
	defer p.first.Freeze()()
	return p.answers()
}

// failsOver returns whether one check waits for the hung first server, and is still answered.
func (p pool) failsOver() bool {
	began := time.Now()
	return p.answersWhileFirstHangs() && time.Since(began) > poolTimeout/4
}

// requests returns the number of checks and filtered ids that the sidecar has counted. Messages
// can't be counted instead, because a list on the check stream is also a CheckSegment call.
func (p pool) requests(t *testing.T) int { return p.sidecar.metric(t, "consentd_checks_total") }

func TestSlowPoolGetsOneRequestPerCall(t *testing.T) {
	forEachPool(t, "one request for each answer", func(t *testing.T, p pool) bool {
		// The shorter delay lies between a first attempt's hedge and its timeout.
		for _, roundTrip := range []time.Duration{poolTimeout * 3 / 10, slowAnswer} {
			// The filter outlasts the earlier hedges, and leaves an idle connection for the next.
			if !p.adaptsTo(roundTrip) || p.filter(anna) != anna {
				return false
			}

			// The last check gives a hedge time to reach the sidecar.
			before := p.requests(t)
			isAnswered := p.filter(anna) == anna && p.answers() && p.answers()
			if !isAnswered || p.requests(t) != before+3 {
				return false
			}
		}
		return true
	})
}

func TestSlowPoolLosesOneCheckToHungServer(t *testing.T) {
	forEachPool(t, "an answer to the second check", func(_ *testing.T, p pool) bool {
		// Filters suffice to make the client patient.
		p.slowDown(slowAnswer, p.filter)
		if p.filter(anna) != anna {
			return false
		}

		defer p.first.Freeze()()
		p.check(anna)
		return p.answers()
	})
}

func TestRecoveredPoolLosesNoCheckToHungServer(t *testing.T) {
	forEachPool(t, "a failover within one check", func(_ *testing.T, p pool) bool {
		if !p.adaptsTo(slowAnswer) {
			return false
		}

		p.setRoundTrip(0)
		for range 8 {
			p.check(anna)
		}
		return p.failsOver()
	})
}

// TestFullyConsistentChecksDoNotSlowFailover delays the calls as a wait for the leader does.
func TestFullyConsistentChecksDoNotSlowFailover(t *testing.T) {
	forEachPool(t, "a failover within one check", func(_ *testing.T, p pool) bool {
		p.setRoundTrip(slowAnswer)
		actions := []string{"check", "filter"}
		concurrently(len(actions), func(i int) {
			p.caller(driverCall{
				Action: actions[i], Subject: anna, Permission: permission, FullyConsistent: true,
			})
		})

		p.setRoundTrip(0)
		return p.failsOver()
	})
}

// TestSingleTimeoutsKeepFirstServer resembles a sidecar whose replicas hang. Its cache misses time
// out, and it is the only server that can answer the other checks.
func TestSingleTimeoutsKeepFirstServer(t *testing.T) {
	forEachPool(t, "an answer after each timeout", func(_ *testing.T, p pool) bool {
		defer p.fallback.Freeze()()
		for range 2 {
			if p.answersWhileFirstHangs() || !p.answers() {
				return false
			}
		}
		return true
	})
}

// TestProbesDoNotProlongPatience has so few checks that their fast answers don't end the patience.
// The timeout is short, so the first server is probed more often than the patience expires.
func TestProbesDoNotProlongPatience(t *testing.T) {
	const timeout, interval = 400 * time.Millisecond, 800 * time.Millisecond
	forEachPoolWith(t, timeout, "a probe that fails over", func(_ *testing.T, p pool) bool {
		defer p.first.Freeze()()
		thaw := p.fallback.Freeze()
		p.check(anna)
		thaw()

		checks := time.NewTicker(interval)
		defer checks.Stop()
		for range 20 {
			<-checks.C
			if began := time.Now(); p.answers() && time.Since(began) >= timeout*4/10 {
				return true
			}
		}
		return false
	})
}
