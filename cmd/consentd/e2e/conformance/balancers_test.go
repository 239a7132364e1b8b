//go:build unix

//nolint:thelper // the functions for forEachPath are subtests, not helpers
package conformance_test

import (
	"context"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"sync/atomic"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
)

// balancer is a load balancer with one active backend. Like a real load balancer, it doesn't
// interrupt traffic already assigned to a backend that it removes.
type balancer struct {
	*testnet.Proxy // accepts the clients' connections
	switchTo       func(address string)
}

// balanceConnections starts a balancer that works like a Kubernetes Service.
func balanceConnections(t *testing.T, target string) balancer {
	proxy := testnet.NewProxy(t, target, 0)
	return balancer{proxy, proxy.SetTarget}
}

// balanceRequests starts a balancer that chooses a server for each HTTP request or gRPC call.
func balanceRequests(t *testing.T, target string) balancer {
	var active atomic.Value
	active.Store(target)

	forward := func(w http.ResponseWriter, r *http.Request) {
		transport := &http.Transport{
			Protocols: new(http.Protocols),
			DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
				return testnet.Dial(ctx, active.Load().(string))
			},
		}
		transport.Protocols.SetHTTP1(r.ProtoMajor == 1)
		transport.Protocols.SetUnencryptedHTTP2(r.ProtoMajor == 2)
		defer transport.CloseIdleConnections()

		proxy := httputil.ReverseProxy{
			Transport: transport, ErrorLog: log.New(io.Discard, "", 0),
			Rewrite: func(r *httputil.ProxyRequest) {
				r.Out.URL.Scheme, r.Out.URL.Host = "http", "localhost"
			},
		}
		_ = http.NewResponseController(w).EnableFullDuplex()
		proxy.ServeHTTP(w, r)
	}

	front := httptest.NewUnstartedServer(http.HandlerFunc(forward))
	front.Config.Protocols = new(http.Protocols)
	front.Config.Protocols.SetHTTP1(true)
	front.Config.Protocols.SetUnencryptedHTTP2(true)
	front.Start()
	t.Cleanup(func() { _ = front.Config.Close() })

	proxy := testnet.NewProxy(t, front.Listener.Addr().String(), 0)
	return balancer{proxy, func(address string) { active.Store(address) }}
}

type startBalancer func(t *testing.T, target string) balancer

// forEachBalancer runs a test for each combination of client transport and load balancer.
func forEachBalancer(t *testing.T, test func(*testing.T, path, startBalancer)) {
	for name, start := range map[string]startBalancer{
		"connections": balanceConnections, "requests": balanceRequests,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			forEachTCPPath(t, func(t *testing.T, p path) {
				if isHTTPProxy := name == "requests" && p.driver != nil; isHTTPProxy {
					p.streams = 0
				}
				test(t, p, start)
			})
		})
	}
}

// within polls a condition every 50 ms and reports whether it became true. It counts attempts
// instead of reading the clock, so a slow machine gets more time.
func within(limit time.Duration, holds func() bool) bool {
	const interval = 50 * time.Millisecond
	for range limit / interval {
		if holds() {
			return true
		}
		time.Sleep(interval)
	}
	return false
}

func TestClientLeavesStaleServer(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	replica := startReplica(t, clitest.Checked, "--max-staleness", "4s")
	forEachBalancer(t, func(t *testing.T, p path, start startBalancer) {
		link := testnet.NewProxy(t, replica.Addr, 0)
		upstream := &server{ServerProcess: &clitest.ServerProcess{Addr: link.Address}}
		stale := startSidecar(t, clitest.Checked, upstream)
		b := start(t, p.address(stale))
		c := p.use(t, stale, clientConfig{URL: p.url(b.Address), Timeout: 900})
		concurrently(16, func(int) { c.filter(anna) }) // fills the connection pool

		defer link.Freeze()()
		stale.WaitStatus(t, "/readyz", 503)

		// While the balancer has no other server, reconnects are rate-limited.
		began := time.Now()
		before := b.Connections()
		for time.Since(began) < 2*time.Second {
			expectError(t, c.check(anna))
		}
		limit := 2 + int(4*time.Since(began).Seconds())
		if got := b.Connections() - before; got > limit {
			t.Errorf("the client opened %d connections, want at most %d", got, limit)
		}

		b.switchTo(p.address(replica))
		if !within(2*time.Second, func() bool { return c.check(anna) == allowed }) {
			t.Fatal("checks still fail two seconds after the balancer dropped the stale server")
		}
		concurrently(16, func(int) {
			if got := c.check(anna); got == "error STALE" {
				t.Errorf("check(anna) = %q, want no connection to the stale server", got)
			}
		})
	})
}

func TestClientLeavesDrainingServer(t *testing.T) {
	t.Parallel()
	replica := startReplica(t, clitest.Checked)
	forEachBalancer(t, func(t *testing.T, p path, start startBalancer) {
		sidecar := startSidecar(t, clitest.Checked, replica)
		b := start(t, p.address(sidecar))
		c := p.use(t, sidecar, clientConfig{URL: p.url(b.Address), Timeout: patient})

		b.switchTo(p.address(replica))
		sidecar.Stop(t)
		if !within(2*time.Second, func() bool { return c.check(anna) == allowed }) {
			t.Error("checks still fail 2s after the drained server stopped, want failover")
		}
	})
}

// TestMaxConnectionAge sends new connections to another server, as a DNS change does.
func TestMaxConnectionAge(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	forEachTCPPath(t, func(t *testing.T, p path) {
		old := startReplica(t, clitest.Checked, "--max-connection-age", "2s")
		next := startSidecar(t, clitest.Checked, old)
		b := balanceConnections(t, p.address(old))
		c := p.use(t, old, clientConfig{URL: p.url(b.Address), Timeout: patient})

		b.switchTo(p.address(next))
		hasMoved := within(5*time.Second, func() bool {
			expect(t, c.check(anna), allowed)
			return next.counts(t).answered > 0
		})
		if !hasMoved {
			t.Error("the client still uses the old server after --max-connection-age")
		}
	})
}
