package cluster

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/consentd/consentd/cluster/internal/datadir"
	"github.com/consentd/consentd/cluster/internal/raftfix"
	"github.com/consentd/consentd/cluster/internal/raftlog"
	"github.com/consentd/consentd/cluster/internal/raftlogger"
	"github.com/consentd/consentd/cluster/internal/snapshot"
	"github.com/consentd/consentd/store"
	"github.com/hashicorp/raft"
)

// raftConfig returns the configuration of Raft. notices receives each gain and loss of leadership.
func raftConfig(o Options, nodeID string, notices chan<- bool) *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = raft.ServerID(nodeID)
	c.Logger = raftlogger.New(o.Logger, errRestoring)
	c.NotifyCh = notices
	c.NoLegacyTelemetry = true

	// A leader that loses its vote may stay in the cluster as a learner, and has to go on
	// following: with ShutdownOnRemove, Raft would shut down without an error. A removed replica is
	// stopped by its bootstrap.AddressKeeper instead.
	c.ShutdownOnRemove = false

	c.HeartbeatTimeout = o.tuning.electionTimeout
	c.ElectionTimeout = o.tuning.electionTimeout
	c.LeaderLeaseTimeout = o.tuning.electionTimeout
	c.CommitTimeout = o.tuning.commitTimeout

	c.BatchApplyCh = true
	c.MaxAppendEntries = raftfix.MaxAppendEntries

	c.SnapshotInterval = o.tuning.snapshotInterval
	c.SnapshotThreshold = o.tuning.snapshotEntries
	c.TrailingLogs = o.tuning.trailingLogs

	// The ledger holds the state already, including the snapshot: see checkDatabases.
	c.NoSnapshotRestoreOnStart = true
	return c
}

// noSpaceTopic is the topic of the warning about a snapshot that doesn't fit on the disk.
const noSpaceTopic = "not enough disk space for a snapshot"

// openSnapshots opens the snapshots, after the log and the ledger.
func (n *Node) openSnapshots() (err error) {
	n.snapshots, err = snapshot.OpenStore(snapshot.Options{
		FS:           n.dir.FS(),
		Dir:          n.dir.Join(datadir.SnapshotsDir),
		Source:       n.store,
		Logger:       n.log,
		ReserveBytes: n.space.BlockingFloor(),
		RetainLog:    n.logs.RetainAfter,
		OnBuild: func(took time.Duration, bytes int64) {
			n.streams.observe(took)
			n.streamBytes.Add(uint64(bytes)) //nolint:gosec // a size is never negative
		},
		OnReceive: func(err error) {
			switch {
			case errors.Is(err, snapshot.ErrNoSpace):
				n.warnings.Show(noSpaceTopic, err.Error())
			case err == nil:
				n.warnings.End(noSpaceTopic)
			}
		},
	})
	return err
}

// stopRaft shuts Raft down. Raft waits for its goroutines, so a snapshot that one of them sends or
// installs is interrupted.
func (n *Node) stopRaft() error {
	shutdown := n.raft.Shutdown()
	n.snapshots.Interrupt()
	if err := shutdown.Error(); err != nil {
		return err
	}

	// An applied entry after the snapshot is committed, so the log never loses it again.
	newest := n.snapshots.Latest()
	_, last := n.logs.Bounds()
	logContinues := newest != nil && min(last, n.store.Applied()) > newest.Covers
	if logContinues && n.failStop.Err() == nil {
		if err := n.snapshots.Adopt(); err != nil {
			n.log.Warn("failed to rewrite the marker of a received snapshot", "error", err)
		}
	}
	return nil
}

// term returns Raft's durable current term.
func (n *Node) term() (uint64, error) { return n.logs.GetUint64(raftlog.CurrentTermKey) }

// checkDatabases checks that log, ledger and snapshot are consistent before Raft starts, because
// Raft assumes it. It completes the installation of a snapshot that a crash has interrupted, and
// sets n.lastMembers.
func (n *Node) checkDatabases() error {
	newest := cmp.Or(n.snapshots.Latest(), &snapshot.Info{})
	if err := n.checkLog(newest); err != nil {
		return err
	}

	if err := n.bringLedgerTo(newest); err != nil {
		return err
	}
	if err := n.dropReplaced(newest); err != nil {
		return err
	}

	if err := n.checkLogBounds(newest); err != nil {
		return err
	}
	return n.scanLog(newest)
}

// bringLedgerTo restores the newest snapshot if the ledger is behind it. That happens after a stop
// between receiving a snapshot from another replica and restoring it. A snapshot without a stream
// covers only what the ledger has on disk, so a ledger that is behind it has lost data.
func (n *Node) bringLedgerTo(newest *snapshot.Info) error {
	applied := n.store.Applied()
	if applied >= newest.Covers {
		return nil
	}
	if !n.snapshots.HasStream(newest) {
		return fmt.Errorf("the ledger in %s is at index %d, but the log was cut because it was "+
			"durable up to %d", n.dir.Join(datadir.LedgerDir), applied, newest.Covers)
	}

	_, stream, err := n.snapshots.Open(newest.Meta.ID)
	if err != nil {
		return err
	}
	return errors.Join(snapshot.Restore(n.store, stream), stream.Close())
}

// checkLogBounds checks that the log follows the newest snapshot without a gap, and that the ledger
// isn't ahead of both.
func (n *Node) checkLogBounds(newest *snapshot.Info) error {
	first, last := n.logs.Bounds()
	applied := n.store.Applied()
	switch {
	case last != 0 && first > newest.Meta.Index+1:
		// An empty log has no gap. It is normal after a snapshot from another replica.
		return fmt.Errorf("the Raft log in %s begins at %d, and the snapshot ends at %d",
			n.dir.Join(datadir.LogDir), first, newest.Meta.Index)
	case applied > max(last, newest.Meta.Index, newest.Covers):
		// The stream of a received snapshot may cover more than the snapshot's index, so the ledger
		// may be at Covers without any entry in the log.
		return fmt.Errorf("the ledger is at index %d, but the Raft log in %s has lost the "+
			"entries after %d", applied, n.dir.Join(datadir.LogDir), last)
	default:
		return nil
	}
}

// scanLog reads all entries that Raft reads at its start, so that a damaged entry is an error here
// and not a panic there. It sets n.lastMembers to the newest configuration.
func (n *Node) scanLog(newest *snapshot.Info) error {
	n.lastMembers.Store(&newest.Meta.Configuration.Servers)

	// Raft reads the entries after the snapshot, and the last entry even if the snapshot covers it.
	_, last := n.logs.Bounds()
	from := min(newest.Meta.Index+1, max(last, 1))

	return n.logs.Verify(from, func(entry *raft.Log) error {
		// Up to its index, the snapshot has the newest configuration already.
		if entry.Type != raft.LogConfiguration || entry.Index <= newest.Meta.Index {
			return nil
		}
		members, ok := raftfix.DecodeConfiguration(entry.Data)
		if !ok {
			return fmt.Errorf("the members in entry %d are damaged: %w", entry.Index,
				raftlog.ErrDamaged)
		}
		n.lastMembers.Store(&members.Servers)
		return nil
	})
}

// checkLog checks that a member still has its log, term and vote. With a lost log Raft would
// restart at term 0 after a snapshot: it could vote twice in one term, and would lack entries that
// it acknowledged after the snapshot.
func (n *Node) checkLog(newest *snapshot.Info) error {
	// Only a member has acknowledged anything.
	if n.dir.Binding().State != datadir.StateMember {
		return nil
	}

	term, err := n.term()
	if err != nil {
		return fmt.Errorf("reading Raft's term in %s: %w", n.dir.Join(datadir.LogDir), err)
	}

	var lastEntry raft.Log
	_, last := n.logs.Bounds()
	if last != 0 {
		if err := n.logs.GetLog(last, &lastEntry); err != nil {
			return err
		}
	}
	seenTerm := max(newest.Meta.Term, lastEntry.Term)

	var lost string
	switch {
	case term == 0:
		// Every member has stored a term, so this log was created anew.
		lost = "is gone"
	case term < seenTerm:
		// Raft stores a term before any entry or snapshot of that term.
		lost = fmt.Sprintf("is an older one: it knows of term %d, and this replica was in term %d",
			term, seenTerm)
	case !newest.Streamed && last < newest.Meta.Index:
		// Raft keeps the newest entries after a local snapshot. Only a snapshot from another
		// replica may be ahead of the log.
		lost = fmt.Sprintf("is an older one: it ends at %d, and this replica took a snapshot at %d",
			last, newest.Meta.Index)
	default:
		return nil
	}
	return fmt.Errorf("the Raft log in %s %s. A replica without its log must not go on under its "+
		"old name: it may vote twice, and lack what it has acknowledged. Put the log back if you "+
		"have moved it; if it is lost, this directory is too", n.dir.Join(datadir.LogDir), lost)
}

// dropReplaced deletes the log if the newest snapshot was received from another replica and
// replaces it. Raft deletes the log only after restoring the state, and a crash may come before.
// No other replica may have the remaining entries, and as a leader this replica would replicate
// them. If the log contains the snapshot's last entry, log and snapshot agree, and the entries
// after it are kept because they may have been acknowledged.
func (n *Node) dropReplaced(newest *snapshot.Info) error {
	end := newest.Meta
	first, last := n.logs.Bounds()

	// A local snapshot is made of this log, and so agrees with it. A log that begins after a
	// received snapshot was written after the installation.
	hasCoveredEntries := first != 0 && first <= end.Index
	if !newest.Streamed || !hasCoveredEntries {
		return nil
	}

	var entry raft.Log
	switch err := n.logs.GetLog(end.Index, &entry); {
	case err != nil && !errors.Is(err, raft.ErrLogNotFound):
		return err
	case err == nil && entry.Term == end.Term:
		return nil
	}

	n.log.Info("deleting Raft log entries that a snapshot replaced", "first", first,
		"last", last, "snapshot", end.Index)
	return n.logs.DeleteRange(first, last)
}

// startTerm applies the first command of this replica's term. It bypasses the queue of proposals,
// which accepts commands only once the term has started.
func (n *Node) startTerm(ctx context.Context) (uint64, error) {
	// The clocks of the members date the entry.
	if err := n.clockMonitor.Wait(ctx); err != nil {
		return 0, err
	}
	term, err := n.term()
	if err != nil {
		n.failStop.Report(fmt.Errorf("reading Raft's term: %w", err))
		return 0, err
	}

	command := store.EncodeCommand(store.Command{TermStart: &store.TermStart{
		Term:       term,
		Epoch:      randomEpoch(),
		CheckValue: n.pseudonyms.CheckValue(),
		Bound:      cmp.Or(n.options.MaxStaleness, defaultMaxStaleness),
	}})
	results, err := n.proposals.ProposeEntry(command)
	if err != nil {
		return 0, err
	}

	// A refusal is fatal, as for a replica with the pseudonym key of another cluster.
	if err := results[0].Err; err != nil {
		err = fmt.Errorf("beginning term %d: %w", term, err)
		n.failStop.Report(err)
		return 0, err
	}
	return term, nil
}

// randomEpoch returns an epoch for a cluster. It isn't 0, which stands for none.
func randomEpoch() uint64 {
	var b [8]byte
	rand.Read(b[:])
	return binary.BigEndian.Uint64(b[:]) | 1
}
