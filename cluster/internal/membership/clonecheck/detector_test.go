package clonecheck

import (
	"context"
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/cluster/internal/datadir"
	"github.com/consentd/consentd/cluster/internal/membership"
	"github.com/consentd/consentd/cluster/internal/raftconf"
	"github.com/consentd/consentd/cluster/internal/raftfix"
	"github.com/consentd/consentd/consent"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/hashicorp/raft"
)

// TestReplacedVoterReportsNoLoss: a member that has missed the replacement of a voter remembers a
// higher index of the former data directory.
func TestReplacedVoterReportsNoLoss(t *testing.T) {
	t.Parallel()
	d, _ := newTestDetector(t)
	if err := d.Confirm(t.Context(), bothVoters); err != nil || !d.IsConfirmed() {
		t.Fatalf("the start isn't confirmed: %v", err)
	}

	for start, want := range map[string]bool{"another": false, string(d.dir.Start()): true} {
		lacks := d.isBehindPeerRecord(&peerv1.ReportResponse{
			OthersStarted: map[string][]byte{"n1": []byte(start)},
			OthersApplied: map[string]uint64{"n1": 1 << 20},
		})
		if lacks != want {
			t.Errorf("with the start %q, the index is taken as missing: %t", start, lacks)
		}
	}
}

func TestKindsOfCopies(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		wasConfirmed bool
		applied      uint64 // of n1, as the witness remembers it
		refusal      error
		want         error
	}{
		"the original": {applied: lastIndex},
		"a clone":      {refusal: consent.ErrUnknownMember, want: membership.ErrRemoved},
		"an old copy":  {applied: lastIndex + 1, want: ErrOldCopy},
		"an old copy that has taken part": {
			wasConfirmed: true, applied: lastIndex + 1, want: raftfix.ErrCommittedLost,
		},
	} {
		d, witness := newTestDetector(t)
		d.confirmed.Store(tt.wasConfirmed)
		witness.refusal = tt.refusal
		witness.report = &peerv1.ReportResponse{
			OthersStarted: map[string][]byte{"n1": d.dir.FirstStart()},
			OthersApplied: map[string]uint64{"n1": tt.applied},
		}

		if err := d.Confirm(t.Context(), bothVoters); !errors.Is(err, tt.want) {
			t.Errorf("%s: got %v, want %v", name, err, tt.want)
		}
	}
}

var bothVoters = []raft.Server{{ID: "n1"}, {ID: "n2"}}

// lastIndex is the end of the log of n1.
const lastIndex = 10

// testWitness is the voter n2, as n1 sees it.
type testWitness struct {
	Replica
	Peers
	report  *peerv1.ReportResponse
	refusal error
}

// newTestDetector returns the Detector of n1, after its first start.
func newTestDetector(t *testing.T) (*Detector, *testWitness) {
	t.Helper()
	dir, err := datadir.Open(vfs.NewMem(), "data", "n1")
	if err != nil {
		t.Fatal(err)
	}
	if err := dir.AddStart([]byte("0123456789abcdef")); err != nil {
		t.Fatal(err)
	}
	witness := &testWitness{report: new(peerv1.ReportResponse)}
	return NewDetector(Options{Replica: witness, Peers: witness, Dir: dir}), witness
}

func (*testWitness) LastIndex() uint64 { return lastIndex }

func (w *testWitness) PeerReport(context.Context, raftconf.Peer) (*peerv1.ReportResponse, error) {
	return w.report, nil
}

func (w *testWitness) ChangeMembership(
	context.Context, raftconf.Peer, *peerv1.ChangeMembershipRequest,
) error {
	return w.refusal
}
