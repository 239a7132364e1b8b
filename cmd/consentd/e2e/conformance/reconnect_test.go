//go:build unix

//nolint:thelper // the functions for forEachPath are subtests, not helpers
package conformance_test

import (
	"path/filepath"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testwait"
)

// noRetryTimeout is a timeout in milliseconds that leaves no time for a Retry-After of one second.
const noRetryTimeout = 990

// TestHealthyServerKeepsItsConnections uses a sidecar that has lost its replica, but still answers
// from its cache.
func TestHealthyServerKeepsItsConnections(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	forEachPath(t, func(t *testing.T, p path) {
		if p.name == "gRPC" {
			t.Skip("client/slow_links_test.go counts the Go SDK's connections, in simulated time")
		}

		volume := filepath.Join(t.TempDir(), "data")
		replica := &server{ServerProcess: clitest.Checked.Replica(t, volume, "--max-staleness=1h")}
		replica.grant(t, anna)
		sidecar := startSidecar(t, clitest.Checked, replica)

		network := testnet.NewProxy(t, p.address(sidecar), 0)
		config := clientConfig{Timeout: patient, WriteTimeout: noRetryTimeout}
		if p.name != "direct" { // direct connections need a Unix socket, and count as streams
			config.URL = p.url(network.Address)
		}
		c := p.use(t, sidecar, config)
		opened := func() int { return network.Connections() + sidecar.calls(t, "StreamCheck") }

		expectNoReconnect := func(call func(subject string) string, want string) {
			// The sidecar needs time to notice the change, and a first write may open a connection.
			testwait.For(t, want, func() bool { return call("visitor") == want })

			staysConnected := func() bool {
				p.awaitUse(t, sidecar, c)
				before := opened()
				if call("visitor") != want {
					return false
				}

				// The rate limit can postpone a reconnect by half a second.
				return !within(time.Second, func() bool {
					return c.check(anna) != allowed || opened() > before
				})
			}

			// An HTTP client's timeout or hedge opens a connection too. The direct path counts only
			// streams, which a pause of the only server doesn't replace.
			if p.driver != nil {
				wantHalf(t, want+" without a reconnect", staysConnected)
			} else if !staysConnected() {
				t.Errorf("got another outcome or a new stream, want %s on the same stream", want)
			}
		}

		replica.Kill(t)
		expectNoReconnect(c.withdraw, "error NOT_WRITTEN")

		// A miss waits for a replica that is down, but fails at once if the sidecar is rejected.
		clitest.Checked.ReplicaAt(t, replica.Addr, volume, "--max-staleness=1h",
			"--callers", string(newCallersFile(t)))
		expectNoReconnect(c.check, "error NOT_READY")
	})
}

// TestClientLeavesUnreadyServer covers the errors that a healthy server can send too. A client that
// only writes, such as an outbox worker, never gets STALE.
func TestClientLeavesUnreadyServer(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	healthy := startReplica(t, clitest.Checked)

	lost := startReplica(t, clitest.Checked, "--max-staleness", "4s")
	stale := startSidecar(t, clitest.Checked, lost)
	lost.Kill(t)
	starting := &server{httpAddr: newSocket(t)}
	starting.ServerProcess = clitest.Checked.StartSidecar(t, lost.Addr,
		"--http-listen", starting.httpAddr)
	stale.WaitStatus(t, "/readyz", 503)

	forEachTCPPath(t, func(t *testing.T, p path) {
		for _, tt := range []struct {
			name             string
			unready          *server
			call             func(c caller, subject string) string
			failure, success string
		}{
			{"writes when stale", stale, caller.withdraw, "error NOT_WRITTEN", "done"},
			{"writes when starting", starting, caller.withdraw, "error NOT_WRITTEN", "done"},
			{"checks when starting", starting, caller.check, "error NOT_READY", denied},
		} {
			t.Run(tt.name, func(t *testing.T) {
				b := balanceConnections(t, p.address(tt.unready))
				c := p.connect(t, clientConfig{
					URL: p.url(b.Address), Timeout: noRetryTimeout, WriteTimeout: noRetryTimeout,
				})
				testwait.For(t, tt.failure, func() bool {
					got := tt.call(c, ben)
					watchesHealth := p.driver == nil // so the call may not reach the server
					return got == tt.failure || watchesHealth && isError(got)
				})

				b.switchTo(p.address(healthy))
				testwait.For(t, "a success", func() bool { return tt.call(c, ben) == tt.success })
			})
		}
	})
}
