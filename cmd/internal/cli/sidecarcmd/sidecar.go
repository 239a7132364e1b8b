// Package sidecarcmd implements the sidecar command, for both consentd and consentd-sidecar.
package sidecarcmd

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/cache/nearcache"
	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/daemon"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/api/serveraddr"
	"github.com/consentd/consentd/internal/lib/certs"
	"github.com/consentd/consentd/internal/lib/logs"
	"github.com/consentd/consentd/internal/lib/memlimit"
	"github.com/consentd/consentd/server"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/grpc"
)

// NewCommand returns the sidecar command.
func NewCommand(c *cli.Context) *cobra.Command {
	var s sidecarConfig
	cmd := &cobra.Command{
		Use:   "sidecar",
		Short: "Run a sidecar that answers checks from a local cache",
		Long: `Run a sidecar that answers an application's checks from a local cache. It gives the
same answers as a replica, from records that are never older than the staleness bound.

On a cache miss, the sidecar fetches the record from a replica in --upstream. It also forwards
writes and explanations to the replicas. It stores nothing on disk, and needs no pseudonym key.

If no replica is reachable, the sidecar keeps answering from its cache until the staleness bound
expires. After that, it fails closed: checks fail with STALE. A sidecar never changes to another
cluster, so restart it after a restore into a new cluster.

On SIGTERM or Ctrl-C, it drains in-flight requests and exits. Set --shutdown-delay if the
application receives the signal at the same time.`,
		Example: `  consentd sidecar --upstream 127.0.0.1:7433 --listen unix:///run/consentd-sidecar/consentd.sock --ops-listen 127.0.0.1:7444
  consentd sidecar --upstream n1:7433,n2:7433,n3:7433 --upstream-tls-ca ca.pem --cache-size 1GiB --max-staleness 1s`,
		Args: cli.NoArguments,
		Annotations: cli.RefusedFlags(map[string]string{
			"ca":          "use --upstream-tls-ca",
			"cert":        "use --upstream-tls-cert",
			"cert-key":    "use --upstream-tls-key",
			"token-file":  "use --upstream-token-file",
			"server-name": "use --upstream-tls-server-name",
			"addr":        "set the replicas with --upstream, and the address with --listen",
			"tenant":      "it serves all tenants. Limit its cache with --tenants",
		}),
		RunE: c.WrapRun(func(cmd *cobra.Command, _ []string) error {
			if s.checkReady {
				return daemon.CheckReady(cmd.Context(), s.endpoints.OpsListen)
			}
			return runSidecar(cmd.Context(), c, &s)
		}),
	}

	s.add(cmd)
	return cmd
}

// NewRoot returns the root command of the consentd-sidecar binary.
func NewRoot(c *cli.Context) *cobra.Command {
	root := NewCommand(c)
	root.Use, root.Version = "consentd-sidecar", c.Version.Version
	root.Example = strings.ReplaceAll(root.Example, "consentd sidecar", root.Use)
	c.AddFlags(root.PersistentFlags()) // as in consentd, so that errors name the flag to use
	root.PersistentFlags().VisitAll(func(flag *pflag.Flag) { flag.Hidden = true })
	c.Prepare(root)
	return root
}

const (
	// readyInterval is the readiness polling interval.
	readyInterval = 50 * time.Millisecond
	// resizeInterval is the polling interval for changes of the memory limit.
	resizeInterval = time.Second
)

// sidecar holds the runtime state of the sidecar process.
type sidecar struct {
	daemon.Endpoints
	config *sidecarConfig
	near   *nearcache.Cache
	sizer  cacheSizer
	probe  *strictProbe
}

func runSidecar(ctx context.Context, c *cli.Context, config *sidecarConfig) error {
	if err := config.validate(); err != nil {
		return err
	}

	s := &sidecar{Endpoints: daemon.NewEndpoints(c, &config.endpoints), config: config}
	return s.assembleAndRun(ctx, c)
}

// assembleAndRun creates the sidecar's connection, cache and servers, and closes them after run.
func (s *sidecar) assembleAndRun(ctx context.Context, c *cli.Context) (err error) {
	config := s.config
	if err := s.openCertificate(); err != nil {
		return err
	}
	host, _ := os.Hostname() // only used as a trace attribute
	s.StartTracing(host)

	conn, err := config.connect(c.Version, s.DialOptions()...)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, conn.Close()) }()
	defer s.Close()

	if err := s.Listen(ctx); err != nil {
		return err
	}
	if err := s.Secure(nil); err != nil {
		return err
	}

	s.sizer = cacheSizer{explicit: config.cacheSize, log: s.Log}
	defer daemon.LimitHeap(os.DirFS("/"), s.sizer.heapLimit(), s.Log)()
	defer cli.SetMinHeap(cli.MinHeapGrowth)()

	s.near, err = client.NewNearCache(nearcache.Options{
		Conn:         conn,
		MaxBytes:     s.cacheSize(),
		MaxStaleness: config.maxStaleness,
		Tenants:      config.tenants,
		Logger:       s.Log,
		Now:          time.Now,
	})
	if err != nil {
		return err
	}
	defer s.near.Close()
	s.Export(s.metrics)
	s.Export(upstreamCluster{conn}.metrics)

	replicas, _ := serveraddr.ParseList(strings.Join(config.upstream, ","))
	// Warn about unresolvable hosts, because failover would otherwise hide a typo.
	go func() {
		for _, err := range cli.UnknownHosts(ctx, replicas) {
			s.Log.Warn("failed to resolve an --upstream address", "error", err, "hint",
				"check the spelling, and the DNS")
		}
	}()

	isPlaintext := config.ca == "" &&
		slices.ContainsFunc(replicas, func(a serveraddr.Address) bool { return !a.IsLocal() })
	services, err := s.NewServer(server.Options{
		State:             s.near,
		Upstream:          conn,
		PlaintextUpstream: isPlaintext,
		Ready:             s.near.Ready,
		Now:               time.Now, // compared with the replicas' clocks
	})
	if err != nil {
		return err
	}

	s.probe = newStrictProbe(s.near.Ready, conn, s.Log)

	// Only /readyz fails during --shutdown-delay. Unlike on a replica, gRPC health stays SERVING,
	// because clients have no other sidecar to fail over to.
	ops := s.ServeOps(func() error {
		if s.Stopping.Load() {
			return errors.New("stopping")
		}
		return s.near.Ready()
	}, s.probe.wrap)
	defer ops.Close() //nolint:errcheck // the process exits

	return s.run(ctx, services)
}

// cacheSize returns the size of the cache under the current memory limit.
func (s *sidecar) cacheSize() int64 { return s.sizer.update(memlimit.Configured(os.DirFS("/"))) }

// followMemoryLimit resizes the cache to match the current memory limit.
func (s *sidecar) followMemoryLimit() {
	before := int64(s.sizer.size)
	if size := s.cacheSize(); size != before {
		s.near.Resize(size)
	}
}

// openCertificate loads the client certificate for upstream connections, if configured.
func (s *sidecar) openCertificate() error {
	config := s.config
	if config.cert == "" {
		return nil
	}

	var err error
	config.certificate, err = certs.Open(certs.Options{
		Files:  certs.Files{Cert: config.cert, Key: config.key},
		Logger: s.Log,
		Now:    time.Now,
	})
	if err != nil {
		return cli.UsageErrorf("--upstream-tls-cert: %w", err)
	}

	config.certificate.Refresh()
	s.Security.Upstream = config.certificate
	return nil
}

// metrics returns the current metrics of the cache.
func (s *sidecar) metrics() []daemon.Metric {
	reached, _ := s.near.Reached()
	view, err := s.near.View(context.Background(), consent.Consistency{})
	if err != nil {
		view = backend.View{}
	}
	return nearMetrics(s.near.Stats(), reached.Index, view)
}

// run serves until a signal arrives or the server fails.
func (s *sidecar) run(ctx context.Context, services *server.Server) error {
	served := make(chan error, 1)
	go func() { served <- services.Serve(s.Listeners...) }()

	// Remove any stale ready file. This is safe only now that this process holds the listen
	// addresses.
	if err := s.RemoveReadyFile(); err != nil {
		return errors.Join(err, s.Drain(services))
	}

	s.Log.Info("starting, waiting for a replica", "upstream", s.config.upstream)
	poll := time.NewTicker(readyInterval)
	defer poll.Stop()
	refresh := time.NewTicker(certs.RefreshInterval)
	defer refresh.Stop()
	resize := time.NewTicker(resizeInterval)
	defer resize.Stop()

	// After a signal, ctx is replaced by a context that expires after --shutdown-delay.
	cancel := func() {}
	defer func() { cancel() }()

	staleLog := logs.NewStale(s.Log, "no replica confirms freshness, failing checks with STALE",
		time.Now)
	announced := false
	for {
		why := s.near.Ready()
		s.probe.observe(why)
		switch {
		case announced:
			staleLog.Update(why, time.Now())
		case why == nil:
			announced = true
			if err := s.announce(services); err != nil {
				return errors.Join(err, s.shutDown(services))
			}
		}

		select {
		case <-poll.C:
		case <-resize.C:
			s.followMemoryLimit()
		case <-refresh.C:
			if s.Security.Upstream != nil {
				s.Security.Upstream.Refresh()
			}
		case err := <-served:
			return fmt.Errorf("server stopped unexpectedly: %w", err)
		case <-ctx.Done():
			if s.config.endpoints.ShutdownDelay == 0 || s.Stopping.Load() {
				return s.shutDown(services)
			}
			ctx, cancel = s.DelayStop()
		}
	}
}

// announce marks the sidecar as ready. It warns if --max-staleness is less than half the cluster's
// staleness bound, which is known by this point.
func (s *sidecar) announce(services *server.Server) error {
	services.UpdateHealth()

	ownBound := s.config.maxStaleness
	clusterBound := s.near.ClusterBound()
	if ownBound != 0 && ownBound < clusterBound/2 {
		s.Log.Warn("--max-staleness is low for this cluster, so some checks may fail "+
			"with STALE", "hint", "raise it to at least half of the cluster's bound",
			"max_staleness", ownBound, "cluster_max_staleness", clusterBound)
	}

	return s.AnnounceReady()
}

// shutDown drains requests and stops the server. Applications should exit before their sidecar.
func (s *sidecar) shutDown(services *server.Server) error {
	s.Log.Info("shutting down, finishing calls in progress",
		"timeout", s.config.endpoints.DrainTimeout)
	err := errors.Join(s.Drain(services), s.RemoveReadyFile())
	s.Log.Info("stopped")
	return err
}

// plaintextUpstreamFlag allows connections to replicas on other machines without TLS.
const plaintextUpstreamFlag = "allow-plaintext-upstream"

// sidecarConfig is the configuration of sidecar, from file, environment and flags.
type sidecarConfig struct {
	endpoints    daemon.EndpointConfig
	upstream     []string
	ca           string
	cert, key    string
	serverName   string
	tokenFile    string
	plaintext    bool
	cacheSize    cli.ByteSize // 0 for the default
	maxStaleness time.Duration
	tenants      []string
	checkReady   bool

	certificate *certs.Store // loaded from cert and key, if set
}

func (s *sidecarConfig) add(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.StringSliceVar(&s.upstream, "upstream", nil,
		"replica addresses, as `ADDR,...`: host:port, unix:///path, or dns:///host:port for "+
			"every address of a DNS name; repeatable")
	flags.StringVar(&s.ca, "upstream-tls-ca", "",
		"CA certificate `FILE` for verifying replicas; enables TLS. The TLS files are reloaded "+
			"for each new connection")
	flags.StringVar(&s.cert, "upstream-tls-cert", "",
		"client certificate `FILE` for authenticating to replicas (mTLS)")
	flags.StringVar(&s.key, "upstream-tls-key", "", "private key `FILE` for --upstream-tls-cert")
	flags.StringVar(&s.serverName, "upstream-tls-server-name", "",
		"`NAME` to expect in the replicas' certificates (default: the host of --upstream)")
	flags.StringVar(&s.tokenFile, "upstream-token-file", "",
		"`FILE` with the sidecar's token, which needs the check-only and follow roles; "+
			"reloaded when it changes")
	flags.BoolVar(&s.plaintext, plaintextUpstreamFlag, false,
		"allow remote replicas without TLS; anyone on the network path can then read and forge "+
			"answers")
	flags.Var(&s.cacheSize, "cache-size",
		"memory for cached records (default: 256MiB, or less to fit the memory limit)")
	flags.DurationVar(&s.maxStaleness, "max-staleness", 0,
		"maximum time for a withdrawal to take effect on this sidecar; can't exceed the "+
			"cluster's staleness bound (default: the cluster's bound)")
	flags.StringSliceVar(&s.tenants, "tenants", nil,
		"tenants to cache, as `NAME,...`; checks for other tenants are forwarded to the replicas "+
			"(default: all)")
	flags.BoolVar(&s.checkReady, "check-ready", false,
		"instead of starting a sidecar, check whether the one with this configuration is ready; "+
			"exit with 0 if it is, otherwise 1")
	cobra.CheckErr(flags.SetAnnotation("check-ready", cli.FlagOnly, []string{}))
	s.endpoints.Add(cmd)
}

// validate checks the configuration before anything is opened.
func (s *sidecarConfig) validate() error {
	if err := s.endpoints.Validate(); err != nil {
		return err
	}

	switch {
	case len(s.upstream) == 0:
		return cli.UsageErrorf("missing --upstream: specify the replica addresses, such as " +
			"n1:7433,n2:7433,n3:7433, or dns:///NAME:7433 for DNS discovery")
	case s.cacheSize != 0 && (s.cacheSize < minCacheSize || s.cacheSize > maxCacheSize):
		return cli.UsageErrorf("--cache-size %s must be at least %s and at most %s", &s.cacheSize,
			new(minCacheSize), new(maxCacheSize))
	case s.maxStaleness != 0 &&
		(s.maxStaleness < 100*time.Millisecond || s.maxStaleness > time.Hour):
		return cli.UsageErrorf("--max-staleness %s must be between 100ms and 1h", s.maxStaleness)
	case slices.Contains(s.tenants, ""):
		return cli.UsageErrorf("--tenants has an empty name: use a list such as shop,blog, or " +
			"omit it for all")
	case (s.cert == "") != (s.key == ""):
		return cli.UsageErrorf("--upstream-tls-cert and --upstream-tls-key must be set together")
	case s.cert != "" && s.ca == "":
		return cli.UsageErrorf("--upstream-tls-cert requires --upstream-tls-ca FILE")
	case s.serverName != "" && s.ca == "":
		return cli.UsageErrorf("--upstream-tls-server-name requires --upstream-tls-ca FILE")
	case s.plaintext && s.ca != "":
		return cli.UsageErrorf("--%s and --upstream-tls-ca can't be combined",
			plaintextUpstreamFlag)
	}

	for _, addr := range s.upstream {
		addr = strings.TrimPrefix(strings.TrimSpace(addr), "dns:///")
		if slices.Contains(s.endpoints.Listen, addr) {
			return cli.UsageErrorf("--upstream %s is a --listen address of this sidecar: use a "+
				"replica address", addr)
		}
	}
	return nil
}

// connect returns a connection to the replicas, which may not be running yet.
func (s *sidecarConfig) connect(v cli.Version, more ...grpc.DialOption) (*grpc.ClientConn, error) {
	upstream := strings.Join(s.upstream, ",")
	o := client.ConnOptions{
		Plaintext: s.plaintext,
		TokenFile: s.tokenFile,
		UserAgent: "consentd-sidecar/" + v.Version,
		// Bypass HTTP proxies, which must not see people's ids.
		More: append(more, grpc.WithNoProxy()),
	}

	if s.ca != "" {
		files := client.TLSFiles{CA: s.ca, Cert: s.cert, Key: s.key, ServerName: s.serverName}
		secured, err := files.Config()
		if err != nil {
			return nil, cli.TLSFilesError("--upstream-tls-ca or --upstream-tls-cert", files, err)
		}
		if s.certificate != nil {
			secured.GetClientCertificate = func(
				*tls.CertificateRequestInfo,
			) (*tls.Certificate, error) {
				s.certificate.Refresh()
				return &s.certificate.Current().Certificate, nil
			}
		}
		o.TLS = secured
	}

	conn, err := client.Connect(upstream, o)
	switch {
	case errors.Is(err, client.ErrTokenPlaintext):
		return nil, cli.UsageErrorf("--upstream-token-file requires --upstream-tls-ca FILE, "+
			"because --upstream %s is on another machine", upstream)
	case errors.Is(err, client.ErrPlaintext):
		return nil, cli.UsageErrorf("--upstream %s is on another machine, and the connection "+
			"isn't encrypted: set --upstream-tls-ca FILE, or allow it with --%s", upstream,
			plaintextUpstreamFlag)
	case err != nil:
		return nil, cli.UsageErrorf("--upstream: %w", err)
	}
	return conn, nil
}

// nearMetrics returns the metrics for a near cache that has applied all changes up to position.
// Metrics that replicas also export use the same names. v is zero until freshness is first
// confirmed.
func nearMetrics(s nearcache.Stats, position uint64, v backend.View) []daemon.Metric {
	age, isFresh := -time.Second, false
	if !v.FreshAsOf.IsZero() {
		age, isFresh = v.Age(time.Now())
	}
	return []daemon.Metric{
		{"fresh", "Whether the data is fresh enough to answer checks (1 for yes, 0 for no).",
			isFresh},
		{"freshness_age_seconds", "Seconds since the data was last confirmed to be current, or " +
			"-1 before the first confirmation.", age},
		{"staleness_bound_seconds", "Staleness bound in seconds, or 0 until the data is first " +
			"confirmed to be current.", v.Bound},
		{"applied_index", "Index of the newest Raft entry whose changes the cache has received.",
			position},
		{"near_hits_total", "Total number of cache hits.", s.Hits},
		{"near_misses_total", "Total number of cache misses.", s.Misses},
		{"near_fills_total", "Total number of records requested from replicas.", s.Fills},
		{"near_evictions_total", "Total number of records evicted from the cache.", s.Evictions},
		{"near_rejected_total", "Total number of records not admitted to the cache, because they " +
			"are requested less often than the cached ones.", s.Rejected},
		{"near_entries", "Number of cached records, including empty ones.", s.Entries},
		{"near_bytes", "Memory used by the cache in bytes.", s.Bytes},
		{"watch_streams_total", "Total number of attempts to open a change stream, at startup or " +
			"after a failure.", s.Streams},
		{"watch_moves_total", "Total number of times a healthy change stream was replaced, to " +
			"reach a closer replica or to rebalance.", s.Moves},
		{"watch_round_trip_seconds", "Round-trip time in seconds to the replica that the cache " +
			"follows. This is the minimum latency of a cache miss.", s.RoundTrip},
		{"watch_resets_total", "Total number of cache flushes: at startup, after a gap in the " +
			"change stream, or after a restore.", s.Resets},
	}
}
