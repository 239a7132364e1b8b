package server

import (
	"bytes"
	"context"
	"crypto/x509"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/consentd/consentd/internal/test/testca"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/transport"
)

// proxyExample describes a config file in examples/proxies and the program that runs it.
type proxyExample struct {
	file    string
	around  string   // config template; EXAMPLE is replaced by the file
	command []string // the config path is appended

	// local returns old/new replacement pairs that make the proxy listen on the given addresses.
	local func(address, fallback string) []string
}

// TestProxies runs the examples for nginx and Caddy.
func TestProxies(t *testing.T) {
	testlong.Skip(t)
	nginx := proxyExample{
		file: "nginx.conf",
		around: "pid nginx.pid; error_log stderr; events {}\n" +
			"http { access_log off; client_body_temp_path body; proxy_temp_path proxy;\n" +
			"fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi; scgi_temp_path scgi;\n" +
			"EXAMPLE}\n",
		command: []string{"nginx", "-e", "stderr", "-g", "daemon off;", "-p", ".", "-c"},
		local: func(address, _ string) []string {
			return []string{"listen 80", "listen " + address}
		},
	}
	caddy := proxyExample{
		file:    "Caddyfile",
		around:  "{\n\tadmin off\n}\nEXAMPLE",
		command: []string{"caddy", "run", "--adapter", "caddyfile", "--config"},
		local: func(address, fallback string) []string {
			host, port, _ := strings.Cut(fallback, ":")
			return []string{
				"127.0.0.1:7439", fallback, ":7439", ":" + port, "bind 127.0.0.1", "bind " + host,
				"http://shop.example {", "http://" + address + " {\n\tbind " + host,
			}
		},
	}

	for _, example := range []proxyExample{nginx, caddy} {
		name := example.command[0]
		t.Run(name, func(t *testing.T) {
			if _, err := exec.LookPath(name); err != nil && os.Getenv("CI") == "" {
				t.Skipf("%s isn't installed: .ci/run installs it", name)
			}
			example.test(t)
		})
	}
}

// test runs the example proxy with forged client headers, with its TLS settings for a remote
// replica, and while consentd is down or unresponsive.
func (p proxyExample) test(t *testing.T) {
	t.Helper()
	patient := []string{"200ms", "1m", "500ms", "1m"} // longer timeouts for slow test machines
	enforce := []string{"&cookie=visitor", "&cookie=visitor&enforce=true"}

	t.Run("on this machine", func(t *testing.T) {
		r := newHTTPRig(t)
		checkProxy(t, r, p.start(t, r.url, patient))
	})
	t.Run("over TLS", func(t *testing.T) {
		files := testca.New(t).Issue(t, "consentd-1", func(c *x509.Certificate) {
			c.IPAddresses = []net.IP{net.IPv4(127, 0, 0, 1)}
		})
		credentials := mustTLS(t, transport.TLSOptions{Cert: files.Cert, Key: files.Key})
		t.Cleanup(credentials.Close)
		r := newHTTPRig(t, func(o *Options) {
			o.HTTP.Listener = credentials.Listener(farListener{o.HTTP.Listener})
		})

		checkProxy(t, r, p.start(t, r.url, patient, []string{
			"# proxy_ssl", "proxy_ssl", "# tls_", "tls_", "# rootCAs", "rootCAs",
			"http://consentd", "https://consentd",
			"http://127.0.0.1:7436", "https://127.0.0.1:7436",
			"/etc/nginx/consentd-ca.pem", files.CA, "/etc/caddy/consentd-ca.pem", files.CA,
			"/etc/traefik/consentd-ca.pem", files.CA,
		}))
	})
	t.Run("with enforce=true", func(t *testing.T) {
		r := newHTTPRig(t)
		checkEnforced(t, r, p.start(t, r.url, patient, enforce))
	})

	// The kernel still accepts connections for a frozen process, and the last health check may have
	// just passed.
	for name, isHealthy := range map[string]bool{"frozen": false, "just frozen": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			hang := func(_ http.ResponseWriter, r *http.Request) {
				if !isHealthy || r.URL.Path != "/healthz" {
					<-r.Context().Done()
				}
			}
			frozen := httptest.NewServer(http.HandlerFunc(hang))
			t.Cleanup(frozen.Close)

			if got := visitorStatus(t, p.start(t, frozen.URL)); got != http.StatusOK {
				t.Errorf("proxy status with consentd frozen = %d, want 200", got)
			}
			got := visitorStatus(t, p.start(t, frozen.URL, enforce))
			if got != http.StatusServiceUnavailable {
				t.Errorf("proxy status with consentd frozen and enforce=true = %d, want 503", got)
			}
		})
	}
}

// start runs the example proxy in front of showConsent, and returns the proxy's address. Each edit
// is a list of old/new replacement pairs for the config.
func (p proxyExample) start(t *testing.T, consentdURL string, edits ...[]string) (address string) {
	t.Helper()
	application := httptest.NewServer(http.HandlerFunc(showConsent))
	t.Cleanup(application.Close)
	address = testnet.FreeAddress(t)
	fallback := testnet.FreeAddress(t)

	config := string(must[[]byte](t)(os.ReadFile("../examples/proxies/" + p.file)))
	config = strings.NewReplacer(slices.Concat(edits...)...).Replace(config)
	local := strings.NewReplacer(append(p.local(address, fallback),
		"127.0.0.1:7436", strings.TrimPrefix(consentdURL, "http://"),
		"127.0.0.1:3000", application.Listener.Addr().String())...)
	config = strings.Replace(p.around, "EXAMPLE", local.Replace(config), 1)

	path := filepath.Join(t.TempDir(), p.file)
	if err := os.WriteFile(path, []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}

	var args []string
	for _, arg := range p.command[1:] {
		args = append(args, local.Replace(arg))
	}
	startProxy(t, address, testexec.Command(p.command[0], append(args, path)...))
	p.checkFallback(t, config, fallback)
	return address
}

// checkFallback waits until the proxy's internal route to consentd, if any, is ready, and checks
// that it forwards no other path. Caddy may open that port after the main one, and Traefik returns
// 404 until it has loaded its routes.
func (p proxyExample) checkFallback(t *testing.T, config, fallback string) {
	t.Helper()
	_, port, _ := strings.Cut(fallback, ":")
	listener := regexp.MustCompile(`127\.[\d.]+:` + port + `\b`).FindString(config)
	if listener == "" {
		return
	}

	get := func(host, path string) (status int, body string) {
		request := must[*http.Request](t)(http.NewRequestWithContext(t.Context(), http.MethodGet,
			"http://"+listener+path, nil))
		request.Host, request.Close = host, true
		reply, err := http.DefaultClient.Do(request)
		if err != nil {
			return http.StatusNotFound, ""
		}
		defer reply.Body.Close()
		return reply.StatusCode, string(must[[]byte](t)(io.ReadAll(reply.Body)))
	}
	testwait.For(t, "the fallback of "+p.file, func() bool {
		status, _ := get("localhost", "/v1/forward-auth?permission=statistics")
		return status != http.StatusNotFound
	})

	// consentd would answer with its description of the API, or with an error in JSON.
	for _, host := range []string{"localhost", "127.0.0.1"} {
		for _, path := range []string{
			"/openapi.yaml", "/v1/history", "/v1/forward-auth/../history",
		} {
			if status, body := get(host, path); strings.Contains(body, "{") {
				t.Errorf("GET %s%s on the internal route = %d %.80s, want the proxy's own answer",
					host, path, status, body)
			}
		}
	}
}

// visitorStatus sends a visitor's request through the proxy, and returns the HTTP status code.
func visitorStatus(t *testing.T, address string) int {
	t.Helper()
	request := must[*http.Request](t)(http.NewRequestWithContext(background(t), http.MethodGet,
		"http://"+address, nil))
	request.Header.Set("Cookie", "visitor=customer-1")
	request.Close = true

	reply, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer reply.Body.Close()
	return reply.StatusCode
}

// showConsent is a backend handler that echoes consentd's headers, including spellings that a CGI
// script would treat as the same header.
func showConsent(w http.ResponseWriter, r *http.Request) {
	for name, values := range r.Header {
		name := strings.ReplaceAll(strings.ToLower(name), "_", "-")
		if strings.HasPrefix(name, "consent") {
			w.Header()["Got-"+http.CanonicalHeaderKey(name)] = values
		}
	}
}

// startProxy runs a proxy until the test ends.
func startProxy(t *testing.T, address string, proxy *exec.Cmd) {
	t.Helper()
	proxy.Dir = t.TempDir()
	proxy.Env = append(os.Environ(), "HOME="+proxy.Dir, "XDG_DATA_HOME="+proxy.Dir)
	var log bytes.Buffer
	proxy.Stdout, proxy.Stderr = &log, &log
	if err := proxy.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_ = proxy.Wait() // the proxy's log shows why it exited
	}()
	t.Cleanup(func() {
		_ = proxy.Process.Signal(syscall.SIGTERM)
		<-ended
		if t.Failed() {
			t.Log(log.String())
		}
	})
	testwait.For(t, "the proxy to listen", func() bool {
		select {
		case <-ended:
			t.Fatal("proxy exited before accepting connections")
		default:
		}
		conn, err := new(net.Dialer).DialContext(context.Background(), "tcp", address)
		if err == nil {
			conn.Close()
		}
		return err == nil
	})
}

// checkProxy checks the consent headers that the application receives through the proxy.
func checkProxy(t *testing.T, r *httpRig, address string) {
	t.Helper()
	visit := func(visitor string) (allowed, reason []string) {
		t.Helper()
		request := must[*http.Request](t)(http.NewRequestWithContext(background(t), http.MethodPost,
			"http://"+address+"/cart?permission=crm_storage", strings.NewReader("a=b")))
		request.Header = http.Header{
			"Cookie": {"visitor=" + visitor}, "Origin": {"https://news.example"},
			"Consent-Allowed": {"recommendations/web", "all"}, "Consent-Reason": {"CONSENT"},
			"Consent-Subject": {"customer-1"}, "Consent_allowed": {"recommendations/web"},
		}
		reply, body := r.do(t, request)
		if reply.StatusCode != http.StatusOK {
			t.Errorf("POST /cart through the proxy = %s %s, want 200", reply.Status, body)
		}
		return reply.Header["Got-Consent-Allowed"], reply.Header["Got-Consent-Reason"]
	}
	want := func(what, wantAllowed, wantReason string) {
		t.Helper()
		allowed, reason := visit("customer-1")
		if strings.Join(allowed, "|") != wantAllowed || strings.Join(reason, "|") != wantReason {
			t.Errorf("%s: Consent-Allowed, Consent-Reason = %q, %q, want %q, %q",
				what, allowed, reason, wantAllowed, wantReason)
		}
	}
	// After an error, the proxy marks the upstream as down for 1s.
	testwait.For(t, "the proxy to call consentd", func() bool {
		_, reason := visit("customer-1")
		return strings.Join(reason, "") != ""
	})
	want("never asked", "", "NO_CONSENT")
	r.write(t, grant("customer-1", "recommendations/web"))
	want("consented", "recommendations/web", "CONSENT")
	r.write(t,
		eventOf("customer-1", consentv1.EventKind_EVENT_KIND_WITHDRAWN, "recommendations/web"))
	want("withdrawn", "", "WITHDRAWN")
	if err := r.server.Drain(background(t)); err != nil {
		t.Fatal(err)
	}
	want("consentd is down", "", "")
}

// checkEnforced checks that a proxy with enforce=true lets only consenting visitors through.
func checkEnforced(t *testing.T, r *httpRig, address string) {
	t.Helper()
	visit := func() int { return visitorStatus(t, address) }
	testwait.For(t, "the proxy to call consentd",
		func() bool { return visit() == http.StatusForbidden })
	r.write(t, grant("customer-1", "recommendations/web"))
	if status := visit(); status != http.StatusOK {
		t.Errorf("proxy status after consent = %d, want 200", status)
	}
	if err := r.server.Drain(background(t)); err != nil {
		t.Fatal(err)
	}
	if status := visit(); status != http.StatusServiceUnavailable {
		t.Errorf("proxy status with consentd down = %d, want 503", status)
	}
}
