// Package recovery prepares a replica's databases for Raft after a shutdown or crash.
//
// Raft assumes that its log, the state and the newest snapshot are consistent, and panics or votes
// twice if they aren't. [Run] completes operations that a crash interrupted, and rejects databases
// that have lost data.
package recovery

import (
	"cmp"
	"errors"
	"fmt"
	"log/slog"

	"github.com/consentd/consentd/cluster/internal/datadir"
	"github.com/consentd/consentd/cluster/internal/raftfix"
	"github.com/consentd/consentd/cluster/internal/raftlog"
	"github.com/consentd/consentd/cluster/internal/snapshot"
	"github.com/consentd/consentd/internal/store"
	"github.com/hashicorp/raft"
)

// Databases holds a replica's open databases before Raft is started.
type Databases struct {
	Dir       *datadir.Dir
	Log       *raftlog.Store
	Ledger    *store.Store
	Snapshots *snapshot.Store
	Logger    *slog.Logger
}

// Run checks that the log, ledger and snapshot are consistent, and completes any interrupted
// snapshot installation. It returns the newest configuration read, even on error, so that the
// caller can notify the members of the failure.
func Run(d Databases) (members []raft.Server, err error) {
	newest := cmp.Or(d.Snapshots.Latest(), &snapshot.Info{})
	if err := d.checkLog(newest); err != nil {
		return nil, err
	}

	if err := d.installIfLedgerBehind(newest); err != nil {
		return nil, err
	}
	if err := d.dropReplaced(newest); err != nil {
		return nil, err
	}

	if err := d.checkLogBounds(newest); err != nil {
		return nil, err
	}
	return d.scanLog(newest)
}

// installIfLedgerBehind installs the newest snapshot if the ledger is behind it, which happens
// after a crash between receiving and installing a snapshot. If there is no snapshot file to
// install, the ledger has lost data, and installIfLedgerBehind returns an error.
func (d *Databases) installIfLedgerBehind(newest *snapshot.Info) error {
	applied := d.Ledger.Applied()
	if applied >= newest.Covers {
		return nil
	}
	if !d.Snapshots.HasStream(newest) {
		return fmt.Errorf("the ledger in %s is at index %d, but the last snapshot requires index "+
			"%d", d.Dir.Join(datadir.LedgerDir), applied, newest.Covers)
	}

	_, stream, err := d.Snapshots.Open(newest.Meta.ID)
	if err != nil {
		return err
	}
	return errors.Join(snapshot.Restore(d.Ledger, stream), stream.Close())
}

// checkLogBounds checks that the log follows the newest snapshot without a gap, and that the ledger
// isn't ahead of both.
func (d *Databases) checkLogBounds(newest *snapshot.Info) error {
	first, last := d.Log.Bounds()
	applied := d.Ledger.Applied()
	switch {
	case last != 0 && first > newest.Meta.Index+1:
		// An empty log doesn't count as a gap, because it is normal after receiving a snapshot.
		return fmt.Errorf("the Raft log in %s begins at %d, but the snapshot ends at %d",
			d.Dir.Join(datadir.LogDir), first, newest.Meta.Index)
	case applied > max(last, newest.Meta.Index, newest.Covers):
		// A received snapshot may contain state beyond its Raft index, up to newest.Covers, so the
		// ledger may legitimately be that far ahead.
		return fmt.Errorf("the ledger is at index %d, but the Raft log in %s has lost the "+
			"entries after %d", applied, d.Dir.Join(datadir.LogDir), last)
	default:
		return nil
	}
}

// scanLog reads the entries that Raft reads at startup, so that corruption causes an error instead
// of a panic in Raft. It returns the newest configuration.
func (d *Databases) scanLog(newest *snapshot.Info) ([]raft.Server, error) {
	servers := newest.Meta.Configuration.Servers

	// Raft reads the entries after the snapshot, and the last entry even if the snapshot covers it.
	_, last := d.Log.Bounds()
	from := min(newest.Meta.Index+1, max(last, 1))

	err := d.Log.Verify(from, func(entry *raft.Log) error {
		// Ignore configuration entries that the snapshot already covers.
		if entry.Type != raft.LogConfiguration || entry.Index <= newest.Meta.Index {
			return nil
		}
		members, ok := raftfix.DecodeConfiguration(entry.Data)
		if !ok {
			return fmt.Errorf("invalid membership configuration in entry %d: %w", entry.Index,
				raftlog.ErrDamaged)
		}
		servers = members.Servers
		return nil
	})
	return servers, err
}

// checkLog checks that a member still has its log, term and vote. If only a snapshot were left,
// Raft would restart at term 0. The replica could then vote twice in one term, and would lack the
// entries that it acknowledged after the snapshot.
func (d *Databases) checkLog(newest *snapshot.Info) error {
	// A replica that isn't a member yet has no votes or acknowledged entries to lose.
	if d.Dir.Binding().State != datadir.StateMember {
		return nil
	}

	term, err := d.Log.GetUint64(raftlog.CurrentTermKey)
	if err != nil {
		return fmt.Errorf("reading Raft's term in %s: %w", d.Dir.Join(datadir.LogDir), err)
	}

	var lastEntry raft.Log
	_, last := d.Log.Bounds()
	if last != 0 {
		if err := d.Log.GetLog(last, &lastEntry); err != nil {
			return err
		}
	}
	seenTerm := max(newest.Meta.Term, lastEntry.Term)

	var lost string
	switch {
	case term == 0:
		// Every member has a stored term, so a log without one must have been recreated.
		lost = "is missing"
	case term < seenTerm:
		// Raft persists a term before storing any entry or snapshot of that term, so a lower stored
		// term means that the log is outdated.
		lost = fmt.Sprintf("is outdated: it has term %d, but this replica was in term %d",
			term, seenTerm)
	case !newest.Streamed && last < newest.Meta.Index:
		// Raft keeps the newest entries after a local snapshot. Only a received snapshot may be
		// ahead of the log.
		lost = fmt.Sprintf("is outdated: it ends at %d, but this replica took a snapshot at %d",
			last, newest.Meta.Index)
	default:
		return nil
	}
	return fmt.Errorf("the Raft log in %s %s. Without its log, a replica could vote twice or "+
		"lose acknowledged writes. If you moved the log, move it back. Otherwise this directory "+
		"can't be used", d.Dir.Join(datadir.LogDir), lost)
}

// dropReplaced deletes a log that a received snapshot has superseded. Raft normally does this after
// the installation, but a crash can intervene. The leftover entries may conflict with the cluster's
// log, and would be replicated if this replica became leader. A log that contains the snapshot's
// last entry is consistent with it and is kept, because later entries may have been acknowledged.
func (d *Databases) dropReplaced(newest *snapshot.Info) error {
	end := newest.Meta
	first, last := d.Log.Bounds()

	// Only a received snapshot that overlaps the log can conflict with it.
	hasCoveredEntries := first != 0 && first <= end.Index
	if !newest.Streamed || !hasCoveredEntries {
		return nil
	}

	var entry raft.Log
	switch err := d.Log.GetLog(end.Index, &entry); {
	case err != nil && !errors.Is(err, raft.ErrLogNotFound):
		return err
	case err == nil && entry.Term == end.Term:
		return nil
	}

	d.Logger.Info("deleting Raft log entries that a snapshot replaced", "first", first,
		"last", last, "snapshot", end.Index)
	return d.Log.DeleteRange(first, last)
}
