package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/lib/ctxsleep"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// restoreChunkSize is the number of backup bytes per message.
const restoreChunkSize = 128 << 10

// uploadMethod is the Restore or the Merge method of a ClusterServiceClient.
type uploadMethod[Request, Reply any] = func(
	consentv1.ClusterServiceClient, context.Context, ...grpc.CallOption,
) (grpc.ClientStreamingClient[Request, Reply], error)

// sendBackup uploads a backup, with the message that request returns for each chunk. --timeout
// limits each message; after that, the restore may take as long as it makes progress.
func sendBackup[Request, Reply any](
	ctx context.Context, c *cli.Context, upload io.Reader, progress *cli.Progress,
	method uploadMethod[Request, Reply], request func(chunk []byte) *Request,
) (*Reply, error) {
	server, err := c.Connect(ctx)
	if err != nil {
		return nil, err
	}
	defer server.Close()

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stream, err := method(server.Cluster, ctx)
	if err != nil {
		return nil, err
	}

	sent := int64(0)
	err = sendChunks(upload, func(chunk []byte) error {
		defer time.AfterFunc(c.Timeout, func() { cancel(context.DeadlineExceeded) }).Stop()
		sent += int64(len(chunk))
		return stream.Send(request(chunk))
	})
	// io.EOF means that the server ended the call: CloseAndRecv returns the reason.
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	isUploaded := err == nil
	if sent == 0 && isUploaded {
		return nil, errors.New("the backup is incomplete: the file is empty. Use another copy")
	}

	watch := restoreWatch{limit: c.Timeout + restoreStallTimeout}
	stop := watch.start(ctx, cancel, c, server, progress)
	reply, err := stream.CloseAndRecv()
	stop()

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
	restorePollInterval = time.Second
	// restoreLineInterval is the interval between progress messages when there is no terminal.
	restoreLineInterval = 10 * time.Second
)

// restoreWatch tracks a restore's progress by polling the replica that received the upload.
type restoreWatch struct {
	limit time.Duration // maximum time without progress
	// startLimit, if nonzero, is the timeout of a call that may not need a restore. It applies until
	// the replica reports one.
	startLimit time.Duration

	hasStarted    bool // the replica has reported a restore
	work, applied uint64
	movedAt       time.Time
}

// start calls run in the background until stop is called. A stalled restore cancels the call.
func (w *restoreWatch) start(
	ctx context.Context, cancelCall context.CancelCauseFunc, c *cli.Context,
	server *cli.Connection, progress *cli.Progress,
) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var watching sync.WaitGroup
	watching.Go(func() {
		if err := w.run(ctx, c, server, progress); err != nil {
			cancelCall(err)
		}
	})

	return func() {
		cancel()
		watching.Wait()
	}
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
	if isRestorePending(status) || status.GetRestoreStage() != "" {
		w.hasStarted = true
	}
	if w.startLimit > 0 && !w.hasStarted {
		if now.Sub(w.movedAt) > w.startLimit {
			return context.DeadlineExceeded
		}
		return nil
	}

	if work := status.GetRestoreWork(); work > 0 && work != w.work {
		w.work = work
		w.movedAt = now
	}

	// If no restore is pending, a rising index comes from unrelated writes, and isn't progress.
	for _, member := range status.GetMembers() {
		isReceiver := member.GetId() == status.GetNodeId()
		if isReceiver && isRestorePending(status) && member.GetApplied() > w.applied {
			w.applied = member.GetApplied()
			w.movedAt = now
		}
	}

	if now.Sub(w.movedAt) > w.limit {
		return fmt.Errorf("there was no progress for %s (see 'consentd cluster status' and the "+
			"replicas' logs), so %w", w.limit, errUnknownOutcome)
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

// sendChunks calls send for each chunk of a backup.
func sendChunks(in io.Reader, send func(chunk []byte) error) error {
	for {
		// Allocate a buffer per chunk, because gRPC may still be reading the previous one.
		chunk := make([]byte, restoreChunkSize)
		n, err := io.ReadFull(in, chunk)
		if n > 0 {
			if err := send(chunk[:n]); err != nil {
				return err
			}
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
