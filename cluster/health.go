package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/cluster/internal/async"
	"github.com/consentd/consentd/cluster/internal/raftconf"
	"github.com/consentd/consentd/consent"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/hashicorp/raft"
)

// health is the state of all members, as one replica has collected it.
type health struct {
	leader  string   // id of the leader; empty if unknown
	term    uint64   // term of the leader, or the newest reported one
	members []member // sorted by id
}

// member is the state of one member.
type member struct {
	Peer
	voter  bool
	report *peerv1.ReportResponse // nil if the member didn't answer
	lag    uint64                 // entries that the leader has applied and this member hasn't

	// unhealthy says why the member is unhealthy, as the end of a sentence that begins with its id.
	// It is empty for a healthy member.
	unhealthy string
}

// maxLag is the maximum lag of a healthy member behind the leader, in log entries. An entry takes
// at least a millisecond, so that such a member catches up within moments.
const maxLag = 256

// reportTimeout is how long a member may take to report. Reports are requested in parallel, so that
// unreachable members delay the whole collection by this time once.
const reportTimeout = 500 * time.Millisecond

// collectHealth requests the reports of all members in parallel. A member that hasn't heard from
// the leader for longer than maxSilence is unhealthy.
func collectHealth(
	ctx context.Context, servers []raft.Server, leader string, maxSilence time.Duration,
	requestReport func(context.Context, Peer) (*peerv1.ReportResponse, error),
) health {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()

	members := async.Map(servers, func(server raft.Server) member {
		m := member{Peer: raftconf.PeerOf(server), voter: server.Suffrage == raft.Voter}
		report, err := requestReport(ctx, m.Peer)
		switch {
		case err == nil:
			m.report = report
		case errors.Is(err, consent.ErrUnreached):
			m.unhealthy = "can't be reached" + certificateFault(err)
		case ctx.Err() != nil:
			m.unhealthy = "doesn't answer"
		default:
			m.unhealthy = fmt.Sprintf("can't be asked (%s)", err)
		}
		return m
	})
	slices.SortFunc(members, func(a, b member) int { return cmp.Compare(a.ID, b.ID) })

	all := health{leader: leader, members: members}
	all.evaluate(maxSilence)
	return all
}

// mapped returns the result of f for each element.
func mapped[T, R any](all []T, f func(T) R) []R {
	results := make([]R, len(all))
	for i := range all {
		results[i] = f(all[i])
	}
	return results
}

// certificateFault returns the reason of a failed connection, for the end of a sentence, if it is
// about certificates. Other reasons, such as a refused connection, say nothing new.
func certificateFault(err error) string {
	// The reason follows the node and its address in the text of the error.
	_, reason, _ := strings.Cut(err.Error(), "connecting to node ")
	_, reason, _ = strings.Cut(reason, ": ")
	if !strings.Contains(reason, "certificate") {
		return ""
	}
	return ": " + strings.TrimRight(reason, `")`)
}

// evaluate sets the term, and the lag and health of each member.
func (h *health) evaluate(maxSilence time.Duration) {
	// Members are compared with the leader. Without its report, the highest figures take its place.
	var applied uint64
	for _, m := range h.members {
		h.term = max(h.term, m.report.GetTerm())
		applied = max(applied, m.report.GetApplied())
	}
	if leader := h.find(h.leader); leader != nil && leader.report != nil {
		h.term = leader.report.GetTerm()
		applied = leader.report.GetApplied()
	}

	for i := range h.members {
		m := &h.members[i]
		if m.report == nil {
			continue // collectHealth has set the reason
		}

		// A member that has reported later than the leader may be ahead.
		m.lag = applied - min(applied, m.report.GetApplied())
		m.unhealthy = m.whyUnhealthy(h.term, maxSilence)
	}
}

// whyUnhealthy returns the value of the field unhealthy for a member that has reported.
func (m *member) whyUnhealthy(term uint64, maxSilence time.Duration) string {
	silence := time.Duration(m.report.GetLastContactMs()) * time.Millisecond
	switch {
	case m.report.GetTerm() != term:
		return fmt.Sprintf("is at term %d while the cluster is at %d", m.report.GetTerm(), term)
	case silence < 0:
		// A report has -1 for no contact: see Node.Report.
		return "has never heard of the leader"
	case silence > maxSilence:
		return fmt.Sprintf("last heard of the leader %s ago", silence)
	case m.lag > maxLag:
		return fmt.Sprintf("trails the leader by %d entries", m.lag)
	case !m.report.GetReady():
		return "doesn't answer checks"
	case m.report.GetStorageFull():
		// The disk comes last, so that fullDisk means that nothing else is wrong.
		return fullDisk
	default:
		return ""
	}
}

// fullDisk is the reason given for an unhealthy member that lacks nothing but disk space.
const fullDisk = "has a nearly full disk"

// find returns the member with an id, or nil.
func (h *health) find(id string) *member {
	i := slices.IndexFunc(h.members, func(m member) bool { return m.ID == id })
	if i < 0 {
		return nil
	}
	return &h.members[i]
}

// voters returns copies of the voters, except the voters with the given ids.
func (h *health) voters(except ...string) []member {
	return slices.DeleteFunc(slices.Clone(h.members), func(m member) bool {
		return !m.voter || slices.Contains(except, m.ID)
	})
}

// answering returns the voters that have reported, except the voter with an id.
func (h *health) answering(except string) []member {
	return slices.DeleteFunc(h.voters(except), func(m member) bool { return m.report == nil })
}

// failuresTolerated returns how many more voters may fail before writes stop. It is 0 if the leader
// takes only blocking events already.
func (h *health) failuresTolerated() int {
	if leader := h.find(h.leader); leader != nil && leader.report.GetStorageFull() {
		return 0
	}
	voters := h.voters()
	return max(0, countHealthy(voters)-raftconf.QuorumSize(len(voters)))
}

// whyNoSpace returns why no majority of the voters has disk space, or nil if a majority has. A
// voter that doesn't answer stores nothing, and so is counted as without space. The leader's disk
// is ignored: each write checks it.
func (h *health) whyNoSpace() *string {
	others := h.voters(h.leader)
	withSpace := 1 // the leader
	anyFull := false
	for _, m := range others {
		switch {
		case m.report.GetStorageFull():
			anyFull = true
		case m.report != nil:
			// Older versions don't report a full disk, and are taken to have space.
			withSpace++
		}
	}

	// Without a full disk, a missing majority isn't a matter of space.
	if !anyFull || withSpace >= raftconf.QuorumSize(len(others)+1) {
		return nil
	}
	why := "no majority of the voters has space" + unhealthyMembers(others)
	return &why
}

// successor returns the most suitable next leader: the healthy voter with the newest log. A voter
// with a slow disk is chosen only if there is no other.
func (h *health) successor() (*member, error) {
	healthy := withoutUnhealthy(h.voters(h.leader))
	if len(healthy) == 0 {
		return nil, fmt.Errorf("%w: no other voter can lead%s: repair or promote one first",
			consent.ErrMembership, unhealthyMembers(h.voters(h.leader)))
	}

	hasSlowDisk := func(m member) bool { return h.fasterDisk(&m) != nil }
	if fast := slices.DeleteFunc(slices.Clone(healthy), hasSlowDisk); len(fast) > 0 {
		return newestLog(fast), nil
	}
	return newestLog(healthy), nil
}

// withoutUnhealthy removes the unhealthy members from a slice.
func withoutUnhealthy(members []member) []member {
	return slices.DeleteFunc(members, func(m member) bool { return m.unhealthy != "" })
}

// newestLog returns the member with the newest log, or nil if there are no members.
func newestLog(members []member) (newest *member) {
	for _, m := range members {
		if newest == nil || m.report.GetLastIndex() > newest.report.GetLastIndex() {
			newest = &m
		}
	}
	return newest
}

// A disk is slow if it takes at least slowSync to store log entries, and slowSyncRatio times as
// long as another disk, or if it takes at least verySlowSync. If all disks are equally slow, no
// change of the leader would help.
const (
	slowSync      = 100 * time.Millisecond
	slowSyncRatio = 5
	verySlowSync  = time.Second
)

// logSync returns how long the member's disk takes to store log entries, or 0 if that is unknown.
func (m *member) logSync() time.Duration {
	return time.Duration(m.report.GetLogSyncUs()) * time.Microsecond
}

// fasterDisk returns the healthy voter with the newest log among fasterDisks, or nil.
func (h *health) fasterDisk(than *member) *member {
	return newestLog(withoutUnhealthy(h.fasterDisks(than)))
}

// fasterDisks returns the voters whose disks are much faster than a member's. There are none if
// that member's disk isn't slow.
func (h *health) fasterDisks(than *member) []member {
	if than.logSync() < slowSync {
		return nil
	}
	return slices.DeleteFunc(h.voters(than.ID), func(m member) bool {
		isUnknown := m.logSync() == 0
		return isUnknown || m.logSync() > than.logSync()/slowSyncRatio
	})
}

func countHealthy(members []member) (healthy int) {
	for _, m := range members {
		if m.unhealthy == "" {
			healthy++
		}
	}
	return healthy
}

// checkVoters returns nil if the cluster can go on with these voters alone. A majority of them has
// to be healthy after a change, not before it. That refuses the removal of the last voter, and of a
// healthy voter beside a dead one in a cluster of three, but nothing that repairs a cluster.
func checkVoters(voters []member) error {
	if len(voters) == 0 {
		return fmt.Errorf("%w: it is the last voter: add a replica or promote a learner first",
			consent.ErrMembership)
	}

	healthy := countHealthy(voters)
	needed := raftconf.QuorumSize(len(voters))
	if healthy < needed {
		return fmt.Errorf("%w: of the remaining %d voters, %d would be healthy, but writes need "+
			"%d%s: repair or remove the unhealthy ones first", consent.ErrMembership, len(voters),
			healthy, needed, unhealthyMembers(voters))
	}
	return nil
}

// unhealthyMembers lists the unhealthy members and the reasons in brackets, for messages.
func unhealthyMembers(members []member) string {
	var reasons []string
	for _, m := range members {
		if m.unhealthy != "" {
			reasons = append(reasons, m.ID+" "+m.unhealthy)
		}
	}
	if len(reasons) == 0 {
		return ""
	}
	return " (" + strings.Join(reasons, "; ") + ")"
}
