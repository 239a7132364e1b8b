package server

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// downloadBackup returns the content of a backup stream.
func downloadBackup(ctx context.Context, r *rig) ([]byte, error) {
	stream, err := r.cluster.BackUp(ctx, &consentv1.BackUpRequest{})
	if err != nil {
		return nil, err
	}
	var file []byte
	for {
		message, err := stream.Recv()
		if errors.Is(err, io.EOF) {
			return file, nil
		}
		if err != nil {
			return file, err
		}
		if n := len(message.GetChunk()); n == 0 || n > 256<<10 {
			return file, fmt.Errorf("got a chunk of %d bytes, want 1 byte to 256 KiB", n)
		}
		file = append(file, message.GetChunk()...)
	}
}

// uploadBackup restores a backup, which is the concatenation of the chunks.
func uploadBackup(
	ctx context.Context, r *rig, replace bool, chunks ...string,
) (*consentv1.RestoreResponse, error) {
	stream, err := r.cluster.Restore(ctx)
	if err != nil {
		return nil, err
	}
	for i, chunk := range chunks {
		if err := stream.Send(&consentv1.RestoreRequest{
			Replace: replace && i == 0, Chunk: []byte(chunk),
		}); err != nil {
			break // CloseAndRecv returns the cause
		}
	}
	return stream.CloseAndRecv()
}

// uploadSource merges a backup.
func uploadSource(ctx context.Context, r *rig, file string) (*consentv1.MergeResponse, error) {
	stream, err := r.cluster.Merge(ctx)
	if err != nil {
		return nil, err
	}
	_ = stream.Send(&consentv1.MergeRequest{Chunk: []byte(file)}) // CloseAndRecv returns the cause
	return stream.CloseAndRecv()
}

// TestBackupRoundTrip downloads and restores a backup that is written in chunks of varying size.
func TestBackupRoundTrip(t *testing.T) {
	r := newRig(t)
	file := bytes.Repeat([]byte("0123456789"), 30_000)
	r.replica.backUp = func(_ context.Context, w io.Writer) error {
		for size, rest := 1, file; len(rest) > 0; size *= 3 {
			n, err := w.Write(rest[:min(size, len(rest))])
			if err != nil {
				return err
			}
			rest = rest[n:]
		}
		return nil
	}
	got := must[[]byte](t)(downloadBackup(background(t), r))
	if !bytes.Equal(got, file) {
		t.Fatalf("downloaded backup (%d bytes) differs from the original (%d bytes)",
			len(got), len(file))
	}
	reply := must[*consentv1.RestoreResponse](t)(uploadBackup(background(t), r, false,
		string(got[:7]), "", string(got[7:])))
	if !bytes.Equal(*r.replica.restored.Load(), file) || reply.GetSubjects() != uint64(len(file)) {
		t.Errorf("Restore() received %d bytes, want the original %d-byte backup",
			len(*r.replica.restored.Load()), len(file))
	}
	testwait.For(t, "all slots to be released", func() bool {
		return isIdle(r.server.shared.gate)
	})
}

// sizeRecorder is a Cluster whose Restore method returns the backup's declared size as the
// revision.
type sizeRecorder struct{ Cluster }

func (sizeRecorder) Restore(
	_ context.Context, _ bool, r io.Reader,
) (*consentv1.RestoreResponse, error) {
	sized, ok := r.(interface{ Size() int64 })
	if !ok {
		return nil, errors.New("the backup has no size")
	}
	return &consentv1.RestoreResponse{Revision: fmt.Sprint(sized.Size())}, nil
}

func TestRestoreAnnouncesSize(t *testing.T) {
	r := newRig(t)
	r.server.shared.Cluster = sizeRecorder{r.server.shared.Cluster}
	stream := must[consentv1.ClusterService_RestoreClient](t)(r.cluster.Restore(background(t)))
	if err := stream.Send(&consentv1.RestoreRequest{SizeBytes: 77}); err != nil {
		t.Fatal(err)
	}
	reply := must[*consentv1.RestoreResponse](t)(stream.CloseAndRecv())
	if got := reply.GetRevision(); got != "77" {
		t.Errorf("backup size passed to Restore() = %s, want 77", got)
	}
}

// TestInterruptedBackup checks that an incomplete backup stream always ends with an error.
func TestInterruptedBackup(t *testing.T) {
	r := newRig(t)
	block := make([]byte, chunkBytes)
	endless := func(ctx context.Context, w io.Writer) error {
		for {
			if _, err := w.Write(block); err != nil {
				return fmt.Errorf("writing: %w", err)
			}
		}
	}
	t.Run("the disk fails", func(t *testing.T) {
		r.replica.backUp = func(_ context.Context, w io.Writer) error {
			_, err := w.Write(block)
			return errors.Join(err, errors.New("damaged"))
		}
		_, err := downloadBackup(background(t), r)
		wantError(t, err, codes.Internal, "INTERNAL")
	})
	t.Run("caller cancels", func(t *testing.T) {
		ended := make(chan error, 1)
		r.replica.backUp = func(ctx context.Context, w io.Writer) error {
			err := endless(ctx, w)
			ended <- err
			return err
		}
		ctx, cancel := context.WithCancel(background(t))
		stream := must[consentv1.ClusterService_BackUpClient](t)(r.cluster.BackUp(ctx,
			&consentv1.BackUpRequest{}))
		must[*consentv1.BackUpResponse](t)(stream.Recv())
		cancel()
		if err := <-ended; err == nil {
			t.Error("BackUp() after the client canceled = nil, want an error")
		}
	})
	t.Run("the server stops", func(t *testing.T) {
		r.replica.backUp = endless
		stream := must[consentv1.ClusterService_BackUpClient](t)(r.cluster.BackUp(background(t),
			&consentv1.BackUpRequest{}))
		must[*consentv1.BackUpResponse](t)(stream.Recv())
		r.server.shared.tasks.Drain()
		var err error
		for err == nil {
			_, err = stream.Recv()
		}
		wantError(t, err, codes.Unavailable, "NOT_READY")
	})
}

// TestDrainEndsIncompleteRestore drains the server while a backup is still being uploaded.
func TestDrainEndsIncompleteRestore(t *testing.T) {
	r := newRig(t)
	stream := must[consentv1.ClusterService_RestoreClient](t)(r.cluster.Restore(background(t)))
	if err := stream.Send(&consentv1.RestoreRequest{Chunk: []byte("half")}); err != nil {
		t.Fatal(err)
	}
	testwait.For(t, "the restore to begin", func() bool {
		return !isIdle(r.server.shared.gate)
	})
	r.server.shared.tasks.Drain()

	// The stream stays open, because closing it would complete the backup.
	err := stream.RecvMsg(&consentv1.RestoreResponse{})
	wantError(t, err, codes.Unavailable, "NOT_READY")
	if r.replica.restored.Load() != nil {
		t.Error("a partial backup was restored, want no restore")
	}
}

func TestDrainFinishesUpload(t *testing.T) {
	for _, method := range []string{"Restore", "Merge"} {
		t.Run(method, func(t *testing.T) { testDrainFinishes(t, method) })
	}
}

func testDrainFinishes(t *testing.T, method string) {
	t.Helper()
	r := newRig(t)
	begun, release := make(chan struct{}), make(chan struct{})
	r.replica.restore = func() {
		close(begun)
		<-release
	}
	done := make(chan error, 1)
	go func() { done <- everyClusterCall(r, "", "", "a whole backup")[method](background(t)) }()
	<-begun
	drained := make(chan error, 1)
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
		defer cancel()
		drained <- r.server.Drain(ctx)
	}()
	<-r.server.shared.tasks.Draining().Done()
	close(release)
	if err := errors.Join(<-done, <-drained); err != nil {
		t.Error(err)
	}
	if file := r.replica.restored.Load(); file == nil || string(*file) != "a whole backup" {
		t.Error("backup wasn't fully restored, want Drain() to wait for the restore")
	}
}

// TestRestoreCancelled checks that a canceled restore isn't reported as a corrupt backup.
func TestRestoreCancelled(t *testing.T) {
	r := newRig(t)
	ctx, cancel := context.WithCancel(background(t))
	stream := must[consentv1.ClusterService_RestoreClient](t)(r.cluster.Restore(ctx))
	if err := stream.Send(&consentv1.RestoreRequest{Chunk: []byte("half")}); err != nil {
		t.Fatal(err)
	}
	testwait.For(t, "the restore to begin", func() bool {
		return !isIdle(r.server.shared.gate)
	})
	cancel()
	if err := stream.RecvMsg(new(consentv1.RestoreResponse)); status.Code(err) != codes.Canceled {
		t.Errorf("RecvMsg() after cancellation = %v, want Canceled", err)
	}
	testwait.For(t, "the restore to end", func() bool {
		return isIdle(r.server.shared.gate)
	})
	if r.replica.restored.Load() != nil {
		t.Error("a partial backup was restored, want no restore")
	}
}

// TestOldClientsGetNoBackup checks that a client which can't read the backup learns the cause.
func TestOldClientsGetNoBackup(t *testing.T) {
	r := newRig(t)
	oldest := uint32(version.OldestRules)
	for readable, isRefused := range map[uint32]bool{
		0: false, oldest - 1: true, oldest: false, math.MaxUint32: false,
	} {
		stream, err := r.cluster.BackUp(background(t), &consentv1.BackUpRequest{Rules: readable})
		for err == nil {
			_, err = stream.Recv()
		}

		if isRefused {
			wantViolation(t, err, "rules")
		} else if !errors.Is(err, io.EOF) {
			t.Errorf("BackUp(rules %d) = %v, want a backup", readable, err)
		}
	}
}
