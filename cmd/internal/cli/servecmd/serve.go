// Package servecmd implements the serve command, which runs a replica.
package servecmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/daemon"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/server"
	"github.com/spf13/cobra"
)

// NewCommand returns the serve command.
func NewCommand(c *cli.Context) *cobra.Command {
	var s serveConfig
	cmd := &cobra.Command{
		Use:   "serve",
		Short: "Run a replica",
		Long: `Run a replica. All data is stored in --data-dir, which only one process can use at
a time.

On its first start, a single replica creates pseudonym.key in the data directory. Keep a copy
elsewhere: without this key, no record can be looked up. For backups, and so that a replica that
has lost its volume doesn't start over from --policy, set --pseudonym-key-file to another disk.

For high availability, run a cluster: start each replica with --raft-listen, --join and
--bootstrap-expect, and keep these flags on restarts. All replicas must share one pseudonym key,
which you create with 'consentd keys new FILE'. See docs/cluster.md for quorum and failover, and
docs/security.md for authentication, mTLS, rate limits and the audit log.

On SIGTERM or Ctrl-C, the replica shuts down gracefully: it transfers leadership, drains in-flight
requests, and exits. A second signal makes it exit immediately. Acknowledged writes are never
lost. Behind a load balancer, set --shutdown-delay.`,
		Example: `  consentd serve --dev
  consentd serve --data-dir ./data --policy policy.yaml
  consentd serve --data-dir /var/lib/consentd --listen 127.0.0.1:7433 --listen unix:///run/consentd/consentd.sock
  consentd serve --data-dir /var/lib/consentd --node-id n1 --raft-listen 10.0.0.1:7435 --listen 10.0.0.1:7433 \
      --join 10.0.0.1:7433,10.0.0.2:7433,10.0.0.3:7433 --bootstrap-expect 3 --pseudonym-key-file /etc/consentd/pseudonym.key \
      --peer-tls-cert n1.pem --peer-tls-key n1.key --peer-tls-ca peers-ca.pem \
      --tls-cert api.pem --tls-key api.key --callers /etc/consentd/callers.yaml
  consentd serve --config /etc/consentd.yaml`,
		Args: cli.NoArguments,
		Annotations: cli.RefusedFlags(map[string]string{
			"addr":        "set the address with --listen",
			"server-name": "omit it",
			"ca":          "use --tls-client-ca",
			"cert":        "use --tls-cert",
			"cert-key":    "use --tls-key",
			"token-file":  "use --callers",
		}),
		RunE: c.WrapRun(func(cmd *cobra.Command, _ []string) error {
			if err := s.setDev(cmd); err != nil {
				return err
			}

			if s.peers.bootstrapExpect == 0 && cmd.Flags().Changed("bootstrap-expect") {
				return cli.UsageErrorf("--bootstrap-expect must be at least 1. Omit it to join " +
					"an existing cluster")
			}
			if len(s.peers.join) == 0 && cmd.Flags().Changed("join") {
				return cli.UsageErrorf("--join is empty: set the --listen addresses of the " +
					"replicas, such as n1:7433,n2:7433. Omit it only to create a new cluster")
			}
			if s.endpoints.RequireTenant && s.policy != "" && c.NamedTenant() == "" {
				return cli.UsageErrorf("--policy with --require-tenant requires --tenant NAME")
			}

			return serve(cmd.Context(), c, &s)
		}),
	}

	s.add(cmd)
	return cmd
}

// replica holds the runtime state of the serve command.
type replica struct {
	daemon.Endpoints
	cli     *cli.Context
	config  *serveConfig
	peering *peering
	policy  []byte // document to apply at startup, or nil
	clients clientNode
	served  chan error // receives the results of the servers' Serve calls

	hadKey     bool // the pseudonym key existed before this start
	policyFile policyFile
	background sync.WaitGroup // work that must end before the node is closed
}

func serve(ctx context.Context, c *cli.Context, s *serveConfig) error {
	if err := s.validate(); err != nil {
		return err
	}

	r := &replica{
		Endpoints: daemon.NewEndpoints(c, &s.endpoints),
		cli:       c,
		config:    s,
		served:    make(chan error, 2),
	}
	defer r.Close()
	if err := r.prepare(ctx); err != nil {
		return err
	}

	defer daemon.LimitHeap(os.DirFS("/"), 0, r.Log)()
	defer cli.SetMinHeap(cli.MinHeapGrowth)()
	ops := r.ServeOps(r.ready)
	defer ops.Close() //nolint:errcheck // the process exits

	r.hadKey = !s.dev && cluster.HasKeyFile(s.dataDir, s.keyFile) // before cluster.New creates it
	node, err := cluster.New(r.nodeOptions())
	if err != nil {
		return errors.Join(err, r.peering.close())
	}
	r.clients.Node = node
	r.StartTracing(node.ID())
	services, err := r.newServices()
	if err != nil {
		return errors.Join(err, node.Close(), r.peering.close())
	}

	go func() { r.served <- services.Serve(r.Listeners...) }()
	err = r.run(ctx, node, services)
	if errors.Is(err, errNodeFailed) {
		return err // skip Close, which may hang on a failed node
	}

	closeNode := func() error {
		r.background.Wait()
		return node.Close()
	}

	// Order matters. Keep serving peers for as long as the node runs. Remove the ready file before
	// closing the node, because a new process may then start and write its own.
	err = errors.Join(err, r.peering.stop(), r.RemoveReadyFile(),
		closeWithin(closeTimeout, closeNode), r.peering.close())
	r.Log.Info("stopped")
	return err
}

// newServices builds the API server. Cluster and discovery RPCs are served before the node is
// ready, because it may need them to find its cluster. A standalone replica has no discovery.
func (r *replica) newServices() (*server.Server, error) {
	o := server.Options{
		State:            &r.clients,
		Records:          &r.clients,
		Policies:         &r.clients,
		Watching:         &r.clients,
		Cluster:          r.clients.Node,
		Ready:            r.ready,
		Release:          r.cli.Version.Version,
		MaxConnectionAge: r.config.maxConnectionAge,
		ClusterID:        r.clients.ClusterID,
		NodeID:           r.clients.ID(),
	}
	if r.config.dev {
		o.ClusterID = r.devClusterID
	}
	if !r.config.peers.standalone() {
		o.Discovery = r.clients.Node
	}
	return r.NewServer(o)
}

// devClusterID returns the cluster id that --dev reports to clients, or "" before bootstrap.
func (r *replica) devClusterID() string {
	id := r.clients.ClusterID()
	if id == "" {
		return ""
	}
	return apierrors.DevClusterPrefix + id
}

// prepare runs all startup steps that can fail on user error, before any data is touched.
func (r *replica) prepare(ctx context.Context) (err error) {
	if r.config.dev {
		r.policy = []byte(devPolicy)
	}
	if r.config.policy != "" {
		if r.policy, err = r.cli.ReadPolicy(r.config.policy); err != nil {
			return err
		}
		pol, err := cli.CheckPolicy(r.config.policy, r.policy)
		if err != nil {
			return err
		}

		const mistake = "probable mistake in the policy"
		for _, warning := range cli.FaultOutputs(pol.Warnings) {
			r.Log.Warn(mistake, "warning", warning.Format(r.config.policy))
		}
		if warning := cli.UnclassifiedWarning(pol); warning != "" {
			r.Log.Warn(mistake, "warning", r.config.policy+": "+warning)
		}
	}

	if err := r.Listen(ctx); err != nil {
		return err
	}
	r.peering, err = openPeering(ctx, &r.config.peers, r.config.endpoints.Cert != "", r.Log)
	if err != nil {
		return err
	}
	if err := r.Secure(r.peering.certificates()); err != nil {
		return errors.Join(err, r.peering.close())
	}

	hasPlaintextPeers := !r.config.peers.standalone() && r.config.peers.tls.Cert == ""
	if hasPlaintextPeers && r.Security.Callers != nil {
		r.Log.Warn("replicas aren't authenticated: any process on this machine can read every "+
			"record", "hint", "set --peer-tls-cert, --peer-tls-key and --peer-tls-ca")
	}
	return nil
}

// ready returns the reason why the replica isn't ready, or nil.
func (r *replica) ready() error {
	switch {
	case r.Stopping.Load():
		return errors.New("stopping")
	case r.clients.check() != nil:
		return errors.New("starting: loading records, or waiting for other replicas")
	default:
		return r.clients.Ready()
	}
}

// errNodeFailed wraps a fatal node error, after which the process must exit.
var errNodeFailed = errors.New("replica failed")

// run serves until a signal arrives, or the node or server fails.
func (r *replica) run(ctx context.Context, node *cluster.Node, services *server.Server) error {
	// Remove any stale ready file. This is safe only now that this process holds the data directory
	// and listen addresses: earlier, the file could have belonged to a live process.
	if err := r.RemoveReadyFile(); err != nil {
		return errors.Join(err, r.Drain(services))
	}

	ready, err := r.start(ctx, node)
	if err != nil {
		return errors.Join(err, r.Drain(services))
	}
	if !ready {
		return r.shutDown(node, services)
	}

	r.clients.ready.Store(true)
	services.UpdateHealth()

	untilStop, stop := context.WithCancel(ctx)
	defer stop()
	r.background.Go(func() {
		r.policyFile.applyDeferred(untilStop)
		r.policyFile.logChanges(untilStop, services)
	})

	if err := errors.Join(r.AnnounceReady(), r.printDev()); err != nil {
		return errors.Join(err, r.shutDown(node, services))
	}

	if err := r.waitForStop(ctx, node); err != nil {
		return err
	}

	// Keep serving until load balancers notice that the replica is shutting down.
	if r.config.endpoints.ShutdownDelay > 0 {
		ctx, cancel := r.DelayStop()
		defer cancel()
		services.UpdateHealth()
		if err := r.waitForStop(ctx, node); err != nil {
			return err
		}
	}
	return r.shutDown(node, services)
}

// waitForStop blocks until ctx is done or the node or server fails, and returns the failure, if
// any.
func (r *replica) waitForStop(ctx context.Context, node *cluster.Node) error {
	select {
	case err := <-r.served:
		return fmt.Errorf("server stopped unexpectedly: %w", err)
	case err := <-node.Failed():
		return fmt.Errorf("%w: %w", errNodeFailed, err)
	case <-ctx.Done():
		return nil
	}
}

// serveConfig is the configuration of serve, from file, environment and flags.
type serveConfig struct {
	endpoints       daemon.EndpointConfig
	dev             bool
	dataDir         string
	policy          string
	keyFile         string
	maxStaleness    time.Duration
	logRetention    cli.ByteSize
	electionTimeout time.Duration
	holdUpgrade     bool
	peers           peersConfig
	backups         cluster.BackupSchedule

	maxConnectionAge time.Duration
}

// minConnectionAge is the lowest nonzero --max-connection-age. It prevents constant reconnects.
const minConnectionAge = time.Second

func (s *serveConfig) add(cmd *cobra.Command) {
	flags := cmd.Flags()
	flags.BoolVar(&s.dev, "dev", false,
		"run an in-memory server for development and tests; picks free ports and prints its "+
			"addresses")
	// Accept --dev only on the command line. A stray config or environment setting would make a
	// real replica run in memory and lose its data.
	cobra.CheckErr(flags.SetAnnotation("dev", cli.FlagOnly, []string{}))

	flags.StringVar(&s.dataDir, "data-dir", "", "`DIR` to store data in; created if missing")
	flags.StringVar(&s.policy, "policy", "",
		"policy `FILE` for --tenant; applied if the tenant has no policy or the file has changed "+
			"since the last start. A cluster that has a pseudonym key but no policy ignores it")
	flags.StringVar(&s.keyFile, "pseudonym-key-file", "",
		"pseudonym key `FILE` (default: pseudonym.key in --data-dir)")

	flags.DurationVar(&s.maxStaleness, "max-staleness", 0,
		"staleness bound: maximum time for a withdrawal to take effect on every replica; can't "+
			"exceed the cluster's bound (default: the cluster's bound, or 2s for a new cluster)")
	flags.DurationVar(&s.maxConnectionAge, "max-connection-age", 10*time.Minute,
		"ask gRPC and HTTP clients to reconnect gracefully after this time, with ±10% jitter; "+
			"0 for no limit")
	s.logRetention = 256 << 20
	flags.Var(&s.logRetention, "raft-log-retention",
		"disk space for old Raft log entries, which let replicas catch up after downtime")
	flags.DurationVar(&s.electionTimeout, "election-timeout", 250*time.Millisecond,
		"time without a heartbeat before leader failover; must be the same on all replicas, at "+
			"least two round trips between them, and at most a quarter of the staleness bound")
	flags.BoolVar(&s.holdUpgrade, "hold-upgrade", false,
		"keep a rolling rollback possible until 'consentd cluster finalize-upgrade'")

	s.endpoints.Add(cmd)
	s.peers.add(cmd)

	flags.StringVar(&s.backups.Dir, "backup-to", "",
		"existing `DIR` that the leader writes scheduled backups to; requires a pseudonym key "+
			"outside --data-dir (default: no scheduled backups)")
	flags.DurationVar(&s.backups.Every, "backup-every", defaultBackupInterval,
		"interval between scheduled backups")
	flags.IntVar(&s.backups.Keep, "backup-keep", defaultBackupsKept,
		"number of scheduled backups to keep in --backup-to; older ones are deleted")
}

// validate checks the configuration before anything is opened.
func (s *serveConfig) validate() error {
	if s.dataDir == "" && !s.dev {
		return cli.UsageErrorf("no data directory: set --data-dir DIR, or try it with --dev")
	}
	if err := s.endpoints.Validate(); err != nil {
		return err
	}

	switch b := &s.backups; {
	case b.Dir == "" && (b.Every != defaultBackupInterval || b.Keep != defaultBackupsKept):
		return cli.UsageErrorf("--backup-every and --backup-keep require --backup-to DIR")
	case b.Every < minBackupInterval:
		return cli.UsageErrorf("--backup-every %s must be at least %s", b.Every, minBackupInterval)
	case b.Keep < 1:
		return cli.UsageErrorf("--backup-keep %d must be at least 1", b.Keep)
	case s.maxStaleness != 0 && (s.maxStaleness < time.Second || s.maxStaleness > time.Hour):
		// The bound must be at least 1s so that a leader election fits within it.
		return cli.UsageErrorf("--max-staleness %s must be between 1s and 1h", s.maxStaleness)
	case s.maxConnectionAge != 0 && s.maxConnectionAge < minConnectionAge:
		return cli.UsageErrorf("--max-connection-age %s must be at least %s, or 0 for no limit",
			s.maxConnectionAge, minConnectionAge)
	case s.electionTimeout < 100*time.Millisecond:
		return cli.UsageErrorf("--election-timeout %s must be at least 100ms", s.electionTimeout)
	case s.maxStaleness != 0 && s.maxStaleness < 4*s.electionTimeout:
		return cli.UsageErrorf("--election-timeout %s must be at most a quarter of "+
			"--max-staleness %s",
			s.electionTimeout, s.maxStaleness)
	case s.peers.plaintext && s.endpoints.Cert != "":
		return cli.UsageErrorf("--%s can't be combined with --tls-cert: replicas authenticate "+
			"each other at --listen with --peer-tls-cert, --peer-tls-key and --peer-tls-ca",
			plaintextPeersFlag)
	}

	if s.backups.Dir != "" && !s.dev {
		if err := cluster.CheckKeyLocation(s.dataDir, s.keyFile); err != nil {
			return cli.UsageErrorf("can't use --backup-to: %w", err)
		}
	}
	return s.peers.validate()
}

const (
	defaultBackupInterval = time.Hour
	minBackupInterval     = time.Minute // leaves time to write and verify a backup
	defaultBackupsKept    = 72
)

// devPolicy is the default policy for serve --dev.
const devPolicy = `# 'consentd policy template' writes a policy for your countries.
purposes:
  newsletter:
    direct_marketing: true
    bases: [consent]
    channels: {email: , post: , phone: }
  recommendations:
    profiling_for_marketing: true
    gpc: objection
    terminal_equipment: true
    bases: [consent]
    expires_after: 13mo
    channels: {web: , app: }
  statistics:
    direct_marketing: false
    terminal_equipment: true
    bases: [consent]
    expires_after: 13mo
`

// setDev applies --dev.
func (s *serveConfig) setDev(cmd *cobra.Command) error {
	if !s.dev {
		return nil
	}
	for _, name := range []string{
		"data-dir", "pseudonym-key-file", "node-id", "raft-listen", "advertise", "join",
		"bootstrap-expect", "join-only", "learner",
	} {
		if cmd.Flags().Changed(name) {
			return cli.UsageErrorf("--dev can't be combined with --%s", name)
		}
	}
	s.endpoints.IsDev = true

	const freePort = "127.0.0.1:0"
	for name, value := range map[string]string{
		"listen":      freePort,
		"ops-listen":  freePort,
		"http-listen": freePort,
		"log-level":   "warn",
	} {
		if flag := cmd.Flags().Lookup(name); !flag.Changed {
			cobra.CheckErr(flag.Value.Set(value))
		}
	}
	return nil
}

// printDev prints the startup output of --dev: sample commands, or for -o json the ready file's
// content on one line. The samples use a consent-based permission if the policy has one.
func (r *replica) printDev() error {
	if !r.config.dev {
		return nil
	}
	ready := r.ReadyOutput()
	if r.cli.Format != cli.FormatTable {
		return r.cli.Write(cli.ToLine(ready))
	}
	pol, err := rules.ParsePolicy(r.policy)
	if err != nil {
		return err
	}
	shown := &pol.Permissions[max(0, slices.IndexFunc(pol.Permissions,
		func(p policy.Permission) bool { return slices.Contains(p.Bases, consent.BasisConsent) }))]

	// Print the loopback address instead of the wildcard. In a container, the server listens on all
	// interfaces, but the user connects to a port published on loopback.
	loopback := strings.NewReplacer("[::]:", "127.0.0.1:")
	return r.cli.Print(nil, func(w io.Writer) {
		fmt.Fprintf(w, `consentd is ready. Data is in memory and lost on exit. In another terminal:

  export CONSENTD_ADDR=%s
  consentd check anna@example.com %s
  consentd record grant anna@example.com %[2]s --notice-version %d \
      --method web_form --source sign-up --proof "forms/$(date +%%s)"
  consentd check anna@example.com %[2]s --explain
  curl -s http://%[4]s/v1/check -H 'Content-Type: application/json' \
      -d '{"subject": "anna@example.com", "permissions": ["%[2]s"]}'
`, loopback.Replace(ready.Listen[0]), shown.Name, cmp.Or(shown.NoticeCurrent, 1),
			loopback.Replace(ready.HTTPListen))
	})
}
