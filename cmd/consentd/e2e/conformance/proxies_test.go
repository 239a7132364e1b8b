//go:build unix

//nolint:thelper // the functions for forEachPath are subtests, not helpers
package conformance_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testwait"
)

// reverseProxy describes how to run a real reverse proxy.
type reverseProxy struct {
	command []string // the config file path is appended
	config  string   // format args: listen address, backend address, extra settings
	// unbuffered has the extra settings with which the proxy forwards each line at once.
	unbuffered string
}

var reverseProxies = []reverseProxy{
	{[]string{"haproxy", "-db", "-f"}, `
global
    maxconn 200
listen consentd
    mode http
    timeout connect 60s
    timeout client 60s
    timeout server 60s
    bind %s
    server first %s
    %s
`, "option http-no-delay\noption httpclose"},
	{[]string{"nginx", "-e", "stderr", "-p", ".", "-c"}, `
daemon off; master_process off; pid nginx.pid; events {}
http {
    access_log off;
    client_body_temp_path tmp; proxy_temp_path tmp;
    fastcgi_temp_path tmp; uwsgi_temp_path tmp; scgi_temp_path tmp;
    server { listen %s; location / { proxy_pass http://%s; %s } }
}
`, "proxy_http_version 1.1; proxy_buffering off; proxy_request_buffering off;"},
}

// start runs the proxy in front of a server, and returns its URL.
func (r reverseProxy) start(t *testing.T, s *server, settings string) string {
	address := testnet.FreeAddress(t)
	target := testnet.NewProxy(t, s.httpAddr, 0).Address
	file := clitest.WriteFile(t, "proxy.conf", fmt.Sprintf(r.config, address, target, settings))

	cmd := testexec.CommandContext(t.Context(), r.command[0], append(r.command[1:], file)...)
	cmd.Dir = t.TempDir()
	cmd.Stderr = t.Output()
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() }) // killed when the context is canceled

	testwait.For(t, r.command[0], func() bool {
		conn, err := testnet.Dial(t.Context(), address)
		return err == nil && conn.Close() == nil
	})
	return "http://" + address
}

// TestReverseProxies checks that clients send unary requests through an HTTP proxy, even if it
// forwards the ping at once.
func TestReverseProxies(t *testing.T) {
	t.Parallel()
	replica := startReplica(t, clitest.Checked)
	for _, proxy := range reverseProxies {
		t.Run(proxy.command[0], func(t *testing.T) {
			t.Parallel()
			requireProgram(t, proxy.command[0])
			forEachPath(t, func(t *testing.T, p path) {
				if p.driver == nil {
					t.Skip("the Go SDK doesn't use the HTTP API")
				}
				sidecar := startSidecar(t, clitest.Checked, replica)
				for _, settings := range []string{"", proxy.unbuffered} {
					url := proxy.start(t, sidecar, settings)
					c := p.connect(t, clientConfig{URL: url, Timeout: patient})
					if sidecar.getsStreamedChecks(t, c) {
						t.Errorf("settings %q: a stream was used, want unary requests", settings)
					}
				}
			})
		})
	}
}

// getsStreamedChecks sends 240 checks, and reports whether any of them arrived on a stream. A
// client tries a stream within 100 checks.
func (s *server) getsStreamedChecks(t *testing.T, c caller) bool {
	checks := s.calls(t, "Check")
	return within(time.Second, func() bool {
		for range 12 {
			expect(t, c.check(anna), allowed)
			checks++
		}
		return s.calls(t, "Check") < checks
	})
}
