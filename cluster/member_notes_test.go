package cluster

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/cluster/internal/datadir"
	"github.com/consentd/consentd/cluster/internal/raftconf"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/durable"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/testing/protocmp"
)

// newTestNotes returns the notes of a replica that hasn't heard of others.
func newTestNotes(tb testing.TB, nodeID string) *memberNotes {
	tb.Helper()
	d, err := datadir.Open(vfs.NewMem(), "data", nodeID)
	if err != nil {
		tb.Fatal(err)
	}
	return openMemberNotes(d, slog.New(slog.DiscardHandler))
}

// readByRelease reads the notes as the releases up to d1179e6f do.
func readByRelease(lines string) (read string) {
	for line := range strings.Lines(lines) {
		var id, version string
		var rules consent.Rules
		if n, _ := fmt.Sscanf(line, "%s %d %q", &id, &rules, &version); n == 3 {
			read += fmt.Sprintf("%s %d %q;", id, rules, version)
		}
	}
	return read
}

func TestMemberNotes(t *testing.T) {
	notes := newTestNotes(t, "n9")
	if len(notes.reported) != 0 || len(notes.stopped) != 0 {
		t.Errorf("without a file, %v and %v are noted", notes.reported, notes.stopped)
	}
	for id, version := range map[string]string{"n1": "v0.2.0", "n-2": `devel "x" (a b)`, "stopped": ""} {
		notes.record(Peer{ID: id, Address: id + ":7435"}, &peerv1.ReportResponse{
			Rules: uint32(consent.SecondRules), Version: version,
		})
	}
	notes.update("n1", func(note *peerv1.StoppedMember) {
		note.Stop = &consentv1.MemberStop{Error: "the disk\nis full"}
	})
	d := notes.dir
	again := openMemberNotes(d, notes.log)
	if diff := cmp.Diff(notes.reported, again.reported, cmp.AllowUnexported(memberFacts{})); diff != "" {
		t.Errorf("reports before and after a restart: %s", diff)
	}
	if diff := cmp.Diff(notes.stopped, again.stopped, protocmp.Transform()); diff != "" {
		t.Errorf("stops before and after a restart: %s", diff)
	}
	if again.stopOf("n1") == nil {
		t.Error("the stop of n1 is forgotten")
	}

	text, err := durable.ReadFile(d.FS(), d.Join(datadir.NotesFile))
	if err != nil {
		t.Fatal(err)
	}
	lines, _ := d.ReadChecked(datadir.NotesFile)
	if got := readByRelease(lines); got != `n-2 1 "devel \"x\" (a b)";n1 1 "v0.2.0";stopped 1 "";` {
		t.Errorf("released versions read %s", got)
	}
	text[3] ^= 1
	if err := durable.WriteFile(d.FS(), d.Path(), datadir.NotesFile, text); err != nil {
		t.Fatal(err)
	}
	if again := openMemberNotes(d, notes.log); len(again.reported)+len(again.stopped) != 0 {
		t.Errorf("of a damaged file, %v and %v are taken", again.reported, again.stopped)
	}
}

// remembered returns what a replica's reports say about the data of the voter n1.
func remembered(notes *memberNotes) (applied uint64, start string) {
	report := new(peerv1.ReportResponse)
	notes.fillReport(report, []raft.Server{raftconf.Voter("n1", "n1")})
	return report.GetOthersApplied()["n1"], string(report.GetOthersStarted()["n1"])
}

// TestWitnessKeepsTheHighestIndex: a voter reports 0 after a crash. Only another data directory
// lowers the index.
func TestWitnessKeepsTheHighestIndex(t *testing.T) {
	notes := newTestNotes(t, "n9")
	for _, step := range []struct {
		dir           string
		applied, want uint64
	}{{"a", 50, 50}, {"a", 0, 50}, {"a", 60, 60}, {"b", 5, 5}, {"", 9, 9}, {"", 3, 3}} {
		notes.record(Peer{ID: "n1"}, &peerv1.ReportResponse{
			FirstStart: []byte(step.dir), Applied: step.applied,
		})
		if got, _ := remembered(notes); got != step.want {
			t.Errorf("after %+v, the index is %d", step, got)
		}
	}
}

// TestStartIsRememberedOnDiskFirst: a voter takes its start in a report for a durable one.
func TestStartIsRememberedOnDiskFirst(t *testing.T) {
	notes := newTestNotes(t, "n9")
	if err := notes.noteStart("n1", "first"); err != nil {
		t.Fatal(err)
	}
	if err := notes.dir.Close(); err != nil {
		t.Fatal(err)
	}
	if err := notes.noteStart("n1", "second"); err == nil {
		t.Fatal("a closed directory is written")
	}
	if _, start := remembered(notes); start != "first" {
		t.Errorf("reports have the start %q", start)
	}
}
