package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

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
	// why the member is unhealthy, as the end of a sentence about it; empty if it is healthy
	unhealthy string
}

// maxLag is the maximum lag of a healthy member behind the leader, in log entries. An entry takes
// at least a millisecond, so that such a member catches up within moments.
const maxLag = 256

// reportTimeout is how long a member may take to report. Reports are requested in parallel, so that
// unreachable members delay the whole collection by this time once.
const reportTimeout = 500 * time.Millisecond

// collectHealth requests the reports of all members in parallel. A member that hasn't heard from
// the leader for longer than silence is unhealthy.
func collectHealth(
	ctx context.Context, servers []raft.Server, leader string, silence time.Duration,
	report func(context.Context, Peer) (*peerv1.ReportResponse, error),
) health {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	r := health{leader: leader, members: askAll(servers, func(s raft.Server) member {
		m := member{Peer: peerOf(s), voter: s.Suffrage == raft.Voter}
		switch answer, err := report(ctx, m.Peer); {
		case err == nil:
			m.report = answer
		case errors.Is(err, consent.ErrUnreached):
			m.unhealthy = "can't be reached" + certificateFault(err)
		case ctx.Err() != nil:
			m.unhealthy = "doesn't answer"
		default:
			m.unhealthy = fmt.Sprintf("can't be asked (%s)", err)
		}
		return m
	})}
	slices.SortFunc(r.members, func(a, b member) int { return cmp.Compare(a.ID, b.ID) })
	r.evaluate(silence)
	return r
}

// mapped returns the result of f for each element.
func mapped[T, R any](all []T, f func(T) R) []R {
	results := make([]R, len(all))
	for i := range all {
		results[i] = f(all[i])
	}
	return results
}

// askAll calls ask for all targets in parallel, and returns the answers in the same order.
func askAll[T, A any](targets []T, ask func(T) A) []A {
	answers := make([]A, len(targets))
	var asking sync.WaitGroup
	for i, target := range targets {
		asking.Go(func() { answers[i] = ask(target) })
	}
	asking.Wait()
	return answers
}

// certificateFault returns the reason of a failed connection, for the end of a sentence, if it is
// about certificates. Other reasons, such as a refused connection, say nothing new.
func certificateFault(err error) string {
	_, reason, _ := strings.Cut(err.Error(), "connecting to node ")
	_, reason, _ = strings.Cut(reason, ": ")
	if !strings.Contains(reason, "certificate") {
		return ""
	}
	return ": " + strings.TrimRight(reason, `")`)
}

// evaluate sets the term, and the lag and health of each member.
func (h *health) evaluate(silence time.Duration) {
	var applied uint64
	for _, m := range h.members {
		h.term, applied = max(h.term, m.report.GetTerm()), max(applied, m.report.GetApplied())
	}
	if leader := h.find(h.leader); leader != nil && leader.report != nil {
		h.term, applied = leader.report.GetTerm(), leader.report.GetApplied()
	}
	for i := range h.members {
		m := &h.members[i]
		if m.report == nil {
			continue
		}
		m.lag = applied - min(applied, m.report.GetApplied())
		silent := time.Duration(m.report.GetLastContactMs()) * time.Millisecond
		switch {
		case m.report.GetTerm() != h.term:
			m.unhealthy = fmt.Sprintf("is at term %d while the cluster is at %d",
				m.report.GetTerm(), h.term)
		case silent < 0:
			m.unhealthy = "has never heard of the leader"
		case silent > silence:
			m.unhealthy = fmt.Sprintf("last heard of the leader %s ago", silent)
		case m.lag > maxLag:
			m.unhealthy = fmt.Sprintf("trails the leader by %d entries", m.lag)
		case !m.report.GetReady():
			m.unhealthy = "doesn't answer checks"
		case m.report.GetStorageFull():
			m.unhealthy = fullDisk
		}
	}
}

// fullDisk is the reason why a member is unhealthy that lacks nothing but disk space.
const fullDisk = "has a nearly full disk"

// find returns the member with an id, or nil.
func (h *health) find(id string) *member {
	i := slices.IndexFunc(h.members, func(m member) bool { return m.ID == id })
	if i < 0 {
		return nil
	}
	return &h.members[i]
}

func (h *health) voters(except ...string) []member {
	return slices.DeleteFunc(slices.Clone(h.members), func(m member) bool {
		return !m.voter || slices.Contains(except, m.ID)
	})
}

// answering returns the voters that have reported, except one.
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
	return max(0, countHealthy(voters)-quorumSize(len(voters)))
}

// whyNoSpace returns why no majority of the voters has disk space, or nil if one has. Voters that
// don't answer have none for the others. The leader's disk is ignored: each write checks it.
func (h *health) whyNoSpace() *string {
	others := h.voters(h.leader)
	spacious, full := 1, false
	for _, m := range others {
		if m.report.GetStorageFull() { // older versions don't report it, and have space
			full = true
		} else if m.report != nil {
			spacious++
		}
	}
	if !full || spacious >= quorumSize(len(others)+1) {
		return nil
	}
	why := "no majority of the voters has space" + unhealthyMembers(others)
	return &why
}

// successor returns the most suitable next leader: the healthy voter with the newest log, among
// those without a slow disk if there are any.
func (h *health) successor() (*member, error) {
	fit := slices.DeleteFunc(h.voters(h.leader), func(m member) bool { return m.unhealthy != "" })
	best := newestLog(slices.DeleteFunc(slices.Clone(fit), func(m member) bool {
		return h.fasterDisk(&m) != nil
	}))
	if best == nil {
		best = newestLog(fit)
	}
	if best == nil {
		return nil, fmt.Errorf("%w: no other voter can lead%s: repair or promote one first",
			consent.ErrMembership, unhealthyMembers(h.voters(h.leader)))
	}
	return best, nil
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
// long as another one, or if it takes at least verySlowSync. If all are equally slow, no change of
// the leader would help.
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
	return newestLog(slices.DeleteFunc(h.fasterDisks(than), func(m member) bool {
		return m.unhealthy != ""
	}))
}

// fasterDisks returns the voters whose disks are much faster than a member's. There are none if
// that member's disk isn't slow.
func (h *health) fasterDisks(than *member) []member {
	if than.logSync() < slowSync {
		return nil
	}
	return slices.DeleteFunc(h.voters(than.ID), func(m member) bool {
		return m.logSync() == 0 || m.logSync() > than.logSync()/slowSyncRatio
	})
}

func quorumSize(voters int) int { return voters/2 + 1 }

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
	if healthy, least := countHealthy(voters), quorumSize(len(voters)); healthy < least {
		return fmt.Errorf("%w: of the remaining %d voters, %d would be healthy, but writes need "+
			"%d%s: repair or remove the unhealthy ones first", consent.ErrMembership, len(voters),
			healthy, least, unhealthyMembers(voters))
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

// Report returns the state of this replica for the health checks of others. A LastContactMs of -1
// means that it has never heard from a leader.
func (n *Node) Report(context.Context) (*peerv1.ReportResponse, error) {
	if err := cmp.Or(n.failStop.err(), n.checkRunning()); err != nil {
		return nil, err
	}
	term, err := n.term()
	if err != nil {
		return nil, err
	}
	var last raft.Log // in the log, or covered by a snapshot
	if newest := n.snapshots.Latest(); newest != nil {
		last.Index, last.Term = newest.Meta.Index, newest.Meta.Term
	}
	if _, index := n.logs.Bounds(); index > last.Index {
		if err := n.logs.GetLog(index, &last); err != nil {
			return nil, err
		}
	}
	report := &peerv1.ReportResponse{
		Term: term, LastIndex: last.Index, LastTerm: last.Term, Applied: n.store.Applied(),
		LastContactMs: n.lastContactMs(), Ready: n.Ready() == nil, Version: n.options.Version,
		Listen: n.options.Listen, Instance: n.instance[:], StorageFull: n.space.full.Load(),
		Rules: uint32(n.rules.newest), LogSyncUs: n.logs.SyncTime().Microseconds(),
		Checksums: n.states.checksums(), FirstStart: n.dir.firstStart(),
		LastBackupS: unixSeconds(n.lastBackup()), DiskFreeBytes: max(n.space.free.Load(), 0),
		UnhealthySinceS:   *n.promoter.unhealthy.Load(),
		ElectionTimeoutMs: n.options.tuning.electionTimeout.Milliseconds(),
		OwnMaxStalenessMs: n.options.MaxStaleness.Milliseconds(),
	}
	n.notes.fillReport(report, n.servers())
	n.warnings.Range(func(_, text any) bool {
		report.Warnings = append(report.Warnings, fmt.Sprint(text))
		return true
	})
	if warning := n.agreementWarning(); warning != "" {
		report.Warnings = append(report.Warnings, warning)
	}
	slices.Sort(report.Warnings)
	if load := n.load.Load(); load != nil {
		report.Load = (*load)()
	}
	if n.options.Wire != nil {
		report.PeerCertificateExpiresS = unixSeconds(n.options.Wire.CertificateExpires())
	}
	if n.options.CertificateExpires != nil {
		report.CertificateExpiresS = unixSeconds(n.options.CertificateExpires())
	}
	if n.options.Memory != nil {
		report.MemoryBytes, report.MemoryLimitBytes = n.options.Memory()
	}
	if lead := n.leader.current.Load().local; lead != nil {
		report.LeadsSinceS = unixSeconds(lead.since)
	}
	report.ClockUs = n.options.Now().UnixMicro() // last, so that the caller reads it at once
	return report, nil
}

func unixSeconds(t time.Time) int64 {
	if t.IsZero() {
		return 0
	}
	return t.Unix()
}

// lastContactMs returns how long ago the leader was last heard of, or -1 if it never was.
func (n *Node) lastContactMs() int64 {
	last := n.raft.LastContact()
	switch {
	case n.raft.State() == raft.Leader:
		return 0
	case last.IsZero():
		return -1
	default:
		return n.options.Now().Sub(last).Milliseconds()
	}
}
