package cluster

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// calls needs a consent, but no double opt-in.
const calls = "newsletter/phone"

// merging is a cluster, and a second one with the same key as the source of a merge.
type merging struct {
	t                    *testing.T
	key, workDir, backup string
	cluster, source      string // the addresses
}

func newMerging(t *testing.T) *merging {
	t.Helper()
	key := clitest.NewKey(t, t.TempDir())
	return &merging{
		t: t, key: key, workDir: t.TempDir(), backup: filepath.Join(t.TempDir(), "source.backup"),
		cluster: clitest.StartServer(t, "--pseudonym-key-file", key),
		source:  clitest.StartServer(t, "--pseudonym-key-file", key),
	}
}

// record runs "consentd record" for each line. All consents have different proofs.
func (m *merging) record(addr string, lines ...string) {
	m.t.Helper()
	for _, line := range lines {
		args := append([]string{"record"}, strings.Fields(line)...)
		switch args[1] {
		case "grant":
			args = append(args, calls, "--method", "web_form", "--source", addr, "--proof", line,
				"--notice-version", "3")
		case "withdraw", "object", "lift-objection":
			args = append(args, calls)
		}
		clitest.Must(m.t, addr, args...)
	}
}

// run merges a new backup of the source into the cluster at addr.
func (m *merging) run(addr string, more ...string) clitest.Result {
	m.t.Helper()
	clitest.Must(m.t, m.source, "cluster", "backup", m.backup, "--force")
	args := []string{"cluster", "merge", m.backup, "--work-dir", m.workDir}
	return clitest.Ask(m.t, addr, append(args, more...)...)
}

// mustFinish merges, and checks that no file remains.
func (m *merging) mustFinish(addr string) mergeOutput {
	m.t.Helper()
	got := m.run(addr, "--yes", "-o", "json")
	if got.Code != cli.ExitDone {
		m.t.Fatalf("cluster merge = %+v, want success", got)
	}
	m.wantFiles(0)
	return clitest.Decode[mergeOutput](m.t, got.Stdout)
}

func (m *merging) wantFiles(want int) {
	m.t.Helper()
	if files, err := os.ReadDir(m.workDir); err != nil || len(files) != want {
		m.t.Errorf("files in --work-dir = %v, %v, want %d", files, err, want)
	}
}

// wantReasons checks the cluster's answer for each subject.
func (m *merging) wantReasons(want map[string]string) {
	m.t.Helper()
	for subject, reason := range want {
		got := clitest.Ask(m.t, m.cluster, "check", subject, calls, "--fully-consistent")
		if !slices.Contains(strings.Fields(got.Stdout), reason) {
			m.t.Errorf("check %s = %+v, want %s", subject, got, reason)
		}
	}
}

// restoreProxy forwards the calls of a merge, and calls a hook before and after each restore.
type restoreProxy struct {
	consentv1.UnimplementedClusterServiceServer
	to    consentv1.ClusterServiceClient
	steps atomic.Int32
	hook  func(step int) error
}

// The steps of a merge, as a restoreProxy counts them.
const (
	beforeFirstRestore = iota + 1
	afterFirstRestore
	beforeSecondRestore
	afterSecondRestore
)

// proxy returns the address of a restoreProxy for the cluster. An error of the hook fails the call.
func (m *merging) proxy(hook func(step int) error) string {
	to := consentv1.NewClusterServiceClient(clitest.Dial(m.t, m.cluster))
	return clitest.StartFake(m.t, func(s *grpc.Server) {
		consentv1.RegisterClusterServiceServer(s, &restoreProxy{to: to, hook: hook})
	})
}

// failAt returns a hook that fails one step.
func failAt(failing int, err error) func(int) error {
	return func(step int) error {
		if step == failing {
			return err
		}
		return nil
	}
}

func (p *restoreProxy) GetClusterStatus(
	ctx context.Context, request *consentv1.GetClusterStatusRequest,
) (*consentv1.GetClusterStatusResponse, error) {
	return p.to.GetClusterStatus(ctx, request)
}

func (p *restoreProxy) BackUp(
	request *consentv1.BackUpRequest, out grpc.ServerStreamingServer[consentv1.BackUpResponse],
) error {
	in, err := p.to.BackUp(out.Context(), request)
	if err != nil {
		return err
	}
	return forward(in.Recv, out.Send)
}

func (p *restoreProxy) Restore(
	in grpc.ClientStreamingServer[consentv1.RestoreRequest, consentv1.RestoreResponse],
) error {
	if err := p.hook(int(p.steps.Add(1))); err != nil {
		return err
	}
	out, err := p.to.Restore(in.Context())
	if err != nil {
		return err
	}
	if err := forward(in.Recv, out.Send); err != nil {
		return err
	}
	reply, err := out.CloseAndRecv()
	if err != nil {
		return err
	}
	if err := p.hook(int(p.steps.Add(1))); err != nil {
		return err
	}
	return in.SendAndClose(reply)
}

func forward[T any](receive func() (*T, error), send func(*T) error) error {
	for {
		message, err := receive()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if err := send(message); err != nil {
			return err
		}
	}
}

// TestMerge covers what either side has, and what arrives while the source's consents apply.
func TestMerge(t *testing.T) {
	t.Parallel()
	m := newMerging(t)
	m.record(m.source, "withdraw returned", "withdraw twice", "grant theirs",
		"grant ours-withdrawn")
	m.record(m.cluster, "grant ours", "grant withdrawn", "grant erased", "grant returned",
		"grant twice", "grant alias", "grant child", "grant early", "grant late",
		"grant erased-late", "withdraw ours-withdrawn", "object lifted", "lift-objection lifted",
		"grant lifted", "grant objector", "object objector")
	m.record(m.source, "withdraw withdrawn", "erase erased", "link alias linked",
		"suppress linked", "set child birth_date=2020-01-01", "lift-objection objector")

	out := m.mustFinish(m.proxy(func(step int) error {
		switch step {
		case beforeFirstRestore:
			m.record(m.cluster, "withdraw early")
		case beforeSecondRestore:
			// The source's old withdrawal applies now, which must not make this one redundant.
			m.record(m.cluster, "withdraw twice", "withdraw late", "erase erased-late",
				"grant meanwhile")
		}
		return nil
	}))
	want := map[string]string{
		"ours": "ALLOW", "returned": "ALLOW", "lifted": "ALLOW", "theirs": "NO_CONSENT",
		"withdrawn": "WITHDRAWN", "ours-withdrawn": "WITHDRAWN", "objector": "DENY",
		"erased": "DENY", "alias": "SUPPRESSED", "child": "DENY", "early": "WITHDRAWN",
		"twice": "WITHDRAWN", "late": "WITHDRAWN", "erased-late": "DENY", "meanwhile": "NO_CONSENT",
	}
	m.wantReasons(want)
	namesChanges := len(out.Policies)+len(out.Tenants) > 0
	if out.Added == 0 || namesChanges || out.ReplayFrom > out.ReplayUntil {
		t.Errorf("cluster merge = %+v, want added events, a period, and nothing else", out)
	}

	// The advised replay works, and a second merge changes nothing.
	m.record(m.cluster, "grant meanwhile")
	want["meanwhile"] = "ALLOW"
	if again := m.mustFinish(m.cluster); again.Added != 0 {
		t.Errorf("second cluster merge added %d events, want 0", again.Added)
	}
	m.wantReasons(want)
}

// TestInterruptedMerge loses the connection at each step, twice, and then runs the command again.
func TestInterruptedMerge(t *testing.T) {
	t.Parallel()
	for name, step := range map[string]int{
		"before the first restore": beforeFirstRestore, "after the first": afterFirstRestore,
		"before the second": beforeSecondRestore, "after the second": afterSecondRestore,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := newMerging(t)
			m.record(m.cluster, "grant anna", "grant bert", "grant carl")
			m.record(m.source, "withdraw bert", "grant dora")

			for range 2 {
				got := m.run(m.proxy(failAt(step, status.Error(codes.Internal, "lost"))), "--yes")
				if got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, "unfinished") ||
					!strings.Contains(got.Stderr, "    consentd cluster merge "+m.backup) {
					t.Fatalf("cluster merge = %+v, want the command that finishes it", got)
				}
				m.wantFiles(2)
			}
			m.record(m.cluster, "withdraw carl", "grant emil")

			// The saved backup lacks Emil, so it may be reused only after a restore.
			emil := "NO_CONSENT"
			if step == beforeFirstRestore {
				emil = "ALLOW"
			}
			m.mustFinish(m.cluster)
			m.wantReasons(map[string]string{
				"anna": "ALLOW", "bert": "WITHDRAWN", "carl": "WITHDRAWN", "dora": "NO_CONSENT",
				"emil": emil,
			})
		})
	}
}

// TestMergeWithoutItsSource follows the advice for an interrupted merge of a source that is gone.
func TestMergeWithoutItsSource(t *testing.T) {
	t.Parallel()
	for _, step := range []int{beforeFirstRestore, beforeSecondRestore} {
		m := newMerging(t)
		m.record(m.cluster, "grant anna", "grant bert")
		m.record(m.source, "withdraw bert")
		m.run(m.proxy(failAt(step, io.ErrClosedPipe)), "--yes")

		// A rejection must not remove the only copy of the cluster's consents.
		full := clitest.StatusError(t, codes.ResourceExhausted, "STORAGE_FULL", "disk full")
		got := m.run(m.proxy(failAt(beforeFirstRestore, full)), "--yes")

		_, source, _ := strings.Cut(strings.TrimSpace(got.Stderr), "merge its copy instead: ")
		clitest.Must(t, m.cluster, "cluster", "merge", source, "--work-dir", m.workDir, "--yes")
		m.wantFiles(0)
		m.wantReasons(map[string]string{"anna": "ALLOW", "bert": "WITHDRAWN"})
	}
}

func TestMergeWaitsForPendingRestore(t *testing.T) {
	t.Parallel()
	m := newMerging(t)
	m.record(m.source, "withdraw bert")
	pending := clitest.StatusError(t, codes.Unavailable, "RESTORING", "restoring")
	m.mustFinish(m.proxy(failAt(beforeFirstRestore, pending)))
	m.wantReasons(map[string]string{"bert": "WITHDRAWN"})
}

// TestRefusedMerge checks that a failure before the first restore changes nothing.
func TestRefusedMerge(t *testing.T) {
	t.Parallel()
	m := newMerging(t)
	m.record(m.cluster, "grant anna")
	m.record(m.source, "withdraw anna")
	stranger := *m
	stranger.source = clitest.StartServer(t)
	full := clitest.StatusError(t, codes.ResourceExhausted, "STORAGE_FULL", "disk full")
	merge := func(args ...string) clitest.Result {
		return clitest.Ask(t, m.cluster, append([]string{
			"cluster", "merge", "--yes", "--work-dir", m.workDir,
		}, args...)...)
	}

	const unchanged = "The cluster is unchanged"
	for _, test := range []struct {
		got  clitest.Result
		code int
		want []string
	}{
		{m.run(m.cluster), cli.ExitUsage, []string{"source's consents", "staging", "--yes"}},
		{stranger.run(m.cluster, "--yes"), cli.ExitFailed, []string{"pseudonym key", unchanged}},
		{m.run(m.proxy(failAt(beforeFirstRestore, full)), "--yes"), cli.ExitFailed,
			[]string{"disk full", unchanged}},
		{merge(clitest.WriteFile(t, "notes", "text")), cli.ExitFailed, []string{unchanged}},
		{merge("--data-dir", t.TempDir()), cli.ExitFailed, []string{unchanged}},
		{merge(m.backup, "--work-dir", m.backup), cli.ExitFailed, []string{"set --work-dir"}},
		{merge(m.backup, "--data-dir", "data"), cli.ExitUsage, []string{"either"}},
		{merge(), cli.ExitUsage, []string{"either"}},
	} {
		lacks := func(text string) bool { return !strings.Contains(test.got.Stderr, text) }
		if test.got.Code != test.code || slices.ContainsFunc(test.want, lacks) {
			t.Errorf("cluster merge = %+v, want code %d and %q", test.got, test.code, test.want)
		}
	}
	m.wantFiles(0)
	m.wantReasons(map[string]string{"anna": "ALLOW"})
}

// TestMergeNamesChanges gives each side a newer policy for one tenant. Only the source has a third.
func TestMergeNamesChanges(t *testing.T) {
	t.Parallel()
	m := newMerging(t)
	apply := func(addr, tenant, purpose string) {
		policy := clitest.WriteFile(t, "policy.yaml", "purposes: {"+purpose+": {bases: [consent]}}")
		clitest.Must(t, addr, "policy", "apply", policy, "--tenant", tenant)
	}
	for _, addr := range []string{m.source, m.cluster} {
		apply(addr, "ours", "first")
		apply(addr, "theirs", "first")
	}
	apply(m.source, "ours", "older")
	apply(m.source, "ours", "old")
	apply(m.cluster, "ours", "newer")
	apply(m.source, "theirs", "newer")
	apply(m.source, "purged", "first")

	out := m.mustFinish(m.cluster)
	want := []policyChange{{"purged", 0, 1, []string{}}, {"theirs", 1, 2, []string{
		"new permissions: newer", "removed permissions (checks for them fail): first",
	}}}
	if diff := cmp.Diff(want, out.Policies); diff != "" {
		t.Errorf("changed policies (-want +got):\n%s", diff)
	}
	if !slices.Equal(out.Tenants, []string{"purged"}) {
		t.Errorf("added tenants = %q, want purged", out.Tenants)
	}
	for _, tenant := range []string{"ours", "theirs"} {
		got := clitest.Must(t, m.cluster, "policy", "show", "--tenant", tenant)
		if !strings.Contains(got, "newer") {
			t.Errorf("policy of tenant %s = %q, want the newer one", tenant, got)
		}
	}
}

// TestMergeDataDir merges a replica that has crashed, and checks that its files stay the same.
func TestMergeDataDir(t *testing.T) {
	t.Parallel()
	m := newMerging(t)
	data := filepath.Join(t.TempDir(), "data")
	replica := clitest.Plain.Replica(t, data, "--pseudonym-key-file", m.key)
	m.record(m.cluster, "grant anna", "grant bert")
	m.record(replica.Addr, "withdraw bert")

	args := []string{"cluster", "merge", "--data-dir", data, "--work-dir", m.workDir, "--yes"}
	if got := clitest.Ask(t, m.cluster, args...); !strings.Contains(got.Stderr, "stop the other") {
		t.Errorf("cluster merge of a running replica = %+v, want advice to stop it", got)
	}
	replica.Kill(t)

	before := readTree(t, data)
	if got := clitest.Must(t, m.cluster, args...); !strings.Contains(got, "replay the consents") {
		t.Errorf("cluster merge = %q, want the period to replay", got)
	}
	if !cmp.Equal(before, readTree(t, data)) {
		t.Error("cluster merge changed the data directory, want the same files")
	}
	m.wantReasons(map[string]string{"anna": "ALLOW", "bert": "WITHDRAWN"})
}

// readTree returns the contents of all files below a directory, by path.
func readTree(t *testing.T, dir string) map[string][]byte {
	t.Helper()
	files := map[string][]byte{}
	err := filepath.WalkDir(dir, func(path string, entry fs.DirEntry, err error) error {
		if err == nil && entry.Type().IsRegular() {
			files[path], err = os.ReadFile(path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}
