package membership

import (
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/cluster/internal/datadir"
	"github.com/consentd/consentd/cluster/internal/membership/health"
	"github.com/consentd/consentd/cluster/internal/raftconf"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/version"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/hashicorp/raft"
)

const nextRules = version.NewestRules + 1

// memberList is a fixed cluster configuration.
type memberList []raft.Server

func (l memberList) Servers() []raft.Server { return l }

// newTestRulesGate returns a RulesGate for replica n1.
func newTestRulesGate(tb testing.TB, members ...raft.Server) *RulesGate {
	tb.Helper()
	dir, err := datadir.Open(vfs.NewMem(), "data", "n1")
	if err != nil {
		tb.Fatal(err)
	}
	hold := OpenUpgradeHold(dir, nextRules, false)
	return NewRulesGate("n1", hold, memberList(members), newTestNotes(tb, "n1"))
}

func TestRulesGate(t *testing.T) {
	reported := func(id, number string, rules version.Rules) health.Member {
		report := &peerv1.ReportResponse{Version: number, Rules: uint32(rules)}
		return health.Member{Peer: raftconf.Peer{ID: id}, Report: report}
	}
	newN2, newN3 := reported("n2", "v2", nextRules),
		reported("n3", "v2", nextRules)
	oldN2, oldN3 := reported("n2", "v1", version.OldestRules),
		reported("n3", "v1", version.OldestRules)
	silent := health.Member{Peer: raftconf.Peer{ID: "n3"}}
	servers := []raft.Server{{ID: "n1"}, {ID: "n2"}, {ID: "n3", Suffrage: raft.Nonvoter}}
	tests := []struct {
		name     string
		reports  [][]health.Member // recorded in order
		needs    version.Rules
		messages []string // error substrings; nil means success
	}{
		{"the last release, and nothing is known", nil, version.OldestRules, nil},
		{
			"nothing is known", nil, nextRules,
			[]string{"n2 hasn't reported", "n3 hasn't reported", "remove"},
		},
		{"all are new", [][]health.Member{{newN2, newN3}}, nextRules, nil},
		{
			"a learner is old", [][]health.Member{{newN2, oldN3}},
			nextRules, []string{"n3 runs consentd v1", "upgrade"},
		},
		{
			"an upgraded member is down", [][]health.Member{{newN2, newN3}, {silent}},
			nextRules, nil,
		},
		{
			"a member was downgraded", [][]health.Member{{newN2, newN3}, {oldN2}},
			nextRules, []string{"n2 runs consentd v1"},
		},
		{
			"this replica is too old itself", nil, nextRules + 1,
			[]string{"n1 is too old"},
		},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			g := newTestRulesGate(t, servers...)
			for _, m := range slices.Concat(tt.reports...) {
				if m.Report != nil {
					g.notes.Record(m.Peer, m.Report)
				}
			}
			err := g.Allow(tt.needs)
			if (err != nil) != (tt.messages != nil) ||
				err != nil && !errors.Is(err, consent.ErrUpgrade) {
				t.Fatalf("Allow() = %v, want ErrUpgrade containing %q (nil if the list is empty)",
					err, tt.messages)
			}
			for _, part := range tt.messages {
				if !strings.Contains(err.Error(), part) {
					t.Errorf("Allow() = %v, want an error containing %q", err, part)
				}
			}
		})
	}
}
