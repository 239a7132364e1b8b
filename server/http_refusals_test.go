package server

import (
	"context"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/testca"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/server/callers"
	"github.com/consentd/consentd/server/internal/convert"
	"github.com/consentd/consentd/server/internal/gateway"
	"github.com/consentd/consentd/server/transport"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/stats"
)

const question = `{"subject": "` + anna + `", "permissions": ["crm_storage"]}`

// TestHTTPErrors covers requests that the HTTP layer itself rejects.
func TestHTTPErrors(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	r := newHTTPRig(t)
	tests := []struct{ name, to, body, header, want string }{
		{"unknown path", "GET /v1/record/anna@example.org", "", "", "404 UNKNOWN_PATH"},
		{"slash at the end", "POST /v1/check/", question, "", "404 UNKNOWN_PATH"},
		{"wrong method", "GET /v1/check", "", "", "405 WRONG_METHOD"},
		{"DELETE", "DELETE /v1/policy", "", "", "405 WRONG_METHOD"},
		{"no type", "POST /v1/check", question, "Content-Type: ", "415 NOT_JSON"},
		{
			"a form", "POST /v1/check", "subject=anna",
			"Content-Type: application/x-www-form-urlencoded", "415 NOT_JSON",
		},
		{"text", "POST /v1/events", question, "Content-Type: text/plain", "415 NOT_JSON"},
		{
			"a broken parameter", "POST /v1/check", question,
			"Content-Type: application/json; charset", "415 NOT_JSON",
		},
		{
			"lines for one message", "POST /v1/check", question,
			"Content-Type: application/x-ndjson", "415 NOT_JSON",
		},
		{"bad JSON", "POST /v1/check", question + "}", "", "400 INVALID_ARGUMENT"},
		{"empty", "POST /v1/check", "", "", "400 INVALID_ARGUMENT"},
		{"misspelt field", "POST /v1/check", `{"subjet": "anna"}`, "", "400 INVALID_ARGUMENT"},
		{"invalid for gRPC too", "POST /v1/check", `{"subject": "anna"}`, "",
			"400 INVALID_ARGUMENT"},
		{
			"too large", "POST /v1/events", strings.Repeat(" ", gateway.MaxBodyBytes+1),
			"", "413 MESSAGE_TOO_LARGE",
		},
		{
			"too large for gRPC", "POST /v1/events",
			`{"request_id": "` + strings.Repeat("a", transport.MaxMessageBytes) + `"}`,
			"", "413 MESSAGE_TOO_LARGE",
		},
		{
			"too large for a check", "POST /v1/check",
			`{"subject": "` + strings.Repeat("a", convert.MaxCheckBytes) + `"}`,
			"", "413 MESSAGE_TOO_LARGE",
		},
		{"subject in the URL", "POST /v1/check?subject=anna", question, "", "400 INVALID_ARGUMENT"},
		{"misspelt parameter", "GET /v1/policy?tennant=anna", "", "", "400 INVALID_ARGUMENT"},
		{"parameter twice", "GET /v1/policy?version=1&version=2", "", "", "400 INVALID_ARGUMENT"},
		{"parameter by two names", "GET /v1/policies?page_size=1&pageSize=2", "", "",
			"400 INVALID_ARGUMENT"},
		{"no number", "GET /v1/policy?version=anna", "", "", "400 INVALID_ARGUMENT"},
		{"number too large", "GET /v1/policies?page_size=2147483648", "", "",
			"400 INVALID_ARGUMENT"},
		{"no UTF-8", "GET /v1/policy?tenant=%ff", "", "", "400 INVALID_ARGUMENT"},
		{"unreadable parameters", "GET /v1/policy?tenant=%anna", "", "", "400 INVALID_ARGUMENT"},
		{"unknown version", "GET /v1/policy?version=9", "", "", "404 UNKNOWN_VERSION"},
		{"bad timeout", "POST /v1/check", question, "Grpc-Timeout: anna", "400 INVALID_ARGUMENT"},
		{
			"unprintable token", "POST /v1/check", question,
			"Authorization: Bearer \xe4", "400 INVALID_ARGUMENT",
		},
		{"foreign page", "POST /v1/check", question, "Origin: https://evil.example",
			"403 FOREIGN_SITE"},
		{"page without an origin", "POST /v1/check", question, "Origin: null", "403 FOREIGN_SITE"},
		{
			"page of another port", "POST /v1/check", question,
			"Origin: http://127.0.0.1:1", "403 FOREIGN_SITE",
		},
		{
			"script of a foreign page", "GET /v1/policy", "",
			"Sec-Fetch-Site: cross-site", "403 FOREIGN_SITE",
		},
		{"preflight", "OPTIONS /v1/check", "", "Origin: https://evil.example", "403 FOREIGN_SITE"},
		{"rebound name", "POST /v1/check", question, "Host: evil.example", "403 FOREIGN_SITE"},
	}
	grpcCodes := map[string]codes.Code{
		"UNKNOWN_PATH": codes.NotFound, "UNKNOWN_VERSION": codes.NotFound,
		"WRONG_METHOD": codes.Unimplemented, "MESSAGE_TOO_LARGE": codes.ResourceExhausted,
		"NOT_JSON": codes.InvalidArgument, "INVALID_ARGUMENT": codes.InvalidArgument,
		"FOREIGN_SITE": codes.PermissionDenied,
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			method, path, _ := strings.Cut(tt.to, " ")
			request := r.request(t, method, path, tt.body)
			if name, value, found := strings.Cut(tt.header, ": "); found {
				request.Header.Set(name, value)
			}
			request.Host = request.Header.Get("Host")
			reply, body := r.do(t, request)
			code, reason, _ := strings.Cut(tt.want, " ")
			wantHTTPError(t, reply, body, must[int](t)(strconv.Atoi(code)),
				grpcCodes[reason], reason)
			if strings.Contains(body, "anna") {
				t.Errorf("error body = %s, want no subject id", body)
			}
			if reply.Header.Get("Access-Control-Allow-Origin") != "" {
				t.Error("Access-Control-Allow-Origin is set, want no CORS header")
			}
			if reason == "WRONG_METHOD" && !slices.Contains([]string{"POST", "GET, PUT"},
				reply.Header.Get("Allow")) {
				t.Errorf("Allow header = %q, want \"POST\" or \"GET, PUT\"",
					reply.Header.Get("Allow"))
			}
		})
	}
	wantLog(t, r.rig) // no subject id may be logged
}

// TestGrpcTimeout checks that a Grpc-Timeout of 0 means no deadline, and that a very large timeout
// doesn't overflow.
func TestGrpcTimeout(t *testing.T) {
	r := newHTTPRig(t)
	for timeout, want := range map[string]int{
		"0m": http.StatusOK, "0H": http.StatusOK, "99999999H": http.StatusOK, "10S": http.StatusOK,
		"1n": http.StatusGatewayTimeout, "000000001S": http.StatusBadRequest,
		"+1S": http.StatusBadRequest, "1s": http.StatusBadRequest, "S": http.StatusBadRequest,
	} {
		for path, body := range map[string]string{
			"/v1/check": question, "/v1/checks:stream": `{"check": ` + question + `}`,
		} {
			request := r.request(t, "POST", path, body)
			request.Header.Set("Grpc-Timeout", timeout)
			if reply, text := r.do(t, request); reply.StatusCode != want {
				t.Errorf("POST %s with Grpc-Timeout %s = %s %s, want status %d",
					path, timeout, reply.Status, text, want)
			}
		}
	}
}

// TestUnavailableOverHTTP checks that 429 and 503 responses have a Retry-After header.
func TestUnavailableOverHTTP(t *testing.T) {
	r := newHTTPRig(t, func(o *Options) { o.MaxInFlight = 1 })
	release := occupy(t, r.server.shared.gate, 1)
	reply, body := r.do(t, r.request(t, "POST", "/v1/check", question))
	release()
	wantHTTPError(t, reply, body, 429, codes.ResourceExhausted, "OVERLOADED")
	if reply.Header.Get("Retry-After") != "1" {
		t.Errorf("429 response headers = %v, want Retry-After: 1", reply.Header)
	}
	r.server.health.Shutdown()
	reply, body = r.do(t, r.request(t, "GET", "/healthz", ""))
	wantHTTPError(t, reply, body, 503, codes.Unavailable, "NOT_READY")
	if reply.Header.Get("Retry-After") != "1" {
		t.Errorf("503 response headers = %v, want Retry-After: 1", reply.Header)
	}
}

func TestProbesOnAPIPort(t *testing.T) {
	r := newHTTPRig(t)
	for _, ready := range []int{http.StatusOK, http.StatusServiceUnavailable} {
		for path, want := range map[string]int{"/livez": 200, "/readyz": ready, "/healthz": ready} {
			if got, _ := r.do(t, r.request(t, "GET", path, "")); got.StatusCode != want {
				t.Errorf("GET %s = %d, want %d", path, got.StatusCode, want)
			}
		}
		r.server.health.Shutdown()
	}
}

func TestPages(t *testing.T) {
	r := newHTTPRig(t)
	if _, body := r.do(t, r.request(t, "GET", "/healthz", "")); body != `{"status":"SERVING"}` {
		t.Errorf("GET /healthz = %s, want status SERVING", body)
	}
	if _, body := r.do(t, r.request(t, "GET", "/openapi.yaml", "")); !strings.Contains(body,
		"openapi: 3.") {
		t.Errorf("GET /openapi.yaml = %.100q, want an OpenAPI 3 document", body)
	}
}

// TestAllowedSite checks that cross-origin requests are accepted only from origins in AllowOrigins.
func TestAllowedSite(t *testing.T) {
	r := newHTTPRig(t, func(o *Options) {
		o.HTTP.AllowOrigins = []string{"https://Shop.example:443/"}
	})
	site := "https://shop.example"
	preflight := r.request(t, "OPTIONS", "/v1/check", "")
	preflight.Header.Set("Origin", site)
	reply, _ := r.do(t, preflight)
	if reply.StatusCode != http.StatusNoContent ||
		reply.Header.Get("Access-Control-Allow-Origin") != site ||
		!strings.Contains(reply.Header.Get("Access-Control-Allow-Headers"), "Authorization") {
		t.Errorf("preflight response = %s %v, want 204 allowing the origin and the "+
			"Authorization header", reply.Status, reply.Header)
	}
	request := r.request(t, "POST", "/v1/check", question)
	request.Header.Set("Origin", site)
	request.Host = "shop.example" // as set by a reverse proxy
	if reply, body := r.do(t, request); reply.StatusCode != http.StatusOK ||
		reply.Header.Get("Access-Control-Allow-Origin") != site {
		t.Errorf("POST from an allowed origin = %s %v %s, want 200 with "+
			"Access-Control-Allow-Origin", reply.Status, reply.Header, body)
	}
	request = r.request(t, "POST", "/v1/check", question)
	request.Header.Set("Origin", "https://shop.example.evil.example")
	if reply, _ := r.do(t, request); reply.StatusCode != http.StatusForbidden {
		t.Errorf("POST from another origin = %s, want 403", reply.Status)
	}
}

// metadataProbe is a stats.Handler that sends each call's metadata to a channel.
type metadataProbe struct{ seen chan<- metadata.MD }

func (metadataProbe) TagRPC(ctx context.Context, _ *stats.RPCTagInfo) context.Context { return ctx }

func (p metadataProbe) HandleRPC(ctx context.Context, event stats.RPCStats) {
	if begin, ok := event.(*stats.InHeader); ok {
		if info, _ := transport.ConnInfoOf(ctx); info.HasCertificate() {
			begin.Header.Append("certificate", info.CertificateNames()...)
		}
		p.seen <- begin.Header
	}
}

func (metadataProbe) TagConn(ctx context.Context, _ *stats.ConnTagInfo) context.Context {
	return ctx
}

func (metadataProbe) HandleConn(context.Context, stats.ConnStats) {}

// TestCallersOverTLS checks that the client certificate reaches the handler, and that HTTP headers
// can't spoof gRPC metadata.
func TestCallersOverTLS(t *testing.T) {
	ca := testca.New(t)
	files := ca.Issue(t, "shop.example")
	pair := must[tls.Certificate](t)(tls.LoadX509KeyPair(files.Cert, files.Key))
	trusted := x509.NewCertPool()
	trusted.AddCert(ca.Certificate)
	secured := must[*transport.TLS](t)(transport.NewTLS(transport.TLSOptions{
		Cert: files.Cert, Key: files.Key, ClientCA: files.CA,
	}))
	t.Cleanup(secured.Close)
	seen := make(chan metadata.MD, 1)
	r := newHTTPRig(t, func(o *Options) {
		o.HTTP.Listener = secured.Listener(o.HTTP.Listener)
		o.TransportCredentials = secured
		o.StatsHandler = metadataProbe{seen: seen}
	})
	for protocol, version := range map[string]uint16{
		"HTTP/1.1": tls.VersionTLS12, "HTTP/2.0": tls.VersionTLS13,
	} {
		transport := &http.Transport{
			ForceAttemptHTTP2: protocol == "HTTP/2.0",
			TLSClientConfig: &tls.Config{
				RootCAs: trusted, Certificates: []tls.Certificate{pair}, ServerName: "shop.example",
				MinVersion: version, MaxVersion: version,
			},
		}
		r.client.Transport = transport
		request := r.request(t, "POST", "/v1/check", question)
		request.URL.Scheme = "https"
		request.Host = "shop.example"
		request.Header.Set("Authorization", "Bearer token")
		request.Header.Set("Traceparent", "00-1-2-01")
		for _, forged := range []string{"", "Grpc-Metadata-"} {
			request.Header.Set(forged+"certificate", "dpo")
			request.Header.Set(forged+forwardedHeader, "1")
		}
		reply, body := r.do(t, request)
		transport.CloseIdleConnections()
		if reply.StatusCode != http.StatusOK || reply.Proto != protocol {
			t.Fatalf("POST /v1/check = %s %s %s, want %s 200",
				reply.Proto, reply.Status, body, protocol)
		}
		md := <-seen
		if !slices.Equal(md.Get("certificate"), []string{"shop.example"}) ||
			!slices.Equal(md.Get("authorization"), []string{"Bearer token"}) ||
			!slices.Equal(md.Get("traceparent"), []string{"00-1-2-01"}) ||
			md.Get(forwardedHeader) != nil {
			t.Errorf("call metadata = %v, want the certificate name, authorization and "+
				"traceparent, and no forged values", md)
		}
	}
	for name, want := range map[string]int{
		"shop.example": http.StatusOK, "evil.example": http.StatusForbidden,
	} {
		for _, scheme := range []string{"http", "https"} {
			transport := &http.Transport{TLSClientConfig: &tls.Config{
				ServerName: name, InsecureSkipVerify: true, MinVersion: tls.VersionTLS13,
			}}
			r.client.Transport = transport
			request := r.request(t, "POST", "/v1/check", question)
			request.URL.Scheme, request.Host = scheme, name
			reply, _ := r.do(t, request)
			transport.CloseIdleConnections()
			if reply.StatusCode != want {
				t.Errorf("POST %s://%s/v1/check = %s, want %d", scheme, name, reply.Status, want)
			}
			if want == http.StatusOK {
				<-seen
			}
		}
	}
}

// TestHTTPOnUnixSocket checks that any Host header is accepted on a Unix socket, which browsers
// can't connect to.
func TestHTTPOnUnixSocket(t *testing.T) {
	path := testnet.SocketPath(t)
	listener := mustListen(t, "unix://"+path)
	r := newHTTPRig(t, func(o *Options) {
		_ = o.HTTP.Listener.Close()
		o.HTTP.Listener = listener
	})
	r.client.Transport = &http.Transport{
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "unix", path)
		},
	}
	r.url = "http://consentd"
	r.post(t, "/v1/check", question)
}

// TestRolesOverHTTP checks that roles are enforced over HTTP in the same way as over gRPC.
func TestRolesOverHTTP(t *testing.T) {
	const token = "cd_of_the_shop"
	hash := sha256.Sum256([]byte(token))
	list := must[*callers.List](t)(callers.Parse(fmt.Appendf(nil,
		"callers:\n  shop: {token_sha256: [%x], roles: [check]}\n", hash), time.Now()))
	r := newHTTPRig(t, func(o *Options) { o.Callers = callers.Fixed(list) })
	events := `{"events": [{"subject": "` + anna + `", "kind": "EVENT_KIND_WITHDRAWN",
		"scope": {"permissions": ["crm_storage"]}}]}`
	for _, tt := range []struct {
		path, body, header string
		httpCode           int
		code               codes.Code
		reason             string
	}{
		{"/v1/check", question, "Bearer " + token, http.StatusOK, codes.OK, ""},
		{"/v1/check", question, "", 401, codes.Unauthenticated, "UNAUTHENTICATED"},
		{"/v1/check", question, "Bearer other", 401, codes.Unauthenticated, "UNAUTHENTICATED"},
		{"/v1/events", events, "Bearer " + token, 403, codes.PermissionDenied, "PERMISSION_DENIED"},
		{
			"/v1/cluster:backup", "{}", "Bearer " + token, 403, codes.PermissionDenied,
			"PERMISSION_DENIED",
		},
	} {
		request := r.request(t, "POST", tt.path, tt.body)
		request.Host = "service-name:7436" // any host is allowed when authentication is on
		request.Header.Set("Authorization", tt.header)
		if tt.header == "" {
			request.Header.Del("Authorization")
		}
		reply, body := r.do(t, request)
		if tt.httpCode == http.StatusOK {
			if reply.StatusCode != http.StatusOK {
				t.Errorf("POST %s with Authorization %q = %s %s, want 200",
					tt.path, tt.header, reply.Status, body)
			}
			continue
		}
		wantHTTPError(t, reply, body, tt.httpCode, tt.code, tt.reason)
		challenge := reply.Header.Get("Www-Authenticate")
		if (challenge != "") != (tt.httpCode == http.StatusUnauthorized) {
			t.Errorf("POST %s: WWW-Authenticate = %q, want it set only on a 401 response",
				tt.path, challenge)
		}
	}
	if reply, _ := r.do(t, r.request(t, "GET", "/healthz", "")); reply.StatusCode != http.StatusOK {
		t.Errorf("GET /healthz without a token = %s, want 200", reply.Status)
	}
}
