package peerstate

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/cluster/internal/datadir"
	"github.com/consentd/consentd/cluster/internal/raftconf"
	"github.com/consentd/consentd/cluster/internal/raftfix"
	"github.com/consentd/consentd/internal/lib/durable"
	"github.com/consentd/consentd/internal/rules/version"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/testing/protocmp"
)

// newTestNotes returns empty peer state for a replica.
func newTestNotes(tb testing.TB, nodeID string) *Notes {
	tb.Helper()
	d, err := datadir.Open(vfs.NewMem(), "data", nodeID)
	if err != nil {
		tb.Fatal(err)
	}
	return Open(d, slog.New(slog.DiscardHandler))
}

// readByRelease parses the peer state file as releases up to commit d1179e6f do.
func readByRelease(lines string) (read string) {
	for line := range strings.Lines(lines) {
		var id, number string
		var rules version.Rules
		if n, _ := fmt.Sscanf(line, "%s %d %q", &id, &rules, &number); n == 3 {
			read += fmt.Sprintf("%s %d %q;", id, rules, number)
		}
	}
	return read
}

func TestMemberNotes(t *testing.T) {
	notes := newTestNotes(t, "n9")
	if len(notes.reported) != 0 || len(notes.stopped) != 0 {
		t.Errorf("Open() without a file: reported = %v, stopped = %v, want both empty",
			notes.reported, notes.stopped)
	}
	numbers := map[string]string{"n1": "v0.2.0", "n-2": `devel "x" (a b)`, "stopped": ""}
	for id, number := range numbers {
		notes.Record(raftconf.Peer{ID: id, Address: id + ":7435"}, &peerv1.ReportResponse{
			Rules: uint32(version.RetractionRules), Version: number,
		})
	}
	notes.update("n1", func(note *peerv1.StoppedMember) {
		note.Stop = &consentv1.MemberStop{Error: "the disk\nis full"}
	})
	d := notes.dir
	again := Open(d, notes.log)
	if diff := cmp.Diff(notes.reported, again.reported, cmp.AllowUnexported(memberFacts{})); diff != "" {
		t.Errorf("reports after a restart mismatch (-want +got):\n%s", diff)
	}
	if diff := cmp.Diff(notes.stopped, again.stopped, protocmp.Transform()); diff != "" {
		t.Errorf("stop notices after a restart mismatch (-want +got):\n%s", diff)
	}
	if again.StopOf("n1") == nil {
		t.Error("StopOf(n1) after a restart = nil, want the stop notice")
	}

	text, err := durable.ReadFile(d.FS(), d.Join(datadir.NotesFile))
	if err != nil {
		t.Fatal(err)
	}
	lines, _ := d.ReadChecked(datadir.NotesFile)
	if got := readByRelease(lines); got != `n-2 1 "devel \"x\" (a b)";n1 1 "v0.2.0";stopped 1 "";` {
		t.Errorf("readByRelease() = %s, want the id, rules and version of all 3 members", got)
	}
	text[3] ^= 1
	if err := durable.WriteFile(d.FS(), d.Path(), datadir.NotesFile, text); err != nil {
		t.Fatal(err)
	}
	if again := Open(d, notes.log); len(again.reported)+len(again.stopped) != 0 {
		t.Errorf("Open() with a corrupt file: reported = %v, stopped = %v, want both empty",
			again.reported, again.stopped)
	}
}

// remembered returns the applied index and start id that FillReport reports for voter n1.
func remembered(notes *Notes) (applied uint64, start string) {
	report := new(peerv1.ReportResponse)
	notes.FillReport(report, []raft.Server{raftconf.Voter("n1", "n1")})
	return report.GetOthersApplied()["n1"], string(report.GetOthersStarted()["n1"])
}

// TestWitnessKeepsTheHighestIndex checks that a peer's recorded index doesn't regress when the peer
// reports 0 after a crash. Only a different data directory resets the index.
func TestWitnessKeepsTheHighestIndex(t *testing.T) {
	notes := newTestNotes(t, "n9")
	for _, step := range []struct {
		dir           string
		applied, want uint64
	}{{"a", 50, 50}, {"a", 0, 50}, {"a", 60, 60}, {"b", 5, 5}, {"", 9, 9}, {"", 3, 3}} {
		notes.Record(raftconf.Peer{ID: "n1"}, &peerv1.ReportResponse{
			FirstStart: []byte(step.dir), Applied: step.applied,
		})
		if got, _ := remembered(notes); got != step.want {
			t.Errorf("recorded index after %+v = %d, want %d", step, got, step.want)
		}
	}
}

// TestStartIsPersistedBeforeReporting checks that a peer's start id is reported only after it is
// persisted, because the peer assumes that a reported id is durable.
func TestStartIsPersistedBeforeReporting(t *testing.T) {
	notes := newTestNotes(t, "n9")
	if err := notes.NoteStart("n1", "first"); err != nil {
		t.Fatal(err)
	}
	if err := notes.dir.Close(); err != nil {
		t.Fatal(err)
	}
	if err := notes.NoteStart("n1", "second"); err == nil {
		t.Fatal("NoteStart() on a closed directory succeeded, want an error")
	}
	if _, start := remembered(notes); start != "first" {
		t.Errorf("reported start after a failed NoteStart = %q, want \"first\"", start)
	}
}

// TestLossesOfRelease040 checks that the lost-write errors that 0.4.0 sends on shutdown and on
// later starts are recognized. A ready replica with the same id must not clear the loss.
func TestLossesOfRelease040(t *testing.T) {
	for _, text := range []string{
		"the cluster has lost acknowledged writes: n2 remembers newer data of n1",
		"the data directory can't be used: the cluster has lost acknowledged writes: entry 9",
	} {
		notes := newTestNotes(t, "n2")
		notes.update("n1", func(note *peerv1.StoppedMember) {
			note.Stop = &consentv1.MemberStop{Error: text, HasLastCopy: true}
		})
		notes.Record(raftconf.Peer{ID: "n1"}, &peerv1.ReportResponse{Ready: true, Applied: 100})
		if Open(notes.dir, notes.log).Loss() == nil {
			t.Errorf("Loss() after stop notice %q = nil, want non-nil", text)
		}
	}
}

// TestLossUnderOwnID checks that a lost-write notice is honored even if it comes from another data
// directory with this replica's id.
func TestLossUnderOwnID(t *testing.T) {
	notes := newTestNotes(t, "n1")
	notes.Record(raftconf.Peer{ID: "n2"}, &peerv1.ReportResponse{Stopped: []*peerv1.StoppedMember{{
		NodeId: "n1", NotedUs: 1,
		Stop: &consentv1.MemberStop{Error: raftfix.ErrCommittedLost.Error(), HasLastCopy: true},
	}}})
	if notes.Loss() == nil {
		t.Error("Loss() after a notice with the local id = nil, want non-nil")
	}
}
