package cluster

import (
	"cmp"
	"context"
	"slices"
	"time"

	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/hashicorp/raft"
)

// Report returns the state of this replica for the health checks of other replicas. A LastContactMs
// of -1 means that it has never heard from a leader.
func (n *Node) Report(context.Context) (*peerv1.ReportResponse, error) {
	if err := cmp.Or(n.failStop.Err(), n.checkRunning()); err != nil {
		return nil, err
	}
	term, err := n.term()
	if err != nil {
		return nil, err
	}
	lastIndex, lastTerm, err := n.lastLogPosition()
	if err != nil {
		return nil, err
	}

	report := &peerv1.ReportResponse{
		Term:              term,
		LastIndex:         lastIndex,
		LastTerm:          lastTerm,
		Applied:           n.store.Applied(),
		DiskIoBytes:       n.diskIOBytes.Load(),
		LastContactMs:     n.lastContactMs(),
		Ready:             n.Ready() == nil,
		Version:           n.options.Version,
		Listen:            n.options.Listen,
		Instance:          n.instance[:],
		StorageFull:       n.space.IsFull(),
		Rules:             uint32(n.options.tuning.rules.Newest),
		LogSyncUs:         n.logs.SyncTime().Microseconds(),
		Checksums:         n.states.checksums(),
		FirstStart:        n.dir.FirstStart(),
		LastBackupS:       unixSeconds(n.backedUp.last()),
		DiskFreeBytes:     max(n.space.Free(), 0),
		DiskFloorBytes:    max(n.options.MinFreeBytes, 0),
		Restore:           n.restoreState(),
		UnhealthySinceS:   n.promoter.UnhealthySince(),
		ElectionTimeoutMs: n.options.tuning.electionTimeout.Milliseconds(),
		OwnMaxStalenessMs: n.options.MaxStaleness.Milliseconds(),
	}
	n.notes.FillReport(report, n.servers())
	report.Warnings = n.reportedWarnings()
	n.addOptionalStats(report)

	// The clock is read last, so that its time is as recent as possible when the caller gets it.
	report.ClockUs = n.options.Now().UnixMicro()
	return report, nil
}

// restoreState returns how far this replica is with the pending restore, if there is one.
func (n *Node) restoreState() *peerv1.RestoreState {
	percent, _ := n.store.RestoreProgress()
	return &peerv1.RestoreState{
		Percent:    uint32(percent), //nolint:gosec // up to 100
		BuiltEpoch: n.store.BuiltRestore(),
	}
}

// lastLogPosition returns the position of the newest entry that is in the log, or that a snapshot
// covers.
func (n *Node) lastLogPosition() (index, term uint64, err error) {
	var last raft.Log
	if snapshot := n.snapshots.Latest(); snapshot != nil {
		last.Index = snapshot.Meta.Index
		last.Term = snapshot.Meta.Term
	}
	if _, lastInLog := n.logs.Bounds(); lastInLog > last.Index {
		if err := n.logs.GetLog(lastInLog, &last); err != nil {
			return 0, 0, err
		}
	}
	return last.Index, last.Term, nil
}

// reportedWarnings returns this replica's warnings for the cluster's status, sorted.
func (n *Node) reportedWarnings() []string {
	var warnings []string
	for _, text := range n.warnings.All() {
		warnings = append(warnings, text)
	}
	if warning := n.agreementWarning(); warning != "" {
		warnings = append(warnings, warning)
	}

	slices.Sort(warnings)
	return warnings
}

// addOptionalStats adds the statistics to a report that not every replica has.
func (n *Node) addOptionalStats(report *peerv1.ReportResponse) {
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
	if lead := n.leader.Current().Local(); lead != nil {
		report.LeadsSinceS = unixSeconds(lead.Since)
	}
}

// unixSeconds returns the seconds since 1970, or 0 for the zero time.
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
