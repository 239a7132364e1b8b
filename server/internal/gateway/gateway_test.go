package gateway

import (
	"bufio"
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/openapi"
	"github.com/consentd/consentd/proto/wire"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"github.com/consentd/consentd/server/internal/transport"
	"go.yaml.in/yaml/v3"
	statuspb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/anypb"
)

func routesOfAPI(t *testing.T) routeTable {
	t.Helper()
	routes, err := newRoutes()
	if err != nil {
		t.Fatal(err)
	}
	return routes
}

// noLimits takes requests of any size, and has no methods to call.
type noLimits struct{ Services }

func (noLimits) CheckSize(string, []byte) error { return nil }

type loopbackIsLocal struct{ Identity }

func (loopbackIsLocal) IsLocal(addr net.Addr) bool { return addr.(*net.TCPAddr).IP.IsLoopback() }

// TestFaultStays: a restore never takes what follows a fault for the end of its file.
func TestFaultStays(t *testing.T) {
	routes := routesOfAPI(t)
	c := &call{
		method: routes["/v1/cluster:restore"]["POST"].method, ctx: t.Context(),
		services: noLimits{}, lines: newLineReader(strings.NewReader("{\n{}"), -1),
	}
	for range 2 {
		err := c.RecvMsg(new(consentv1.RestoreRequest))
		if err == nil || !strings.HasPrefix(err.Error(), "body: ") {
			t.Errorf("error %v, want a fault in the body", err)
		}
	}
}

// deadlineRecorder counts the deadlines that are set for its connection.
type deadlineRecorder struct {
	httptest.ResponseRecorder
	deadlines int
}

func (r *deadlineRecorder) SetWriteDeadline(time.Time) error {
	r.deadlines++
	return nil
}

// TestMessageAfterTheEnd: a handler that sends after the end of its call leaves the connection
// alone, which may have the next request already.
func TestMessageAfterTheEnd(t *testing.T) {
	routes := routesOfAPI(t)
	w := &deadlineRecorder{}
	c := &call{
		method: routes["/v1/cluster:backup"]["POST"].method, ctx: t.Context(), w: w,
		conn: http.NewResponseController(w),
	}
	c.end(context.DeadlineExceeded)
	w.deadlines = 0
	if err := c.SendMsg(new(consentv1.BackUpResponse)); err == nil || w.deadlines > 0 {
		t.Errorf("%v, after %d deadlines", err, w.deadlines)
	}
}

func TestInvalidOrigins(t *testing.T) {
	for _, origin := range []string{
		"*", "null", "shop.example", "https://", "ftp://a", "https://a/b", "https://a?b", "https://a@b",
	} {
		if _, err := newSiteGuard([]string{origin}); err == nil {
			t.Errorf("%s is accepted", origin)
		}
	}
}

// TestTokenWithoutTLS: a token from another machine that came in the clear is refused.
func TestTokenWithoutTLS(t *testing.T) {
	for _, tt := range []struct {
		name    string
		from    net.Addr
		secured bool
		refused bool
	}{
		{"loopback", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)}, false, false},
		{"another machine", &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1)}, false, true},
		{"another machine with TLS", &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1)}, true, false},
	} {
		request := &http.Request{Header: http.Header{"Authorization": {"Bearer a"}}}
		if tt.secured {
			request.TLS = new(tls.ConnectionState)
		}
		request = request.WithContext(withPeer(context.Background(), addressedConn{from: tt.from}))
		md, err := (&Gateway{identity: loopbackIsLocal{}}).callMetadata(request)
		if (err != nil) != tt.refused || !tt.refused && md.Get("authorization")[0] != "Bearer a" {
			t.Errorf("%s: metadata %v, error %v", tt.name, md, err)
		}
	}
}

type addressedConn struct {
	net.Conn
	from net.Addr
}

func (c addressedConn) RemoteAddr() net.Addr { return c.from }

func (addressedConn) LocalAddr() net.Addr { return nil }

// TestDocumentHasEveryRoute compares the OpenAPI document with the paths that are served.
func TestDocumentHasEveryRoute(t *testing.T) {
	var document struct {
		Paths      map[string]map[string]any
		Components struct {
			Schemas map[string]struct{ Properties map[string]any }
		}
	}
	if err := yaml.Unmarshal(openapi.Document, &document); err != nil {
		t.Fatal(err)
	}
	routes := routesOfAPI(t)
	routes["/healthz"] = map[string]route{"GET": {}}
	routes[ForwardAuthPath] = map[string]route{"GET": {}}
	for path, methods := range routes {
		for method := range methods {
			if document.Paths[path][strings.ToLower(method)] == nil {
				t.Errorf("%s %s isn't in the document", method, path)
			}
		}
	}
	if len(document.Paths) != len(routes) {
		t.Errorf("the document has %d paths, and %d are served", len(document.Paths), len(routes))
	}
	if document.Components.Schemas["Answer"].Properties["cache_for"] == nil {
		t.Error("the document has other names than the replies")
	}
}

// TestHTTPIsDocumented compares docs/errors.md with the errors. The OpenAPI document has the paths.
func TestHTTPIsDocumented(t *testing.T) {
	docs, err := os.ReadFile("../../../docs/errors.md")
	if err != nil {
		t.Fatal(err)
	}

	for _, err := range []error{
		errUnknownPath, errWrongMethod, errNotJSON, errForeignHost, errForeignOrigin, errBodyTooLarge,
		errSlowBody, errCutBody, errPlainToken,
	} {
		reason := rpcerror.Reason(rpcerror.Status(err))
		row := regexp.MustCompile(
			fmt.Sprintf(`(?m)^\| .%s. \|[^|]+\|[^|]*\b%d\b`, reason, httpStatus(err)))
		if !row.Match(docs) {
			t.Errorf("the docs lack %s or its status", reason)
		}
	}
}

// TestSlowHeaders: a client that sends nothing is disconnected.
func TestSlowHeaders(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	g, err := New(Options{Listener: listener, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}

	timeout := &g.server.ReadHeaderTimeout
	if *timeout <= 0 || *timeout > transport.HandshakeTimeout {
		t.Errorf("clients get %s for their headers", *timeout)
	}
	*timeout = time.Millisecond
	served := make(chan error, 1)
	go func() { served <- g.Serve() }()

	conn, err := net.Dial("tcp", listener.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if _, err := bufio.NewReader(conn).ReadByte(); err == nil {
		t.Error("the connection has an answer")
	}

	g.Close()
	if err := <-served; err != nil {
		t.Error(err)
	}
}

// TestUnknownDetailOnStream encodes an error that a sidecar passes on from a newer replica.
func TestUnknownDetailOnStream(t *testing.T) {
	c := call{method: transport.Method{ServerStreams: true}}
	failure := &statuspb.Status{Code: 14, Details: []*anypb.Any{{TypeUrl: "example.org/Future"}}}

	line, err := c.encode(&wire.Answers{List: []wire.Answer{{ID: 7, Status: failure}}})
	const want = `{"result":{"correlation_id":"7",` +
		`"status":{"code":14,"message":"","details":[]},"also":[]}}` + "\n"
	if got := strings.ReplaceAll(string(line), " ", ""); got != want || err != nil {
		t.Errorf("encode() = %q, %v, want %q", got, err, want)
	}
}

// brokenConnection is the response to a client that has left.
type brokenConnection struct{ httptest.ResponseRecorder }

func (*brokenConnection) Write([]byte) (int, error) { return 0, syscall.EPIPE }

// A client that closes a stream with a pending check must not look like a bug of the server.
func TestFailedWriteMeansCanceled(t *testing.T) {
	w := new(brokenConnection)
	c := &call{
		method: routesOfAPI(t)["/v1/checks:stream"]["POST"].method, ctx: t.Context(), w: w,
		conn: http.NewResponseController(w),
	}

	if err := c.SendMsg(new(consentv1.StreamCheckResponse)); status.Code(err) != codes.Canceled {
		t.Errorf("error %v, want the code Canceled", err)
	}
}
