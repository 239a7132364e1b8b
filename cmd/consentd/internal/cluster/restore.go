package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/ctxsleep"
	"github.com/consentd/consentd/internal/impact"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// restoreChunkSize is the number of backup bytes per message.
const restoreChunkSize = 128 << 10

func newClusterRestoreCommand(c *cli.Context) *cobra.Command {
	first := &consentv1.RestoreRequest{} // the first message carries the options
	cmd := &cobra.Command{
		Use: "restore FILE", Short: "Restore a backup into a cluster",
		Long: `Restore a backup into a running cluster. If FILE is -, the backup is read from
standard input. The cluster must be empty or contain only blocking events, which are preserved.

The cluster must use the same pseudonym key as the backup. Nothing is changed if the keys differ,
if the file is corrupt, or if the backup doesn't fit in a replica's memory or on its disk.

Use --replace to restore into a cluster that has data. Writes made since the backup are lost,
except those that restrict processing: opt-outs, birth dates, countries, ended contracts and newer
policies. In rare cases, losing a consent turns a DENY into an ALLOW; the output lists the people
affected. Revisions from before the restore are rejected.`,
		Example: `  consentd cluster restore consentd-2026-01-10.backup
  consentd cluster restore consentd-2026-01-10.backup --replace`,
		Args: cli.ExactArgs(1, "expected one backup file, or - for standard input"),
		RunE: c.WrapRun(func(cmd *cobra.Command, args []string) error {
			if first.DropDenials && !first.Replace {
				return cli.UsageErrorf("--drop-denials requires --replace")
			}
			return restore(cmd.Context(), c, args[0], first)
		}),
	}
	cmd.Flags().BoolVar(&first.Replace, "replace", false,
		"replace the data in a non-empty cluster, preserving opt-outs and other restrictions")
	cmd.Flags().BoolVar(&first.DropDenials, "drop-denials", false,
		"with --replace, also discard the opt-outs, other restrictions and policies recorded "+
			"since the backup; people who opted out may then be contacted again")
	return cmd
}

type restoreOutput struct {
	Revision   string  `json:"revision"`
	Subjects   uint64  `json:"subjects"`
	Tenants    uint64  `json:"tenants"`
	BackedUpAt *string `json:"backed_up_at"`
	Kept       uint64  `json:"denials_kept"`
	// See consentv1.RestoreResponse for these fields.
	Policies      []cli.Object `json:"policies"`
	PeopleAllowed uint64       `json:"people_allowed"`
	PeopleRefused uint64       `json:"people_refused"`
	Allowed       []cli.Object `json:"allowed"`
	WithoutRecord []cli.Object `json:"allowed_without_record"`
}

func restore(
	ctx context.Context, c *cli.Context, path string, first *consentv1.RestoreRequest,
) error {
	isKept := first.Replace && !first.DropDenials
	reply, err := restoreFile(ctx, c, path, first)
	switch {
	case errors.Is(err, errNotUploaded):
		return fmt.Errorf("%w: restore again", err)
	case errors.Is(err, errUnknownOutcome):
		return fmt.Errorf("%w: restore again with --replace", err)
	case err != nil && ctx.Err() != nil:
		c.Messagef("consentd: restore interrupted. If it had reached the final step, it may " +
			"still complete: check the replica's log for \"restored a backup\"")
		return err
	case err != nil:
		return err
	}

	out := restoreOutput{
		Revision: reply.GetRevision(), Subjects: reply.GetSubjects(), Tenants: reply.GetTenants(),
		BackedUpAt: cli.OutputTime(reply.GetBackedUpAt()), Kept: reply.GetDenialsKept(),
		Policies: cli.MessageOutputs(reply.GetPolicies()), PeopleAllowed: reply.GetPeopleAllowed(),
		PeopleRefused: reply.GetPeopleRefused(), Allowed: cli.MessageOutputs(reply.GetAllowed()),
		WithoutRecord: cli.MessageOutputs(reply.GetAllowedWithoutRecord()),
	}
	return c.Print(out, func(w io.Writer) {
		fmt.Fprintf(w, "restored %s in %s as of %s (revision %s)\n",
			cli.CountOf(out.Subjects, "id"), cli.CountOf(out.Tenants, "tenant"),
			cli.TimeCell(reply.GetBackedUpAt()), out.Revision)
		if isKept || out.Kept > 0 {
			fmt.Fprintf(w, "kept %s not in the backup (opt-outs and other blocking events, "+
				"including those recorded during the restore)\n", cli.CountOf(out.Kept, "event"))
		}

		const remedy = "record them again before you contact anybody, and repeat the erasures\n"
		missing := "opt-outs since %s are missing: " + remedy
		switch {
		case isKept:
			missing = "new consents since %s are missing\n"
		case out.Kept > 0:
			missing = "other opt-outs since %s are missing: " + remedy
		}
		fmt.Fprintf(w, missing, cli.TimeCell(reply.GetBackedUpAt()))
		printRestored(w, reply)
	})
}

// restoreFile restores a backup with the options in the first message, and shows the progress.
func restoreFile(
	ctx context.Context, c *cli.Context, path string, first *consentv1.RestoreRequest,
) (*consentv1.RestoreResponse, error) {
	// This call also fails early on bad credentials, so that lostConnection can treat a later
	// UNAVAILABLE as a dropped connection.
	now, err := cli.AskCluster(ctx, c, consentv1.ClusterServiceClient.GetClusterStatus,
		&consentv1.GetClusterStatusRequest{})
	if err != nil {
		return nil, err
	}
	keepsDenials := first.Replace && !first.DropDenials
	if keepsDenials && now.GetRules() < uint32(consent.ThirdRules) {
		return nil, errors.New("restoring would lose the opt-outs recorded since the backup, " +
			"because a replica runs an older version: upgrade all replicas (see 'consentd " +
			"cluster status'), or accept the loss with --drop-denials")
	}

	in, size, err := c.OpenInput(path)
	if err != nil {
		return nil, err
	}
	defer in.Close() //nolint:errcheck // read-only
	progress := c.NewProgress()
	defer progress.Clear()

	// Decompress the backup for servers before 0.5.0, which may not support compression.
	file := &backupInput{from: in, size: size, progress: progress}
	var upload io.Reader = file
	if now.GetRules() < uint32(consent.SeventhRules) {
		upload = cluster.UncompressBackup(file)
	} else {
		first.SizeBytes = size
	}
	return sendBackup(ctx, c, upload, first, progress)
}

// printRestored prints the policies that a restore affected, and the people for whom it turned a
// DENY into an ALLOW.
func printRestored(w io.Writer, reply *consentv1.RestoreResponse) {
	for _, p := range reply.GetPolicies() {
		switch {
		case p.GetAfter() == 0:
			fmt.Fprintf(w, "tenant %s: policy removed (was version %d)\n", p.GetTenant(),
				p.GetBefore())
		case p.GetAfter() == p.GetBackup():
			fmt.Fprintf(w, "tenant %s: restored policy version %d (was version %d)\n",
				p.GetTenant(), p.GetAfter(), p.GetBefore())
		case p.GetBackup() == 0:
			fmt.Fprintf(w, "tenant %s: kept the policy (not in the backup)\n", p.GetTenant())
		default:
			fmt.Fprintf(w, "tenant %s: kept policy version %d. To revert to the backup's version: "+
				"consentd policy show --tenant %[1]s --version %[3]d | "+
				"consentd policy apply - --tenant %[1]s\n",
				p.GetTenant(), p.GetAfter(), p.GetBackup())
		}
	}
	for _, p := range reply.GetAllowedWithoutRecord() {
		fmt.Fprintf(w, "tenant %s: everybody without a record becomes allowed: %s\n", p.GetTenant(),
			p.GetPermission())
	}

	if reply.GetPeopleAllowed() == 0 {
		return
	}
	allowed := impact.People{
		Number:  int64(reply.GetPeopleAllowed()), //nolint:gosec // non-negative count
		Refused: int64(reply.GetPeopleRefused()), //nolint:gosec // non-negative count
	}
	fmt.Fprintln(w, allowed.Opening()+". 'consentd subject show ID' prints a person's pseudonym:")
	for _, p := range reply.GetAllowed() {
		fmt.Fprintf(w, "  %s  %s of tenant %s\n", p.GetPseudonym(), p.GetPermission(), p.GetTenant())
	}
	if more := reply.GetPeopleAllowed() - uint64(len(reply.GetAllowed())); more > 0 {
		fmt.Fprintf(w, "  and %d more\n", more)
	}
}

// sendBackup uploads a backup. --timeout limits each message; after that, the restore may take as
// long as it makes progress.
func sendBackup(
	ctx context.Context, c *cli.Context, upload io.Reader, first *consentv1.RestoreRequest,
	progress *cli.Progress,
) (*consentv1.RestoreResponse, error) {
	server, err := c.Connect(ctx)
	if err != nil {
		return nil, err
	}
	defer server.Close()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stream, err := server.Cluster.Restore(ctx)
	if err != nil {
		return nil, err
	}
	sent := int64(0)
	err = sendChunks(upload, first, func(r *consentv1.RestoreRequest) error {
		defer time.AfterFunc(c.Timeout, func() { cancel(context.DeadlineExceeded) }).Stop()
		sent += int64(len(r.GetChunk()))
		return stream.Send(r)
	})
	// io.EOF means that the server ended the call: CloseAndRecv returns the reason.
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	isUploaded := err == nil
	if sent == 0 && isUploaded {
		return nil, errors.New("the backup is incomplete: the file is empty. Use another copy")
	}
	watched, stop := context.WithCancel(ctx)
	var watching sync.WaitGroup
	watching.Go(func() {
		watch := restoreWatch{
			limit:           c.Timeout + restoreStallTimeout,
			verifyAllowance: time.Duration(sent/unseenBytesPerSecond) * time.Second,
		}
		if err := watch.run(watched, c, server, progress); err != nil {
			cancel(err)
		}
	})
	reply, err := stream.CloseAndRecv()
	stop()
	watching.Wait()
	if cause := context.Cause(ctx); cause != nil && !errors.Is(cause, context.Canceled) {
		return nil, cause // --timeout, or no progress
	}
	return reply, lostConnection(err, c.Addr, isUploaded)
}

// These errors state the outcome of an interrupted restore. The command adds the remedy.
var (
	errNotUploaded    = errors.New("nothing was restored")
	errUnknownOutcome = errors.New("the outcome of the restore is unknown")
)

// lostConnection converts a connection error to an error that states the restore's outcome. Other
// errors and nil are returned unchanged.
func lostConnection(err error, addr string, isUploaded bool) error {
	failed := status.Convert(err)
	switch reason, _ := cli.StatusDetails(failed); {
	case failed.Code() != codes.Unavailable || reason != "":
		return err
	case !isUploaded:
		return fmt.Errorf("the connection to %s was lost during the upload, so %w", addr,
			errNotUploaded)
	default:
		return fmt.Errorf("the connection to %s was lost, so %w", addr, errUnknownOutcome)
	}
}

const (
	// restoreStallTimeout is the maximum time without progress. It exceeds the 30 s for which the
	// server retries each step.
	restoreStallTimeout = 45 * time.Second
	// unseenBytesPerSecond is the assumed minimum rate at which a 0.5.0 server verifies and
	// migrates a compressed backup. That version reports no progress during this phase.
	unseenBytesPerSecond = 256 << 10
	restorePollInterval  = time.Second
	// restoreLineInterval is the interval between progress messages when there is no terminal.
	restoreLineInterval = 10 * time.Second
)

// restoreWatch tracks a restore's progress by polling the replica that received the upload.
type restoreWatch struct {
	limit time.Duration // maximum time without progress
	// verifyAllowance is extra time for backup verification. It is added to the timeout until the
	// replica first reports progress.
	verifyAllowance time.Duration

	work, applied uint64
	movedAt       time.Time
}

// run displays progress until ctx is done. It returns an error if the restore stalls.
func (w *restoreWatch) run(
	ctx context.Context, c *cli.Context, server *cli.Connection, progress *cli.Progress,
) error {
	w.movedAt = time.Now()
	printedAt := time.Now()
	for ctxsleep.For(ctx, restorePollInterval) == nil {
		// A failed poll returns a nil status, which counts as no progress.
		asking, cancel := context.WithTimeout(ctx, 5*restorePollInterval)
		reply, _ := server.Cluster.GetClusterStatus(asking, &consentv1.GetClusterStatusRequest{})
		cancel()
		if err := w.observe(reply, time.Now()); err != nil {
			return err
		}

		stage := reply.GetRestoreStage()
		switch {
		case isRestorePending(reply):
			percent := reply.GetRestorePercent()
			text := "restoring"
			if stage != "" {
				text += " (" + stage + ")"
			}
			progress.Renew(int64(percent), 100, func() string { return text })
			if !c.OnTerminal() && time.Since(printedAt) >= restoreLineInterval {
				printedAt = time.Now()
				c.Messagef("restoring, %d %%", percent)
			}
		case stage != "":
			progress.Wait(stage)
		}
	}
	return nil
}

// observe records the progress in a status, which may be nil. It returns an error if the restore
// has stalled.
//
// While the restore is being replicated, a rising applied index counts as progress. The replica
// itself aborts the restore if the members stall.
func (w *restoreWatch) observe(status *consentv1.GetClusterStatusResponse, now time.Time) error {
	if work := status.GetRestoreWork(); work > 0 && work != w.work {
		w.work = work
		w.movedAt = now
		w.verifyAllowance = 0
	}

	// If no restore is pending, a rising index comes from unrelated writes, and isn't progress.
	for _, member := range status.GetMembers() {
		isReceiver := member.GetId() == status.GetNodeId()
		if isReceiver && isRestorePending(status) && member.GetApplied() > w.applied {
			w.applied = member.GetApplied()
			w.movedAt = now
			w.verifyAllowance = 0
		}
	}

	if limit := w.limit + w.verifyAllowance; now.Sub(w.movedAt) > limit {
		return fmt.Errorf("there was no progress for %s (see 'consentd cluster status' and the "+
			"replicas' logs), so %w", limit, errUnknownOutcome)
	}
	return nil
}

func isRestorePending(status *consentv1.GetClusterStatusResponse) bool {
	return status != nil && status.RestorePercent != nil
}

// backupInput is a reader that reports progress through a backup file.
type backupInput struct {
	from     io.Reader
	size     int64 // 0 if unknown
	read     int64
	progress *cli.Progress
}

// Read implements io.Reader.
func (f *backupInput) Read(p []byte) (int, error) {
	n, err := f.from.Read(p)
	f.read += int64(n)
	f.progress.ShowBytes(f.read, f.size)
	return n, err
}

// sendChunks streams the backup. The given request, which carries the options, is sent first.
func sendChunks(
	in io.Reader, request *consentv1.RestoreRequest, send func(*consentv1.RestoreRequest) error,
) error {
	for {
		// Allocate a buffer per chunk, because gRPC may still be reading the previous one.
		chunk := make([]byte, restoreChunkSize)
		n, err := io.ReadFull(in, chunk)
		if n > 0 {
			request.Chunk = chunk[:n]
			if err := send(request); err != nil {
				return err
			}
			request = &consentv1.RestoreRequest{}
		}
		switch {
		case err == nil:
		case errors.Is(err, consent.ErrBackup): // includes a truncated file
			// Use the reason that the server would return for the same file.
			return fmt.Errorf("%w (BACKUP_UNUSABLE)", err)
		case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
			return nil
		default:
			return fmt.Errorf("failed to read the backup: %w", err)
		}
	}
}
