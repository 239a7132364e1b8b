package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/ctxsleep"
	"github.com/consentd/consentd/internal/repair"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// A merge is two restores, each of which keeps the opt-outs that it replaces:
//
//  1. The restore of the source leaves the source's consents, and the opt-outs of both sides.
//  2. The restore of the cluster's own backup leaves the cluster's consents, and the same opt-outs.
//
// So no step can lose an opt-out, and every step can be repeated. Between the restores, only that
// backup has the cluster's consents: see mergeFiles.

func newClusterMergeCommand(c *cli.Context) *cobra.Command {
	m := &merge{c: c}
	cmd := &cobra.Command{
		Use:   "merge FILE | --data-dir DIR",
		Short: "Add the opt-outs of a backup or a stopped replica to a cluster",
		Long: `Add the opt-outs and other restrictions of a backup, or of a stopped replica, to
the running cluster. The cluster keeps its own consents, and the newer policy of each tenant. The
source may be from an earlier cluster with the same pseudonym key, and isn't changed. If FILE is -,
the backup is read from standard input.

The command backs up the cluster, restores the source, and then restores that backup. No opt-out is
lost, unless its import was undone on either side. In between, checks use the source's consents, and
new consents are rejected or discarded, so replay them afterwards. Run one merge at a time.

If the command is interrupted, run it again with the same --work-dir. Until it succeeds, the backup
there may be the only copy of the cluster's consents.`,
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
		RunE: c.WrapRun(func(cmd *cobra.Command, _ []string) error { return m.run(cmd.Context()) }),
	}
	m.stopped.add(cmd, "merge the stopped replica in `DIR` instead of a backup")
	cmd.Flags().StringVar(&m.workDir, "work-dir", ".",
		"`DIR` for temporary backups; it must outlive an interrupted merge")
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

func (m *merge) run(ctx context.Context) (err error) {
	now, err := cli.AskCluster(ctx, m.c, consentv1.ClusterServiceClient.GetClusterStatus,
		&consentv1.GetClusterStatusRequest{})
	if err != nil {
		return err
	}
	if now.GetClusterId() == "" {
		return fmt.Errorf("%s isn't in a cluster yet: set --addr to a running member", m.c.Addr)
	}

	files, err := openMergeFiles(m.workDir, now.GetClusterId())
	if err != nil {
		return err
	}
	defer files.close()

	out, err := m.restoreBoth(ctx, files, now.GetClusterId())
	if err != nil {
		return m.explain(err, files)
	}
	if err := files.removeSaved(); err != nil {
		return fmt.Errorf("the merge is complete, but a later one would reuse its backup: "+
			"delete that file: %w", err)
	}
	return m.c.Print(out, out.text)
}

// restoreBoth saves both backups, and restores them. After an error, the cluster's backup remains
// only if the cluster may have changed.
func (m *merge) restoreBoth(
	ctx context.Context, files *mergeFiles, clusterID string,
) (*mergeOutput, error) {
	source, err := files.saveSource(ctx, func(w io.Writer) error { return m.writeSource(ctx, w) })
	if err != nil {
		return nil, err
	}

	m.c.Messagef("%s", costText(source, clusterID, files.earlier))
	if err := m.c.Confirm("Merge it into cluster "+clusterID+"?", m.yes); err != nil {
		return nil, err
	}

	m.c.Messagef("step 1 of 3: backing up the cluster")
	own, err := files.saveCluster(ctx, func(w io.Writer) error {
		return receiveBackup(ctx, m.c, w)
	})
	if err != nil {
		return nil, err
	}

	m.c.Messagef("step 2 of 3: restoring the source")
	if err := m.restoreSource(ctx, files, source, own); err != nil {
		return nil, err
	}

	m.c.Messagef("step 3 of 3: restoring the cluster's consents")
	reply, err := m.restore(ctx, files.saved)
	if err != nil {
		return nil, err
	}
	return newMergeOutput(ctx, m.c, source, own, reply), nil
}

// writeSource writes the source as an uncompressed backup.
func (m *merge) writeSource(ctx context.Context, w io.Writer) error {
	if m.file == "" {
		_, err := m.stopped.backUp(ctx, m.c, w)
		return err
	}

	in, size, err := m.c.OpenInput(m.file)
	if err != nil {
		return err
	}
	defer in.Close() //nolint:errcheck // read-only
	progress := m.c.NewProgress()
	defer progress.Clear()

	_, err = io.Copy(w, cluster.UncompressBackup(&backupInput{
		from: in, size: size, progress: progress,
	}))
	return err
}

// restoreSource runs the first restore. If the cluster is certainly unchanged after an error, it
// removes the cluster's backup.
func (m *merge) restoreSource(
	ctx context.Context, files *mergeFiles, source, own *cluster.BackupInfo,
) (err error) {
	isUnchanged := source.KeyCheck != own.KeyCheck
	if isUnchanged {
		err = errors.New("the source has another pseudonym key than the cluster, so none of " +
			"its ids would match: check the source and --addr")
	} else {
		_, err = m.restore(ctx, files.source)
		isUnchanged = isRejection(err)
	}

	// An interrupted run may have changed the cluster, even after this run's backup.
	if isUnchanged && files.earlier == nil {
		return errors.Join(err, files.removeSaved())
	}
	return err
}

// isRejection reports whether the cluster has certainly not applied a failed restore.
func isRejection(err error) bool {
	switch status.Code(err) {
	case codes.FailedPrecondition, codes.ResourceExhausted, codes.PermissionDenied,
		codes.Unauthenticated:
		return true
	default:
		return errors.Is(err, errNotUploaded)
	}
}

// restore restores a backup, and keeps the opt-outs. It waits for another restore to end, because
// the restore of an interrupted run stays pending until the cluster aborts it.
func (m *merge) restore(ctx context.Context, path string) (*consentv1.RestoreResponse, error) {
	for hasWaited := false; ; hasWaited = true {
		reply, err := restoreFile(ctx, m.c, path, &consentv1.RestoreRequest{Replace: true})
		reason, _ := cli.StatusDetails(status.Convert(err))
		if reason != consentv1.ErrorReason_RESTORING.String() {
			return reply, err
		}

		if !hasWaited {
			m.c.Messagef("waiting for another restore to end")
		}
		if err := ctxsleep.For(ctx, restorePollInterval); err != nil {
			return nil, err
		}
	}
}

// explain adds the state of the cluster to an error, and the way to finish the merge.
func (m *merge) explain(err error, files *mergeFiles) error {
	if _, isUsage := errors.AsType[*cli.ExitError](err); isUsage && !files.hasSaved() {
		return err
	}

	text, _ := m.c.ErrorText(err)
	switch {
	case files.hasSaved():
		var words []string
		for _, word := range m.c.Args {
			words = append(words, cli.ShellQuote(word))
		}
		return fmt.Errorf("%s\nThe merge is unfinished. No opt-out is lost, but checks may use "+
			"the source's consents. Keep %s, which has the cluster's consents, and run this again "+
			"in the same directory:\n    consentd %s\nIf the source is gone or was piped, merge "+
			"its copy instead: %s", text, files.saved, strings.Join(words, " "), files.source)
	case errors.Is(err, cli.ErrNotConfirmed):
		return err
	default:
		return fmt.Errorf("%s\nThe cluster is unchanged, and the source isn't merged", text)
	}
}

// costText describes a merge before its confirmation. earlier is the cluster's backup that an
// interrupted run has left, or nil.
func costText(source *cluster.BackupInfo, clusterID string, earlier *cluster.BackupInfo) string {
	text := fmt.Sprintf(`source: %s in %s of cluster %s, as of %s
The merge adds the source's opt-outs and other restrictions, but not its consents. It also takes the
source's newer policies, birth dates, countries and undone imports, which may allow more.
The merge restores the cluster twice, so run one merge at a time. It has these costs:
  - Between the restores, checks use the source's consents instead of the cluster's.
  - Until the end, opt-outs are recorded, but consents and other writes are rejected or discarded.
  - Every replica needs memory and disk for a second copy of the data.
  - Revisions from before the merge are rejected.
  - After an interruption, only a run with the same --work-dir brings the cluster's consents back.`,
		cli.CountOf(source.Subjects, "id"), cli.CountOf(len(source.Tenants), "tenant"),
		source.ClusterID, cli.TimeText(source.MadeAt))

	if source.ClusterID != clusterID {
		text += "\nThe source is from another cluster. " + repair.OtherDeployment + ". If the " +
			"source has the real data and this cluster doesn't, " + repair.MismatchGuide
	}
	if earlier != nil {
		text += fmt.Sprintf("\nwarning: an earlier merge was interrupted. If the cluster has "+
			"been restored since %s, this merge returns to the consents of that time",
			earlier.MadeAt.UTC().Format(time.RFC3339))
	}
	return text
}
