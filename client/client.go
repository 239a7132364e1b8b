// Package client is the Go SDK of consentd: may this purpose be pursued, for this subject, over
// this channel, now?
//
// Dial one Client and share it between all goroutines. Their checks share one stream, or are
// answered from the process's own memory, see WithNearCache. A denial is an answer, and an unknown
// answer is an error. The zero Answer denies, and Allowed is false on every error.
package client

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"google.golang.org/grpc"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"

	"github.com/consentd/consentd/client/internal/nearcache"
	"github.com/consentd/consentd/internal/logs"
	"github.com/consentd/consentd/internal/pause"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// Client checks permissions and writes events. It is safe for concurrent use, and a process should
// share one. Close it after use.
type Client struct {
	*shared
	tenant string
	// The tenant in requests: empty if none was given, which servers may refuse.
	requestTenant string
}

// shared is the state that clients for several tenants share.
type shared struct {
	o              options
	conn           *grpc.ClientConn
	lbPolicy       atomic.Pointer[lbPolicy] // of conn; nil before its first use
	permissions    consentv1.PermissionServiceClient
	records        consentv1.RecordServiceClient
	streams        streamPool
	near           *nearChecker // nil without a near cache
	session        sessionToken // of writes
	leader         leaderClock
	seen           sessionToken // of answers; empty without fallbacks
	batchThrottle  throttle
	mistakeLimiter *logs.Limiter
	unanswered     unanswered
	breaker        breaker
	comparisons    comparisons
	closeOnce      sync.Once
}

// Dial connects to consentd at a target in the format of Connect. It returns once a replica is
// ready, or with the last error when the context ends, or after five seconds if that has no
// deadline. With WithoutWaiting it returns at once.
func Dial(ctx context.Context, target string, opts ...Option) (*Client, error) {
	o := options{timeout: defaultTimeout, logger: slog.New(slog.DiscardHandler), now: time.Now}
	o.conn.UserAgent = "consentd-go"
	for _, change := range opts {
		change(&o)
	}
	o.writeTimeout = cmp.Or(o.writeTimeout, max(o.timeout, defaultTimeout))
	for _, tenant := range append([]string{o.tenant}, o.nearTenants...) {
		if !utf8.ValidString(tenant) {
			return nil, notText("tenant")
		}
	}
	c := &Client{tenant: cmp.Or(o.tenant, defaultTenant), requestTenant: o.tenant, shared: &shared{
		o: o, mistakeLimiter: logs.NewLimiter(mistakeInterval, o.now),
		unanswered:    unanswered{limiter: logs.NewLimiter(unansweredInterval, o.now)},
		batchThrottle: throttle{window: initialWindow},
		comparisons:   comparisons{compared: map[Comparison]uint64{}},
	}}
	var err error
	if c.conn, err = connect(target, o.conn, c.shared); err != nil {
		return nil, err
	}
	c.permissions = consentv1.NewPermissionServiceClient(c.conn)
	c.records = consentv1.NewRecordServiceClient(c.conn)
	c.streams.client = c.permissions
	c.streams.ctx, c.streams.cancel = context.WithCancel(withRoute(context.Background()))
	if err := c.openNear(); err != nil {
		c.Close()
		return nil, err
	}
	if o.lazy {
		return c, nil
	}
	if err := c.Ready(ctx); err != nil {
		c.Close()
		return nil, fmt.Errorf("dialing %s: %w", target, err)
	}
	return c, nil
}

// Ready returns nil once a replica is ready and so is the near cache, if there is one. When the
// context ends, or after five seconds if that has no deadline, it returns the last error.
func (c *Client) Ready(ctx context.Context) error {
	ctx, cancel := withTimeout(ctx, defaultTimeout)
	defer cancel()
	var backoff retryBackoff
	var lastErr error
	for {
		_, err := healthpb.NewHealthClient(c.conn).Check(ctx, &healthpb.HealthCheckRequest{})
		err = errorOf(err)
		if err != nil && (isAny(err, errHTTPPort) || strings.Contains(err.Error(), httpPort)) {
			return asError(errHTTPPort)
		}
		if isAny(err, ErrUnimplemented) { // a server without health checks counts as ready
			err = nil
		}
		if err == nil && c.near != nil {
			err = c.near.Ready()
		}
		if err == nil || errors.Is(err, ErrInvalid) { // time doesn't fix it
			return err
		}
		// An attempt that the context ended has a less precise error than the previous one.
		if lastErr == nil || ctx.Err() == nil {
			lastErr = err
		}
		if pause.For(ctx, backoff.next(err)) != nil {
			return lastErr
		}
	}
}

// ForTenant returns a client for another tenant, which shares the connection, the stream and the
// near cache with this one.
func (c *Client) ForTenant(name string) *Client {
	return &Client{shared: c.shared, tenant: cmp.Or(name, defaultTenant), requestTenant: name}
}

// Conn returns the connection, for RPCs without a method of Client.
func (c *Client) Conn() grpc.ClientConnInterface { return c.conn }

// Close closes the connection and the near cache of this client and of all clients that share them.
// Running and later calls return ErrClosed. Close may be called more than once.
func (c *Client) Close() {
	c.closeOnce.Do(func() {
		c.comparisons.mu.Lock()
		sent := c.comparisons.sent
		c.comparisons.mu.Unlock()
		if sent != nil {
			select {
			case <-sent:
			case <-time.After(comparisonsEnd):
			}
		}
		c.streams.close()
		if c.near != nil {
			c.near.Close()
		}
		c.conn.Close() //nolint:errcheck // it fails only if it was closed before
	})
}

// withTimeout returns a context that ends after d, unless it has a deadline already.
func withTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	if _, hasDeadline := ctx.Deadline(); hasDeadline {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, d)
}

const (
	defaultTenant  = nearcache.DefaultTenant
	defaultTimeout = 5 * time.Second        // of questions, writes and Dial
	defaultBound   = nearcache.DefaultBound // staleness bound until a reply includes the actual one
)

// Option configures a Client.
type Option func(*options)

type options struct {
	conn         ConnOptions
	tenant       string
	timeout      time.Duration
	writeTimeout time.Duration // 0 for the default
	maxStaleness time.Duration
	nearBytes    int64
	nearTenants  []string
	unary        bool
	lazy         bool
	logger       *slog.Logger // of the near cache
	mistakes     *slog.Logger // nil for slog.Default()
	onDifference func(Difference)
	now          func() time.Time
}

// WithTenant sets the tenant whose subjects are checked. The default is the tenant "default",
// except that servers with --require-tenant return ErrInvalid for calls without a tenant. See also
// Client.ForTenant.
func WithTenant(name string) Option {
	return func(o *options) { o.tenant = name }
}

// WithTimeout limits a question whose context has no deadline, including all retries. The default
// is 5 s. It doesn't limit Dial, and jobs are repeated for a minute at least: see CheckSegment.
func WithTimeout(d time.Duration) Option { return func(o *options) { o.timeout = d } }

// WithWriteTimeout limits a write whose context has no deadline, including all retries, and for how
// long an import waits without progress. The default is 5 s, or the value of WithTimeout if that is
// longer, because an opt-out that gets lost is worse than a slow page.
func WithWriteTimeout(d time.Duration) Option { return func(o *options) { o.writeTimeout = d } }

// WithMaxStaleness rejects answers from data that may be d old or older. It can only lower the
// cluster's bound.
func WithMaxStaleness(d time.Duration) Option { return func(o *options) { o.maxStaleness = d } }

// WithNearCache answers checks from the process's own memory. Bytes limits its size and must be at
// least 16 MiB. Missing records are requested once. A change stream from the replicas keeps the
// cache current: it never answers from data older than the staleness bound, and checks that it
// can't answer go to a replica. It holds subjects of the given tenants; the default is the tenant
// of WithTenant.
func WithNearCache(bytes int64, tenants ...string) Option {
	return func(o *options) { o.nearBytes, o.nearTenants = bytes, tenants }
}

// WithTLS encrypts the connection and verifies the server, as configured. TLSFiles make a
// configuration from files.
func WithTLS(c *tls.Config) Option { return func(o *options) { o.conn.TLS = c } }

// WithTokenFile sends the token in a file with every call. The file is read again when it changes.
// Dial returns ErrTokenPlaintext for a target on another machine without TLS.
func WithTokenFile(path string) Option { return func(o *options) { o.conn.TokenFile = path } }

// WithToken sends a token with every call, like WithTokenFile. Use it for a token that must not be
// in a file, such as the token of a user of your pages.
func WithToken(token string) Option { return func(o *options) { o.conn.Token = token } }

// WithPlaintext allows targets on other machines without TLS, for networks with their own
// encryption, like a service mesh.
func WithPlaintext() Option { return func(o *options) { o.conn.Plaintext = true } }

// WithLogger sets the client's logger. It receives errors that only a developer can fix: errors
// hidden by Allowed, an address of the HTTP API while others answer, and names in written events
// that no policy covers. While questions get no answer, it receives one line a minute, see
// Client.Unanswered. The default for these is slog.Default(). It also receives interruptions of the
// near cache's change stream, which aren't logged by default.
func WithLogger(l *slog.Logger) Option { return func(o *options) { o.logger, o.mistakes = l, l } }

// WithDialOptions adds gRPC options to the connection, for example for tracing.
func WithDialOptions(more ...grpc.DialOption) Option {
	return func(o *options) { o.conn.More = append(o.conn.More, more...) }
}

// WithUnaryCalls sends each check as a unary call instead of using the shared stream. It is slower,
// but lets a proxy balance the calls over replicas.
func WithUnaryCalls() Option { return func(o *options) { o.unary = true } }

// WithoutWaiting makes Dial return at once. Calls fail until a replica can be reached.
func WithoutWaiting() Option { return func(o *options) { o.lazy = true } }
