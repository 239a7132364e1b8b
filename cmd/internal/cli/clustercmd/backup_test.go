package clustercmd

import (
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/test/clitest"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// brokenBackup streams an incomplete backup.
type brokenBackup struct {
	consentv1.UnimplementedClusterServiceServer
	err error
}

func (b *brokenBackup) BackUp(
	_ *consentv1.BackUpRequest, stream grpc.ServerStreamingServer[consentv1.BackUpResponse],
) error {
	for range 3 {
		if err := stream.Send(
			&consentv1.BackUpResponse{Chunk: []byte("half a backup")},
		); err != nil {
			return err
		}
	}
	return b.err
}

// TestBrokenBackup interrupts or truncates a backup: an existing file stays unchanged, and no
// temporary file remains.
func TestBrokenBackup(t *testing.T) {
	t.Parallel()
	for name, fake := range map[string]*brokenBackup{
		"an error":  {err: clitest.StatusError(t, codes.Unavailable, "NOT_READY", "shutting down")},
		"not whole": {},
	} {
		t.Run(name, func(t *testing.T) {
			addr := clitest.StartFake(t, func(s *grpc.Server) {
				consentv1.RegisterClusterServiceServer(s, fake)
			})
			dir := t.TempDir()
			file := filepath.Join(dir, "backup")
			if err := os.WriteFile(file, []byte("yesterday's"), 0o600); err != nil {
				t.Fatal(err)
			}
			if got := clitest.Run(
				t, "cluster", "backup", file, "--force", "--addr", addr,
			); got.Code != cli.ExitFailed || got.Stdout != "" {
				t.Errorf("cluster backup = %+v, want ExitFailed and empty stdout", got)
			}
			entries, err := os.ReadDir(dir)
			if err != nil || len(entries) != 1 {
				t.Errorf("ReadDir() = %v, %v, want only the existing backup", entries, err)
			}
			if text, err := os.ReadFile(file); err != nil || string(text) != "yesterday's" {
				t.Errorf("ReadFile(existing backup) = %q, %v, want it unchanged", text, err)
			}
			if got := clitest.Run(
				t, "cluster", "backup", "-", "--addr", addr,
			); got.Code != cli.ExitFailed {
				t.Errorf("cluster backup to stdout = %+v, want ExitFailed", got)
			}
		})
	}
	unwritable := filepath.Join(t.TempDir(), "no", "such", "directory")
	if got := clitest.Run(
		t, "cluster", "backup", unwritable, "--addr", "127.0.0.1:1",
	); got.Code != cli.ExitFailed ||
		!strings.Contains(got.Stderr, "failed to write the backup") {
		t.Errorf("cluster backup to a missing directory = %+v, want a write error", got)
	}
}

// TestEmptyBackup checks that an empty backup file is rejected.
func TestEmptyBackup(t *testing.T) {
	t.Parallel()
	addr := startFakeCluster(t, &fakeCluster{status: &consentv1.GetClusterStatusResponse{}})
	empty := clitest.WriteFile(t, "empty", "")
	for _, got := range []clitest.Result{
		clitest.Run(t, "cluster", "restore", empty, "--addr", addr),
		clitest.Run(t, "cluster", "inspect", empty),
	} {
		if got.Code != cli.ExitFailed || got.Stdout != "" ||
			!strings.Contains(got.Stderr, "is incomplete") {
			t.Errorf("restore or inspect of an empty file = %+v, want ExitFailed with \"is "+
				"incomplete\"", got)
		}
	}
}

// TestStalledRestore checks that a restore is canceled if the applied index stops advancing.
func TestStalledRestore(t *testing.T) {
	t.Parallel()
	c := &cli.Context{Process: cli.Process{Stderr: io.Discard}, Timeout: clitest.Timeout,
		Addr: startFakeCluster(t, &fakeCluster{status: &consentv1.GetClusterStatusResponse{
			NodeId: "n1", Members: []*consentv1.Member{{Id: "n1", Applied: 7}},
		}})}
	server, err := c.Connect(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()
	watch := restoreWatch{limit: time.Millisecond}
	why := watch.run(t.Context(), c, server, c.NewProgress())
	if why == nil || !strings.Contains(why.Error(), "no progress for 1ms") {
		t.Errorf("restoreWatch.run() = %v, want a \"no progress for 1ms\" error", why)
	}
}

// TestRestoreWatch checks for each phase that a restore times out only when it stops making
// progress.
func TestRestoreWatch(t *testing.T) {
	type reply = consentv1.GetClusterStatusResponse
	applying := func(index uint64, percent *uint32) *reply {
		return &reply{
			NodeId: "n1", RestorePercent: percent,
			Members: []*consentv1.Member{{Id: "n1", Applied: index}},
		}
	}

	const never = 1000
	for name, tt := range map[string]struct {
		at      func(second uint64) *reply
		endedAt uint64
	}{
		"a long migration": {func(s uint64) *reply { return &reply{RestoreWork: s} }, never},
		"a hanging migration": {
			func(s uint64) *reply { return &reply{RestoreWork: min(s, 500)} }, 511,
		},
		"a long restore": {func(s uint64) *reply { return applying(s, new(uint32)) }, never},
		"a hanging restore": {
			func(s uint64) *reply { return applying(min(s, 500), new(uint32)) }, 511,
		},
		"only other writes": {func(s uint64) *reply { return applying(s, nil) }, 11},
		"no answer":         {func(uint64) *reply { return nil }, 11},
	} {
		now := time.Unix(0, 0)
		watch := restoreWatch{limit: 10 * time.Second}
		watch.movedAt = now
		second := uint64(0)
		for second < never && watch.observe(tt.at(second), now) == nil {
			second++
			now = now.Add(time.Second)
		}
		if second != tt.endedAt {
			t.Errorf("%s: restoreWatch stopped after %ds, want %ds", name, second, tt.endedAt)
		}
	}
}

// recordingRestore is a fake server that records the first request of a restore.
type recordingRestore struct {
	consentv1.UnimplementedClusterServiceServer
	rules    version.Rules
	received chan *consentv1.RestoreRequest
}

func (r *recordingRestore) GetClusterStatus(
	context.Context, *consentv1.GetClusterStatusRequest,
) (*consentv1.GetClusterStatusResponse, error) {
	return &consentv1.GetClusterStatusResponse{Rules: uint32(r.rules)}, nil
}

func (r *recordingRestore) Restore(
	stream grpc.ClientStreamingServer[consentv1.RestoreRequest, consentv1.RestoreResponse],
) error {
	first, err := stream.Recv()
	if err != nil {
		return err
	}
	r.received <- first
	return stream.SendAndClose(&consentv1.RestoreResponse{})
}

// startRecordingRestore starts a fake cluster that writes with the given rules.
func startRecordingRestore(t *testing.T, rules version.Rules) (addr string, _ *recordingRestore) {
	t.Helper()
	fake := &recordingRestore{rules: rules, received: make(chan *consentv1.RestoreRequest, 1)}
	addr = clitest.StartFake(t, func(s *grpc.Server) {
		consentv1.RegisterClusterServiceServer(s, fake)
	})
	return addr, fake
}

func TestUploadStaysCompressed(t *testing.T) {
	t.Parallel()
	var compressed strings.Builder
	w, err := cluster.CompressBackup(&compressed)
	if err != nil {
		t.Fatal(err)
	}
	_, err = io.WriteString(w, "a backup")
	if err := errors.Join(err, w.Close()); err != nil {
		t.Fatal(err)
	}
	file := clitest.WriteFile(t, "backup", compressed.String())

	addr, fake := startRecordingRestore(t, version.OldestRules)
	clitest.Must(t, addr, "cluster", "restore", file)

	got := <-fake.received
	size := int64(compressed.Len())
	if string(got.GetChunk()) != compressed.String() || got.GetSizeBytes() != size {
		t.Errorf("restore request = %v, want the %d compressed bytes", got, size)
	}
}

// A cluster that has lost its data needs --replace once somebody has applied a policy. The restore
// then has no opt-outs to keep, so its output must not suggest that only consents are missing.
func TestEveryRestoreMentionsMissingOptOuts(t *testing.T) {
	t.Parallel()
	file := clitest.WriteFile(t, "backup", "a backup")

	for _, flags := range [][]string{nil, {"--replace"}, {"--replace", "--drop-denials"}} {
		addr, _ := startRecordingRestore(t, version.OldestRules)
		got := clitest.Must(t, addr, append([]string{"cluster", "restore", file}, flags...)...)

		const want = "record them again before you contact anybody, and repeat the erasures"
		if !strings.Contains(got, want) {
			t.Errorf("cluster restore %v = %q, want it to contain %q", flags, got, want)
		}
	}
}

// An outdated cluster would discard the opt-outs that the backup lacks.
func TestRestoreRefusesOutdatedCluster(t *testing.T) {
	t.Parallel()
	addr, fake := startRecordingRestore(t, version.OldestRules-1)
	file := clitest.WriteFile(t, "backup", "a backup")

	got := clitest.Ask(t, addr, "cluster", "restore", file, "--replace")
	if got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, "too old to keep the opt-outs") {
		t.Errorf("cluster restore --replace = %+v, want an error about the opt-outs", got)
	}
	if len(fake.received) > 0 {
		t.Error("cluster restore --replace uploaded the backup, want no upload")
	}
}

// TestLostConnection checks the error message when the connection is lost during a restore.
func TestLostConnection(t *testing.T) {
	reset := status.Error(codes.Unavailable, "error reading from server: connection reset by peer")
	for _, tt := range []struct {
		err        error
		isUploaded bool
		want       string
	}{
		{reset, false, "the connection to n2 was lost during the upload, so nothing was restored"},
		{reset, true, "the outcome of the restore is unknown"},
		{clitest.StatusError(t, codes.Unavailable, "RESTORING", "wait"), true, "wait"},
	} {
		if got := lostConnection(tt.err, "n2", tt.isUploaded); !strings.Contains(got.Error(), tt.want) {
			t.Errorf("lostConnection(%v) = %v, want it to contain %q", tt.err, got, tt.want)
		}
	}
	if err := lostConnection(nil, "n2", true); err != nil {
		t.Error(err)
	}
}

// TestBackup backs up one cluster and restores the file in another.
func TestBackup(t *testing.T) {
	t.Parallel()
	c := clitest.Plain.NewCluster(t)
	first := c.Add(t)
	first.Start(t)
	clitest.Must(t, first.Addr, "record", "withdraw", "anna", "newsletter/email")
	file := filepath.Join(c.Dir, "backup")
	made := clitest.Decode[backupOutput](t, clitest.Must(t, first.Addr, "cluster", "backup", file,
		"-o", "json"))
	if made.Subjects != 1 || made.Events != 1 || made.Policies != 1 || len(made.Tenants) != 1 ||
		made.Tenants[0].Name != "default" {
		t.Errorf("cluster backup = %+v, want 1 subject, 1 event, 1 policy and the default tenant",
			made)
	}
	if _, err := os.Stat(file + ".part"); err == nil {
		t.Error("the .part file still exists after the backup, want it removed")
	}
	if got := clitest.Run(t, "cluster", "backup", file, "--addr",
		first.Addr); got.Code != cli.ExitUsage {
		t.Errorf("cluster backup to an existing file = %+v, want a usage error", got)
	}
	clitest.Must(t, first.Addr, "cluster", "backup", file, "--force")
	if streamed := clitest.Must(t, first.Addr, "cluster", "backup", "-"); len(streamed) == 0 {
		t.Error("cluster backup to stdout wrote 0 bytes, want a backup")
	} else if got := (clitest.Call{
		Args: []string{"cluster", "inspect", "-"}, Stdin: streamed,
	}).Run(t); got.Code != cli.ExitDone {
		t.Errorf("cluster inspect of the streamed backup = %+v, want success", got)
	}

	second := clitest.Plain.NewCluster(t)
	second.Key = c.Key
	into := second.Add(t)
	into.Flags = into.Flags[:len(into.Flags)-2] // without --policy: the backup has the policy
	into.Start(t)
	whole, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{
		"cut short": string(whole[:len(whole)/2]), "altered": flipBit(whole),
		"foreign": "no backup",
	} {
		damaged := clitest.WriteFile(t, "damaged", text)
		if got := clitest.Run(t, "cluster", "inspect", damaged); got.Code != cli.ExitFailed ||
			got.Stdout != "" {
			t.Errorf("cluster inspect (%s backup) = %+v, want ExitFailed and empty stdout",
				name, got)
		}
		if got := clitest.Run(
			t, "cluster", "restore", damaged, "--addr", into.Addr,
		); got.Code != cli.ExitFailed ||
			!strings.Contains(got.Stderr, "BACKUP_UNUSABLE") {
			t.Errorf("cluster restore (%s backup) = %+v, want BACKUP_UNUSABLE", name, got)
		}
	}
	restored := clitest.Decode[restoreOutput](
		t, clitest.Must(t, into.Addr, "cluster", "restore", file, "-o", "json"),
	)
	if restored.Subjects != 1 || restored.Tenants != 1 || restored.BackedUpAt == nil {
		t.Errorf("cluster restore = %+v, want 1 subject, 1 tenant and the backup time", restored)
	}
	clitest.CheckWithdrawn(t, into.Addr, []string{"anna"})
	if got := clitest.Run(t, "cluster", "restore", file, "--addr",
		into.Addr); got.Code != cli.ExitFailed {
		t.Errorf("cluster restore into a non-empty cluster = %+v, want ExitFailed", got)
	}
	clitest.Must(t, into.Addr, "record", "withdraw", "berta", "newsletter/email")
	replaced := clitest.Decode[restoreOutput](
		t, clitest.Must(t, into.Addr, "cluster", "restore", file, "--replace", "-o", "json"),
	)
	if replaced.Kept != 1 {
		t.Errorf("cluster restore --replace after a withdrawal = %+v, want Kept = 1", replaced)
	}
	clitest.CheckWithdrawn(t, into.Addr, []string{"anna", "berta"})
	if got := clitest.Must(
		t, into.Addr, "cluster", "restore", file, "--replace", "--drop-denials",
	); strings.Contains(got, "kept") {
		t.Errorf("cluster restore --drop-denials = %q, want no kept events", got)
	}
	if got := clitest.Must(t, into.Addr, "subject", "history", "berta"); strings.Contains(got,
		"WITHDRAWN") {
		t.Errorf("subject history after --drop-denials = %q, want no withdrawal", got)
	}
	if got := clitest.Run(
		t, "cluster", "restore", file, "--drop-denials", "--addr", into.Addr,
	); got.Code != cli.ExitUsage {
		t.Errorf("cluster restore --drop-denials without --replace = %+v, want a usage error", got)
	}
	otherCluster := clitest.Plain.NewCluster(t).Add(t)
	otherCluster.Start(t)
	if got := clitest.Run(
		t, "cluster", "restore", file, "--replace", "--addr", otherCluster.Addr,
	); got.Code != cli.ExitFailed ||
		!strings.Contains(got.Stderr, "--pseudonym-key-file") {
		t.Errorf("cluster restore with a different key = %+v, want a key mismatch error", got)
	}
}

// TestRestoreNamesPeople restores a backup over a newer policy and an unconfirmed consent. That
// consent blocked the fallback legal basis, so the output must list the person as newly allowed.
func TestRestoreNamesPeople(t *testing.T) {
	t.Parallel()
	server := clitest.Plain.NewCluster(t).Add(t)
	server.Start(t)
	addr, file := server.Addr, filepath.Join(t.TempDir(), "backup")
	const policy = `purposes:
  newsletter: {direct_marketing: true, bases: [consent], channels: {email: }}
  letters:
    double_opt_in: true
    direct_marketing: true
    bases: [consent, legitimate_interest]
    assessment: LIA-1
    notice_at_collection: true
    channels: {post: }
`
	clitest.Must(t, addr, "policy", "apply", clitest.WriteFile(t, "policy", policy))
	clitest.Must(t, addr, "cluster", "backup", file)
	clitest.Must(t, addr, "policy", "apply", clitest.WriteFile(t, "policy", policy+"# checked\n"))
	clitest.Must(t, addr, append([]string{"record", "grant", "ben", "letters/post"},
		clitest.ProofArgs...)...)
	clitest.Must(t, addr, "record", "withdraw", "ben", "newsletter/email")
	got := clitest.Must(t, addr, "cluster", "restore", file, "--replace")
	shown := clitest.Must(t, addr, "subject", "show", "ben")
	pseudonym := regexp.MustCompile("[0-9a-f]{32}").FindString(shown)
	for _, want := range []string{
		"kept 1 event not in the backup", "tenant default: kept policy version 3",
		"policy show --tenant default --version 2 | ",
		"1 person becomes allowed after an earlier opt-out",
		pseudonym + "  letters/post of tenant default",
	} {
		if pseudonym == "" || !strings.Contains(got, want) {
			t.Errorf("cluster restore --replace = %q, want it to contain %q", got, want)
		}
	}
	got = clitest.Must(t, addr, "cluster", "restore", file, "--replace", "--drop-denials")
	if !strings.Contains(got, "restored policy version 2 (was version 3)") {
		t.Errorf("cluster restore --drop-denials = %q, want policy version 2 restored", got)
	}
}

// flipBit returns a copy of text with one bit flipped in the middle.
func flipBit(text []byte) string {
	changed := slices.Clone(text)
	changed[len(changed)/2] ^= 1
	return string(changed)
}
