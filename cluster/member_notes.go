package cluster

import (
	"bytes"
	"cmp"
	"encoding/base64"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"
)

// memberNotes is what a replica remembers about the other members, also over a restart: which rules
// they know, and why they have stopped. A dead member can't be asked.
type memberNotes struct {
	dir *dataDir
	log *slog.Logger

	mu       sync.Mutex
	reported map[string]memberFacts          // by member id
	stopped  map[string]*peerv1.StoppedMember  // by member id; a note is replaced, never changed
	reports  map[string]*peerv1.ReportResponse // the last one of each member since the start
	applied  map[string]uint64                 // the highest index in each member's reports

	loss   atomic.Pointer[error] // the lossError of stopped; nil for none
	saving sync.Mutex            // held while the notes are written
}

// memberFacts are from the last report of a member, or from its stop notice.
type memberFacts struct {
	rules   consent.Rules
	version string
	address string // of its peer port; empty in a file of the releases up to d1179e6f
	start   string // the first and the newest start of its data; empty if unknown
}

func openMemberNotes(dir *dataDir, log *slog.Logger) *memberNotes {
	notes := &memberNotes{
		dir: dir, log: log,
		reports: map[string]*peerv1.ReportResponse{}, applied: map[string]uint64{},
	}
	notes.reported, notes.stopped = dir.readMemberNotes()
	notes.publishLoss()
	return notes
}

// record records another member's report, and the notes in it.
func (m *memberNotes) record(of Peer, report *peerv1.ReportResponse) {
	m.mu.Lock()
	now := memberFacts{
		consent.Rules(report.GetRules()), report.GetVersion(), of.Address, m.reported[of.ID].start,
	}
	changed := m.reported[of.ID] != now
	m.reported[of.ID] = now

	// After a crash, a member reports a lower index until it has applied its log again. The log still
	// has the entries. But another data directory begins anew.
	dir := report.GetFirstStart()
	if len(dir) == 0 || !bytes.Equal(dir, m.reports[of.ID].GetFirstStart()) {
		delete(m.applied, of.ID)
	}
	m.applied[of.ID] = max(m.applied[of.ID], report.GetApplied())
	m.reports[of.ID] = report

	for _, note := range report.GetStopped() {
		changed = m.take(note) || changed
	}
	if note := m.stopped[of.ID]; hasRecovered(note, report) {
		changed = m.take(&peerv1.StoppedMember{
			NodeId: of.ID, NotedUs: note.GetNotedUs() + 1, Merged: note.GetMerged(),
			Retired: note.GetRetired(),
		})
	}
	m.mu.Unlock()

	if changed {
		_ = m.save() // logged
	}
}

// hasRecovered reports whether a member's report shows that the reason for its stop is gone.
func hasRecovered(note *peerv1.StoppedMember, report *peerv1.ReportResponse) bool {
	switch stop := note.GetStop(); {
	case stop == nil, !report.GetReady():
		return false
	case isLoss(stop):
		// The member may run with yet another copy of its disk. That brings no write back.
		return false
	case stop.GetHasLastCopy():
		// A replica with other entries than the leader may be ready until it receives the next one.
		return report.GetApplied() > note.GetApplied()
	default:
		return true
	}
}

// noteStart remembers the first and the newest start of a member's data. Reports have the start
// only once it is on disk, because the member takes it for remembered then.
func (m *memberNotes) noteStart(id, start string) error {
	setStart := func(reported map[string]memberFacts) {
		last := reported[id]
		last.start = start
		reported[id] = last
	}

	m.saving.Lock()
	defer m.saving.Unlock()
	reported, stopped := m.clone()
	setStart(reported)
	if err := m.write(reported, stopped); err != nil {
		return err
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	setStart(m.reported)
	return nil
}

// lastReport returns the last report of another member since the start, or nil.
func (m *memberNotes) lastReport(id string) *peerv1.ReportResponse {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.reports[id]
}

// fillReport adds to a report why members have stopped, and what this replica remembers of the
// other voters' data. Learners may return without their data.
func (m *memberNotes) fillReport(to *peerv1.ReportResponse, members []raft.Server) {
	m.mu.Lock()
	defer m.mu.Unlock()
	to.Stopped = slices.Collect(maps.Values(m.stopped))
	to.OthersApplied, to.OthersStarted = map[string]uint64{}, map[string][]byte{}
	for _, s := range members {
		if id := string(s.ID); s.Suffrage == raft.Voter && id != m.dir.nodeID {
			to.OthersApplied[id] = m.applied[id]
			to.OthersStarted[id] = []byte(m.reported[id].start)
		}
	}
}

// take replaces the note about a member by a newer one. A stopped member may never have reported,
// so its rules are recorded too. The caller holds m.mu.
func (m *memberNotes) take(note *peerv1.StoppedMember) (changed bool) {
	id := note.GetNodeId()
	if note.GetNotedUs() <= m.stopped[id].GetNotedUs() {
		return false
	}
	m.stopped[id] = note
	m.publishLoss()

	if id == m.dir.nodeID { // a loss counts even so: other data has stopped under this id
		return true
	}
	if last := m.reported[id]; consent.Rules(note.GetRules()) > last.rules {
		last.rules, last.version = consent.Rules(note.GetRules()), note.GetVersion()
		m.reported[id] = last
	}
	return true
}

// publishLoss sets m.loss after a change of the notes. The caller holds m.mu.
func (m *memberNotes) publishLoss() {
	loss := lossError(m.stopped)
	if loss == nil {
		if m.loss.Swap(nil) != nil {
			m.log.Info("lost writes were restored or given up, answering checks again")
		}
		return
	}
	if m.loss.Swap(&loss) == nil {
		m.log.Error("lost acknowledged writes, answering checks with STALE", "error", loss)
	}
}

// update replaces the note about a member by what change makes of a copy.
func (m *memberNotes) update(id string, change func(*peerv1.StoppedMember)) {
	m.mu.Lock()
	note := &peerv1.StoppedMember{NodeId: id}
	if known := m.stopped[id]; known != nil {
		note = proto.CloneOf(known)
	}
	note.NotedUs = max(time.Now().UnixMicro(), note.GetNotedUs()+1)
	hadLastCopy := note.GetStop().GetHasLastCopy()
	change(note)
	if stop := note.GetStop(); stop.GetHasLastCopy() && note.GetMerged() > 0 &&
		note.GetApplied() <= note.GetMerged() {
		stop.HasLastCopy, stop.Error = false, stop.GetError()+". Its writes were restored"
		stop.Commands = stop.GetCommands()[max(0, len(stop.GetCommands())-1):] // replaces the replica
	}
	if hadLastCopy && !note.GetStop().GetHasLastCopy() && len(note.GetStart()) > 0 {
		note.Retired = append(note.Retired, note.GetStart())
	}
	m.take(note)
	m.mu.Unlock()
	_ = m.save() // logged
}

// isRetired reports whether a notice comes from data whose last copy was restored or given up.
func (m *memberNotes) isRetired(notice *peerv1.StoppedMember) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return slices.ContainsFunc(m.stopped[notice.GetNodeId()].GetRetired(), func(start []byte) bool {
		return bytes.Equal(start, notice.GetStart())
	})
}

// noteRestore records that a backup of a stopped member's data was restored into this cluster. A
// backup of another cluster's member changes nothing, whatever its id.
func (m *memberNotes) noteRestore(backup *BackupInfo) {
	m.mu.Lock()
	stoppedIn := cmp.Or(m.stopped[backup.NodeID].GetFormerClusterId(), m.dir.binding().clusterID)
	m.mu.Unlock()

	if backup.NodeID != "" && backup.ClusterID == stoppedIn {
		m.update(backup.NodeID, func(note *peerv1.StoppedMember) {
			note.Merged = max(note.GetMerged(), backup.Index)
		})
	}
}

// forget empties the note about a former member. The empty note replaces those of other replicas.
func (m *memberNotes) forget(id string) {
	m.update(id, func(note *peerv1.StoppedMember) {
		note.Stop, note.Applied, note.Merged = nil, 0, 0
		note.Rules, note.Version, note.FormerClusterId = 0, "", ""
	})
}

// lastCopies returns the ids of the members and former members that may have the last copy of
// acknowledged writes, sorted.
func (m *memberNotes) lastCopies() (ids []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for id, note := range m.stopped {
		if note.GetStop().GetHasLastCopy() {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// stopOf returns why a member has stopped, or nil.
func (m *memberNotes) stopOf(id string) *consentv1.MemberStop {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.stopped[id].GetStop()
}

// checkLastCopy returns consent.ErrMembership for a possible last copy of acknowledged writes.
func (m *memberNotes) checkLastCopy(id string) error {
	stop := m.stopOf(id)
	if !stop.GetHasLastCopy() {
		return nil
	}
	return refuse("%s has stopped: %s. If its data is lost, 'consentd cluster remove %s "+
		"--gone-for-good' removes it all the same", id, describeStop(stop), id)
}

// peers returns the other members at their last reported addresses, or else at those in the log.
func (m *memberNotes) peers(inLog []raft.Server) (peers []Peer) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for id, last := range m.reported {
		if last.address != "" {
			peers = append(peers, Peer{ID: id, Address: last.address})
		}
	}
	for _, s := range inLog {
		if id := string(s.ID); id != m.dir.nodeID && m.reported[id].address == "" {
			peers = append(peers, peerOf(s))
		}
	}
	return peers
}

// rulesOf returns the newest rules that a member has reported, and whether it has.
func (m *memberNotes) rulesOf(id string) (consent.Rules, bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	last, found := m.reported[id]
	return last.rules, found
}

// olderThan returns why members may not know the rules, sorted. It is called for each write.
func (m *memberNotes) olderThan(rules consent.Rules, members []raft.Server) (reasons []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, s := range members {
		id := string(s.ID)
		switch last, found := m.reported[id]; {
		case id == m.dir.nodeID:
		case !found:
			reasons = append(reasons, id+" hasn't said which version it runs")
		case last.rules < rules:
			version := cmp.Or(last.version, "of an older version")
			reasons = append(reasons, fmt.Sprintf("%s runs consentd %s", id, version))
		}
	}
	slices.Sort(reasons)
	return reasons
}

func (m *memberNotes) save() error {
	m.saving.Lock()
	defer m.saving.Unlock()
	return m.write(m.clone())
}

func (m *memberNotes) clone() (map[string]memberFacts, map[string]*peerv1.StoppedMember) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return maps.Clone(m.reported), maps.Clone(m.stopped)
}

// write writes notes to the disk, and logs its error. The caller holds m.saving.
func (m *memberNotes) write(
	reported map[string]memberFacts, stopped map[string]*peerv1.StoppedMember,
) error {
	err := m.dir.writeMemberNotes(reported, stopped)
	if err != nil {
		m.log.Warn("failed to save the notes about other replicas", "error", err)
	}
	return err
}

// memberNotesFile holds the notes, as lines of the forms "id rules version address start" and
// "stopped note", and a checksum. A note is a StoppedMember in base64. Released versions read the
// first three fields, and skip the second form.
const memberNotesFile = "members.rules"

const stoppedLine = "stopped "

func (d *dataDir) writeMemberNotes(
	reported map[string]memberFacts, stopped map[string]*peerv1.StoppedMember,
) error {
	var text strings.Builder
	for _, id := range slices.Sorted(maps.Keys(reported)) {
		last := reported[id]
		fmt.Fprintf(&text, "%s %d %q %q %q\n", id, last.rules, last.version, last.address, last.start)
	}
	for _, id := range slices.Sorted(maps.Keys(stopped)) {
		raw, err := proto.Marshal(stopped[id])
		if err != nil {
			return err
		}
		text.WriteString(stoppedLine + base64.StdEncoding.EncodeToString(raw) + "\n")
	}
	return d.write(memberNotesFile, text.String()+checksumLine(text.String()))
}

// readMemberNotes returns the content of the file. A missing or damaged file is like an empty one,
// because the members are asked again anyway.
func (d *dataDir) readMemberNotes() (
	reported map[string]memberFacts, stopped map[string]*peerv1.StoppedMember,
) {
	reported, stopped = map[string]memberFacts{}, map[string]*peerv1.StoppedMember{}
	text, err := d.read(memberNotesFile)
	lines, whole := cutChecksum(text)
	if err != nil || !whole {
		return reported, stopped
	}
	for line := range strings.Lines(lines) {
		if encoded, ok := strings.CutPrefix(line, stoppedLine); ok {
			note := new(peerv1.StoppedMember)
			raw, err := base64.StdEncoding.DecodeString(strings.TrimSpace(encoded))
			if err == nil && proto.Unmarshal(raw, note) == nil {
				stopped[note.GetNodeId()] = note
				continue
			}
		}
		var id string
		var last memberFacts
		if n, _ := fmt.Sscanf(line, "%s %d %q %q %q", &id, &last.rules, &last.version,
			&last.address, &last.start); n >= 3 {
			reported[id] = last
		}
	}
	return reported, stopped
}
