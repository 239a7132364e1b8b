package clustercmd

import (
	"bufio"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/lib/wording"
	"github.com/consentd/consentd/internal/rules/version"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/spf13/cobra"
)

func newClusterBackupCommand(c *cli.Context) *cobra.Command {
	b := &backup{c: c}
	cmd := &cobra.Command{
		Use:   "backup FILE",
		Short: "Back up a cluster to a file",
		Long: `Back up a running cluster to FILE, or to standard output if FILE is -. The backup
contains every write that was acknowledged before the command started. It is compressed, written
to FILE.part, verified, and then renamed to FILE.

The backup doesn't contain the pseudonym key, so keep a copy of the key separately. While the key
is in the replica's data directory, the command writes FILE, prints the commands that move the key,
and exits with 1. With standard output or a pipe, it prints them and exits with 0.

Use --data-dir to back up a stopped replica, which may require its pseudonym key. The output
then reports which writes may be missing.`,
		Example: `  consentd cluster backup consentd-2026-01-10.backup
  set -o pipefail
  consentd cluster backup - | age -r "$RECIPIENT" > consentd.backup.age`,
		Args: cli.ExactArgs(1, "expected one output file, or - for standard output"),
		RunE: c.WrapRun(func(cmd *cobra.Command, args []string) error {
			return b.run(cmd.Context(), args[0])
		}),
	}
	b.stopped.add(cmd, "back up the stopped replica in `DIR` instead of a running one")
	cmd.Flags().BoolVar(&b.force, "force", false, "overwrite an existing file")
	return cmd
}

// backup is one run of the backup command.
type backup struct {
	c       *cli.Context
	stopped offlineFlags
	force   bool

	keyWarning string // set by write if the replica's key is in its data directory
}

// run writes a backup to standard output, a file, a device or a pipe.
func (b *backup) run(ctx context.Context, path string) error {
	if path == "-" {
		return b.toStream(ctx, b.c.Stdout, "standard output")
	}

	target, err := cli.ResolveOutput(path)
	if err != nil {
		return err
	}
	if target.HoldsData() && !b.force {
		return cli.UsageErrorf(
			"%s already exists: choose another name, or overwrite it with --force", path,
		)
	}

	if target.IsStream {
		stream, err := target.OpenStream()
		if err != nil {
			return err
		}
		return errors.Join(b.toStream(ctx, stream, path), stream.Close())
	}

	info, err := b.toFile(ctx, target.Path)
	if err != nil {
		return err
	}
	if err := printBackup(b.c, path, info); err != nil {
		return err
	}
	if b.keyWarning != "" {
		return fmt.Errorf("wrote %s, but %s", path, b.keyWarning)
	}
	return nil
}

// toFile writes a backup to a temporary file, verifies it, and renames it to path.
func (b *backup) toFile(ctx context.Context, path string) (*cluster.BackupInfo, error) {
	part := path + ".part"
	// Don't overwrite an existing .part file. It may belong to the user or to a concurrent backup.
	if _, err := os.Lstat(part); err == nil {
		part = path + "." + rand.Text() + ".part"
	}

	progress := b.c.NewProgress()
	defer progress.Clear()
	return cluster.WriteBackupFile(ctx, path, part, func(w io.Writer) error {
		if err := b.write(ctx, w); err != nil {
			return err
		}
		progress.Wait("verifying the file")
		return nil
	})
}

// toStream only warns of a key in the data directory, because a pipeline discards the output of a
// command that fails.
func (b *backup) toStream(ctx context.Context, to io.Writer, name string) error {
	err := backUpToStream(to, name, func(w io.Writer) error { return b.write(ctx, w) })
	if err == nil && b.keyWarning != "" {
		b.c.Messagef("warning: %s", b.keyWarning)
	}
	return err
}

// write writes the uncompressed backup.
func (b *backup) write(ctx context.Context, w io.Writer) error {
	if b.stopped.dataDir == "" {
		return b.receive(ctx, w)
	}

	state, err := b.stopped.backUp(ctx, b.c, w)
	if err != nil {
		return err
	}
	b.keyWarning = state.KeyWarning
	b.c.Messagef("%s", lastStateText(&state))
	return nil
}

// backUpToStream verifies the backup while writing it. Streamed output can't be retracted, so only
// the exit code shows that a backup is incomplete.
func backUpToStream(to io.Writer, name string, write func(io.Writer) error) error {
	out := bufio.NewWriter(to)
	compressed, err := cluster.CompressBackup(out)
	if err != nil {
		return err
	}
	verifyReader, verifyWriter := io.Pipe()
	verified := make(chan error, 1)
	go func() {
		_, err := cluster.Inspect(verifyReader)
		// Unblock the writer now that the verifier has stopped reading.
		verifyReader.CloseWithError(errors.Join(err, io.ErrClosedPipe))
		verified <- err
	}()
	// On an error, the compressor isn't closed, which leaves the output detectably truncated.
	if err = write(io.MultiWriter(compressed, verifyWriter)); err == nil {
		if err = compressed.Close(); err != nil {
			err = fmt.Errorf("failed to write %s: %w", name, err)
		}
	}
	verifyWriter.CloseWithError(err)
	if wrong := <-verified; wrong != nil && (err == nil || errors.Is(err, io.ErrClosedPipe)) {
		err = wrong
	}
	if flushed := out.Flush(); err == nil && flushed != nil {
		err = fmt.Errorf("failed to write %s: %w", name, flushed)
	}
	return err
}

// receive writes a backup as it arrives. --timeout limits the wait for each message.
func (b *backup) receive(ctx context.Context, w io.Writer) error {
	server, err := b.c.Connect(ctx)
	if err != nil {
		return err
	}
	defer server.Close()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	request := &consentv1.BackUpRequest{Rules: uint32(version.NewestRules)}
	stream, err := server.Cluster.BackUp(ctx, request)
	if err != nil {
		return err
	}
	progress := b.c.NewProgress()
	defer progress.Clear()
	for written := int64(0); ; {
		late := time.AfterFunc(b.c.Timeout, func() { cancel(context.DeadlineExceeded) })
		reply, err := stream.Recv()
		late.Stop()
		switch {
		case errors.Is(err, io.EOF):
			return nil
		case errors.Is(context.Cause(ctx), context.DeadlineExceeded):
			return context.DeadlineExceeded
		case err != nil:
			return err
		}

		b.keyWarning = cmp.Or(b.keyWarning, reply.GetKeyWarning())
		if _, err := w.Write(reply.GetChunk()); err != nil {
			return fmt.Errorf("failed to write the backup: %w", err)
		}
		written += int64(len(reply.GetChunk()))
		progress.ShowBytes(written, 0)
	}
}

func newClusterInspectCommand(c *cli.Context) *cobra.Command {
	return &cobra.Command{
		Use:   "inspect FILE",
		Short: "Verify a backup and summarize its contents",
		Long: `Verify an entire backup and summarize its contents. No server is needed. If FILE is
-, the backup is read from standard input.

The exit code is 1 if the backup is incomplete or has been modified.`,
		Example: "  consentd cluster inspect consentd-2026-01-10.backup",
		Args:    cli.ExactArgs(1, "expected one backup file, or - for standard input"),
		RunE: c.WrapRun(func(_ *cobra.Command, args []string) error {
			in, size, err := openBackup(c, args[0])
			if err != nil {
				return err
			}
			defer in.Close() //nolint:errcheck // read-only

			progress := c.NewProgress()
			info, err := cluster.Inspect(&backupInput{from: in, size: size, progress: progress})
			progress.Clear()
			if err != nil {
				return fmt.Errorf("%s: %w", args[0], err)
			}
			return printBackup(c, args[0], info)
		}),
	}
}

// backupOutput describes the contents of a backup.
type backupOutput struct {
	File      string `json:"file"`
	MadeAt    string `json:"made_at"`
	ClusterID string `json:"cluster_id"`
	// Hexadecimal, since some JSON parsers lose precision above 2^53.
	Epoch    string         `json:"epoch"`
	Index    uint64         `json:"index"`
	KeyCheck string         `json:"key_check"` // identifies the key without revealing it
	Bytes    int64          `json:"bytes"`
	Tenants  []tenantOutput `json:"tenants"`
	Subjects int            `json:"subjects"`
	Events   int            `json:"events"`
	Policies int            `json:"policies"` // number of policy versions
}

type tenantOutput struct {
	Name          string `json:"name"`
	PolicyVersion int64  `json:"policy_version"` // the newest; 0 for none
}

func printBackup(c *cli.Context, path string, info *cluster.BackupInfo) error {
	out := backupOutput{
		File:      path,
		MadeAt:    cli.TimeText(info.MadeAt),
		ClusterID: info.ClusterID,
		Epoch:     fmt.Sprintf("%016x", info.Epoch),
		Index:     info.Index,
		KeyCheck:  hex.EncodeToString(info.KeyCheck[:]),
		Bytes:     info.Bytes,
		Tenants:   []tenantOutput{},
		Subjects:  info.Subjects,
		Events:    info.Events,
		Policies:  info.Policies,
	}
	for _, tenant := range info.Tenants {
		out.Tenants = append(
			out.Tenants, tenantOutput{Name: tenant.Name, PolicyVersion: tenant.Policy},
		)
	}
	return c.Print(out, func(w io.Writer) {
		fmt.Fprintf(w, "%s is intact: %s, %s, %s\n", out.File, wording.CountOf(out.Subjects, "id"),
			wording.CountOf(out.Events, "event"), cli.BytesText(out.Bytes))
		fmt.Fprintf(w, "created: %s, cluster: %s, index: %d, epoch: %s\n", out.MadeAt,
			out.ClusterID, out.Index, out.Epoch)
		if len(out.Tenants) > 0 {
			fmt.Fprint(w, "\nTENANT\tPOLICY VERSION\n")
		}
		for _, tenant := range out.Tenants {
			fmt.Fprintf(w, "%s\t%d\n", tenant.Name, tenant.PolicyVersion)
		}
	})
}
