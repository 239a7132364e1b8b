// Package health evaluates the members' status reports. [Collect] queries all members in parallel
// and returns a [Cluster], a snapshot used to find unhealthy members, leadership candidates, slow
// disks and divergence. Only Collect does I/O.
package health

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/cluster/internal/async"
	"github.com/consentd/consentd/cluster/internal/peernet"
	"github.com/consentd/consentd/cluster/internal/raftconf"
	"github.com/consentd/consentd/consent"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/hashicorp/raft"
)

// Cluster is one replica's view of all members.
type Cluster struct {
	Leader  string   // id of the leader; empty if unknown
	Term    uint64   // term of the leader, or the newest reported one
	Members []Member // sorted by id
}

// Member is the state of one member.
type Member struct {
	raftconf.Peer
	Voter  bool
	Report *peerv1.ReportResponse // nil if the member didn't answer
	Lag    uint64                 // entries that the leader has applied and this member hasn't

	// Unhealthy is a phrase to print after the member's id, such as "can't be reached". It is empty
	// if the member is healthy.
	Unhealthy string
}

// maxLag is the maximum number of log entries by which a healthy member may trail the leader.
const maxLag = 256

// ReportTimeout limits a report request. Requests run in parallel, so it also limits the whole
// collection.
const ReportTimeout = 500 * time.Millisecond

// Collect requests the reports of all members in parallel. A member that hasn't heard from
// the leader for longer than maxSilence is unhealthy.
func Collect(
	ctx context.Context, servers []raft.Server, leader string, maxSilence time.Duration,
	requestReport func(context.Context, raftconf.Peer) (*peerv1.ReportResponse, error),
) Cluster {
	ctx, cancel := context.WithTimeout(ctx, ReportTimeout)
	defer cancel()

	members := async.Map(servers, func(server raft.Server) Member {
		m := Member{Peer: raftconf.PeerOf(server), Voter: server.Suffrage == raft.Voter}
		report, err := requestReport(ctx, m.Peer)
		switch {
		case err == nil:
			m.Report = report
		case errors.Is(err, consent.ErrUnreached):
			m.Unhealthy = "can't be reached" + certificateProblem(err)
		case ctx.Err() != nil:
			m.Unhealthy = "doesn't answer"
		default:
			m.Unhealthy = fmt.Sprintf("failed to report its status (%s)", err)
		}
		return m
	})
	slices.SortFunc(members, func(a, b Member) int { return cmp.Compare(a.ID, b.ID) })

	all := Cluster{Leader: leader, Members: members}
	all.evaluate(maxSilence)
	return all
}

// certificateProblem returns the message suffix ": <cause>" if a connection failed because of a
// certificate. It returns "" for less informative causes, such as a refused connection.
func certificateProblem(err error) string {
	reason := peernet.DialCause(err)
	if !strings.Contains(reason, "certificate") {
		return ""
	}
	return ": " + reason
}

// evaluate sets the term, and the lag and health of each member.
func (c *Cluster) evaluate(maxSilence time.Duration) {
	// Compare members with the leader or, if it hasn't reported, with the highest reported term and
	// applied index.
	var applied uint64
	for _, m := range c.Members {
		c.Term = max(c.Term, m.Report.GetTerm())
		applied = max(applied, m.Report.GetApplied())
	}
	if leader := c.Find(c.Leader); leader != nil && leader.Report != nil {
		c.Term = leader.Report.GetTerm()
		applied = leader.Report.GetApplied()
	}

	for i := range c.Members {
		m := &c.Members[i]
		if m.Report == nil {
			continue // Collect has already set m.Unhealthy
		}

		// Clamp at 0: a member that reported after the leader did may appear to be ahead.
		m.Lag = applied - min(applied, m.Report.GetApplied())
		m.Unhealthy = m.whyUnhealthy(c.Term, maxSilence)
	}
}

// whyUnhealthy computes the Unhealthy field from the member's report.
func (m *Member) whyUnhealthy(term uint64, maxSilence time.Duration) string {
	silence := time.Duration(m.Report.GetLastContactMs()) * time.Millisecond
	switch {
	case m.Report.GetTerm() != term:
		return fmt.Sprintf("is at term %d while the cluster is at %d", m.Report.GetTerm(), term)
	case silence < 0:
		// Reports use -1 to mean no leader contact: see cluster.Node.Report.
		return "has never heard from the leader"
	case silence > maxSilence:
		return fmt.Sprintf("last heard from the leader %s ago", silence)
	case m.Lag > maxLag:
		return fmt.Sprintf("trails the leader by %d entries", m.Lag)
	case !m.Report.GetReady():
		return "doesn't answer checks"
	case m.Report.GetStorageFull():
		// Check the disk last, because NextWithFullDisk assumes that fullDisk is the only problem.
		return fullDisk
	default:
		return ""
	}
}

// fullDisk is the Unhealthy value of a member whose only problem is disk space.
const fullDisk = "has a nearly full disk"

// Find returns the member with the given id, or nil.
func (c *Cluster) Find(id string) *Member {
	i := slices.IndexFunc(c.Members, func(m Member) bool { return m.ID == id })
	if i < 0 {
		return nil
	}
	return &c.Members[i]
}

// Voters returns copies of the voters, except the voters with the given ids.
func (c *Cluster) Voters(except ...string) []Member {
	return slices.DeleteFunc(slices.Clone(c.Members), func(m Member) bool {
		return !m.Voter || slices.Contains(except, m.ID)
	})
}

// Answering returns the voters that responded, excluding the given id.
func (c *Cluster) Answering(except string) []Member {
	return slices.DeleteFunc(c.Voters(except), func(m Member) bool { return m.Report == nil })
}

// FailuresTolerated returns how many more voters can fail before writes stop. It is 0 if the
// leader's disk is nearly full, because most writes are already being rejected.
func (c *Cluster) FailuresTolerated() int {
	if leader := c.Find(c.Leader); leader != nil && leader.Report.GetStorageFull() {
		return 0
	}
	voters := c.Voters()
	return max(0, CountHealthy(voters)-raftconf.QuorumSize(len(voters)))
}

// WhyNoSpace returns an explanation if too few voters have disk space to form a quorum, and
// otherwise nil. Unreachable voters count as having no space. The leader counts as having space,
// because its disk is checked separately on every write.
func (c *Cluster) WhyNoSpace() *string {
	others := c.Voters(c.Leader)
	withSpace := 1 // start at 1 to count the leader
	anyFull := false
	for _, m := range others {
		switch {
		case m.Report.GetStorageFull():
			anyFull = true
		case m.Report != nil:
			// Older versions never report a full disk, so they are assumed to have space.
			withSpace++
		}
	}

	// Blame disk space only if at least one disk is full.
	if !anyFull || withSpace >= raftconf.QuorumSize(len(others)+1) {
		return nil
	}
	why := "too few voters have free disk space for a quorum" + DescribeUnhealthy(others)
	return &why
}

// Successor returns the most suitable next leader: the healthy voter with the newest log. A voter
// with a slow disk is chosen only if there is no other.
func (c *Cluster) Successor() (*Member, error) {
	healthy := withoutUnhealthy(c.Voters(c.Leader))
	if len(healthy) == 0 {
		return nil, fmt.Errorf("%w: no other voter can lead%s: repair or promote one first",
			consent.ErrMembership, DescribeUnhealthy(c.Voters(c.Leader)))
	}

	hasSlowDisk := func(m Member) bool { return c.FasterDisk(&m) != nil }
	if fast := slices.DeleteFunc(slices.Clone(healthy), hasSlowDisk); len(fast) > 0 {
		return newestLog(fast), nil
	}
	return newestLog(healthy), nil
}

// withoutUnhealthy removes the unhealthy members from a slice.
func withoutUnhealthy(members []Member) []Member {
	return slices.DeleteFunc(members, func(m Member) bool { return m.Unhealthy != "" })
}

// newestLog returns the member with the newest log, or nil if there are no members.
func newestLog(members []Member) (newest *Member) {
	for _, m := range members {
		if newest == nil || m.Report.GetLastIndex() > newest.Report.GetLastIndex() {
			newest = &m
		}
	}
	return newest
}

// CountHealthy returns the number of healthy members.
func CountHealthy(members []Member) (healthy int) {
	for _, m := range members {
		if m.Unhealthy == "" {
			healthy++
		}
	}
	return healthy
}

// CheckVoters returns nil if a quorum of the given voters is healthy. Callers pass the voters that
// would remain after a change. For example, it rejects removing the last voter, or removing a
// healthy one while one of three is down. It allows every change that repairs a cluster.
func CheckVoters(voters []Member) error {
	if len(voters) == 0 {
		return fmt.Errorf("%w: it is the last voter: add a replica or promote a learner first",
			consent.ErrMembership)
	}

	healthy := CountHealthy(voters)
	needed := raftconf.QuorumSize(len(voters))
	if healthy < needed {
		return fmt.Errorf("%w: of the remaining %d voters, %d would be healthy, but quorum "+
			"requires %d%s: repair or remove the unhealthy ones "+
			"first", consent.ErrMembership, len(voters),
			healthy, needed, DescribeUnhealthy(voters))
	}
	return nil
}

// DescribeUnhealthy formats the unhealthy members and their problems for use in messages.
func DescribeUnhealthy(members []Member) string {
	var reasons []string
	for _, m := range members {
		if m.Unhealthy != "" {
			reasons = append(reasons, m.ID+" "+m.Unhealthy)
		}
	}
	if len(reasons) == 0 {
		return ""
	}
	return " (" + strings.Join(reasons, "; ") + ")"
}

// JoinIDs joins the members' ids with separator.
func JoinIDs(members []Member, separator string) string {
	ids := make([]string, len(members))
	for i, m := range members {
		ids[i] = m.ID
	}
	return strings.Join(ids, separator)
}

// NextWithFullDisk returns the next voter in id order whose only problem is disk space, or nil. The
// order wraps around.
func (c *Cluster) NextWithFullDisk(after string) *Member {
	candidates := slices.DeleteFunc(c.Voters(after), func(m Member) bool {
		return m.Unhealthy != fullDisk
	})
	if len(candidates) == 0 {
		return nil
	}

	next := candidates[0]
	if i := slices.IndexFunc(candidates, func(m Member) bool { return m.ID > after }); i >= 0 {
		next = candidates[i]
	}
	next.Unhealthy = "" // make the voter eligible for a leadership transfer
	return &next
}
