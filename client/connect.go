package client

import (
	"cmp"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/consentd/consentd/internal/api/serveraddr"
	"github.com/consentd/consentd/internal/lib/logs"
	"github.com/consentd/consentd/proto/wire"
	"google.golang.org/grpc"
	"google.golang.org/grpc/backoff"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	_ "google.golang.org/grpc/health" // enables client-side health checks
	"google.golang.org/grpc/keepalive"
)

// ErrPlaintext is returned for a remote target without TLS, because others on the network could
// read requests and forge answers.
var ErrPlaintext = errors.New("the target is on another machine, and the connection isn't " +
	"encrypted: use TLS, or allow plaintext explicitly")

const (
	// maxReply is the maximum response size in bytes. It must accommodate large batches, and
	// explanations of a whole policy.
	maxReply = 32 << 20
	// flowWindow is the HTTP/2 flow-control window in bytes. It is fixed, because gRPC's BDP
	// estimator sends a ping with nearly every message on a quiet connection. At 50 ms latency, a
	// near cache still receives 20 MB of changes per second.
	flowWindow = 1 << 20
	// pingInterval must exceed ten seconds, because servers disconnect clients that ping more
	// often.
	pingInterval = 15 * time.Second
	pingTimeout  = 5 * time.Second
	// The reconnect backoff is short, because no call succeeds while the only replica is
	// disconnected, and local dials cost almost nothing. Address changes are handled separately, by
	// dnsBuilder.
	minDialBackoff      = 50 * time.Millisecond
	maxDialBackoff      = time.Second
	maxLocalDialBackoff = 250 * time.Millisecond
	connectTimeout      = 2 * time.Second
	// dialJitter spreads reconnects over the backoff interval, to avoid a thundering herd after a
	// replica restarts.
	dialJitter = 0.5
)

// serviceConfig balances calls over all healthy replicas. A replica that is stale or shutting down
// fails its health check well before it closes the connection.
const serviceConfig = `{"loadBalancingConfig": [{"` + lbPolicyName + `": {}}],
	"healthCheckConfig": {"serviceName": ""}}`

// ConnOptions configure a connection. The zero value is for targets on this machine.
type ConnOptions struct {
	TLS       *tls.Config       // nil disables TLS
	Plaintext bool              // allows remote connections without TLS
	TokenFile string            // see WithTokenFile
	Token     string            // see WithToken; TokenFile takes precedence
	UserAgent string            // default: gRPC's own
	More      []grpc.DialOption // applied last, for example interceptors or a dialer

	fallbacks []*fallback // see WithFallback
}

// Connect returns a connection to one or more replicas. The target is "host:port",
// "dns:///host:port" for every address that the name resolves to, "unix:///path" for a socket, or a
// comma-separated list of these. Calls are balanced over the nearest ready replicas, and fail over
// if no replica has processed them yet. Connect doesn't block: it dials on the first call, and
// reconnects automatically. It returns ErrTarget, ErrPlaintext or ErrTokenPlaintext for an invalid
// target.
//
// DNS names are re-resolved when a connection fails (at most once per second), and periodically,
// backing off from 1 to 30 seconds. Unresponsive replicas are avoided. Their pending calls fail
// with codes.Unavailable as soon as another replica responds, or new connections have failed too.
func Connect(to string, o ConnOptions) (*grpc.ClientConn, error) {
	return connect(to, o, &shared{warnLimiter: logs.NewLimiter(warnInterval, time.Now)})
}

// connect implements Connect. The load-balancing policy registers itself with c when gRPC builds
// it.
func connect(to string, o ConnOptions, c *shared) (*grpc.ClientConn, error) {
	t, err := o.parse(to)
	if err != nil {
		return nil, err
	}

	// Fallbacks are additional endpoints, so they turn any target into a list.
	name := t.name()
	for _, f := range o.fallbacks {
		if f.err != nil {
			return nil, fmt.Errorf("fallback %s: %w", f.given, f.err)
		}
		name = listName
	}

	conn, err := grpc.NewClient(name, o.dialOptions(t, c)...)
	if err != nil {
		return nil, fmt.Errorf("target %q: %w", to, err)
	}
	return conn, nil
}

// dialOptions returns the gRPC dial options for a target.
func (o ConnOptions) dialOptions(t target, c *shared) []grpc.DialOption {
	transport := o.transport(t)
	transport.client = c

	longestBackoff := maxLocalDialBackoff
	if _, isRemote := t.remote(); isRemote || len(o.fallbacks) > 0 {
		longestBackoff = maxDialBackoff
	}

	options := []grpc.DialOption{
		grpc.WithTransportCredentials(transport),
		grpc.WithChainUnaryInterceptor(c.trackUnary),
		grpc.WithChainStreamInterceptor(c.trackStream),
		grpc.WithDefaultServiceConfig(serviceConfig),
		grpc.WithDisableServiceConfig(), // don't let DNS override the load-balancing policy
		grpc.WithResolvers(listBuilder{t, o.fallbacks}, dnsBuilder{net.DefaultResolver.LookupHost}),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(maxReply),
			grpc.ForceCodecV2(wire.NewCodec())),
		grpc.WithStaticStreamWindowSize(flowWindow),
		grpc.WithStaticConnWindowSize(flowWindow),
		grpc.WithKeepaliveParams(keepalive.ClientParameters{
			Time:                pingInterval,
			Timeout:             pingTimeout,
			PermitWithoutStream: true,
		}),
		grpc.WithConnectParams(grpc.ConnectParams{
			Backoff: backoff.Config{
				BaseDelay:  minDialBackoff,
				Multiplier: 1.6,
				Jitter:     dialJitter,
				MaxDelay:   longestBackoff,
			},
			MinConnectTimeout: connectTimeout,
		}),
	}

	if o.UserAgent != "" {
		options = append(options, grpc.WithUserAgent(o.UserAgent))
	}
	if token := o.token(); token != nil || len(o.fallbacks) > 0 {
		options = append(options, grpc.WithPerRPCCredentials(serverTokens{token}))
	}
	return append(options, o.More...)
}

// parse parses a target. It rejects a remote target without TLS, unless plaintext is allowed and
// there is no token.
func (o ConnOptions) parse(to string) (target, error) {
	t, err := parseTarget(to)
	if err != nil {
		return target{}, err
	}

	if p, found := t.remote(); found && o.TLS == nil {
		switch {
		case o.token() != nil:
			return target{}, fmt.Errorf("%s: %w", p, ErrTokenPlaintext)
		case !o.Plaintext:
			return target{}, fmt.Errorf("%s: %w", p, ErrPlaintext)
		}
	}
	return t, nil
}

// token returns the credentials that send the token, or nil.
func (o ConnOptions) token() credentials.PerRPCCredentials {
	switch {
	case o.TokenFile != "":
		return TokenCredentials(o.TokenFile)
	case o.Token != "":
		return &tokenCredentials{header: tokenHeaders(o.Token)}
	default:
		return nil
	}
}

// transport returns the credentials for the connections of a target.
func (o ConnOptions) transport(t target) trackedCredentials {
	if o.TLS == nil {
		return trackedCredentials{TransportCredentials: insecure.NewCredentials()}
	}
	transport := trackedCredentials{
		TransportCredentials: credentials.NewTLS(o.TLS),
		serverName:           o.TLS.ServerName,
	}

	// Reload the CA file from TLSFiles.Config, unless the program has replaced RootCAs.
	if ca, found := o.TLS.ClientSessionCache.(*caFile); found && o.TLS.RootCAs == ca.first {
		transport.config = o.TLS
		transport.ca = ca
	}

	isSocket := func(endpoint serveraddr.Address) bool { return endpoint.Socket != "" }
	transport.hasSockets = len(t.endpoints) > 1 && slices.ContainsFunc(t.endpoints, isSocket)
	return transport
}

// ErrTarget is returned for an invalid target.
var ErrTarget = serveraddr.ErrInvalid

// listScheme is the internal resolver scheme for targets with several endpoints.
const listScheme, listName = "consentd", "consentd:///list"

// target is one endpoint or a list of them.
type target struct{ endpoints []serveraddr.Address }

// parseTarget returns the endpoints of a target, or ErrTarget.
func parseTarget(text string) (t target, err error) {
	t.endpoints, err = serveraddr.ParseList(text)
	for i := range t.endpoints {
		if p := &t.endpoints[i]; p.Socket == "" {
			p.Host = cmp.Or(p.Host, "localhost")
		}
	}
	return t, err
}

// remote returns an endpoint on another machine, if there is one.
func (t target) remote() (p serveraddr.Address, found bool) {
	at := slices.IndexFunc(t.endpoints, func(p serveraddr.Address) bool { return !p.IsLocal() })
	if at < 0 {
		return p, false
	}
	return t.endpoints[at], true
}

// name returns the gRPC target string. A single hostname goes to dnsBuilder, which re-resolves it
// periodically and treats each address as a replica. An endpoint list is static.
func (t target) name() string {
	switch first := t.endpoints[0]; {
	case len(t.endpoints) > 1:
		return listName
	case first.Socket != "":
		return first.String()
	default:
		return "dns:///" + first.String()
	}
}

// authorityOf returns the name that a server's certificate must have.
func authorityOf(p serveraddr.Address) string {
	if p.Socket != "" {
		return "localhost"
	}
	return p.String()
}
