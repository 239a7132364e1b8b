package cluster

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/consentd/consentd/cluster/internal/raftfix"
	"github.com/consentd/consentd/cluster/internal/raftlog"
	"github.com/consentd/consentd/cluster/internal/snapshot"
	"github.com/hashicorp/raft"
)

func raftConfig(o Options, nodeID string, notices chan<- bool) *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = raft.ServerID(nodeID)
	c.Logger = newRaftLogger(o.Logger)
	c.NotifyCh = notices
	c.NoLegacyTelemetry = true
	// A leader that loses its vote may stay in the cluster as a learner, and has to go on
	// following: with ShutdownOnRemove, Raft would shut down without an error. A removed replica is
	// stopped by its addressKeeper instead.
	c.ShutdownOnRemove = false

	c.HeartbeatTimeout, c.ElectionTimeout = o.tuning.electionTimeout, o.tuning.electionTimeout
	c.LeaderLeaseTimeout = o.tuning.electionTimeout
	c.CommitTimeout = o.tuning.commitTimeout

	c.BatchApplyCh = true
	c.MaxAppendEntries = 64

	c.SnapshotInterval, c.SnapshotThreshold = o.tuning.snapshotInterval, o.tuning.snapshotEntries
	c.TrailingLogs = o.tuning.trailingLogs
	// The ledger holds the state already, including the snapshot: see checkDatabases.
	c.NoSnapshotRestoreOnStart = true
	return c
}

// term returns Raft's durable current term.
func (n *Node) term() (uint64, error) { return n.logs.GetUint64(raftlog.CurrentTermKey) }

// checkDatabases checks that log, ledger and snapshot are consistent before Raft starts, because
// Raft assumes it. It also reads all entries that Raft will replay, so that a damaged one is an
// error here and not a panic there.
func (n *Node) checkDatabases() error {
	newest := cmp.Or(n.snapshots.Latest(), &snapshot.Info{})
	if err := n.checkLog(newest); err != nil {
		return err
	}
	// After a crash between receiving a snapshot from another replica and restoring it, the ledger
	// is behind it. A local snapshot never is ahead: it covers only what the ledger has on disk.
	applied := n.store.Applied()
	if applied < newest.Covers {
		if !newest.Streamed {
			return fmt.Errorf("the ledger in %s is at index %d, but the log was cut because it was "+
				"durable up to %d", n.dir.join(ledgerDir), applied, newest.Covers)
		}
		_, stream, err := n.snapshots.Open(newest.Meta.ID)
		if err != nil {
			return err
		}
		if err := errors.Join(snapshot.Restore(n.store, stream), stream.Close()); err != nil {
			return err
		}
		applied = n.store.Applied()
	}
	if err := n.dropReplaced(newest); err != nil {
		return err
	}
	first, last := n.logs.Bounds()
	switch {
	case last != 0 && first > newest.Meta.Index+1:
		return fmt.Errorf("the Raft log in %s begins at %d, and the snapshot ends at %d",
			n.dir.join(logDir), first, newest.Meta.Index)
	case applied > max(last, newest.Meta.Index, newest.Covers):
		return fmt.Errorf("the ledger is at index %d, but the Raft log in %s has lost the "+
			"entries after %d", applied, n.dir.join(logDir), last)
	}
	n.lastMembers.Store(&newest.Meta.Configuration.Servers)
	return n.logs.Verify(min(newest.Meta.Index+1, max(last, 1)), func(entry *raft.Log) error {
		if entry.Type != raft.LogConfiguration || entry.Index <= newest.Meta.Index {
			return nil
		}
		members, ok := raftfix.DecodeConfiguration(entry.Data)
		if !ok {
			return fmt.Errorf("the members in entry %d are damaged: %w", entry.Index, raftlog.ErrDamaged)
		}
		n.lastMembers.Store(&members.Servers)
		return nil
	})
}

// checkLog checks that a member still has its log, term and vote. With a lost log Raft would
// restart at term 0 after a snapshot: it could vote twice in one term, and would lack entries that
// it acknowledged after the snapshot.
func (n *Node) checkLog(snapshot *snapshot.Info) error {
	if n.dir.binding().state != stateMember {
		return nil
	}
	term, err := n.term()
	if err != nil {
		return fmt.Errorf("reading Raft's term in %s: %w", n.dir.join(logDir), err)
	}
	var entry raft.Log
	_, last := n.logs.Bounds()
	if last != 0 {
		if err := n.logs.GetLog(last, &entry); err != nil {
			return err
		}
	}
	known := max(snapshot.Meta.Term, entry.Term)
	var lost string
	switch {
	case term == 0:
		lost = "is gone"
	case term < known:
		lost = fmt.Sprintf("is an older one: it knows of term %d, and this replica was in term %d",
			term, known)
	// Raft keeps the entries that follow a local snapshot
	case !snapshot.Streamed && last < snapshot.Meta.Index:
		lost = fmt.Sprintf("is an older one: it ends at %d, and this replica took a snapshot at %d",
			last, snapshot.Meta.Index)
	default:
		return nil
	}
	return fmt.Errorf("the Raft log in %s %s. A replica without its log must not go on under its "+
		"old name: it may vote twice, and lack what it has acknowledged. Put the log back if you "+
		"have moved it; if it is lost, this directory is too", n.dir.join(logDir), lost)
}

// dropReplaced deletes the log if the newest snapshot was received from another replica and
// replaces it. Raft deletes the log only after restoring the state, and a crash may come before.
// The remaining entries could be ones that no other replica has, and as a leader this replica would
// replicate them. If the log contains the snapshot's last entry, log and snapshot agree, and the
// entries after it are kept because they may have been acknowledged.
func (n *Node) dropReplaced(snapshot *snapshot.Info) error {
	end := snapshot.Meta
	first, last := n.logs.Bounds()
	if !snapshot.Streamed || first == 0 || first > end.Index {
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
