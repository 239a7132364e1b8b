package clustercmd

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
		case "withdraw", "object":
			args = append(args, calls)
		case "lift-objection":
			args = append(args, calls, "--proof", line)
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

// mergeProxy forwards the calls of a merge, and calls a hook before and after each Merge call.
type mergeProxy struct {
	consentv1.UnimplementedClusterServiceServer
	to    consentv1.ClusterServiceClient
	steps atomic.Int32
	hook  func(step int) error
	isOld bool // answers as 0.11.0 does
}

// The steps of a merge, as a mergeProxy counts them.
const (
	beforeMerge = iota + 1
	afterMerge
)

// proxy returns the address of a mergeProxy for the cluster. An error of the hook fails the call.
func (m *merging) proxy(hook func(step int) error) string {
	return m.start(&mergeProxy{hook: hook})
}

func (m *merging) start(p *mergeProxy) string {
	p.to = consentv1.NewClusterServiceClient(clitest.Dial(m.t, m.cluster))
	return clitest.StartFake(m.t, func(s *grpc.Server) {
		consentv1.RegisterClusterServiceServer(s, p)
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

func (p *mergeProxy) GetClusterStatus(
	ctx context.Context, request *consentv1.GetClusterStatusRequest,
) (*consentv1.GetClusterStatusResponse, error) {
	return p.to.GetClusterStatus(ctx, request)
}

func (p *mergeProxy) Merge(
	in grpc.ClientStreamingServer[consentv1.MergeRequest, consentv1.MergeResponse],
) error {
	if err := p.hook(int(p.steps.Add(1))); err != nil {
		return err
	}
	out, err := p.to.Merge(in.Context())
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
	if p.isOld {
		reply.ConsentsMissing = nil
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

// TestMerge covers what either side has, and what arrives while the command runs.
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
		case beforeMerge:
			m.record(m.cluster, "withdraw early", "grant meanwhile")
			m.wantFiles(0) // a killed command leaves no copy of the source
		case afterMerge:
			m.record(m.cluster, "withdraw twice", "withdraw late", "erase erased-late")
		}
		return nil
	}))
	want := map[string]string{
		"ours": "ALLOW", "returned": "ALLOW", "lifted": "ALLOW", "theirs": "NO_CONSENT",
		"withdrawn": "WITHDRAWN", "ours-withdrawn": "WITHDRAWN", "objector": "DENY",
		"erased": "DENY", "alias": "SUPPRESSED", "child": "DENY", "early": "WITHDRAWN",
		"twice": "WITHDRAWN", "late": "WITHDRAWN", "erased-late": "DENY", "meanwhile": "ALLOW",
	}
	m.wantReasons(want)
	namesChanges := len(out.Policies)+len(out.Tenants) > 0
	if out.Added == 0 || namesChanges || out.ReplayFrom > out.ReplayUntil {
		t.Errorf("cluster merge = %+v, want added events, a period, and nothing else", out)
	}

	if again := m.mustFinish(m.cluster); again.Added != 0 {
		t.Errorf("second cluster merge added %d events, want 0", again.Added)
	}
	m.wantReasons(want)
}

// TestInterruptedMerge loses the connection at each step, and then runs the command elsewhere.
func TestInterruptedMerge(t *testing.T) {
	t.Parallel()
	m := newMerging(t)
	m.record(m.cluster, "grant anna", "grant bert")
	m.record(m.source, "withdraw bert", "grant dora")
	for _, step := range []int{beforeMerge, afterMerge} {
		got := m.run(m.proxy(failAt(step, status.Error(codes.Internal, "lost"))), "--yes")
		if got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, "merge it again") {
			t.Fatalf("cluster merge = %+v, want advice to repeat it", got)
		}
		m.wantFiles(0)
		m.wantReasons(map[string]string{"anna": "ALLOW", "dora": "NO_CONSENT"})
	}

	m.workDir = t.TempDir()
	m.mustFinish(m.cluster)
	m.wantReasons(map[string]string{"anna": "ALLOW", "bert": "WITHDRAWN"})
}

// wantOutput checks that a command has printed all texts, and has exited with the given code.
func wantOutput(t *testing.T, got clitest.Result, code int, texts ...string) {
	t.Helper()
	lacks := func(text string) bool { return !strings.Contains(got.Stdout+got.Stderr, text) }
	if got.Code != code || slices.ContainsFunc(texts, lacks) {
		t.Errorf("command = %+v, want code %d and %q", got, code, texts)
	}
}

// The source's later birth date makes Anna an adult, and its consent with an end date is added.
func TestMergeCountsWhoBecomesAllowed(t *testing.T) {
	t.Parallel()
	m := newMerging(t)
	m.record(m.cluster, "grant anna", "set anna birth_date=2020-01-01")
	wantOutput(t, m.run(m.cluster, "--yes"), cli.ExitDone, "people who become allowed: 0")

	m.record(m.source, "set anna birth_date=1980-01-01", "grant bert expires_at=2090-01-01")
	wantOutput(t, m.run(m.cluster, "--yes", "-o", "json"), cli.ExitDone, `"denials_added": 2`,
		`"consents_added": 1`, `"people_allowed": 2`)

	m.record(m.source, "grant carl expires_at=2090-01-01")
	wantOutput(t, m.run(m.cluster, "--yes"), cli.ExitDone, "include 1 consent", calls+" of tenant")
}

func TestMergeAdvisesReplayOfMissingConsents(t *testing.T) {
	t.Parallel()
	m := newMerging(t)
	grant := func(addr, subject string) {
		clitest.Must(t, addr, "record", "grant", subject, calls, "--method", "web_form",
			"--source", "shop", "--proof", "forms/"+subject, "--notice-version", "3")
	}
	grant(m.source, "anna")
	grant(m.source, "bert")
	m.record(m.source, "grant carl expires_at=2090-01-01")

	wantOutput(t, m.run(m.cluster, "--yes"), cli.ExitDone, "only the source had: 2",
		"replay the consents")
	wantOutput(t, m.run(m.cluster, "--yes", "-o", "json"), cli.ExitDone, `"consents_missing": 2`)

	grant(m.cluster, "anna")
	grant(m.cluster, "bert")
	m.wantReasons(map[string]string{"anna": "ALLOW", "bert": "ALLOW", "carl": "ALLOW"})
	got := m.run(m.cluster, "--yes")
	if !strings.Contains(got.Stdout, "source had: 0") || strings.Contains(got.Stdout, "replay") {
		t.Errorf("cluster merge after the replay = %+v, want a count of 0 and no advice", got)
	}
	wantOutput(t, m.run(m.cluster, "--yes", "-o", "json"), cli.ExitDone, `"consents_missing": 0`)
}

func TestMergeAtServerThatCountsNoConsents(t *testing.T) {
	t.Parallel()
	m := newMerging(t)
	m.record(m.source, "grant anna")
	old := m.start(&mergeProxy{hook: func(int) error { return nil }, isOld: true})

	wantOutput(t, m.run(old, "--yes"), cli.ExitDone, "replay the consents", "too old to count")
	wantOutput(t, m.run(old, "--yes", "-o", "json"), cli.ExitDone, `"consents_missing": null`)
}

// A restore keeps a consent with an end date, and must not call it an opt-out or missing.
func TestRestoreReportsKeptConsents(t *testing.T) {
	t.Parallel()
	m := newMerging(t)
	m.record(m.cluster, "withdraw anna")
	clitest.Must(t, m.cluster, "cluster", "backup", m.backup)
	m.record(m.cluster, "grant anna expires_at=2090-01-01", "grant bert", "withdraw carl")

	restore := []string{"cluster", "restore", m.backup, "--replace"}
	wantOutput(t, clitest.Ask(t, m.cluster, restore...), cli.ExitDone, "kept 2 events",
		"these include 1 consent,", "retract them", "unless they have a start or end date")
	m.wantReasons(map[string]string{"anna": "ALLOW", "bert": "NO_CONSENT", "carl": "WITHDRAWN"})

	printed := clitest.Must(t, m.cluster, append(restore, "-o", "json")...)
	if out := clitest.Decode[restoreOutput](t, printed); out.Kept != 2 || out.KeptConsents != 1 {
		t.Errorf("cluster restore = %+v, want 2 kept events with 1 consent", out)
	}
}

func TestMergeWaitsForPendingRestore(t *testing.T) {
	t.Parallel()
	m := newMerging(t)
	m.record(m.source, "withdraw bert")
	pending := clitest.StatusError(t, codes.Unavailable, "RESTORING", "restoring")
	m.mustFinish(m.proxy(failAt(beforeMerge, pending)))
	m.wantReasons(map[string]string{"bert": "WITHDRAWN"})
}

// TestRefusedMerge checks that a rejection changes nothing.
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
		{m.run(m.cluster), cli.ExitUsage, []string{"are rejected", "staging", "--yes"}},
		{stranger.run(m.cluster, "--yes"), cli.ExitFailed, []string{"pseudonym key", unchanged}},
		{m.run(m.proxy(failAt(beforeMerge, full)), "--yes"), cli.ExitFailed,
			[]string{"disk full", unchanged}},
		{merge(clitest.WriteFile(t, "notes", "text")), cli.ExitFailed, []string{unchanged}},
		{merge("--data-dir", t.TempDir()), cli.ExitFailed, []string{unchanged}},
		{merge(m.backup, "--work-dir", m.backup), cli.ExitFailed, []string{"set --work-dir"}},
		{merge(m.backup, "--data-dir", "data"), cli.ExitUsage, []string{"either"}},
		{merge(), cli.ExitUsage, []string{"either"}},
	} {
		wantOutput(t, test.got, test.code, test.want...)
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
	skipped := []skippedPolicy{{"ours", 3, 2, "the cluster's policy was applied later"}}
	if diff := cmp.Diff(skipped, out.SkippedPolicies); diff != "" {
		t.Errorf("skipped policies (-want +got):\n%s", diff)
	}
	wantOutput(t, m.run(m.cluster, "--yes"), cli.ExitDone,
		"tenant ours: kept policy version 2, and skipped the source's version 3")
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
	wantOutput(t, clitest.Ask(t, m.cluster, args...), cli.ExitDone, "added 1 event")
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
