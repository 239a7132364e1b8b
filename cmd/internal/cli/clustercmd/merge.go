package clustercmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"strings"
	"time"

	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/cluster/repair"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/lib/ctxsleep"
	"github.com/consentd/consentd/internal/lib/wording"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func newClusterMergeCommand(c *cli.Context) *cobra.Command {
	m := &merge{c: c}
	cmd := &cobra.Command{
		Use:   "merge FILE | --data-dir DIR",
		Short: "Add the opt-outs of a backup or a stopped replica to a cluster",
		Long: `Add the opt-outs and other restrictions of a backup, or of a stopped replica, to
the running cluster. The cluster keeps its own consents, and the newer policy of each tenant. The
source may be from an earlier cluster with the same pseudonym key, and isn't changed. If FILE is -,
the backup is read from standard input.

The merge is atomic, and safe to repeat. While it runs, checks use the cluster's own data, opt-outs
are recorded, and other writes are rejected with RESTORING.`,
		Example: `  consentd cluster merge --data-dir /var/lib/consentd --addr n2.example.net:7433
  consentd cluster merge last.backup --yes`,
		Args: func(_ *cobra.Command, args []string) error {
			isFile := len(args) == 1 && args[0] != "" && m.stopped.dataDir == ""
			isDirectory := len(args) == 0 && m.stopped.dataDir != ""
			if !isFile && !isDirectory {
				return cli.UsageErrorf("expected either one backup file or --data-dir")
			}
			m.file = strings.Join(args, "")
			return nil
		},
		RunE: c.WrapRun(func(cmd *cobra.Command, _ []string) error {
			return m.run(cmd.Context())
		}),
	}
	m.stopped.add(cmd, "merge the stopped replica in `DIR` instead of a backup")
	cmd.Flags().StringVar(&m.workDir, "work-dir", ".", "`DIR` for a temporary copy of the source")
	cmd.Flags().BoolVar(&m.yes, "yes", false, "skip the confirmation prompt")
	return cmd
}

// merge is one run of the merge command.
type merge struct {
	c       *cli.Context
	file    string // empty if the source is a stopped replica
	stopped offlineFlags
	workDir string
	yes     bool
}

func (m *merge) run(ctx context.Context) error {
	clusterID, err := m.identifyCluster(ctx)
	if err != nil {
		return err
	}

	// The source is read before the prompt and for each attempt, which a pipe wouldn't allow.
	copied, remove, err := createTemporary(m.workDir)
	if err != nil {
		return fmt.Errorf("%w: set --work-dir to a writable directory", err)
	}
	defer remove()
	source, err := m.copySource(ctx, copied)
	if err != nil {
		return m.explain(err, isUnchangedText)
	}

	m.c.Messagef("%s", costText(source, clusterID))
	if err := m.c.Confirm("Merge it into cluster "+clusterID+"?", m.yes); err != nil {
		return err
	}

	began := time.Now()
	reply, err := m.sendWhenIdle(ctx, io.NewSectionReader(copied, 0, source.Bytes))
	switch {
	case isRejection(err):
		return m.explain(err, isUnchangedText)
	case err != nil:
		return m.explain(err, "The cluster has lost nothing, and has either all of the source or "+
			"none. Keep the source, and merge it again")
	}

	out := newMergeOutput(ctx, m.c, source, began, reply)
	return m.c.Print(out, func(w io.Writer) {
		out.text(w)
		printAllowed(w, reply)
	})
}

// identifyCluster returns the cluster's id.
func (m *merge) identifyCluster(ctx context.Context) (string, error) {
	now, err := cli.AskCluster(ctx, m.c, consentv1.ClusterServiceClient.GetClusterStatus,
		&consentv1.GetClusterStatusRequest{})
	if err != nil {
		return "", err
	}
	if now.GetClusterId() == "" {
		return "", fmt.Errorf("%s isn't in a cluster yet: set --addr to a running replica",
			m.c.Addr)
	}
	return now.GetClusterId(), nil
}

// createTemporary creates a file in dir, and returns a function that closes and removes it. Except
// on Windows, the file has no name, so even a killed command leaves no personal data behind.
func createTemporary(dir string) (file *os.File, remove func(), err error) {
	file, err = os.CreateTemp(dir, "consentd-merge-*.tmp")
	if err != nil {
		return nil, nil, err
	}

	hasName := os.Remove(file.Name()) != nil
	return file, func() {
		_ = file.Close() // the content is no longer needed
		if hasName {
			_ = os.Remove(file.Name())
		}
	}, nil
}

// copySource writes the source to an empty file as a compressed backup, and verifies that copy.
func (m *merge) copySource(ctx context.Context, to *os.File) (*cluster.BackupInfo, error) {
	// Closing the file ends the copy and its verification after Ctrl-C.
	defer context.AfterFunc(ctx, func() { _ = to.Close() })()

	compressed, err := cluster.CompressBackup(to)
	if err != nil {
		return nil, err
	}
	if err := cmp.Or(m.writeSource(ctx, compressed), compressed.Close()); err != nil {
		return nil, cmp.Or(ctx.Err(), err)
	}

	source, err := cluster.Inspect(io.NewSectionReader(to, 0, math.MaxInt64))
	return source, cmp.Or(ctx.Err(), err)
}

// writeSource writes the source as an uncompressed backup.
func (m *merge) writeSource(ctx context.Context, w io.Writer) error {
	if m.file == "" {
		_, err := m.stopped.backUp(ctx, m.c, w)
		return err
	}

	in, size, err := openBackup(m.c, m.file)
	if err != nil {
		return err
	}
	defer in.Close() //nolint:errcheck // read-only
	progress := m.c.NewProgress()
	defer progress.Clear()

	_, err = io.Copy(w, cluster.UncompressBackup(&backupInput{
		from:     in,
		size:     size,
		progress: progress,
	}))
	return err
}

// sendWhenIdle merges a backup. It waits for another restore or merge to end, because that of a
// killed replica stays pending until the cluster aborts it.
func (m *merge) sendWhenIdle(
	ctx context.Context, source *io.SectionReader,
) (*consentv1.MergeResponse, error) {
	for hasWaited := false; ; hasWaited = true {
		reply, err := m.send(ctx, io.NewSectionReader(source, 0, source.Size()))
		reason, _ := cli.StatusDetails(status.Convert(err))
		if reason != consentv1.ErrorReason_RESTORING.String() {
			return reply, err
		}

		if !hasWaited {
			m.c.Messagef("waiting for another restore or merge to end")
		}
		if err := ctxsleep.For(ctx, restorePollInterval); err != nil {
			return nil, err
		}
	}
}

func (m *merge) send(
	ctx context.Context, source *io.SectionReader,
) (*consentv1.MergeResponse, error) {
	progress := m.c.NewProgress()
	defer progress.Clear()

	input := &backupInput{from: source, size: source.Size(), progress: progress}
	request := func(chunk []byte) *consentv1.MergeRequest {
		return &consentv1.MergeRequest{Chunk: chunk, SizeBytes: source.Size()}
	}
	return sendBackup(ctx, m.c, input, progress, consentv1.ClusterServiceClient.Merge, request)
}

// isRejection reports whether the cluster has certainly not applied a failed merge.
func isRejection(err error) bool {
	switch status.Code(err) {
	case codes.FailedPrecondition, codes.ResourceExhausted, codes.PermissionDenied,
		codes.Unauthenticated:
		return true
	default:
		return errors.Is(err, errNotUploaded)
	}
}

const isUnchangedText = "The cluster is unchanged, and the source isn't merged"

// explain adds the state of the cluster to an error. An error with an exit code stays as it is.
func (m *merge) explain(err error, state string) error {
	if _, isUsage := errors.AsType[*cli.ExitError](err); isUsage {
		return err
	}
	text, _ := m.c.ErrorText(err)
	return fmt.Errorf("%s\n%s", text, state)
}

// costText describes a merge before its confirmation.
func costText(source *cluster.BackupInfo, clusterID string) string {
	text := fmt.Sprintf(`source: %s in %s of cluster %s, as of %s
The merge adds the source's opt-outs and other restrictions. It also takes the source's newer
policies, birth dates, countries, undone imports, and consents with a start or end date, which may
allow more. It has these costs:
  - Until the end, opt-outs are recorded, but consents and other writes are rejected.
  - Every replica needs memory and disk for a second copy of the data.
  - Revisions from before the merge are rejected.`,
		wording.CountOf(source.Subjects, "id"), wording.CountOf(len(source.Tenants), "tenant"),
		source.ClusterID, cli.TimeText(source.MadeAt))

	if source.ClusterID != clusterID {
		text += "\nThe source is from another cluster. " + repair.OtherDeployment + ". If the " +
			"source has the real data and this cluster doesn't, " + repair.MismatchGuide
	}
	return text
}
