// Package daemon provides the process setup that replicas and sidecars share: listeners, TLS,
// authentication, metrics, tracing, the ready file and resource limits.
package daemon

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"runtime"
	"slices"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/api/serveraddr"
	"github.com/consentd/consentd/internal/lib/certs"
	"github.com/consentd/consentd/server"
	"github.com/consentd/consentd/server/callers"
	"github.com/consentd/consentd/server/ops"
	"github.com/consentd/consentd/server/transport"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/spf13/cobra"
)

// AllowNetworkFlag allows listen addresses that other machines can reach.
const AllowNetworkFlag = "allow-unauthenticated-network-access"

const opsFlag, defaultOps = "ops-listen", "127.0.0.1:7434"

// EndpointConfig holds the flags that serve and sidecar have in common.
type EndpointConfig struct {
	Listen        []string
	OpsListen     string
	DrainTimeout  time.Duration
	ShutdownDelay time.Duration
	readyFile     string
	LogLevel      slog.Level
	pprof         bool
	AllowNetwork  bool
	maxInFlight   int
	HTTPListen    string
	httpOrigins   []string
	tracing       tracingConfig

	RequireTenant bool
	IsDev         bool // gives every local user all roles

	Cert, key string
	clientCA  string
	Callers   string
}

// Add adds the flags to a command.
func (f *EndpointConfig) Add(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringSliceVar(&f.Listen, "listen", []string{cli.DefaultAddr},
		"listen address of the gRPC API: host:port (port 0 picks a free port) or unix:///path "+
			"(mode 0660); repeatable")
	flags.StringVar(&f.OpsListen, opsFlag, defaultOps,
		"listen address of /metrics, /livez and /readyz")

	flags.DurationVar(&f.DrainTimeout, "drain-timeout", 30*time.Second,
		"time for in-flight requests to finish after SIGTERM and --shutdown-delay")
	flags.DurationVar(&f.ShutdownDelay, "shutdown-delay", 0,
		"time to keep serving after SIGTERM while /readyz fails, for load balancers and for "+
			"applications that shut down at the same time")
	flags.StringVar(&f.readyFile, "ready-file", "",
		"JSON `FILE` to create when the server is ready and remove on exit; contains listen, "+
			"ops_listen, http_listen and pid")

	flags.TextVar(&f.LogLevel, "log-level", slog.LevelInfo,
		"log `level`: debug, info, warn or error; replicas write the audit log at every level")
	flags.BoolVar(&f.pprof, "pprof", false, "serve Go profiles at /debug/pprof/ on --ops-listen")
	flags.IntVar(&f.maxInFlight, "max-in-flight", server.DefaultInFlight,
		"concurrency limit; excess requests are rejected with OVERLOADED, large batches first")
	flags.BoolVar(&f.RequireTenant, "require-tenant", false,
		"reject requests without a tenant; set this on all servers (default: such requests use "+
			"the tenant \"default\")")

	flags.BoolVar(&f.AllowNetwork, AllowNetworkFlag, false,
		"allow non-loopback --listen addresses without --callers; anyone who can connect can "+
			"then read and change every record")

	flags.StringVar(&f.HTTPListen, "http-listen", "",
		"listen address of the HTTP/JSON API, such as 127.0.0.1:7436 or unix:///path (default: "+
			"off)")
	flags.StringSliceVar(&f.httpOrigins, "http-allow-origin", nil,
		"origin `URL` that may call the HTTP API from a browser (CORS), such as "+
			"https://shop.example; repeatable")

	flags.StringVar(&f.Cert, "tls-cert", "",
		"server certificate `FILE`, including intermediates; enables TLS for remote callers")
	flags.StringVar(&f.key, "tls-key", "", "private key `FILE` for --tls-cert")
	flags.StringVar(&f.clientCA, "tls-client-ca", "",
		"CA certificate `FILE` for verifying callers' client certificates (mTLS)")
	flags.StringVar(&f.Callers, "callers", "",
		"`FILE` with callers, their roles and rate limits; enables authentication and "+
			"authorization (default: only this user and root may read records or administer)")

	f.tracing.add(cmd)
}

// Validate returns an error for invalid flags.
func (f *EndpointConfig) Validate() error {
	if len(f.Listen) == 0 {
		return cli.UsageErrorf("--listen is empty: specify an address")
	}
	addresses := append(slices.Clone(f.Listen), f.OpsListen)
	if f.HTTPListen != "" {
		addresses = append(addresses, f.HTTPListen)
	}
	for _, addr := range addresses {
		if _, err := serveraddr.Parse(addr); err != nil {
			return cli.UsageErrorf("invalid listen address %q: use host:port or unix:///path",
				addr)
		}
	}

	switch {
	case f.maxInFlight < 1:
		return cli.UsageErrorf("--max-in-flight %d must be at least 1", f.maxInFlight)
	case f.DrainTimeout <= 0:
		return cli.UsageErrorf("--drain-timeout %s must be greater than 0s", f.DrainTimeout)
	case f.ShutdownDelay < 0:
		return cli.UsageErrorf("--shutdown-delay %s must be 0s or more", f.ShutdownDelay)
	case (f.Cert == "") != (f.key == ""):
		return cli.UsageErrorf("--tls-cert and --tls-key must be set together")
	case f.clientCA != "" && f.Cert == "":
		return cli.UsageErrorf("--tls-client-ca requires --tls-cert and --tls-key")
	case f.HTTPListen == "" && len(f.httpOrigins) > 0:
		return cli.UsageErrorf("--http-allow-origin requires --http-listen")
	}

	if err := server.CheckOrigins(f.httpOrigins); err != nil {
		return cli.UsageErrorf("--http-allow-origin: %w", err)
	}
	return f.tracing.validate()
}

// Endpoints manages a server's API listeners, metrics, probes and ready file.
type Endpoints struct {
	config      *EndpointConfig
	Log         *slog.Logger
	logLevel    *slog.LevelVar
	version     string
	Listeners   []net.Listener
	opsListener net.Listener
	http        net.Listener // nil without --http-listen
	Metrics     *prometheus.Registry
	tracing     *tracing
	Security    Security
	Stopping    atomic.Bool
}

// NewEndpoints sets up logging and metrics. Call Listen to open the listeners.
func NewEndpoints(c *cli.Context, config *EndpointConfig) Endpoints {
	metrics, v := prometheus.NewRegistry(), c.Version
	metrics.MustRegister(collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}),
		prometheus.NewGaugeFunc(prometheus.GaugeOpts{
			Name: "consentd_build_info",
			Help: "A metric with a constant value of 1, labeled by version, commit and Go " +
				"version of consentd.",
			ConstLabels: prometheus.Labels{
				"version":   v.Version,
				"commit":    v.Commit,
				"goversion": v.Go,
			},
		}, func() float64 { return 1 }))
	metrics.MustRegister(collectorFunc(memoryMetrics))
	level := new(slog.LevelVar)
	level.Set(config.LogLevel)
	log := c.NewLogger(level)
	return Endpoints{
		config:   config,
		Log:      log,
		logLevel: level,
		Metrics:  metrics,
		version:  v.Version,
	}
}

// Listen opens all listeners. The caller must call Close, even if Listen fails.
func (f *Endpoints) Listen(ctx context.Context) (err error) {
	for _, addr := range f.config.Listen {
		listener, err := f.listenOn(ctx, "listen", addr)
		if err != nil {
			return err
		}
		f.Listeners = append(f.Listeners, listener)
	}
	if f.opsListener, err = f.listenOn(ctx, opsFlag, f.config.OpsListen); err != nil {
		return err
	}
	if f.config.HTTPListen != "" {
		f.http, err = f.listenOn(ctx, "http-listen", f.config.HTTPListen)
	}
	return err
}

// listenOn listens on the address given by a flag.
func (f *Endpoints) listenOn(ctx context.Context, flag, addr string) (net.Listener, error) {
	listener, err := transport.Listen(
		ctx, addr, transport.ListenOptions{AllowNonLoopback: f.config.mayListenOnNetwork()},
	)
	switch isNetwork := errors.Is(err, transport.ErrNotLoopback); {
	case isNetwork && f.config.Callers != "":
		return nil, cli.UsageErrorf("other machines can reach %s, and tokens would be sent in "+
			"clear text.\nSet --tls-cert and --tls-key, or listen on 127.0.0.1, [::1] or a unix "+
			"socket", addr)
	case isNetwork:
		return nil, cli.UsageErrorf("callers aren't authenticated, and other machines can reach "+
			"%s: they could read and change every record.\nSet --callers, --tls-cert and "+
			"--tls-key, or listen on 127.0.0.1, [::1] or a unix socket. On a trusted network, "+
			"allow it with --%s", addr, AllowNetworkFlag)
	case errors.Is(err, syscall.EADDRINUSE):
		return nil, fmt.Errorf("--%s %s is already in use: stop the other process, or set another "+
			"address with --%s", flag, addr, flag)
	case err != nil:
		return nil, fmt.Errorf("failed to listen on --%s %s: %w", flag, addr, err)
	}
	return limitConnections(listener, flag == opsFlag, f.Log), nil
}

// Close closes the listeners, and stops watching the callers and TLS files.
func (f *Endpoints) Close() {
	for _, listener := range append(f.Listeners, f.opsListener, f.http) {
		if listener != nil {
			_ = listener.Close() // may already be closed
		}
	}
	if f.Security.Callers != nil {
		f.Security.Callers.Close()
	}
	if f.Security.TLS != nil {
		f.Security.TLS.Close()
	}
}

// ServeOps serves metrics and probes. It starts before the process is ready, so that a supervisor
// can tell a slow start from a dead process. It authenticates callers if the listener is reachable
// from other hosts.
func (f *Endpoints) ServeOps(
	ready func() error, middleware ...func(http.Handler) http.Handler,
) *http.Server {
	o := ops.Options{
		Gatherer:   f.Metrics,
		Ready:      ready,
		Profiling:  f.config.pprof,
		LogLevel:   f.logLevel,
		Logger:     f.Log,
		AdminUsers: f.config.adminUsers(),
	}
	listener := f.opsListener
	if f.Security.Callers != nil && isOnNetwork(listener) {
		o.Callers, listener = f.Security.Callers, f.Security.TLS.Listener(listener)
		o.AdminUsers = nil // roles take their place
	}

	handler := ops.NewHandler(o)
	for _, wrap := range middleware {
		handler = wrap(handler)
	}
	ops := &http.Server{
		Handler:           handler,
		ConnContext:       ops.ConnContext,
		ReadHeaderTimeout: 5 * time.Second,
		ErrorLog:          slog.NewLogLogger(f.Log.Handler(), slog.LevelWarn),
	}
	go func() {
		if err := ops.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
			f.Log.Error("failed to serve --ops-listen", "error", err)
		}
	}()
	return ops
}

// AnnounceReady writes the ready file and logs the addresses.
func (f *Endpoints) AnnounceReady() error {
	ready := f.ReadyOutput()
	if err := f.writeReadyFile(ready); err != nil {
		return err
	}

	warnOfCPUQuota(os.DirFS("/"), runtime.NumCPU(), f.Log)

	attributes := []any{"listen", ready.Listen, "ops_listen", ready.OpsListen}
	if ready.HTTPListen != "" {
		attributes = append(attributes, "http_listen", ready.HTTPListen)
	}
	f.Log.Info("ready", append(attributes, "version", f.version)...)
	return nil
}

// DelayStop makes /readyz fail, and returns a context that expires after --shutdown-delay.
func (f *Endpoints) DelayStop() (context.Context, context.CancelFunc) {
	f.Stopping.Store(true)
	f.Log.Info("shutting down, still accepting calls", "delay", f.config.ShutdownDelay)
	return context.WithTimeout(context.Background(), f.config.ShutdownDelay)
}

// Drain waits for in-flight calls. Calls that outlast the timeout are canceled without an error.
func (f *Endpoints) Drain(services *server.Server) error {
	f.Stopping.Store(true)
	ctx, cancel := context.WithTimeout(context.Background(), f.config.DrainTimeout)
	defer cancel()
	err := services.Drain(ctx)
	if f.tracing != nil { // export the last spans
		flushing, cancel := context.WithTimeout(ctx, flushTimeout)
		defer cancel()
		_ = f.tracing.provider.Shutdown(flushing) // loggedExporter has logged the error
	}
	if errors.Is(err, context.DeadlineExceeded) {
		f.Log.Warn("canceled calls that were still running", "timeout", f.config.DrainTimeout)
		return nil
	}
	return err
}

// AddrOf returns the address of a listener in the format of --addr, with its actual port.
func AddrOf(listener net.Listener) string {
	if listener.Addr().Network() == "unix" {
		return "unix://" + listener.Addr().String()
	}
	return listener.Addr().String()
}

// ReadyOutput is the ready file's content: the bound addresses, in --addr format.
type ReadyOutput struct {
	Listen     []string `json:"listen"`
	OpsListen  string   `json:"ops_listen"`
	HTTPListen string   `json:"http_listen,omitempty"`
	PID        int      `json:"pid"`
}

// ReadyOutput returns the addresses of the listeners.
func (f *Endpoints) ReadyOutput() ReadyOutput {
	ready := ReadyOutput{OpsListen: AddrOf(f.opsListener), PID: os.Getpid()}
	for _, listener := range f.Listeners {
		ready.Listen = append(ready.Listen, AddrOf(listener))
	}
	if f.http != nil {
		ready.HTTPListen = AddrOf(f.http)
	}
	return ready
}

// mayListenOnNetwork reports whether non-loopback addresses are allowed. With authentication, TLS
// is mandatory, because tokens would otherwise be sent in cleartext.
func (f *EndpointConfig) mayListenOnNetwork() bool {
	if f.Callers != "" {
		return f.Cert != ""
	}
	return f.AllowNetwork
}

// adminUsers returns the local users who may read records and administer the server where it
// asks for no token, or nil if the user makes no difference.
func (f *EndpointConfig) adminUsers() []int {
	if f.Callers == "" && (f.AllowNetwork || f.IsDev) {
		return nil
	}

	const root = 0
	return []int{root, os.Geteuid()}
}

// isOnNetwork reports whether other machines can reach a listener, which may be nil.
func isOnNetwork(l net.Listener) bool {
	if l == nil {
		return false
	}
	tcp, ok := l.Addr().(*net.TCPAddr)
	return ok && !tcp.IP.IsLoopback()
}

// Security holds the authentication and TLS state. Unused fields are nil.
type Security struct {
	Callers  *callers.File
	TLS      *transport.TLS
	Upstream *certs.Store // the client certificate that a sidecar presents to replicas
}

// PeerTLS provides the certificates with which replicas authenticate each other, and their store
// for the metrics.
type PeerTLS interface {
	transport.PeerTLS
	Certs() *certs.Store
}

// Secure loads the callers file and the TLS certificates. peers authenticates other replicas, and
// may be nil.
func (f *Endpoints) Secure(peers PeerTLS) (err error) {
	config, now := f.config, time.Now
	if config.Callers != "" {
		if f.Security.Callers, err = callers.Open(
			config.Callers, callers.Options{Logger: f.Log, Now: now},
		); err != nil {
			return cli.UsageErrorf("--callers: %w", err)
		}
	}
	if config.Cert != "" || config.Callers != "" && peers != nil {
		if f.Security.TLS, err = transport.NewTLS(transport.TLSOptions{
			Cert:     config.Cert,
			Key:      config.key,
			ClientCA: config.clientCA,
			Replicas: peers,
			Logger:   f.Log,
			Now:      now,
		}); err != nil {
			return cli.UsageErrorf("--tls-cert: %w", err)
		}
	}
	isAPIOnNetwork := slices.ContainsFunc(f.Listeners, isOnNetwork) || isOnNetwork(f.http)
	if config.Callers == "" && isAPIOnNetwork {
		f.Log.Warn("no authentication: any machine that reaches this server can read and change "+
			"every record", "hint", "set --callers, --tls-cert and --tls-key")
	}
	f.Export(f.Security.metrics)
	f.Export(func() []Metric { return f.Security.lifetimeMetrics(peers) })
	return nil
}

// NewServer adds the options that serve and sidecar share to o, and creates the server.
func (f *Endpoints) NewServer(o server.Options) (*server.Server, error) {
	o.Logger, o.Registerer, o.Callers = f.Log, f.Metrics, f.Security.Callers
	o.MaxInFlight, o.RequireTenant = int64(f.config.maxInFlight), f.config.RequireTenant
	if o.Callers == nil {
		o.AdminUsers = f.config.adminUsers()
	}
	o.StatsHandler = f.tracing.serverHandler()
	if f.Security.TLS != nil {
		o.TransportCredentials = f.Security.TLS
	}
	if f.http != nil {
		o.HTTP = &server.HTTPOptions{
			Listener:     f.http,
			AllowOrigins: f.config.httpOrigins,
			IsStopping:   f.Stopping.Load,
		}
		if f.config.Cert != "" { // remote callers must use TLS
			o.HTTP.Listener = f.Security.TLS.Listener(f.http)
		}
	}
	return server.New(o)
}
