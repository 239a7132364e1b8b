package server

import (
	"bytes"
	"context"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/consentd/consentd/internal/test/testca"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// TestProxies runs the examples for nginx and Caddy, also with their lines for a replica on another
// machine: with headers that a visitor has forged, and while consentd is down.
func TestProxies(t *testing.T) {
	for _, tt := range []struct {
		name, example string
		around        string // the example
		args          []string
	}{
		{
			"nginx", "nginx.conf",
			"pid nginx.pid; error_log stderr; events {}\n" +
				"http { access_log off; client_body_temp_path body; proxy_temp_path proxy;\n" +
				"fastcgi_temp_path fastcgi; uwsgi_temp_path uwsgi; scgi_temp_path scgi;\n" +
				"EXAMPLE}\n",
			[]string{"-e", "stderr", "-g", "daemon off;", "-p", ".", "-c"},
		},
		{"caddy", "Caddyfile", "{\n\tadmin off\n}\nEXAMPLE",
			[]string{"run", "--adapter", "caddyfile", "--config"}},
	} {
		for _, way := range []string{"on this machine", "over TLS", "with enforce=true"} {
			t.Run(tt.name+" "+way, func(t *testing.T) {
				program, err := exec.LookPath(tt.name)
				if err != nil && os.Getenv("CI") == "" {
					t.Skipf("%s isn't installed: .ci/run installs it", tt.name)
				}
				if err != nil {
					t.Fatal(err)
				}
				r, remote := newHTTPRig(t), strings.NewReplacer()
				if way == "over TLS" {
					files := testca.New(t).Issue(t, "consentd-1")
					credentials := must[*TLS](t)(
						NewTLS(TLSOptions{Cert: files.Cert, Key: files.Key}))
					t.Cleanup(credentials.Close)
					r = newHTTPRig(t, func(o *Options) {
						o.HTTP.Listener = credentials.Listener(farListener{o.HTTP.Listener})
					})
					remote = strings.NewReplacer("# proxy_ssl", "proxy_ssl", "# tls_", "tls_",
						"http://consentd", "https://consentd",
						"/etc/nginx/consentd-ca.pem", files.CA,
						"/etc/caddy/consentd-ca.pem", files.CA)
				}
				application := httptest.NewServer(http.HandlerFunc(showConsent))
				t.Cleanup(application.Close)
				address, fallback := testnet.FreeAddress(t), testnet.FreeAddress(t)
				host, fallbackPort, _ := strings.Cut(fallback, ":")
				config := strings.NewReplacer(
					"127.0.0.1:7436", strings.TrimPrefix(r.url, "http://"),
					"127.0.0.1:7439", fallback, ":7439", ":"+fallbackPort,
					"bind 127.0.0.1", "bind "+host,
					"127.0.0.1:3000", application.Listener.Addr().String(),
					"200ms", "1m", "500ms", "1m", // tests may run slowly
					"listen 80", "listen "+address,
					"http://shop.example {", "http://"+address+" {\n\tbind "+host,
				).Replace(remote.Replace(string(must[[]byte](t)(
					os.ReadFile("../examples/proxies/" + tt.example)))))
				if way == "with enforce=true" {
					config = strings.Replace(config, "&cookie=visitor",
						"&cookie=visitor&enforce=true", 1)
				}
				path := filepath.Join(t.TempDir(), tt.example)
				config = strings.Replace(tt.around, "EXAMPLE", config, 1)
				if err := os.WriteFile(path, []byte(config), 0o600); err != nil {
					t.Fatal(err)
				}
				startProxy(t, address, exec.Command(program, append(tt.args, path)...))
				testwait.For(t, "the fallback, which may listen later", func() bool {
					conn, err := net.Dial("tcp", fallback)
					if err == nil {
						conn.Close()
					}
					return err == nil || !strings.Contains(config, ":"+fallbackPort)
				})
				if way == "with enforce=true" {
					checkEnforced(t, r, address)
				} else {
					checkProxy(t, r, address)
				}
			})
		}
	}
}

// showConsent is an application that shows the headers of consentd, in any spelling that a CGI
// script would read.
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
		_ = proxy.Wait() // the log has the cause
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
			t.Fatal("the proxy has ended")
		default:
		}
		conn, err := new(net.Dialer).DialContext(context.Background(), "tcp", address)
		if err == nil {
			conn.Close()
		}
		return err == nil
	})
}

// checkProxy visits the application through a proxy.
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
			t.Errorf("%s %s", reply.Status, body)
		}
		return reply.Header["Got-Consent-Allowed"], reply.Header["Got-Consent-Reason"]
	}
	want := func(what, wantAllowed, wantReason string) {
		t.Helper()
		allowed, reason := visit("customer-1")
		if strings.Join(allowed, "|") != wantAllowed || strings.Join(reason, "|") != wantReason {
			t.Errorf("%s: the application gets %q %q, want %q %q",
				what, allowed, reason, wantAllowed,
				wantReason)
		}
	}
	// After an error, the proxy leaves a server out for 1 s.
	testwait.For(t, "the proxy to ask consentd", func() bool {
		_, reason := visit("customer-1")
		return strings.Join(reason, "") != ""
	})
	want("never asked", "", "NO_CONSENT")
	r.write(t, grant("customer-1", "recommendations/web"))
	want("consented", "recommendations/web", "CONSENT")
	r.write(t, event("customer-1", consentv1.EventKind_EVENT_KIND_WITHDRAWN, "recommendations/web"))
	want("withdrawn", "", "WITHDRAWN")
	if err := r.server.Drain(background(t)); err != nil {
		t.Fatal(err)
	}
	want("consentd is down", "", "")
}

// checkEnforced visits an application that is only for visitors who have agreed.
func checkEnforced(t *testing.T, r *httpRig, address string) {
	t.Helper()
	visit := func() int {
		t.Helper()
		request := must[*http.Request](t)(http.NewRequestWithContext(background(t), http.MethodGet,
			"http://"+address, nil))
		request.Header.Set("Cookie", "visitor=customer-1")
		reply, _ := r.do(t, request)
		return reply.StatusCode
	}
	testwait.For(t, "the proxy to ask consentd",
		func() bool { return visit() == http.StatusForbidden })
	r.write(t, grant("customer-1", "recommendations/web"))
	if status := visit(); status != http.StatusOK {
		t.Errorf("consented: the visitor gets %d", status)
	}
	if err := r.server.Drain(background(t)); err != nil {
		t.Fatal(err)
	}
	if status := visit(); status < http.StatusInternalServerError {
		t.Errorf("consentd is down: the visitor gets %d", status)
	}
}
