package cluster

import (
	"context"

	"github.com/consentd/consentd/cluster/internal/membership/health"
	"github.com/consentd/consentd/cluster/internal/membership/peerstate"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
)

// Status returns the members and their health, as far as this replica can determine them within
// half a second. It works without a leader.
func (n *Node) Status(ctx context.Context) (*consentv1.GetClusterStatusResponse, error) {
	if err := n.checkRunning(); err != nil {
		return nil, err
	}

	cluster := n.clusterHealth(ctx)
	status := &consentv1.GetClusterStatusResponse{
		Leader:            cluster.Leader,
		Term:              cluster.Term,
		FailuresTolerated: uint32(cluster.FailuresTolerated()),
		NodeId:            n.dir.NodeID(),
		ClusterId:         n.dir.Binding().ClusterID,
		MaxStaleness:      durationpb.New(n.stalenessBound()),
		Rules:             uint32(n.rules.NewestKnown()),
	}
	if within := n.EverywhereWithin(); within > 0 {
		status.EverywhereWithin = durationpb.New(within)
	}
	status.UpgradeHolders, status.UpgradeHeld = n.rules.Holders()
	if loss := n.LostWrites(); loss != nil {
		status.Warnings = append(status.Warnings, loss.Error())
	}
	if warning := cluster.PartialAuthentication(); warning != "" {
		status.Warnings = append(status.Warnings, warning)
	}

	var lastBackup int64 // the newest backup of any member, in seconds since the Unix epoch
	advice := n.adviseForceNew(&cluster)
	for i := range cluster.Members {
		m := &cluster.Members[i]
		status.Members = append(status.Members, n.memberStatus(&cluster, m, advice))

		lastBackup = max(lastBackup, m.Report.GetLastBackupS())
		for _, text := range m.Report.GetWarnings() {
			status.Warnings = append(status.Warnings, m.ID+": "+text)
		}
	}
	status.LastBackup = health.Timestamp(lastBackup)

	n.restoreActivity.fillStatus(status)
	if percent, pending := n.store.RestoreProgress(); pending {
		status.RestorePercent = proto.Uint32(uint32(percent))
	}
	if leader := cluster.Find(cluster.Leader); leader != nil {
		status.LeadsSince = health.Timestamp(leader.Report.GetLeadsSinceS())
	}
	return status, nil
}

// memberStatus returns one member's status. If the member has stopped, it also sets m.Unhealthy to
// the reason.
func (n *Node) memberStatus(
	cluster *health.Cluster, m *health.Member, advice forceNewAdvice,
) *consentv1.Member {
	stop := n.shownStop(cluster, m, advice)
	if stop != nil {
		m.Unhealthy = "has stopped: " + peerstate.DescribeStop(stop)
	}

	flaws := []string{
		cluster.DifferentState(m),
		cluster.SlowDisk(m),
		n.clockMonitor.ProblemOf(m.ID),
	}

	// Flag only reachable members as lacking the lost writes, because an unreachable one may have
	// them.
	if m.Report != nil && n.LostWrites() != nil {
		flaws = append(flaws, "lacks acknowledged writes")
	}
	if m.ID == advice.survivor {
		flaws = append(flaws, advice.text)
	}

	status := m.Status(cluster.Leader, flaws...)
	status.Stopped = stop
	status.AwaitsPromotion = !m.Voter && !n.store.StaysLearner(m.ID)

	// Take UnhealthySince from the leader, the only replica that monitors health continuously.
	if leader := cluster.Find(cluster.Leader); leader != nil && m.Unhealthy != "" {
		status.UnhealthySince = health.Timestamp(leader.Report.GetUnhealthySinceS()[m.ID])
	}
	return status
}

// shownStop returns why a member stopped, with the applicable recovery commands. It returns nil if
// the member isn't known to have stopped, or is reachable again.
func (n *Node) shownStop(
	cluster *health.Cluster, m *health.Member, advice forceNewAdvice,
) *consentv1.MemberStop {
	stop := n.notes.StopOf(m.ID)
	if m.Report != nil || stop == nil {
		return nil
	}

	stop = proto.CloneOf(stop)
	stop.Commands = cluster.Addressed(stop.GetCommands())

	// Omit the remove command if force-new is required: it can't run without a leader, and
	// force-new removes the member anyway.
	if advice.isRequired {
		stop.Commands = withoutRemoval(stop.GetCommands())
	}
	return stop
}

// ReportLoad sets the function that supplies the API load for this replica's status reports.
func (n *Node) ReportLoad(load func() *consentv1.MemberLoad) { n.load.Store(&load) }

// withoutRemoval drops the last recovery command, which removes the member.
func withoutRemoval(commands []string) []string { return commands[:max(0, len(commands)-1)] }
