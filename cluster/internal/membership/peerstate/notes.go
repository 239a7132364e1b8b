// Package peerstate persists the last known state of the other members, for use while they are
// down: their rules version, their progress, and why they stopped. These records are called notes.
//
// Notes aren't stored in the Raft log, because they matter most when the log has failed or there is
// no leader. They are stored in a file in the data directory, and gossiped in status reports. The
// newest stop notice for a member wins, so all replicas converge.
//
// If a member stopped because the cluster lost acknowledged writes ([IsLoss]), that state is
// cleared only when the writes are restored ([Notes.NoteRestore]) or an operator abandons them
// ([Notes.Forget]).
package peerstate

import (
	"bytes"
	"cmp"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/cluster/internal/datadir"
	"github.com/consentd/consentd/cluster/internal/nodeerr"
	"github.com/consentd/consentd/cluster/internal/raftconf"
	"github.com/consentd/consentd/internal/rules/version"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// Notes is one replica's record of the other members. It is safe for concurrent use.
type Notes struct {
	dir *datadir.Dir
	log *slog.Logger

	// mu guards the maps, whose keys are member ids. Only reported and stopped are saved.
	mu       sync.Mutex
	reported map[string]memberFacts
	stopped  map[string]*peerv1.StoppedMember  // stop notices; values are immutable
	reports  map[string]*peerv1.ReportResponse // each member's last report since startup
	applied  map[string]uint64                 // highest applied index reported by each member

	loss   atomic.Pointer[error] // cached result of lossError(stopped), or nil
	saving sync.Mutex            // held while the notes are written
}

// memberFacts is a member's persisted metadata, taken from its last report or its stop notice.
type memberFacts struct {
	rules   version.Rules
	version string
	address string // peer address; empty if saved by an early release
	start   string // start ids from datadir.Dir.Start; empty if unknown
}

// Open loads the notes from dir. A missing or damaged file is treated as empty.
func Open(dir *datadir.Dir, log *slog.Logger) *Notes {
	notes := &Notes{
		dir:     dir,
		log:     log,
		reports: map[string]*peerv1.ReportResponse{},
		applied: map[string]uint64{},
	}
	notes.reported, notes.stopped = readFile(dir)
	notes.publishLoss()
	return notes
}

// Record stores another member's status report, and merges the stop notices that it contains.
func (n *Notes) Record(of raftconf.Peer, report *peerv1.ReportResponse) {
	n.mu.Lock()
	factsChanged := n.recordFacts(of, report)
	n.recordProgress(of.ID, report)
	stopsChanged := n.recordStops(of.ID, report)
	n.mu.Unlock()

	if factsChanged || stopsChanged {
		_ = n.save() // save logs its error
	}
}

// recordFacts records a member's rules, version and address. The caller holds n.mu.
func (n *Notes) recordFacts(of raftconf.Peer, report *peerv1.ReportResponse) (changed bool) {
	before := n.reported[of.ID]
	now := memberFacts{
		rules:   version.Rules(report.GetRules()),
		version: report.GetVersion(),
		address: of.Address,
		start:   before.start, // start ids are updated only by NoteStart
	}
	n.reported[of.ID] = now
	return now != before
}

// recordProgress records a member's report and its applied index. The caller holds n.mu.
//
// It keeps the highest index seen, because a restarted member reports a lower one while it replays
// its log. The index is reset if the member has a new data directory.
func (n *Notes) recordProgress(id string, report *peerv1.ReportResponse) {
	// FirstStart identifies the data directory. Old versions don't report it, so assume that their
	// directory may have changed.
	firstStart := report.GetFirstStart()
	isSameDir := len(firstStart) > 0 && bytes.Equal(firstStart, n.reports[id].GetFirstStart())
	if !isSameDir {
		delete(n.applied, id)
	}

	n.applied[id] = max(n.applied[id], report.GetApplied())
	n.reports[id] = report
}

// recordStops merges the stop notices in a member's report, and clears the member's own notice if
// it has recovered. The caller must hold n.mu.
func (n *Notes) recordStops(id string, report *peerv1.ReportResponse) (changed bool) {
	for _, note := range report.GetStopped() {
		if n.merge(note) {
			changed = true
		}
	}

	note := n.stopped[id]
	if !hasRecovered(note, report) {
		return changed
	}

	// The member has recovered. Clear its stop notice by storing a newer, empty one, which
	// propagates to the other replicas. Carry over the Merged and Retired fields, which record past
	// restores of its data.
	return n.merge(&peerv1.StoppedMember{
		NodeId:  id,
		NotedUs: note.GetNotedUs() + 1,
		Merged:  note.GetMerged(),
		Retired: note.GetRetired(),
	})
}

// hasRecovered reports whether a member's report shows that it has recovered from the failure in
// its stop notice.
func hasRecovered(note *peerv1.StoppedMember, report *peerv1.ReportResponse) bool {
	switch stop := note.GetStop(); {
	case stop == nil, !report.GetReady():
		// The member has no stop notice, or isn't ready yet.
		return false
	case IsLoss(stop):
		// Being ready doesn't prove that the lost writes were recovered: the member may be running
		// on another copy of its disk.
		return false
	case stop.GetHasLastCopy():
		// A diverged replica can appear ready until it receives the next entry, so require
		// progress.
		return report.GetApplied() > note.GetApplied()
	default:
		// Other failures, such as a hung disk, are resolved once the member is ready.
		return true
	}
}

// NoteStart records the random ids that a member generated at its first and latest startup, which
// are used to detect a cloned data directory. It writes them to disk before including them in
// status reports, because the member assumes that reported ids are durable.
func (n *Notes) NoteStart(id, start string) error {
	setStart := func(reported map[string]memberFacts) {
		facts := reported[id]
		facts.start = start
		reported[id] = facts
	}

	n.saving.Lock()
	defer n.saving.Unlock()
	reported, stopped := n.clone()
	setStart(reported)
	if err := n.write(reported, stopped); err != nil {
		return err
	}

	n.mu.Lock()
	defer n.mu.Unlock()
	setStart(n.reported)
	return nil
}

// LastReport returns the last report of another member since startup, or nil.
func (n *Notes) LastReport(id string) *peerv1.ReportResponse {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.reports[id]
}

// FillReport adds the known stop notices to a report, along with each other voter's start ids and
// highest applied index. Learners are omitted, because they may rejoin without their data.
func (n *Notes) FillReport(report *peerv1.ReportResponse, members []raft.Server) {
	n.mu.Lock()
	defer n.mu.Unlock()

	report.Stopped = slices.Collect(maps.Values(n.stopped))
	report.OthersApplied = map[string]uint64{}
	report.OthersStarted = map[string][]byte{}
	for _, server := range members {
		id := string(server.ID)
		if server.Suffrage == raft.Voter && id != n.dir.NodeID() {
			report.OthersApplied[id] = n.applied[id]
			report.OthersStarted[id] = []byte(n.reported[id].start)
		}
	}
}

// merge stores a member's stop notice if it is newer than the current one. The caller holds n.mu.
func (n *Notes) merge(note *peerv1.StoppedMember) (changed bool) {
	id := note.GetNodeId()
	if note.GetNotedUs() <= n.stopped[id].GetNotedUs() {
		return false
	}
	n.stopped[id] = note
	n.publishLoss()

	// A notice with this replica's id may come from a previous data directory. Keep the notice, but
	// ignore its rules version.
	if id == n.dir.NodeID() {
		return true
	}

	// Take the rules version from the notice, in case the member never sent a report. Never lower
	// it, because the notice may predate an upgrade.
	facts := n.reported[id]
	if rules := version.Rules(note.GetRules()); rules > facts.rules {
		facts.rules = rules
		facts.version = note.GetVersion()
		n.reported[id] = facts
	}
	return true
}

// publishLoss recomputes n.loss from the stop notices. The caller holds n.mu.
func (n *Notes) publishLoss() {
	loss := lossError(n.stopped)
	if loss == nil {
		if previous := n.loss.Swap(nil); previous != nil {
			n.log.Info("lost writes were restored or abandoned, answering checks again")
		}
		return
	}

	if previous := n.loss.Swap(&loss); previous == nil {
		n.log.Error("lost acknowledged writes, answering checks with STALE", "error", loss)
	}
}

// Loss returns consent.ErrLostWrites if any stop notice reports lost writes, and nil otherwise. It
// takes no lock.
func (n *Notes) Loss() error {
	if loss := n.loss.Load(); loss != nil {
		return *loss
	}
	return nil
}

// NoteStop records a member's stop notice. The stop argument overrides notice.Stop, so that the
// caller can add details.
func (n *Notes) NoteStop(notice *peerv1.StoppedMember, stop *consentv1.MemberStop) {
	n.update(notice.GetNodeId(), func(note *peerv1.StoppedMember) {
		note.Stop = stop
		note.Rules = notice.GetRules()
		note.Version = notice.GetVersion()
		note.Applied = max(notice.GetApplied(), note.GetApplied())
		note.Start = notice.GetStart()
	})
}

// NoteEmptiedVoter marks a voter as stopped because it restarted with an empty data directory, so
// that the cluster status shows how to recover. The voter can't report this itself, because it has
// lost its cluster id. If a reason for stopping is already recorded, it is kept.
func (n *Notes) NoteEmptiedVoter(id string) {
	if n.StopOf(id) != nil {
		return
	}
	n.update(id, func(note *peerv1.StoppedMember) {
		note.Stop = &consentv1.MemberStop{
			Time:     timestamppb.Now(),
			Error:    "it was started with an empty data directory",
			Commands: []string{"consentd cluster remove " + id},
		}
	})
}

// update applies change to a copy of a member's stop notice, and saves the result with a newer
// timestamp.
func (n *Notes) update(id string, change func(*peerv1.StoppedMember)) {
	n.mu.Lock()
	note := &peerv1.StoppedMember{NodeId: id}
	if old := n.stopped[id]; old != nil {
		note = proto.CloneOf(old)
	}
	// Ensure that the timestamp increases even with clock skew, because the newest note wins.
	note.NotedUs = max(time.Now().UnixMicro(), note.GetNotedUs()+1)

	hadLastCopy := note.GetStop().GetHasLastCopy()
	change(note)
	endLastCopyIfRestored(note)

	// A data directory whose writes were restored or abandoned may be restarted, and resend its
	// notice. Remember its start id in order to reject that notice. Notices from 0.4.0 have no
	// start id, and an empty one would match them all.
	lastCopyEnded := hadLastCopy && !note.GetStop().GetHasLastCopy()
	if lastCopyEnded && len(note.GetStart()) > 0 {
		note.Retired = append(note.Retired, note.GetStart())
	}

	n.merge(note)
	n.mu.Unlock()

	_ = n.save() // save logs its error
}

// endLastCopyIfRestored clears HasLastCopy in a stop notice once a restored backup covers every
// entry that the member had applied.
func endLastCopyIfRestored(note *peerv1.StoppedMember) {
	stop := note.GetStop()

	// Merged is the log index up to which the member's data was restored. It must be positive, or a
	// member with an unknown applied index (0) would count as restored before any restore has run.
	isRestored := note.GetMerged() > 0 && note.GetApplied() <= note.GetMerged()
	if !stop.GetHasLastCopy() || !isRestored {
		return
	}

	stop.HasLastCopy = false
	stop.Error += ". Its writes were restored. If a merge did that, let it finish first"

	// Keep only the last recovery command, which removes the member.
	stop.Commands = stop.GetCommands()[max(0, len(stop.GetCommands())-1):]
}

// IsRetired reports whether a notice comes from a data directory whose writes were already restored
// or abandoned.
func (n *Notes) IsRetired(notice *peerv1.StoppedMember) bool {
	n.mu.Lock()
	defer n.mu.Unlock()

	retired := n.stopped[notice.GetNodeId()].GetRetired()
	return slices.ContainsFunc(retired, func(start []byte) bool {
		return bytes.Equal(start, notice.GetStart())
	})
}

// NoteRestore records that a stopped member's backup was restored into this cluster. The arguments
// come from the backup's header. Backups from other clusters are ignored.
func (n *Notes) NoteRestore(nodeID, clusterID string, index uint64) {
	n.mu.Lock()
	stoppedIn := cmp.Or(n.stopped[nodeID].GetFormerClusterId(), n.dir.Binding().ClusterID)
	n.mu.Unlock()

	// Count only an offline backup of the stopped member. An online backup, which has no node id,
	// lacks that member's writes. After force-new, expect the former cluster's id in the backup.
	if nodeID != "" && clusterID == stoppedIn {
		n.update(nodeID, func(note *peerv1.StoppedMember) {
			note.Merged = max(note.GetMerged(), index)
		})
	}
}

// Forget replaces a former member's stop notice with an empty one, which propagates to the other
// replicas. It keeps the Retired field, which identifies the member's old data directories, so that
// their notices are still rejected if the node id is reused.
func (n *Notes) Forget(id string) {
	n.update(id, func(note *peerv1.StoppedMember) {
		note.Stop = nil
		note.Applied = 0
		note.Merged = 0
		note.Rules = 0
		note.Version = ""
		note.FormerClusterId = ""
	})
}

// LastCopies returns the ids of the members and former members that may have the last copy of
// acknowledged writes, sorted.
func (n *Notes) LastCopies() (ids []string) {
	n.mu.Lock()
	defer n.mu.Unlock()

	for id, note := range n.stopped {
		if note.GetStop().GetHasLastCopy() {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// StopOf returns why a member has stopped, or nil.
func (n *Notes) StopOf(id string) *consentv1.MemberStop {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.stopped[id].GetStop()
}

// CheckLastCopy returns consent.ErrMembership if a member may have the only copy of acknowledged
// writes.
func (n *Notes) CheckLastCopy(id string) error {
	stop := n.StopOf(id)
	if !stop.GetHasLastCopy() {
		return nil
	}
	return nodeerr.Refuse("%s has stopped: %s. If its data is lost, first replay all opt-outs "+
		"and erasures that the cluster may lack, and then run 'consentd cluster remove %s "+
		"--gone-for-good'", id, DescribeStop(stop), id)
}

// Peers returns the other members at their last reported addresses, or else at their addresses in
// the log.
func (n *Notes) Peers(inLog []raft.Server) (peers []raftconf.Peer) {
	n.mu.Lock()
	defer n.mu.Unlock()

	for id, facts := range n.reported {
		if facts.address != "" {
			peers = append(peers, raftconf.Peer{ID: id, Address: facts.address})
		}
	}
	for _, server := range inLog {
		id := string(server.ID)
		if id != n.dir.NodeID() && n.reported[id].address == "" {
			peers = append(peers, raftconf.PeerOf(server))
		}
	}
	return peers
}

// RulesOf returns a member's rules version from its last report or stop notice, if there is one.
func (n *Notes) RulesOf(id string) (version.Rules, bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	facts, found := n.reported[id]
	return facts.rules, found
}

// OlderThan returns a sorted description of each member that may not support rules. It is called
// for each write.
func (n *Notes) OlderThan(rules version.Rules, members []raft.Server) (reasons []string) {
	n.mu.Lock()
	defer n.mu.Unlock()

	for _, server := range members {
		id := string(server.ID)
		facts, found := n.reported[id]
		switch {
		case id == n.dir.NodeID():
			// Skip this replica.
		case !found:
			reasons = append(reasons, id+" hasn't reported its version")
		case facts.rules < rules:
			number := cmp.Or(facts.version, "(older version)")
			reasons = append(reasons, fmt.Sprintf("%s runs consentd %s", id, number))
		}
	}
	slices.Sort(reasons)
	return reasons
}

// save writes the current notes to the disk, and logs its error.
func (n *Notes) save() error {
	n.saving.Lock()
	defer n.saving.Unlock()
	return n.write(n.clone())
}

// clone copies the persisted maps, so that they can be written without holding n.mu.
func (n *Notes) clone() (map[string]memberFacts, map[string]*peerv1.StoppedMember) {
	n.mu.Lock()
	defer n.mu.Unlock()
	return maps.Clone(n.reported), maps.Clone(n.stopped)
}

// write writes notes to the disk, and logs its error. The caller holds n.saving.
func (n *Notes) write(
	reported map[string]memberFacts, stopped map[string]*peerv1.StoppedMember,
) error {
	err := writeFile(n.dir, reported, stopped)
	if err != nil {
		n.log.Warn("failed to save peer state", "error", err)
	}
	return err
}
