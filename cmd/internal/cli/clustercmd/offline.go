package clustercmd

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync"

	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/cluster/repair"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/lib/wording"
	"github.com/spf13/cobra"
)

// offlineFlags select a stopped replica.
type offlineFlags struct {
	dataDir string
	keyFile string
}

func (f *offlineFlags) add(cmd *cobra.Command, dataDirUsage string) {
	cmd.Flags().StringVar(&f.dataDir, "data-dir", "", dataDirUsage)
	cmd.Flags().StringVar(&f.keyFile, "pseudonym-key-file", "",
		"pseudonym key `FILE` of the stopped replica (default: pseudonym.key in --data-dir, or "+
			"the file that the replica last used)")
}

// options returns the options for the stopped replica.
func (f *offlineFlags) options(progress *offlineProgress) cluster.OfflineOptions {
	errorLog := slog.NewTextHandler(progress.stderr, &slog.HandlerOptions{Level: slog.LevelError})
	return cluster.OfflineOptions{
		DataDir:          f.dataDir,
		PseudonymKeyFile: f.keyFile,
		Logger:           slog.New(offlineLog{errorLog, progress}),
	}
}

// backUp writes an uncompressed backup of the stopped replica, and shows the progress.
func (f *offlineFlags) backUp(
	ctx context.Context, c *cli.Context, w io.Writer,
) (cluster.LastState, error) {
	progress := newOfflineProgress(c)
	defer progress.end()
	return cluster.BackUpStopped(ctx, f.options(progress), io.MultiWriter(w, progress))
}

// offlineProgress is the progress line for offline commands. It is safe for concurrent use, because
// the replica logs from multiple goroutines.
type offlineProgress struct {
	stderr io.Writer

	mu       sync.Mutex
	line     *cli.Progress
	written  int64
	hasEnded bool
}

func newOfflineProgress(c *cli.Context) *offlineProgress {
	p := &offlineProgress{stderr: c.Stderr, line: c.NewProgress()}
	p.show("opening the data directory")
	return p
}

func (p *offlineProgress) show(text string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.hasEnded {
		p.line.Wait(text)
	}
}

// Write counts the bytes of a backup. It never fails.
func (p *offlineProgress) Write(data []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.written += int64(len(data))
	p.line.ShowBytes(p.written, 0)
	return len(data), nil
}

// end clears the line and disables updates, so that other output can follow.
func (p *offlineProgress) end() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.hasEnded = true
	p.line.Clear()
}

// offlineLog is the log handler for offline commands. It prints background errors, such as a full
// disk, and shows other messages that carry a count on the progress line.
type offlineLog struct {
	slog.Handler
	progress *offlineProgress
}

func (l offlineLog) Enabled(_ context.Context, level slog.Level) bool {
	return level >= slog.LevelInfo
}

func (l offlineLog) Handle(ctx context.Context, record slog.Record) error {
	if l.Handler.Enabled(ctx, record.Level) {
		l.progress.end()
		return l.Handler.Handle(ctx, record)
	}

	var counts []string
	record.Attrs(func(attr slog.Attr) bool {
		if slices.Contains([]string{"done", "records", "entries"}, attr.Key) {
			counts = append(counts, attr.Value.String())
		}
		return true
	})
	if len(counts) > 0 {
		l.progress.show(record.Message + ": " + strings.Join(counts, " of "))
	}
	return nil
}

// lastStateText describes which writes a stopped replica has, and which it may be missing.
func lastStateText(s *cluster.LastState) string {
	has := fmt.Sprintf("%s has all acknowledged writes of cluster %s up to index %d, written at %s",
		s.NodeID, s.ClusterID, s.Index, cli.TimeText(s.WrittenAt))
	if len(s.Others) == 0 {
		return has + ". No writes are missing, because the cluster has no other replica."
	}
	text := fmt.Sprintf("%s. Later writes acknowledged by %s are missing, including withdrawals.",
		has, strings.Join(s.Others, " and "))
	if len(s.LastCopies) > 0 {
		have, each := "has stopped because it may have", "its data directory"
		if len(s.LastCopies) > 1 {
			have, each = "have stopped because they may have", "each of their data directories"
		}
		text += fmt.Sprintf(" %s %s the last copy of acknowledged writes: merge %s into the "+
			"new cluster.", strings.Join(s.LastCopies, " and "), have, each)
	}
	return text
}

func newClusterForceNewCommand(c *cli.Context) *cobra.Command {
	var stopped offlineFlags
	var yes bool
	cmd := &cobra.Command{
		Use:   "force-new --data-dir DIR",
		Short: "Recover from a permanent loss of quorum, using one surviving replica",
		Long: `Recover from a permanent loss of quorum by making a stopped replica the only member
of a new cluster. The command shows which writes may be missing, and asks for confirmation.

No replica of the old cluster may keep running. After the command, start this replica as usual.
Run 'consentd cluster merge' for every other data directory that still exists, and only then start
those replicas with empty directories. The new cluster rejects revisions from the old one.

See docs/repair.md for the full procedure, and for the clients to restart.`,
		Example: `  consentd cluster backup last.backup --data-dir /var/lib/consentd --pseudonym-key-file /etc/consentd/pseudonym.key
  consentd cluster force-new --data-dir /var/lib/consentd --pseudonym-key-file /etc/consentd/pseudonym.key`,
		Args: func(_ *cobra.Command, args []string) error {
			if len(args) > 0 || stopped.dataDir == "" {
				return cli.UsageErrorf("no data directory: set --data-dir to the directory of " +
					"the stopped replica")
			}
			return nil
		},
		RunE: c.WrapRun(func(*cobra.Command, []string) error {
			progress := newOfflineProgress(c)
			defer progress.end()
			confirm := func(s cluster.LastState) error {
				progress.end()
				c.Messagef("%s", lastStateText(&s))
				ids := wording.CountOf(s.Subjects, "id")
				tenants := wording.CountOf(s.Tenants, "tenant")
				question := fmt.Sprintf("Create a new cluster with %s as its only member (%s, %s)?",
					s.NodeID, ids, tenants)
				if len(s.Others) > 0 {
					question = fmt.Sprintf("Never run %s with the old data again. %s",
						strings.Join(s.Others, " or "), question)
				}
				return c.Confirm(question, yes)
			}
			was, clusterID, err := cluster.ForceNewCluster(stopped.options(progress), confirm)
			if err != nil {
				return err
			}
			return c.Print(cli.Object{
				{Name: "node_id", Value: was.NodeID}, {Name: "cluster_id", Value: clusterID},
				{Name: "old_cluster_id", Value: was.ClusterID}, {Name: "index", Value: was.Index},
				{Name: "written_at", Value: cli.TimeText(was.WrittenAt)},
				{Name: "lost_members", Value: append([]string{}, was.Others...)},
				{Name: "tenants", Value: was.Tenants}, {Name: "subjects", Value: was.Subjects},
			}, func(w io.Writer) {
				fmt.Fprintf(w, "%s is the only member of the new cluster %s. Start it normally.\n",
					was.NodeID, clusterID)
				if len(was.Others) > 0 {
					fmt.Fprintf(w, "Then replace each other replica (%s). %s.\n",
						strings.Join(was.Others, ", "),
						repair.MergeFirst(repair.Merge(repair.AnyDirectory)))
				}
				fmt.Fprintf(w, "Finally, replay any writes after %s, opt-outs first, and %s.\n",
					cli.TimeText(was.WrittenAt), repair.RestartClients)
			})
		}),
	}
	stopped.add(cmd, "`DIR` that holds the stopped replica's data")
	cmd.Flags().BoolVar(&yes, "yes", false, "skip the confirmation prompt")
	return cmd
}

// NewKeysCommand returns the keys command.
func NewKeysCommand(c *cli.Context) *cobra.Command {
	return cli.NewGroup("keys", "Create a cluster's pseudonym key", &cobra.Command{
		Use:   "new FILE",
		Short: "Create a pseudonym key for a new cluster",
		Long: `Create a pseudonym key for a new cluster. The file is readable only by its owner,
and an existing file is never overwritten.

Every replica needs the same key, so copy the file to each of them. Also keep a copy in a safe
place, separate from your backups: without the key, no record can be looked up.`,
		Example: "  consentd keys new /etc/consentd/pseudonym.key",
		Args:    cli.ExactArgs(1, "expected the name of the new key file"),
		RunE: c.WrapRun(func(_ *cobra.Command, args []string) error {
			if err := cluster.NewKeyFile(args[0]); err != nil {
				return err
			}
			return c.Print(cli.Object{{Name: "file", Value: args[0]}}, func(w io.Writer) {
				fmt.Fprintf(w, "created %s: copy it to every replica, and keep a copy in a safe "+
					"place\n", args[0])
			})
		}),
	})
}
