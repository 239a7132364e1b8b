//go:build unix

//nolint:thelper // the functions for forEachPath are subtests, not helpers
package conformance_test

import (
	"fmt"
	"os"
	"strings"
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
`},
	{[]string{"nginx", "-e", "stderr", "-p", ".", "-c"}, `
daemon off; master_process off; pid nginx.pid; events {}
http {
    access_log off;
    client_body_temp_path tmp; proxy_temp_path tmp;
    fastcgi_temp_path tmp; uwsgi_temp_path tmp; scgi_temp_path tmp;
    server { listen %s; location / { proxy_pass http://%s; %s } }
}
`},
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

// documentedSettings returns the proxy's streaming settings from docs/http.md.
func (r reverseProxy) documentedSettings(t *testing.T) string {
	page, err := os.ReadFile("../../../../docs/http.md")
	if err != nil {
		t.Fatal(err)
	}

	_, block, _ := strings.Cut(string(page), "```"+r.command[0]+"\n")
	settings, _, found := strings.Cut(block, "```")
	if !found {
		t.Fatalf("docs/http.md has no code block for %s", r.command[0])
	}
	return settings
}

// TestReverseProxies checks that clients fall back to unary requests with a proxy's default
// settings, which delay or buffer streams, and use a stream with the documented settings.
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
				c := p.connect(t, clientConfig{URL: proxy.start(t, sidecar, ""), Timeout: patient})

				// A client tries a stream within 100 checks, and HAProxy delays it by 400 ms.
				checks := 0
				usesStream := within(time.Second, func() bool {
					for range 12 {
						expect(t, c.check(anna), allowed)
						checks++
					}
					return sidecar.calls(t, "Check") < checks
				})
				if usesStream {
					t.Fatalf("a stream was used within %d checks, want only unary requests", checks)
				}

				url := proxy.start(t, sidecar, proxy.documentedSettings(t))
				p.use(t, sidecar, clientConfig{URL: url, Timeout: patient})
			})
		})
	}
}
