package cluster

import (
	"time"

	"github.com/consentd/consentd/cluster/internal/proposal"
	"github.com/hashicorp/raft"
)

// Stats are the node's statistics for metrics and the status page, read at about the same time.
type Stats struct {
	NodeID  string
	State   string // Raft's state: Leader, Follower, Candidate or Shutdown
	Term    uint64
	Last    uint64 // index of the newest log entry
	Commit  uint64 // index of the newest committed entry
	Applied uint64 // index up to which the store has applied the log
	// Covered is the index of the last snapshot. Log replay at startup begins there.
	Covered uint64
	// LongestApply is the longest time that an entry has held or waited for the apply lock within
	// the last five to six minutes, including the entry that is being applied.
	LongestApply time.Duration

	Leads         bool          // this replica leads, and has committed the first entry of its term
	LeadsSince    time.Time     // zero unless this replica is the leader
	LeaderKnown   bool          // this replica knows the current leader
	LeaderChanges uint64        // leader changes since startup, including reelections
	LastContact   time.Duration // time since the last contact with the leader; -1 s for none
	Members       int
	Voters        int // members that vote
	// FailuresTolerated is the number of additional voters that can fail without loss of quorum. It
	// is -1 unless this replica is the leader.
	FailuresTolerated int

	// ClockOffset is a conservative estimate of how far the local clock is from the quorum's time:
	// the true offset is at least this large. It is negative if the local clock is behind.
	ClockOffset time.Duration

	Fresh bool          // the state is fresh enough to serve checks
	Age   time.Duration // age of the last freshness proof; -1 s before the first

	Tenants     int
	Subjects    int
	RecordBytes int    // memory used by the records and their index
	LedgerBytes uint64 // disk space used by the ledger

	// DeletedSubjects counts the ids that retention and purges have deleted since startup, or
	// since the last snapshot or restore that replaced the state.
	DeletedSubjects uint64
	// LastRetentionPass is when this leader last completed a retention scan, or zero.
	LastRetentionPass time.Time

	Waiting     int    // commands waiting to be proposed or forwarded to the leader
	Entries     uint64 // log entries proposed since startup
	Commands    uint64 // commands proposed since startup
	Forwarded   uint64 // commands forwarded to the leader since startup, including retries
	StorageFull bool   // only blocking events are accepted, because the disk is nearly full

	// MemoryFull is set on the leader while a member's memory is nearly full. In that state, only
	// blocking events can be written, and even they may be rejected.
	MemoryFull bool
	// MemoryTooSmallForRestore is set if this replica lacks the memory for the second copy of its
	// records that a restore requires.
	MemoryTooSmallForRestore bool
	// MemoryReserveBytes is the headroom reserved below this replica's memory limit. It is 0 if
	// Options.Memory reports no limit.
	MemoryReserveBytes int64

	RestorePercent int // restore progress; -1 if no restore is running

	FreeBytes   int64     // free disk space at the last check, up to 1 s ago; -1 without a limit
	LogBytes    uint64    // disk space used by the log
	LogSyncs    Durations // log sync latencies since startup
	Streams     Durations // time spent preparing outgoing snapshots since startup
	StreamBytes uint64    // total size of outgoing snapshots

	// StateDifferences counts the comparisons since startup that found diverging replicas.
	StateDifferences uint64

	// LastBackup is the creation time of the newest backup that this replica has written
	// completely, or zero.
	LastBackup time.Time
	// BackupInterval is the interval of Options.Backups, or 0 without a schedule.
	BackupInterval time.Duration

	// CertificateExpires is the time when other replicas stop accepting this replica's certificate.
	// It is zero without TLS.
	CertificateExpires time.Time

	// Stopped and LastCopy are keyed by member id. Stopped is true if the member stopped after a
	// fatal error. LastCopy is true if it may hold the only copy of acknowledged writes.
	Stopped, LastCopy map[string]bool

	Warnings []string // topics of this replica's warnings in the cluster status, up to 20
}

// maxWarningTopics caps Stats.Warnings to bound metric cardinality.
const maxWarningTopics = 20

// Stats returns the node's statistics.
func (n *Node) Stats() Stats {
	stats := Stats{NodeID: n.dir.NodeID()}

	// Read the applied index first, so that it never appears to be ahead of the commit index.
	n.fillStoreStats(&stats)
	n.fillRaftStats(&stats)
	stats.setProposals(n.proposals.Stats())
	n.fillDiskStats(&stats)
	n.fillMemberStats(&stats)
	stats.setMemory(n.memory)

	for topic := range n.warnings.All() {
		if len(stats.Warnings) < maxWarningTopics {
			stats.Warnings = append(stats.Warnings, topic)
		}
	}

	stats.Fresh = n.Ready() == nil && n.LostWrites() == nil && n.Migrating() == nil
	stats.Age = -time.Second
	if proof := n.freshness.Proof(); proof != nil {
		stats.Age = n.now().Sub(proof.AsOf())
	}
	return stats
}

// setMemory copies the results of the last memory check.
func (s *Stats) setMemory(w *memoryWatch) {
	s.MemoryFull = w.isRejecting.Load()
	s.MemoryTooSmallForRestore = w.noRestore.Load()
	s.MemoryReserveBytes = w.reserve.Load()
}

func (s *Stats) setProposals(counts proposal.Stats) {
	s.Waiting = counts.Waiting
	s.Entries = counts.Entries
	s.Commands = counts.Commands
	s.Forwarded = counts.Forwarded
}

func (n *Node) fillStoreStats(stats *Stats) {
	stored := n.store.Stats()
	stats.Applied = stored.Applied
	stats.LongestApply = n.applyTimer.longest()
	stats.Tenants = stored.Tenants
	stats.Subjects = stored.Subjects
	stats.RecordBytes = stored.RecordBytes
	stats.LedgerBytes = stored.DiskBytes
	stats.DeletedSubjects = stored.Deleted
	stats.LastRetentionPass = n.reaper.LastPass()

	stats.RestorePercent = -1
	if percent, pending := n.store.RestoreProgress(); pending {
		stats.RestorePercent = percent
	}
}

func (n *Node) fillRaftStats(stats *Stats) {
	stats.State = n.raft.State().String()
	stats.Term = n.raft.CurrentTerm()
	stats.Last = n.raft.LastIndex()
	stats.Commit = n.raft.CommitIndex()

	epoch := n.leader.Current()
	stats.LeaderKnown = !epoch.NoLeader()
	stats.LeaderChanges = n.leader.Changes()
	if epoch.Local() != nil {
		stats.Leads = true
		stats.LeadsSince = epoch.Local().Since
	}

	stats.LastContact = -time.Second
	if ms := n.lastContactMs(); ms >= 0 {
		stats.LastContact = time.Duration(ms) * time.Millisecond
	}
}

// fillDiskStats populates the disk, log, snapshot and backup statistics.
func (n *Node) fillDiskStats(stats *Stats) {
	stats.StorageFull = n.space.IsFull()
	stats.FreeBytes = n.space.Free()
	stats.LogBytes = n.logs.Size()
	stats.LogSyncs = n.logSyncs.read()

	stats.Streams = n.streams.read()
	stats.StreamBytes = n.streamBytes.Load()
	if newest := n.snapshots.Latest(); newest != nil {
		stats.Covered = newest.Covers
	}

	stats.LastBackup = n.backedUp.last()
	if n.options.Backups.Dir != "" {
		stats.BackupInterval = n.options.Backups.Every
	}
}

// fillMemberStats populates the membership and peer statistics.
func (n *Node) fillMemberStats(stats *Stats) {
	stats.Stopped = map[string]bool{}
	stats.LastCopy = map[string]bool{}
	for _, server := range n.servers() {
		id := string(server.ID)
		stats.Stopped[id] = n.notes.StopOf(id) != nil
		stats.LastCopy[id] = false
		stats.Members++
		if server.Suffrage == raft.Voter {
			stats.Voters++
		}
	}

	// Include former members: one that force-new removed from the cluster may hold the only copy of
	// acknowledged writes.
	for _, id := range n.notes.LastCopies() {
		stats.LastCopy[id] = true
	}

	stats.FailuresTolerated = n.promoter.FailuresTolerated()
	stats.StateDifferences = n.stateDifferences.Load()
	stats.ClockOffset = n.clockMonitor.Offset()
	if n.options.Wire != nil {
		stats.CertificateExpires = n.options.Wire.CertificateExpires()
	}
}
