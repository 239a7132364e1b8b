package cluster

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// Stats are the node's figures for metrics and the status page, read at about the same time.
type Stats struct {
	NodeID  string
	State   string // Raft's state: Leader, Follower, Candidate or Shutdown
	Term    uint64
	Last    uint64 // index of the newest log entry
	Commit  uint64 // index of the newest committed entry
	Applied uint64 // index up to which the store has applied the log
	// Covered is the index that the last snapshot covers. A start replays the log from there.
	Covered uint64

	Leads         bool          // this replica leads, and has committed the first entry of its term
	LeadsSince    time.Time     // zero if it doesn't lead
	LeaderKnown   bool          // this replica knows the current leader
	LeaderChanges uint64        // since the start, including changes back to an earlier leader
	LastContact   time.Duration // since the last contact with the leader; -1 s if there was none
	Members       int
	Voters        int // members that vote
	// FailuresTolerated is the number of further voters that may fail before writes stop. It is -1
	// on replicas that don't lead.
	FailuresTolerated int

	// ClockOffset is how far this replica's clock is certainly ahead of the clocks of most
	// replicas. It is negative if this clock is behind.
	ClockOffset time.Duration

	Fresh bool          // checks are answered, because the state is proven fresh enough
	Age   time.Duration // of the last freshness proof; -1 s before the first

	Tenants     int
	Subjects    int
	RecordBytes int    // memory of records and their index
	LedgerBytes uint64 // disk space of the ledger

	Waiting     int    // commands waiting to be proposed or forwarded to the leader
	Entries     uint64 // log entries proposed since the start
	Commands    uint64 // commands in those entries
	Forwarded   uint64 // commands forwarded to the leader since the start, with retries
	StorageFull bool   // only blocking events are accepted, because the disk is nearly full

	RestorePercent int // how much of the restore of a backup is done; -1 if none is running

	FreeBytes   int64     // free disk space at the last check, up to 1 s ago; -1 without a limit
	LogBytes    uint64    // disk space of the log
	LogSyncs    Durations // durations of the log's syncs since the start
	Streams     Durations // durations of the state transfers to other replicas since the start
	StreamBytes uint64    // bytes of all state transfers

	// StateDifferences is the number of comparisons since the start that found another replica with
	// other records.
	StateDifferences uint64

	// creation time of the newest backup that this replica has written completely; zero for none
	LastBackup     time.Time
	BackupInterval time.Duration // of Options.Backups; 0 without a schedule

	CertificateExpires time.Time // when other replicas stop accepting it; zero without TLS

	// whether each member has stopped by itself, and whether it may have the last copy of
	// acknowledged writes; by id
	Stopped, LastCopy map[string]bool

	Warnings []string // topics of this replica's warnings in the cluster's status, up to 20
}

// Stats returns the node's figures.
func (n *Node) Stats() Stats {
	held := n.store.Stats()
	s := Stats{
		NodeID: n.dir.nodeID, State: n.raft.State().String(), Term: n.raft.CurrentTerm(),
		Last: n.raft.LastIndex(), Commit: n.raft.CommitIndex(), Applied: held.Applied,
		Tenants: held.Tenants, Subjects: held.Subjects, RecordBytes: held.RecordBytes,
		LedgerBytes: held.DiskBytes, Waiting: len(n.writePath.proposer.queue) + len(n.writePath.forwarder.queue),
		Entries: n.writePath.proposer.batches.Load(), Commands: n.writePath.proposer.commands.Load(),
		Forwarded: n.writePath.forwarder.commands.Load(), StorageFull: n.space.full.Load(),
	}
	s.RestorePercent = -1
	if percent, pending := n.store.RestoreProgress(); pending {
		s.RestorePercent = percent
	}
	s.FreeBytes, s.LogBytes, s.LogSyncs = n.space.free.Load(), n.logs.Size(), n.logSyncs.read()
	s.Streams, s.StreamBytes = n.streams.read(), n.streamBytes.Load()
	s.StateDifferences = n.states.found.Load()
	s.LastBackup = n.lastBackup()
	if n.options.Backups.Dir != "" {
		s.BackupInterval = n.options.Backups.Every
	}
	if n.options.Wire != nil {
		s.CertificateExpires = n.options.Wire.CertificateExpires()
	}
	r := n.leader.current.Load()
	s.Leads, s.LeaderKnown, s.LeaderChanges = r.local != nil, !r.noLeader(), n.leader.changes.Load()
	if r.local != nil {
		s.LeadsSince = r.local.since
	}
	s.LastContact = -time.Second
	if ms := n.lastContactMs(); ms >= 0 {
		s.LastContact = time.Duration(ms) * time.Millisecond
	}
	s.Stopped, s.LastCopy = map[string]bool{}, map[string]bool{}
	for _, m := range n.servers() {
		id := string(m.ID)
		s.Stopped[id] = n.notes.stopOf(id) != nil
		s.LastCopy[id] = false
		s.Members++
		if m.Suffrage == raft.Voter {
			s.Voters++
		}
	}
	for _, id := range n.notes.lastCopies() { // after force-new, it is no member
		s.LastCopy[id] = true
	}
	n.warnings.Range(func(topic, _ any) bool {
		s.Warnings = append(s.Warnings, fmt.Sprint(topic))
		return len(s.Warnings) < 20 // each is a series of a metric
	})
	s.FailuresTolerated = int(n.promoter.failuresTolerated.Load())
	s.ClockOffset = n.clockMonitor.Offset()
	if newest := n.snapshots.Latest(); newest != nil {
		s.Covered = newest.Covers
	}
	s.Fresh = n.Ready() == nil && n.LostWrites() == nil && n.Migrating() == nil
	s.Age = -time.Second
	if p := n.freshness.proof.Load(); p != nil {
		s.Age = n.options.Now().Sub(p.asOf)
	}
	return s
}

// Status returns the members and their health, as far as this replica can determine them within
// half a second. It works without a leader.
func (n *Node) Status(ctx context.Context) (*consentv1.GetClusterStatusResponse, error) {
	if err := n.checkRunning(); err != nil {
		return nil, err
	}
	r := n.clusterHealth(ctx)
	status := &consentv1.GetClusterStatusResponse{
		Leader: r.leader, Term: r.term,
		FailuresTolerated: uint32(r.failuresTolerated()), //nolint:gosec // voters are few
		NodeId:            n.dir.nodeID, ClusterId: n.dir.binding().clusterID,
		MaxStaleness: durationpb.New(n.stalenessBound()), Rules: uint32(n.rules.newestKnown()),
	}
	if within := n.EverywhereWithin(); within > 0 {
		status.EverywhereWithin = durationpb.New(within)
	}
	if loss := n.LostWrites(); loss != nil {
		status.Warnings = append(status.Warnings, loss.Error())
	}

	var lastBackup int64
	leader := r.find(r.leader)
	advice := n.adviseForceNew(&r)
	for i := range r.members {
		m := &r.members[i]
		stop := n.shownStop(m, advice)
		if stop != nil {
			m.unhealthy = "has stopped: " + describeStop(stop)
		}

		flaws := []string{r.differentState(m), r.slowDisk(m), n.clockMonitor.ProblemOf(m.ID)}
		if m.report != nil && n.LostWrites() != nil {
			flaws = append(flaws, "lacks acknowledged writes")
		}
		if m.ID == advice.survivor {
			flaws = append(flaws, advice.text)
		}
		status.Members = append(status.Members, m.status(r.leader, flaws...))
		status.Members[i].Stopped = stop

		lastBackup = max(lastBackup, r.members[i].report.GetLastBackupS())
		for _, text := range m.report.GetWarnings() {
			status.Warnings = append(status.Warnings, m.ID+": "+text)
		}
		if leader != nil && m.unhealthy != "" {
			status.Members[i].UnhealthySince = timestampOf(leader.report.GetUnhealthySinceS()[m.ID])
		}
	}
	status.LastBackup = timestampOf(lastBackup)
	if percent, pending := n.store.RestoreProgress(); pending {
		status.RestorePercent = proto.Uint32(uint32(percent)) //nolint:gosec // up to 100
	}
	if leader != nil {
		status.LeadsSince = timestampOf(leader.report.GetLeadsSinceS())
	}
	return status, nil
}

// shownStop returns why a member has stopped, with the commands that can work, or nil.
func (n *Node) shownStop(m *member, advice forceNewAdvice) *consentv1.MemberStop {
	stop := n.notes.stopOf(m.ID)
	if m.report != nil || stop == nil {
		return nil
	}
	if advice.onlyWay { // a removal needs a leader, and the new cluster has no such member
		stop = proto.CloneOf(stop)
		stop.Commands = withoutRemoval(stop.GetCommands())
	}
	return stop
}

// ReportLoad makes the load of this replica's API a part of its reports.
func (n *Node) ReportLoad(load func() *consentv1.MemberLoad) { n.load.Store(&load) }

func timestampOf(seconds int64) *timestamppb.Timestamp {
	if seconds == 0 {
		return nil
	}
	return &timestamppb.Timestamp{Seconds: seconds}
}

// status converts a member to its API message. Flaws, such as a slow disk or a wrong clock, make a
// member unhealthy only here: it can still vote and lead.
func (m *member) status(leader string, flaws ...string) *consentv1.Member {
	because := strings.Join(slices.DeleteFunc(append([]string{m.unhealthy}, flaws...),
		func(reason string) bool { return reason == "" }), ", and ")
	role := consentv1.MemberRole_MEMBER_ROLE_LEARNER
	if m.ID == leader {
		role = consentv1.MemberRole_MEMBER_ROLE_LEADER
	} else if m.voter {
		role = consentv1.MemberRole_MEMBER_ROLE_VOTER
	}
	s := &consentv1.Member{
		Id: m.ID, Address: m.Address, Role: role, TrailsLeaderBy: m.lag, Healthy: because == "",
		UnhealthyBecause: because, Answered: m.report != nil, Applied: m.report.GetApplied(),
		LastTerm: m.report.GetLastTerm(), LastIndex: m.report.GetLastIndex(),
		Version: m.report.GetVersion(), Listen: m.report.GetListen(),
		CertificateExpires:     timestampOf(m.report.GetCertificateExpiresS()),
		PeerCertificateExpires: timestampOf(m.report.GetPeerCertificateExpiresS()),
		MemoryBytes:            m.report.GetMemoryBytes(),
		MemoryLimitBytes:       m.report.GetMemoryLimitBytes(),
		DiskFreeBytes:          m.report.GetDiskFreeBytes(), Load: m.report.GetLoad(),
	}
	if ms := m.report.GetLastContactMs(); m.report != nil && ms >= 0 {
		s.LastContact = durationpb.New(time.Duration(ms) * time.Millisecond)
	}
	return s
}

// clusterHealth collects the health of all members in this replica's configuration.
func (n *Node) clusterHealth(ctx context.Context) health {
	leader, servers := n.leaderID(n.leader.current.Load()), n.servers()
	n.peers.Keep(mapped(servers, peerOf)) // closes connections to removed and moved members
	return collectHealth(ctx, servers, leader, electionsPerBound*n.options.tuning.electionTimeout,
		n.memberReport)
}

// memberReport returns the report of a member, or of this replica. It remembers those of others.
func (n *Node) memberReport(ctx context.Context, of Peer) (*peerv1.ReportResponse, error) {
	if of.ID == n.dir.nodeID {
		return n.Report(ctx)
	}
	report, err := n.peers.Report(ctx, of)
	if err == nil {
		n.notes.record(of, report)
	}
	return report, err
}

// durationBounds end the buckets: from the sync of a fast SSD to the timeout of the disk watchdog.
var durationBounds = [...]time.Duration{
	100 * time.Microsecond, 250 * time.Microsecond, 500 * time.Microsecond,
	time.Millisecond, 2500 * time.Microsecond, 5 * time.Millisecond,
	10 * time.Millisecond, 25 * time.Millisecond, 50 * time.Millisecond,
	100 * time.Millisecond, 250 * time.Millisecond,
	time.Second, 5 * time.Second, 20 * time.Second,
}

// histogram counts durations by bucket. It takes no lock.
type histogram struct {
	counts [len(durationBounds) + 1]atomic.Uint64 // the last one counts durations above all bounds
	sum    atomic.Int64
}

func (h *histogram) observe(took time.Duration) {
	bucket, _ := slices.BinarySearch(durationBounds[:], took)
	h.counts[bucket].Add(1)
	h.sum.Add(int64(took))
}

// Durations is a histogram of how long an operation took.
type Durations struct {
	Count  uint64
	Sum    time.Duration
	AtMost map[time.Duration]uint64 // number of operations that took at most this long
}

func (h *histogram) read() Durations {
	out := Durations{Sum: time.Duration(h.sum.Load()), AtMost: map[time.Duration]uint64{}}
	for i, bound := range durationBounds {
		out.Count += h.counts[i].Load()
		out.AtMost[bound] = out.Count
	}
	out.Count += h.counts[len(durationBounds)].Load()
	return out
}
