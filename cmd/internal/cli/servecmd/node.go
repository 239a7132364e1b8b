package servecmd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/cmd/internal/cli/daemon"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/server"
)

// clientNode wraps the node, and rejects client requests with ErrNotReady until the node is ready
// and the policy file is applied. Every valid request calls one of the methods below first, so no
// other method needs the check.
type clientNode struct {
	*cluster.Node
	ready atomic.Bool
}

func (n *clientNode) check() error {
	if n.ready.Load() {
		return nil
	}
	return consent.ErrNotReady
}

func (n *clientNode) View(ctx context.Context, c consent.Consistency) (backend.View, error) {
	if err := n.check(); err != nil {
		return backend.View{}, err
	}
	return n.Node.View(ctx, c)
}

func (n *clientNode) PutPolicy(
	ctx context.Context, p backend.PolicyPut,
) (v backend.PolicyVersion, changed bool, err error) {
	if err := n.check(); err != nil {
		return v, false, err
	}
	return n.Node.PutPolicy(ctx, p)
}

func (n *clientNode) Policy(
	ctx context.Context, tenant string, version int64,
) (backend.PolicyVersion, error) {
	if err := n.check(); err != nil {
		return backend.PolicyVersion{}, err
	}
	return n.Node.Policy(ctx, tenant, version)
}

func (n *clientNode) PolicyVersions(
	ctx context.Context, tenant string, before int64, limit int,
) ([]backend.PolicyVersion, error) {
	if err := n.check(); err != nil {
		return nil, err
	}
	return n.Node.PolicyVersions(ctx, tenant, before, limit)
}

func (n *clientNode) Changes(
	after consent.Revision, most int, space []backend.ChangedSubject,
) (backend.Changes, error) {
	if err := n.check(); err != nil {
		return backend.Changes{}, err
	}
	return n.Node.Changes(after, most, space)
}

func (n *clientNode) Fill(
	ctx context.Context, tenant, subject string, atLeast consent.Revision,
) (backend.FillResult, error) {
	if err := n.check(); err != nil {
		return backend.FillResult{}, err
	}
	return n.Node.Fill(ctx, tenant, subject, atLeast)
}

// ClusterBound returns the cluster's staleness bound, or 0 if it isn't known yet.
func (n *clientNode) ClusterBound() time.Duration {
	if n.check() != nil {
		return 0
	}
	return n.Node.ClusterBound()
}

// EverywhereWithin returns the maximum time for a write to apply everywhere, or 0 if it isn't known
// yet.
func (n *clientNode) EverywhereWithin() time.Duration {
	if n.check() != nil {
		return 0
	}
	return n.Node.EverywhereWithin()
}

const (
	// startPollInterval is the readiness polling interval during startup.
	startPollInterval = 10 * time.Millisecond
	// reminderInterval is the interval between log lines about a slow start. They become warnings
	// after slowStartAfter.
	reminderInterval = 5 * time.Second
	slowStartAfter   = 30 * time.Second
	// handOverTimeout limits the wait for a new leader. After that, the other replicas elect one.
	handOverTimeout = 5 * time.Second
	// closeTimeout limits the time for closing the node.
	closeTimeout = 10 * time.Second
)

func (r *replica) nodeOptions() cluster.Options {
	s := r.config
	o := cluster.Options{
		InMemory:               s.dev,
		DataDir:                s.dataDir,
		NodeID:                 s.peers.nodeID,
		PseudonymKeyFile:       s.keyFile,
		MaxStaleness:           s.maxStaleness,
		ElectionTimeout:        s.electionTimeout,
		Logger:                 r.Log,
		Version:                r.cli.Version.Version,
		BootstrapExpect:        s.peers.bootstrapExpect,
		Join:                   s.peers.join,
		Learner:                s.peers.learner,
		LogRetentionBytes:      int64(s.logRetention),
		Backups:                s.backups,
		Listen:                 r.ReadyOutput().Listen,
		Memory:                 daemon.Memory,
		HoldUpgrade:            s.holdUpgrade,
		JoinOnly:               s.peers.joinOnly,
		Registerer:             r.Metrics,
		RequiresAuthentication: r.Security.Callers != nil,
	}
	if r.Security.TLS != nil {
		o.CertificateExpires = r.Security.TLS.CertificateExpires
	}
	if !s.peers.standalone() {
		o.Wire, o.Peers = r.peering.mux, r.peering.peers
	}
	return o
}

// start runs the node, waits until it is ready, and applies the policy before any client request is
// served. It returns false if a signal interrupts it.
func (r *replica) start(ctx context.Context, node *cluster.Node) (ready bool, err error) {
	if err := r.peering.serve(node, r.Log, r.Metrics, r.served); err != nil {
		return false, err
	}
	if running, err := r.runNode(ctx, node); err != nil || !running {
		return false, err
	}
	r.Export(func() []daemon.Metric {
		stats := node.Stats()
		return slices.Concat(nodeMetrics(stats, node.ClusterID()), memoryMetrics(stats))
	})

	began := time.Now()
	poll := time.NewTicker(startPollInterval)
	defer poll.Stop()
	reminder := time.NewTicker(reminderInterval)
	defer reminder.Stop()

	for ctx.Err() == nil {
		err := r.tryStart(ctx, node)
		if err == nil {
			return true, nil
		}
		// Ignore errors during shutdown, since the loop is about to exit.
		if !isTransient(err) && ctx.Err() == nil {
			return false, err
		}

		select {
		case err := <-node.Failed():
			return false, fmt.Errorf("%w: %w", errNodeFailed, err)
		case <-reminder.C:
			level := slog.LevelInfo
			if time.Since(began) >= slowStartAfter {
				level = slog.LevelWarn
			}
			r.Log.Log(ctx, level, "not ready, retrying", "error", err,
				"waited", time.Since(began).Round(time.Second))
		case <-poll.C:
		case <-ctx.Done():
		}
	}
	return false, nil
}

// tryStart applies the policy if the node is ready, and otherwise returns the readiness error.
func (r *replica) tryStart(ctx context.Context, node *cluster.Node) error {
	if err := node.Ready(); err != nil {
		return err
	}
	return r.applyPolicy(ctx, node)
}

// isTransient reports whether a startup error is retryable.
func isTransient(err error) bool {
	return slices.ContainsFunc([]error{
		consent.ErrNotReady, consent.ErrStale, consent.ErrNotWritten, consent.ErrOverloaded,
		consent.ErrOutcomeUnknown, consent.ErrNoLeader,
	}, func(transient error) bool { return errors.Is(err, transient) })
}

// runNode waits until the node has found its cluster. It returns false if interrupted by a signal.
func (r *replica) runNode(ctx context.Context, node *cluster.Node) (running bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	started := make(chan error, 1)
	go func() { started <- node.Start(ctx) }()
	select {
	case err := <-started:
		if errors.Is(err, context.Canceled) {
			return false, nil
		}
		return err == nil, err
	case err := <-node.Failed():
		return false, fmt.Errorf("%w: %w", errNodeFailed, err)
	case err := <-r.served:
		cancel()
		return false, fmt.Errorf("server stopped unexpectedly: %w", errors.Join(err, <-started))
	}
}

// applyPolicy applies the --policy file, if necessary.
func (r *replica) applyPolicy(ctx context.Context, node *cluster.Node) error {
	if r.policy == nil {
		return nil
	}

	r.policyFile = policyFile{
		node:     node,
		log:      r.Log,
		path:     r.config.policy,
		tenant:   r.cli.Tenant(),
		document: r.policy,
		hadKey:   r.hadKey,
		created:  r.policyFile.created,
	}
	return r.policyFile.applyIfDue(ctx)
}

// shutDown transfers leadership while the replica is still serving, and then drains requests.
func (r *replica) shutDown(node *cluster.Node, services *server.Server) error {
	ctx, cancel := context.WithTimeout(context.Background(), handOverTimeout)
	defer cancel()
	if err := node.HandOver(ctx); err != nil {
		r.Log.Warn("failed to transfer leadership; the other replicas will elect a leader",
			"error", err)
	}
	r.Log.Info("shutting down, finishing calls in progress",
		"timeout", r.config.endpoints.DrainTimeout)
	return r.Drain(services)
}

// closeWithin runs a close function with a timeout, because a failed disk can block it. Exiting
// after the timeout is safe, since all acknowledged writes are on disk.
func closeWithin(limit time.Duration, closing func() error) error {
	closed := make(chan error, 1)
	go func() { closed <- closing() }()
	select {
	case err := <-closed:
		return err
	case <-time.After(limit):
		return fmt.Errorf("shutdown timed out after %s, exiting anyway: check "+
			"the disk. Acknowledged writes are safe", limit)
	}
}
