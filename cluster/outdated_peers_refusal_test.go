package cluster

import (
	"context"
	"crypto/sha256"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/consentd/consentd/cluster/internal/datadir"
	"github.com/consentd/consentd/cluster/internal/membership/bootstrap"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/test/released"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
)

// fakeMembers is a running cluster with the member n2, whose report is fixed.
type fakeMembers struct {
	noPeers
	report *peerv1.ReportResponse
}

func (m fakeMembers) Report(context.Context, Peer) (*peerv1.ReportResponse, error) {
	return m.report, nil
}

func (fakeMembers) Introduce(context.Context, string) (*peerv1.IntroduceResponse, error) {
	return &peerv1.IntroduceResponse{
		NodeId: "n2", Address: "n2:7435", ClusterId: "outdated",
		State: peerv1.NodeState_NODE_STATE_MEMBER,
	}, nil
}

// optionsBeside returns the options of the replica n1, whose peers all send the given report.
func optionsBeside(t *testing.T, report *peerv1.ReportResponse, dataDir, key string) Options {
	t.Helper()
	mux, err := OpenPeerMux(t.Context(), PeerMuxOptions{Listen: testnet.FreeAddress(t)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { mux.Close() })

	return Options{
		DataDir: dataDir, NodeID: "n1", PseudonymKeyFile: key, MinFreeBytes: -1,
		Wire: mux, Peers: fakeMembers{report: report},
	}
}

// outdatedReport returns the report of a member whose rules are just too old.
func outdatedReport() *peerv1.ReportResponse {
	return &peerv1.ReportResponse{Version: "v0", Rules: uint32(version.OldestRules - 1)}
}

// wantRefusal checks that New rejects the options with bootstrap.ErrOutdatedPeer and the given
// text, and that it leaves the data directory unchanged.
func wantRefusal(t *testing.T, o Options, text string) {
	t.Helper()
	before := fileSums(t, o.DataDir)
	n, err := New(o)
	if err == nil {
		closeNode(t, n)
	}

	wantError(t, err, bootstrap.ErrOutdatedPeer, text, "stop all replicas", "each release in turn")
	if diff := cmp.Diff(before, fileSums(t, o.DataDir)); diff != "" {
		t.Errorf("New() modified the data directory (-before +after):\n%s", diff)
	}
}

// TestRollingUpgradeOfOutdatedRelease opens the data directory of each outdated release while the
// other members still run.
func TestRollingUpgradeOfOutdatedRelease(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	recorded := func(t *testing.T, release string, report *peerv1.ReportResponse) Options {
		t.Helper()
		dir := released.Unpack(t, release, "data.tar.gz")
		key := filepath.Join(dir, "pseudonym.key")
		return optionsBeside(t, report, filepath.Join(dir, "three", "n1"), key)
	}

	for _, release := range released.Before(t, "0.7.0") {
		t.Run(release.Version, func(t *testing.T) {
			wantRefusal(t, recorded(t, release.Version, outdatedReport()), "n2 runs consentd v0")
		})
	}

	// Without this file, the data directory looks as if a recent release had written it.
	t.Run("without the notes", func(t *testing.T) {
		o := recorded(t, "0.4.0", outdatedReport())
		if err := os.Remove(filepath.Join(o.DataDir, datadir.NotesFile)); err != nil {
			t.Fatal(err)
		}
		wantRefusal(t, o, "n2 runs consentd v0")
	})

	t.Run("during a held upgrade", func(t *testing.T) {
		report := outdatedReport()
		report.HeldRules = uint32(version.OldestRules)
		wantRefusal(t, recorded(t, "0.6.0", report), "cluster finalize-upgrade")
	})
}

func TestJoinOfOutdatedCluster(t *testing.T) {
	t.Parallel()
	key := filepath.Join(t.TempDir(), "pseudonym.key")
	if err := NewKeyFile(key); err != nil {
		t.Fatal(err)
	}
	o := optionsBeside(t, outdatedReport(), t.TempDir(), key)
	o.Join = []string{testnet.FreeAddress(t)}

	n, err := Open(t.Context(), o)
	if err == nil {
		closeNode(t, n)
	}
	wantError(t, err, bootstrap.ErrOutdatedPeer, "n2 runs consentd v0")
}

func fileSums(t *testing.T, dir string) map[string][sha256.Size]byte {
	t.Helper()
	files := os.DirFS(dir)
	sums := map[string][sha256.Size]byte{}
	err := fs.WalkDir(files, ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		contents, err := fs.ReadFile(files, path)
		sums[path] = sha256.Sum256(contents)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return sums
}
