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

// TestReplacedVoterReportsNoLoss checks that no data loss is reported when a peer that missed a
// voter's replacement still has a higher index recorded for the old data directory.
func TestReplacedVoterReportsNoLoss(t *testing.T) {
	t.Parallel()
	d, _ := newTestDetector(t)
	if err := d.Confirm(t.Context(), bothVoters); err != nil || !d.IsConfirmed() {
		t.Fatalf("Confirm() = %v, IsConfirmed() = %t, want nil, true", err, d.IsConfirmed())
	}

	for start, want := range map[string]bool{"another": false, string(d.dir.Start()): true} {
		lacks := d.isBehindPeerRecord(&peerv1.ReportResponse{
			OthersStarted: map[string][]byte{"n1": []byte(start)},
			OthersApplied: map[string]uint64{"n1": 1 << 20},
		})
		if lacks != want {
			t.Errorf("isBehindPeerRecord(start %q) = %t, want %t", start, lacks, want)
		}
	}
}

func TestKindsOfCopies(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		wasConfirmed bool
		applied      uint64 // n1's applied index according to the witness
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
			t.Errorf("%s: Confirm() = %v, want %v", name, err, tt.want)
		}
	}
}

var bothVoters = []raft.Server{{ID: "n1"}, {ID: "n2"}}

// lastIndex is the last index in n1's log.
const lastIndex = 10

// testWitness fakes the responses that n1 receives from voter n2.
type testWitness struct {
	Replica
	Peers
	report  *peerv1.ReportResponse
	refusal error
}

// newTestDetector returns a Detector for n1 with one recorded start.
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
