package cluster

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/cluster/internal/raftconf"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// Status returns the members and their health, as far as this replica can determine them within
// half a second. It works without a leader.
func (n *Node) Status(ctx context.Context) (*consentv1.GetClusterStatusResponse, error) {
	if err := n.checkRunning(); err != nil {
		return nil, err
	}

	cluster := n.clusterHealth(ctx)
	status := &consentv1.GetClusterStatusResponse{
		Leader:            cluster.leader,
		Term:              cluster.term,
		FailuresTolerated: uint32(cluster.failuresTolerated()), //nolint:gosec // voters are few
		NodeId:            n.dir.NodeID(),
		ClusterId:         n.dir.Binding().ClusterID,
		MaxStaleness:      durationpb.New(n.stalenessBound()),
		Rules:             uint32(n.rules.newestKnown()),
	}
	if within := n.EverywhereWithin(); within > 0 {
		status.EverywhereWithin = durationpb.New(within)
	}
	if loss := n.LostWrites(); loss != nil {
		status.Warnings = append(status.Warnings, loss.Error())
	}

	var lastBackup int64 // the newest backup of any member, in seconds since 1970
	advice := n.adviseForceNew(&cluster)
	for i := range cluster.members {
		m := &cluster.members[i]
		status.Members = append(status.Members, n.memberStatus(&cluster, m, advice))

		lastBackup = max(lastBackup, m.report.GetLastBackupS())
		for _, text := range m.report.GetWarnings() {
			status.Warnings = append(status.Warnings, m.ID+": "+text)
		}
	}
	status.LastBackup = timestampOf(lastBackup)

	n.restoreActivity.fillStatus(status)
	if percent, pending := n.store.RestoreProgress(); pending {
		status.RestorePercent = proto.Uint32(uint32(percent)) //nolint:gosec // up to 100
	}
	if leader := cluster.find(cluster.leader); leader != nil {
		status.LeadsSince = timestampOf(leader.report.GetLeadsSinceS())
	}
	return status, nil
}

// memberStatus returns the status of one member of a cluster. If the member has stopped, it also
// sets m.unhealthy to the reason.
func (n *Node) memberStatus(cluster *health, m *member, advice forceNewAdvice) *consentv1.Member {
	stop := n.shownStop(m, advice)
	if stop != nil {
		m.unhealthy = "has stopped: " + describeStop(stop)
	}

	flaws := []string{
		cluster.differentState(m),
		cluster.slowDisk(m),
		n.clockMonitor.ProblemOf(m.ID),
	}

	// The members that run lack the lost writes. A silent member may have them.
	if m.report != nil && n.LostWrites() != nil {
		flaws = append(flaws, "lacks acknowledged writes")
	}
	if m.ID == advice.survivor {
		flaws = append(flaws, advice.text)
	}

	status := m.status(cluster.leader, flaws...)
	status.Stopped = stop

	// Only the leader watches the members all the time.
	if leader := cluster.find(cluster.leader); leader != nil && m.unhealthy != "" {
		status.UnhealthySince = timestampOf(leader.report.GetUnhealthySinceS()[m.ID])
	}
	return status
}

// shownStop returns why a member has stopped, with the commands that can work. It returns nil if no
// stop is known, or if the member answers again.
func (n *Node) shownStop(m *member, advice forceNewAdvice) *consentv1.MemberStop {
	stop := n.notes.stopOf(m.ID)
	if m.report != nil || stop == nil {
		return nil
	}

	// A removal needs a leader, and the cluster after force-new has no such member.
	if advice.onlyWay {
		stop = proto.CloneOf(stop)
		stop.Commands = withoutRemoval(stop.GetCommands())
	}
	return stop
}

// ReportLoad makes the load of this replica's API a part of its reports.
func (n *Node) ReportLoad(load func() *consentv1.MemberLoad) { n.load.Store(&load) }

// timestampOf converts seconds since 1970. It returns nil for 0, which stands for no time.
func timestampOf(seconds int64) *timestamppb.Timestamp {
	if seconds == 0 {
		return nil
	}
	return &timestamppb.Timestamp{Seconds: seconds}
}

// status converts a member to its API message. Flaws, such as a slow disk or a wrong clock, make a
// member unhealthy only here: it can still vote and lead. Empty flaws are ignored.
func (m *member) status(leader string, flaws ...string) *consentv1.Member {
	reasons := append([]string{m.unhealthy}, flaws...)
	reasons = slices.DeleteFunc(reasons, func(reason string) bool { return reason == "" })

	role := consentv1.MemberRole_MEMBER_ROLE_LEARNER
	switch {
	case m.ID == leader:
		role = consentv1.MemberRole_MEMBER_ROLE_LEADER
	case m.voter:
		role = consentv1.MemberRole_MEMBER_ROLE_VOTER
	}

	report := m.report // nil if the member hasn't answered
	status := &consentv1.Member{
		Id:                     m.ID,
		Address:                m.Address,
		Role:                   role,
		TrailsLeaderBy:         m.lag,
		Healthy:                len(reasons) == 0,
		UnhealthyBecause:       strings.Join(reasons, ", and "),
		Answered:               report != nil,
		Applied:                report.GetApplied(),
		LastTerm:               report.GetLastTerm(),
		LastIndex:              report.GetLastIndex(),
		Version:                report.GetVersion(),
		Listen:                 report.GetListen(),
		CertificateExpires:     timestampOf(report.GetCertificateExpiresS()),
		PeerCertificateExpires: timestampOf(report.GetPeerCertificateExpiresS()),
		MemoryBytes:            report.GetMemoryBytes(),
		MemoryLimitBytes:       report.GetMemoryLimitBytes(),
		DiskFreeBytes:          report.GetDiskFreeBytes(),
		DiskIoBytes:            report.GetDiskIoBytes(),
		Load:                   report.GetLoad(),
	}

	// A negative time means that the member has had no contact with a leader.
	if ms := report.GetLastContactMs(); report != nil && ms >= 0 {
		status.LastContact = durationpb.New(time.Duration(ms) * time.Millisecond)
	}
	return status
}

// clusterHealth collects the health of all members in this replica's configuration.
func (n *Node) clusterHealth(ctx context.Context) health {
	leader := n.leaderID(n.leader.current.Load())
	servers := n.servers()

	// The connections to removed and moved members are closed on this occasion.
	n.peers.Keep(mapped(servers, raftconf.PeerOf))

	// This is the lowest staleness bound that the election timeout allows. An election fits into
	// it, so an ordinary change of the leader doesn't make a member unhealthy by its silence.
	maxSilence := electionsPerBound * n.options.tuning.electionTimeout
	return collectHealth(ctx, servers, leader, maxSilence, n.memberReport)
}

// memberReport returns the report of a member, which may be this replica. It records the reports of
// other members in the notes, and their memory in the gate.
func (n *Node) memberReport(ctx context.Context, of Peer) (*peerv1.ReportResponse, error) {
	if of.ID == n.dir.NodeID() {
		return n.Report(ctx)
	}

	report, err := n.peers.Report(ctx, of)
	if err != nil {
		return nil, err
	}

	n.notes.record(of, report)
	n.memory.gate.Observe(of.ID, usageOf(report))
	return report, nil
}
