// Package gateway serves the API as HTTP/JSON. It calls the in-process gRPC handlers through the
// same interceptors, so both APIs share authentication, limits, metrics and errors.
package gateway

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/consentd/consentd/server/internal/intake"
	"github.com/consentd/consentd/server/transport"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/stats"
)

// HTTP server limits. Each message is also subject to the gRPC limits.
const (
	// MaxBodyBytes is the maximum size of a request body or stream line. A JSON message can be up
	// to four times as large as its protobuf encoding.
	MaxBodyBytes = 4 * transport.MaxMessageBytes

	// transferTimeout is the timeout for reading a non-streaming request, and for writing a
	// response or one line of a streamed response.
	transferTimeout = time.Minute

	idleTimeout = 3 * time.Minute
)

// Services provides access to the gRPC server's methods, by full method name.
type Services interface {
	// HasUnary reports whether method is a registered unary method.
	HasUnary(method string) bool
	// CallUnary runs a unary method through the interceptors. decode fills in its request.
	CallUnary(ctx context.Context, method string, decode func(any) error) (reply any, err error)
	// CallStream runs a streaming method through the interceptors. It rejects unknown methods.
	CallStream(info *grpc.StreamServerInfo, stream grpc.ServerStream) error
	// CheckSize returns an error if a JSON request is too large to decode.
	CheckSize(method string, request []byte) error
	// CountRejected counts a request or a line that the gateway can't dispatch to a method.
	CountRejected(ctx context.Context, method string, err error)
	// CountRejectedVisitor counts a forward-auth request without a usable id.
	CountRejectedVisitor(reason string)
	// IsServing reports whether the server's health is SERVING.
	IsServing(ctx context.Context) bool
	// IsStopping reports whether the process is about to exit. A sidecar is then still SERVING.
	IsStopping() bool
	// HandlePanic logs a recovered panic and returns the error to send to the client.
	HandlePanic(ctx context.Context, value any) error
}

// Identity identifies connections the same way as the gRPC server.
type Identity interface {
	// AuthInfo returns the TLS information that the interceptors use to identify the caller.
	AuthInfo(state *tls.ConnectionState) credentials.AuthInfo
	// IsLocal reports whether the other end of a connection is on this machine.
	IsLocal(addr net.Addr) bool
}

// Certificate is the server's own TLS certificate.
type Certificate interface {
	// Covers reports whether the certificate is valid for a host name.
	Covers(host string) bool
}

// Options configure a gateway. Listener, Services, Identity and Logger are required.
type Options struct {
	Listener net.Listener
	Services Services
	Identity Identity
	Logger   *slog.Logger

	// AllowOrigins lists the origins that may use the API, such as https://shop.example.
	AllowOrigins []string
	// Certificate is nil if the listener's certificate isn't known.
	Certificate Certificate
	// Authenticates is set if every call requires a token or a client certificate.
	Authenticates bool
	// Stats observes all calls. It may be nil.
	Stats stats.Handler
	// Intake paces checks, lists and new connections. It may be nil.
	Intake *intake.Queue
	// MaxConnectionAge is the age at which clients are asked to reconnect, or 0 for no limit.
	MaxConnectionAge time.Duration
}

// Gateway serves HTTP requests by calling the methods of a gRPC server.
type Gateway struct {
	listener net.Listener
	services Services
	identity Identity
	logger   *slog.Logger
	stats    stats.Handler
	intake   *intake.Queue
	maxAge   maxAge

	guard  *siteGuard
	routes routeTable
	server *http.Server

	// Each running call holds a read lock. EndCalls takes the write lock, and never releases it.
	calls    sync.RWMutex
	endCalls sync.Once
}

// New creates a gateway without starting it. It returns an error if an origin is invalid.
func New(o Options) (*Gateway, error) {
	guard, err := newSiteGuard(o.AllowOrigins)
	if err != nil {
		return nil, err
	}
	guard.certificate = o.Certificate
	guard.authenticates = o.Authenticates

	routes, err := newRoutes()
	if err != nil {
		return nil, err
	}

	g := &Gateway{
		listener: o.Listener,
		services: o.Services,
		identity: o.Identity,
		logger:   o.Logger,
		stats:    o.Stats,
		intake:   o.Intake,
		maxAge:   maxAge(o.MaxConnectionAge),
		guard:    guard,
		routes:   routes,
	}
	routes.addPage("/openapi.yaml", serveOpenAPI)
	routes.addPage("/healthz", g.serveHealth)
	routes.addPage("/readyz", g.serveHealth)
	routes.addPage("/livez", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprintln(w, "ok") })
	g.server = newHTTPServer(g, g.maxAge, o.Logger)
	g.server.ConnState = g.paceConnection
	return g, nil
}

// paceConnection delays a new connection. The HTTP server reports that state from its accept loop,
// so the TLS handshake and all later connections wait too.
func (g *Gateway) paceConnection(_ net.Conn, state http.ConnState) {
	if state == http.StateNew {
		g.intake.AdmitHTTPConnection()
	}
}

func newHTTPServer(handler http.Handler, age maxAge, logger *slog.Logger) *http.Server {
	protocols := new(http.Protocols)
	protocols.SetHTTP1(true)
	protocols.SetHTTP2(true)
	protocols.SetUnencryptedHTTP2(true)

	return &http.Server{
		Handler:           handler,
		Protocols:         protocols,
		ReadHeaderTimeout: transport.HandshakeTimeout,
		ReadTimeout:       transferTimeout,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    transport.MaxHeaderBytes,
		ConnContext: func(ctx context.Context, conn net.Conn) context.Context {
			return age.withExpiry(WithPeer(ctx, conn))
		},

		// Log at debug level, because these errors are caused by clients, such as aborted
		// handshakes.
		ErrorLog: slog.NewLogLogger(logger.Handler(), slog.LevelDebug),
	}
}

// Serve answers requests until ShutDown or Close.
func (g *Gateway) Serve() error {
	if err := g.server.Serve(g.listener); !errors.Is(err, http.ErrServerClosed) {
		return fmt.Errorf("server: failed to serve HTTP: %w", err)
	}
	return nil
}

// ShutDown refuses new connections. It returns once the running requests are finished, or after the
// grace period. It does nothing for a nil gateway.
func (g *Gateway) ShutDown(ctx context.Context) {
	if g == nil {
		return
	}

	ctx, cancel := context.WithTimeout(ctx, transport.DrainGrace)
	defer cancel()
	_ = g.server.Shutdown(ctx) // Close aborts the remaining requests
}

// EndCalls rejects new calls, and waits for the handlers that are running. It does nothing for a
// nil gateway.
func (g *Gateway) EndCalls() {
	if g != nil {
		g.endCalls.Do(g.calls.Lock)
	}
}

// TakesCalls reports whether the gateway still accepts calls. See EndCalls.
func (g *Gateway) TakesCalls() bool {
	if !g.calls.TryRLock() {
		return false
	}
	g.calls.RUnlock()
	return true
}

// Close aborts the requests in flight. It does nothing for a nil gateway.
func (g *Gateway) Close() {
	if g == nil {
		return
	}

	_ = g.server.Close()
	_ = g.listener.Close() // the HTTP server closes only a listener that it has served
}
