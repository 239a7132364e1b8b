//go:build unix

//nolint:thelper // the functions for forEachPath are subtests, not helpers
package conformance_test

import (
	"bytes"
	"context"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/lib/ctxsleep"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
)

// TestSpentDeadlinesKeepHTTPClientsAtSidecar cancels checks, which is the only way to give one call
// of these clients a shorter deadline.
func TestSpentDeadlinesKeepHTTPClientsAtSidecar(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	replica := startReplica(t, clitest.Checked)

	forEachPath(t, func(t *testing.T, p path) {
		if p.driver == nil || p.name == "Python" || p.name == "PHP" {
			t.Skip("the Go SDK has its own test, and a blocking call can't be canceled")
		}

		sidecar := startSidecar(t, clitest.Checked, replica)
		fallback := testnet.NewProxy(t, p.address(replica), 0)
		c := p.use(t, sidecar, clientConfig{Fallback: p.url(fallback.Address), Timeout: patient})

		sidecar.whileFrozen(t, func() {
			call := driverCall{Action: "check", Subject: anna, Permission: permission}
			for _, call.CancelAfter = range []int{1, 5, 10, 15} {
				expect(t, c(call), "canceled")
			}
		})

		expect(t, c.check(anna), allowed)
		if got := fallback.Connections(); got != 0 {
			t.Errorf("the fallback got %d connections, want 0", got)
		}
	})
}

// TestDistantReplicasKeepHTTPClientsAtSidecar mixes cache hits with misses that take over half of
// the timeout, as the fallback does.
func TestDistantReplicasKeepHTTPClientsAtSidecar(t *testing.T) {
	const timeout, roundTrip = 2 * time.Second, 1100 * time.Millisecond
	const uncached = "uncached@example.com"

	testlong.Skip(t)
	t.Parallel()
	replica := startReplica(t, clitest.Checked)
	replica.grant(t, uncached)

	forEachPath(t, func(t *testing.T, p path) {
		if p.driver == nil || p.name == "JavaRequests" {
			t.Skip("the Go SDK has its own test, and Java opens no stream through these proxies")
		}

		sidecar := startDelayingProxy(t, replica, func(request string) time.Duration {
			if strings.Contains(request, "uncached") {
				return roundTrip
			}
			return 0
		})
		fallback := startDelayingProxy(t, replica, func(request string) time.Duration {
			if strings.Contains(request, anna) || strings.Contains(request, uncached) {
				t.Errorf("the fallback got %s, want only the sidecar to get it", request)
			}
			return roundTrip
		})
		c := p.connect(t, clientConfig{
			URL:      sidecar,
			Fallback: fallback,
			Timeout:  int(timeout.Milliseconds()),
		})

		// The client may lose two misses, because it first takes the hits for a recovery.
		c.check("uncached-1")
		for range 10 {
			c.check(ben)
		}
		c.filter("uncached-2")

		expectHits := func() {
			for range 5 {
				expect(t, c.check(anna), allowed)
				expect(t, c.filter(anna), anna)
			}
		}
		expectHits()
		if p.name == "PHP" {
			return // PHP doesn't adapt to slow answers
		}

		expect(t, c.check(uncached), allowed)
		expectHits()
		expect(t, c.filter(uncached), uncached)
	})
}

// startDelayingProxy returns the URL of an HTTP proxy that delays each request, depending on its
// body. The proxy rejects streams.
func startDelayingProxy(t *testing.T, s *server, delay func(request string) time.Duration) string {
	t.Helper()
	transport := &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return testnet.Dial(ctx, s.httpAddr)
		},
	}
	t.Cleanup(transport.CloseIdleConnections)

	forward := &httputil.ReverseProxy{
		Transport: transport,
		ErrorLog:  log.New(io.Discard, "", 0), // clients abandon their hedges
		Rewrite: func(r *httputil.ProxyRequest) {
			r.Out.URL.Scheme, r.Out.URL.Host = "http", "localhost"
		},
	}
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, ":stream") {
			panic(http.ErrAbortHandler)
		}

		body, err := io.ReadAll(r.Body)
		if err != nil || ctxsleep.For(r.Context(), delay(string(body))) != nil {
			return
		}
		r.Body = io.NopCloser(bytes.NewReader(body))
		forward.ServeHTTP(w, r)
	}))
	t.Cleanup(proxy.Close)
	return proxy.URL
}
