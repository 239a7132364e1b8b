//go:build unix

//nolint:thelper // the functions for forEachPath are subtests, not helpers
package conformance_test

import (
	"fmt"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testwait"
)

func expect(t *testing.T, got, want string) {
	t.Helper()
	if got != want {
		t.Errorf("outcome = %q, want %q", got, want)
	}
}

func isError(outcome string) bool { return strings.HasPrefix(outcome, "error ") }

// concurrently runs f in several goroutines, passes each its index, and waits for them.
func concurrently(callers int, f func(caller int)) {
	var all sync.WaitGroup
	for i := range callers {
		all.Go(func() { f(i) })
	}
	all.Wait()
}

// TestEachCheckHasItsOwnAnswer interleaves hits, misses and errors, and verifies each response and
// the server's counters.
func TestEachCheckHasItsOwnAnswer(t *testing.T) {
	t.Parallel()
	replica := startReplica(t, clitest.Checked)
	forEachPath(t, func(t *testing.T, p path) {
		sidecar := startSidecar(t, clitest.Checked, replica)
		c := p.use(t, sidecar, clientConfig{Timeout: patient})

		for _, callers := range []int{1, 3, 32} {
			const rounds = 5
			before := sidecar.settledCounts(t, c)
			concurrently(callers, func(caller int) {
				for round := range rounds {
					visitor := fmt.Sprintf("visitor-%d-%d-%d", callers, caller, round)
					unknown := driverCall{Action: "check", Subject: anna, Permission: "unknown"}

					expect(t, c.check(anna), allowed)
					expect(t, c.check(visitor), "NO_CONSENT")
					expect(t, c(unknown), "error UNKNOWN_PERMISSION")
					expect(t, c.check(ben), denied)
				}
			})

			n := callers * rounds
			sidecar.awaitCounts(t, before, counts{answered: 3 * n, rejected: n})
		}
	})
}

func TestHugeCheckFailsAlone(t *testing.T) {
	t.Parallel()
	replica := startReplica(t, clitest.Checked)
	forEachPath(t, func(t *testing.T, p path) {
		c := p.use(t, startSidecar(t, clitest.Checked, replica), clientConfig{Timeout: patient})
		concurrently(4, func(caller int) {
			for _, size := range []int{3000, 10_000, 100_000} {
				if caller > 0 {
					expect(t, c.check(anna), allowed)
				} else if outcome := c.check(strings.Repeat("x", size)); !isError(outcome) {
					t.Errorf("check(%d-byte id) = %q, want an error", size, outcome)
				}
			}
		})
	})
}

func TestChecksIncludeOwnWrites(t *testing.T) {
	t.Parallel()
	replica := startReplica(t, clitest.Checked)
	forEachPath(t, func(t *testing.T, p path) {
		c := p.use(t, startSidecar(t, clitest.Checked, replica), clientConfig{Timeout: patient})
		for i := range 5 {
			subject := fmt.Sprintf("customer-%s-%d", p.name, i)
			replica.grant(t, subject)
			testwait.For(t, "the consent", func() bool { return c.check(subject) == allowed })

			expect(t, c.withdraw(subject), "done")
			expect(t, c.check(subject), denied)
		}
	})
}

func TestTokens(t *testing.T) {
	t.Parallel()
	replica := startReplica(t, clitest.Checked)
	forEachPath(t, func(t *testing.T, p path) {
		const rejected = "error UNAUTHENTICATED"
		callers := newCallersFile(t)
		tokenFile := callers.add(t)
		sidecar := startSidecar(t, clitest.Checked, replica, "--callers", string(callers))
		c := p.use(t, sidecar, clientConfig{TokenFile: tokenFile, Timeout: patient})

		stranger := p.connect(t, clientConfig{URL: p.address(sidecar), Timeout: patient})
		for range 50 {
			expect(t, stranger.check(anna), rejected)
		}

		// Revoking a token also closes its open streams.
		callers.change(t, "remove", "shop")
		testwait.For(t, "the revocation", func() bool { return c.check(anna) == rejected })
		concurrently(8, func(int) { expect(t, c.check(anna), rejected) })

		// The same client recovers once its token file contains a new token.
		if err := os.Rename(callers.add(t), tokenFile); err != nil {
			t.Fatal(err)
		}
		testwait.For(t, "the new token", func() bool { return c.check(anna) == allowed })
	})
}

func TestRateLimit(t *testing.T) {
	t.Parallel()
	replica := startReplica(t, clitest.Checked)
	forEachPath(t, func(t *testing.T, p path) {
		callers := newCallersFile(t)
		tokenFile := callers.add(t)
		sidecar := startSidecar(t, clitest.Checked, replica, "--callers", string(callers))
		c := p.use(t, sidecar, clientConfig{TokenFile: tokenFile, Timeout: 500})

		text, err := os.ReadFile(string(callers))
		if err != nil {
			t.Fatal(err)
		}
		const role = "    roles: [check]\n"
		limited := strings.Replace(string(text), role, role+"    max_checks_per_second: 1\n", 1)
		if err := os.Rename(clitest.WriteFile(t, "callers", limited), string(callers)); err != nil {
			t.Fatal(err)
		}

		testwait.For(t, "the rate limit", func() bool {
			return c.check(anna) == "error OVERLOADED"
		})
	})
}

// whileFrozen suspends the server process while f runs.
func (s *server) whileFrozen(t *testing.T, f func()) {
	t.Helper()
	s.Signal(t, syscall.SIGSTOP)
	defer s.Signal(t, syscall.SIGCONT)

	var status syscall.WaitStatus
	if _, err := syscall.Wait4(s.Cmd.Process.Pid, &status, syscall.WUNTRACED, nil); err != nil {
		t.Fatal(err)
	}
	f()
}

// expectDenials sends checks for ben until 30 have been answered. None may receive a delayed
// response to an earlier check for anna.
func expectDenials(t *testing.T, c caller) {
	t.Helper()
	var denials atomic.Int32
	testwait.For(t, "the recovery", func() bool {
		concurrently(3, func(int) {
			if outcome := c.check(ben); !isError(outcome) {
				expect(t, outcome, denied)
				denials.Add(1)
			}
		})
		return denials.Load() >= 30
	})
}

func TestFrozenSidecarMeansTimeout(t *testing.T) {
	t.Parallel()
	replica := startReplica(t, clitest.Checked)
	forEachPath(t, func(t *testing.T, p path) {
		sidecar := startSidecar(t, clitest.Checked, replica)
		c := p.use(t, sidecar, clientConfig{Timeout: 200})

		sidecar.whileFrozen(t, func() {
			for _, callers := range []int{1, 6} {
				concurrently(callers, func(int) {
					if outcome := c.check(anna); !isError(outcome) {
						t.Errorf("check(anna) on a frozen sidecar = %q, want an error", outcome)
					}
				})
			}
		})
		expectDenials(t, c)
	})
}

func TestCancellation(t *testing.T) {
	t.Parallel()
	replica := startReplica(t, clitest.Checked)
	forEachPath(t, func(t *testing.T, p path) {
		if p.name == "Python" || p.name == "PHP" {
			t.Skip("a blocking call can't be canceled")
		}
		sidecar := startSidecar(t, clitest.Checked, replica)
		c := p.use(t, sidecar, clientConfig{Timeout: patient})

		sidecar.whileFrozen(t, func() {
			call := driverCall{Action: "check", Subject: anna, Permission: permission}
			call.CancelAfter = 5
			expect(t, c(call), "canceled")
		})
		expectDenials(t, c)
	})
}

func TestFrozenSidecarMeansFallback(t *testing.T) {
	t.Parallel()
	replica := startReplica(t, clitest.Checked)
	forEachPath(t, func(t *testing.T, p path) {
		sidecar := startSidecar(t, clitest.Checked, replica)
		c := p.use(t, sidecar, clientConfig{Fallback: p.address(replica), Timeout: 10_000})

		sidecar.whileFrozen(t, func() { expect(t, c.check(anna), allowed) })
		expectDenials(t, c)
	})
}

// TestDrainingLosesNoCheck stops a sidecar under load. Open streams must not keep it from exiting.
func TestDrainingLosesNoCheck(t *testing.T) {
	t.Parallel()
	replica := startReplica(t, clitest.Checked)
	forEachPath(t, func(t *testing.T, p path) {
		sidecar := startSidecar(t, clitest.Checked, replica)
		c := p.use(t, sidecar, clientConfig{Fallback: p.address(replica), Timeout: patient})

		defer startLoad(t, 2, func() {
			expect(t, c.check(anna), allowed)
			expect(t, c.check(ben), denied)
		})()

		sidecar.Stop(t)
		expect(t, c.check(anna), allowed)
	})
}

// TestDrainingLosesNoCacheMiss stops a sidecar while checks wait for a distant replica.
func TestDrainingLosesNoCacheMiss(t *testing.T) {
	t.Parallel()
	replica := startReplica(t, clitest.Checked)
	forEachPath(t, func(t *testing.T, p path) {
		upstream := testnet.NewProxy(t, replica.Addr, 100*time.Millisecond)
		sidecar := &server{httpAddr: newSocket(t)}
		sidecar.ServerProcess = clitest.Checked.Sidecar(t, upstream.Address,
			"--http-listen", sidecar.httpAddr)
		c := p.use(t, sidecar, clientConfig{Fallback: p.address(replica), Timeout: patient})

		const callers = 3
		var visitors atomic.Int32
		defer startLoad(t, callers, func() {
			expect(t, c.check(fmt.Sprint("visitor-", visitors.Add(1))), "NO_CONSENT")
		})()

		testwait.For(t, "cache misses", func() bool { return visitors.Load() > 2*callers })
		sidecar.Stop(t)
	})
}

// startLoad calls f repeatedly in several goroutines, until stop is called or the test fails.
func startLoad(t *testing.T, callers int, f func()) (stop func()) {
	var hasStopped atomic.Bool
	var load sync.WaitGroup
	for range callers {
		load.Go(func() {
			for !hasStopped.Load() && !t.Failed() {
				f()
			}
		})
	}

	return func() {
		hasStopped.Store(true)
		load.Wait()
	}
}

func TestStaleSidecarAnswersNothing(t *testing.T) {
	t.Parallel()
	forEachPath(t, func(t *testing.T, p path) {
		// Set the staleness bound on the cluster. A sidecar with a shorter bound than its cluster
		// would be stale most of the time.
		replica := startReplica(t, clitest.Checked, "--max-staleness", "4s")
		sidecar := startSidecar(t, clitest.Checked, replica)
		c := p.use(t, sidecar, clientConfig{Timeout: 500})

		replica.whileFrozen(t, func() {
			sidecar.WaitStatus(t, "/readyz", 503)
			for _, subject := range []string{anna, "visitor"} {
				if outcome := c.check(subject); !isError(outcome) {
					t.Errorf("check(%s) on a stale sidecar = %q, want an error", subject, outcome)
				}
			}
		})
		expectDenials(t, c)
	})
}

// TestOlderServer runs each client against the last release, with enough checks for the client to
// try its fast path.
func TestOlderServer(t *testing.T) {
	testlong.SkipUnlessFull(t)
	t.Parallel()
	replica := startReplica(t, clitest.LastRelease)
	forEachPath(t, func(t *testing.T, p path) {
		sidecar := startSidecar(t, clitest.LastRelease, replica)
		c := p.connect(t, clientConfig{URL: p.address(sidecar), Timeout: patient})

		const callers, rounds = 3, 200
		concurrently(callers, func(int) {
			for range rounds {
				expect(t, c.check(anna), allowed)
				expect(t, c.check(ben), denied)
			}
		})
		sidecar.awaitCounts(t, counts{}, counts{answered: 2 * callers * rounds})
	})
}
