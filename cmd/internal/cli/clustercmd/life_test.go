package clustercmd_test

import (
	"net/http"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/root"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testrace"
)

func TestMain(m *testing.M) { clitest.Main(m, root.Main, root.Run) }

// TestClusterLifecycle takes a three-process cluster through bootstrap, writes and reads on
// followers, and leader failover.
func TestClusterLifecycle(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	c := clitest.Checked.Cluster(t, 3, clitest.RealTimers)
	out := c.WaitStatus(t, c.Members[0], "a cluster of three", clitest.Healthy(3, 3))
	if out.FailuresTolerated != 1 || out.ClusterID == "" || out.MaxStaleness == nil ||
		*out.MaxStaleness != "2s" {
		t.Errorf("cluster status = %+v, want a cluster id, 1 tolerated failure and a 2s "+
			"staleness bound", out)
	}
	for _, m := range out.Members {
		if runtime.GOOS == "linux" && (m.MemoryBytes == nil || *m.MemoryBytes > *m.MemoryLimitBytes) {
			t.Errorf("memory usage of %s is missing or above its limit", m.ID)
		}
	}
	if list := clitest.Decode[struct{ Policies []any }](
		t, clitest.Must(t, c.Members[2].Addr, "policy", "list", "-o", "json"),
	); len(list.Policies) != 1 {
		t.Errorf("got %d policy versions from three replicas with the same --policy, want 1",
			len(list.Policies))
	}
	readFromFollower(t, c, out.Leader)
	replaceLeader(t, c, out.Leader)
}

// readFromFollower writes on one follower and reads from the other.
func readFromFollower(t *testing.T, c *clitest.Cluster, leader string) {
	t.Helper()
	followers := c.Except(leader)
	written := clitest.Decode[struct{ Revision string }](
		t,
		clitest.Must(t, followers[0].Addr, "record", "withdraw", "anna", "newsletter/email", "-o",
			"json"),
	)
	for _, how := range [][]string{{"--at-least", written.Revision}, {"--fully-consistent"}} {
		got := clitest.Run(
			t,
			append(
				[]string{"check", "anna", "newsletter/email", "--addr", followers[1].Addr}, how...,
			)...,
		)
		if got.Code != cli.ExitDenied || !strings.Contains(got.Stdout, "WITHDRAWN") {
			t.Errorf("check on %s after a withdrawal on %s = %+v, want WITHDRAWN",
				followers[1].ID, followers[0].ID, got)
		}
	}
}

// replaceLeader kills the leader: the others elect a new one, and the old leader rejoins with the
// same flags.
func replaceLeader(t *testing.T, c *clitest.Cluster, leader string) {
	t.Helper()
	lost := c.Member(t, leader)
	lost.Kill(t)
	survivors := c.Except(leader)
	clitest.Must(t, survivors[0].Addr, "record", "withdraw", "berta", "newsletter/email")
	out := c.WaitStatus(t, survivors[1], "another leader", func(out clitest.ClusterState) bool {
		return out.Leader != "" && out.Leader != leader
	})
	for _, m := range out.Members {
		if m.ID == leader && (m.Healthy || m.LastContactMS != nil) {
			t.Errorf("status of the killed leader = %+v, want unhealthy with no last contact", m)
		}
	}
	if out.FailuresTolerated != 0 {
		t.Errorf("FailuresTolerated with one voter down = %d, want 0", out.FailuresTolerated)
	}
	lost.Start(t)
	c.WaitStatus(t, lost, "a cluster of three again", clitest.Healthy(3, 3))
	for _, m := range c.Members {
		clitest.CheckWithdrawn(t, m.Addr, []string{"anna", "berta"})
	}
}

// TestGrowAndShrink adds a fourth replica, makes it the leader, and replaces another.
func TestGrowAndShrink(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	c := clitest.Checked.Cluster(t, 3)
	c.WaitStatus(t, c.Members[0], "a cluster of three", clitest.Healthy(3, 3))
	for _, id := range []string{"anna", "berta"} {
		clitest.Must(t, c.Members[0].Addr, "record", "withdraw", id, "newsletter/email")
	}

	fourth := c.Add(t, "--bootstrap-expect", "3", "--join", strings.Join(c.Addrs(), ","))
	fourth.Start(t)
	c.WaitStatus(t, fourth, "a fourth that votes", clitest.Healthy(4, 4))
	clitest.CheckWithdrawn(t, fourth.Addr, []string{"anna", "berta"})
	clitest.Must(t, fourth.Addr, "cluster", "transfer-leader", "n4")
	c.WaitStatus(t, c.Members[0], "the fourth leads", func(out clitest.ClusterState) bool {
		return out.Leader == "n4"
	})

	clitest.Must(t, c.Members[0].Addr, "cluster", "demote", "n1")
	c.WaitStatus(t, fourth, "a learner", clitest.Healthy(4, 3))
	clitest.Must(t, c.Members[0].Addr, "cluster", "promote", "n1")
	c.WaitStatus(t, fourth, "no learner", clitest.Healthy(4, 4))
	clitest.Must(t, c.Members[1].Addr, "cluster", "snapshot")

	removed := c.Member(t, "n3")
	clitest.Must(t, c.Members[1].Addr, "cluster", "remove", "n3")
	c.WaitStatus(t, fourth, "a cluster without the third", clitest.Healthy(3, 3))
	if code := removed.Wait(t); code != cli.ExitFailed ||
		!strings.Contains(removed.Log.Text.String(), "removed") {
		t.Errorf("removed replica exited with code %d, want ExitFailed and \"removed\" in the "+
			"log:\n%s", code, removed.Log.Text.String())
	}
	for _, id := range []string{"n3", "nobody"} {
		if got := clitest.Run(
			t, "cluster", "remove", id, "--addr", fourth.Addr,
		); got.Code != cli.ExitFailed ||
			!strings.Contains(got.Stderr, "UNKNOWN_MEMBER") {
			t.Errorf("cluster remove %s = %+v, want UNKNOWN_MEMBER", id, got)
		}
	}
	if err := os.RemoveAll(removed.Data); err != nil {
		t.Fatal(err)
	}
	removed.Start(t)
	c.WaitStatus(t, fourth, "a new third", clitest.Healthy(4, 4))
	clitest.CheckWithdrawn(t, removed.Addr, []string{"anna", "berta"})
}

// TestCloneIsRefused starts a replica on a copy of a running voter's data, at another address. The
// clone must not replace the voter, even while the voter is down.
func TestCloneIsRefused(t *testing.T) {
	t.Parallel()
	c := clitest.Plain.Cluster(t, 3)
	n3 := c.Member(t, "n3")
	n3.Signal(t, syscall.SIGSTOP)
	clone := *n3
	clone.Data, clone.Addr = filepath.Join(c.Dir, "clone"), "unix://"+filepath.Join(c.Dir, "clone.sock")
	if err := os.CopyFS(clone.Data, os.DirFS(n3.Data)); err != nil {
		t.Fatal(err)
	}
	n3.Signal(t, syscall.SIGCONT)
	clone.Flags = append(slices.Clone(n3.Flags), "--raft-listen", testnet.FreeAddress(t))
	refused := func() {
		t.Helper()
		clone.Launch(t)
		if code := clone.Wait(t); code != cli.ExitFailed ||
			!strings.Contains(clone.Log.Text.String(), "has a copy of its data") {
			t.Errorf("clone exited with code %d, want ExitFailed and a copied-data error:\n%s",
				code, clone.Log.Text.String())
		}
	}
	refused()
	n3.Stop(t)
	refused()
	n3.Start(t)

	// The log suggests an offline backup for setting up a test server. That command must work.
	advice := "backup FILE --data-dir " + clone.Data + " --pseudonym-key-file " + c.Key
	if !strings.Contains(clone.Log.Text.String(), advice) {
		t.Errorf("clone log doesn't contain %q:\n%s", advice, clone.Log.Text.String())
	}
	backup := filepath.Join(c.Dir, "test.backup")
	got := clitest.Run(t, "cluster", "backup", backup, "--data-dir", clone.Data,
		"--pseudonym-key-file", c.Key)
	if got.Code != 0 {
		t.Errorf("offline backup of the clone = %+v, want success", got)
	}
}

// TestReadiness stops one of two replicas: after the staleness bound, the other returns STALE and
// isn't ready. It recovers once the first is back.
func TestReadiness(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	c := clitest.Plain.Cluster(t, 2, clitest.RealTimers)
	left, lost := c.Members[0], c.Members[1]
	c.WaitStatus(t, left, "a cluster of two", clitest.Healthy(2, 2))
	lost.Kill(t)
	left.WaitStatus(t, "/readyz", http.StatusServiceUnavailable)
	if got := clitest.Run(
		t, "check", "anna", "newsletter/email", "--addr", left.Addr,
	); got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, "STALE") {
		t.Errorf("check after the staleness bound = %+v, want ExitFailed with STALE", got)
	}
	left.WaitStatus(t, "/livez", http.StatusOK)
	lost.Start(t)
	left.WaitStatus(t, "/readyz", http.StatusOK)
	if got := clitest.Run(
		t, "check", "anna", "newsletter/email", "--addr", left.Addr,
	); got.Code != cli.ExitDenied {
		t.Errorf("check after quorum is restored = %+v, want ExitDenied", got)
	}
}

// TestJoinByCommand adds a waiting replica with "cluster join", and then adds a permanent learner.
func TestJoinByCommand(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	c := clitest.Plain.NewCluster(t)
	first := c.Add(t)
	first.Start(t)
	waiting := c.Add(t, "--bootstrap-expect", "3")
	waiting.Launch(t)
	waiting.Log.WaitMessage(t, "waiting")
	if got := clitest.Run(t, "cluster", "status", "--addr",
		waiting.Addr); got.Code != cli.ExitFailed ||
		!strings.Contains(got.Stderr,
			"is waiting for 2 of 3 expected replicas, or for 'consentd cluster join'") {
		t.Errorf("cluster status before bootstrap = %+v, want a \"waiting for 2 of 3\" error", got)
	}
	type joinOutput struct {
		ClusterID string `json:"cluster_id"`
	}
	out := clitest.Decode[joinOutput](
		t, clitest.Must(t, waiting.Addr, "cluster", "join", first.Addr, "-o", "json"),
	)
	waiting.WaitReady(t)
	learner := c.Add(t, "--learner", "--join", first.Addr)
	learner.Start(t)
	if status := c.WaitStatus(
		t, first, "two voters and a learner", clitest.Healthy(3, 2),
	); status.ClusterID != out.ClusterID {
		t.Errorf("cluster join returned cluster id %s, want %s", out.ClusterID, status.ClusterID)
	}
	if again := clitest.Decode[joinOutput](
		t, clitest.Must(t, waiting.Addr, "cluster", "join", first.Addr, "-o", "json"),
	); again != out {
		t.Errorf("second cluster join = %+v, want %+v", again, out)
	}
	other := clitest.Plain.NewCluster(t)
	otherMember := other.Add(t)
	otherMember.Start(t)
	if got := clitest.Run(
		t, "cluster", "join", first.Addr, "--addr", otherMember.Addr,
	); got.Code != cli.ExitFailed ||
		!strings.Contains(got.Stderr, "MEMBERSHIP") {
		t.Errorf("cluster join from another cluster = %+v, want a MEMBERSHIP error", got)
	}
}

// TestClusterRefusals checks that a misconfigured replica fails to start and reports the reason.
func TestClusterRefusals(t *testing.T) {
	testrace.Skip(t)
	testlong.Skip(t)
	t.Parallel()
	c := clitest.Plain.NewCluster(t)
	first := c.Add(t)
	first.Start(t)
	foreign := filepath.Join(c.Dir, "foreign")
	if err := os.MkdirAll(filepath.Join(foreign, "photos"), 0o700); err != nil {
		t.Fatal(err)
	}
	otherKey := clitest.NewKey(t, clitest.ShortDir(t))
	raft := []string{"--raft-listen", "127.0.0.1:0", "--join", first.Addr}
	for name, test := range map[string]struct {
		args []string
		want string
	}{
		"no key": {
			append([]string{"--data-dir", filepath.Join(c.Dir, "a")}, raft...), "keys new",
		},
		"another key": {
			append(
				[]string{"--data-dir", filepath.Join(c.Dir, "b"), "--pseudonym-key-file", otherKey},
				raft...,
			),
			"key",
		},
		"a foreign directory": {
			append([]string{"--data-dir", foreign, "--pseudonym-key-file", c.Key}, raft...),
			"isn't consentd's data directory",
		},
		"a name that is taken": {append([]string{
			"--data-dir", filepath.Join(c.Dir, "c"), "--pseudonym-key-file", c.Key, "--node-id",
			first.ID,
		}, raft...), first.ID},
	} {
		t.Run(name, func(t *testing.T) {
			args := append(
				[]string{"serve", "--listen", "127.0.0.1:0", "--ops-listen", "127.0.0.1:0"},
				test.args...,
			)
			got := clitest.Plain.Run(t, nil, args...)
			if got.Code != cli.ExitFailed ||
				!strings.Contains(
					got.Stderr[strings.LastIndex(got.Stderr, "consentd: "):], test.want,
				) {
				t.Errorf("serve exit code = %d, want ExitFailed and %q on stderr:\n%s",
					got.Code, test.want, got.Stderr)
			}
		})
	}
	first.Kill(t)
	renamed := slices.Clone(first.Flags)
	renamed[slices.Index(renamed, "--node-id")+1] = "n9"
	if got := clitest.Plain.Run(t, nil,
		append([]string{
			"serve", "--data-dir", first.Data, "--listen", "127.0.0.1:0", "--ops-listen",
			"127.0.0.1:0",
		},
			renamed...)...); got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, "n9") {
		t.Errorf("serve with a changed --node-id = %+v, want an error that mentions n9", got)
	}
}

// TestForeignDirectory starts a replica with one cluster's data directory and --join pointing at
// another cluster. The replica must not serve that data. New members can still join the directory's
// own cluster.
func TestForeignDirectory(t *testing.T) {
	t.Parallel()
	c := clitest.Plain.NewCluster(t)
	first := c.Add(t)
	first.Start(t)
	foreign := c.Add(t)
	foreign.Start(t)
	own := clitest.Decode[clitest.ClusterState](
		t, clitest.Must(t, foreign.Addr, "cluster", "status", "-o", "json"),
	).ClusterID
	foreign.Kill(t)
	got := clitest.Plain.Run(t, nil, append([]string{
		"serve", "--data-dir", foreign.Data, "--listen", "127.0.0.1:0", "--ops-listen",
		"127.0.0.1:0", "--join", first.Addr,
	}, foreign.Flags...)...)
	for _, want := range []string{
		"the data directory can't be used", own, first.Addr, "cluster merge --data-dir",
	} {
		if got.Code != cli.ExitFailed ||
			!strings.Contains(got.Stderr[strings.LastIndex(got.Stderr, "consentd: "):], want) {
			t.Errorf("serve exit code = %d, want ExitFailed and %q on stderr:\n%s",
				got.Code, want, got.Stderr)
		}
	}
	if strings.Contains(got.Stderr, "msg=ready") || strings.Contains(got.Stderr, `"msg":"ready"`) {
		t.Errorf("replica became ready with another cluster's data directory:\n%s", got.Stderr)
	}
	first.Kill(t)
	joining := c.Add(t, "--join", foreign.Addr+","+first.Addr)
	foreign.Flags = append(foreign.Flags, "--join", foreign.Addr+","+joining.Addr)
	joining.Launch(t)
	foreign.Start(t)
	joining.WaitReady(t)
}
