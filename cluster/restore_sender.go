package cluster

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"
	"time"

	"github.com/consentd/consentd/cluster/internal/eventcount"
	"github.com/consentd/consentd/cluster/internal/nodeerr"
	"github.com/consentd/consentd/cluster/internal/raftconf"
	"github.com/consentd/consentd/cluster/internal/restore"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/store"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/hashicorp/raft"
)

const (
	// restoreChunk is the amount of backup data per log entry. It is well below the maximum entry
	// size, but large enough to amortize the per-entry overhead.
	restoreChunk = 512 << 10
	// restoreWindow is the maximum number of committed backup chunks that a member may have left to
	// apply. It bounds that member's lag.
	restoreWindow = 4
	// restoreKeepAlive is the interval between keep-alive entries while the sender is idle.
	restoreKeepAlive = time.Second
	// restoreStepTimeout is the timeout for one restore command. It leaves time for an election.
	restoreStepTimeout = 30 * time.Second
)

// restoreSender sends a stream through the log, at the pace of the slowest member. Each step is
// idempotent.
type restoreSender struct {
	node    *Node
	rules   version.Rules        // rules version used to apply the restore
	command store.RestoreCommand // the template of the next command
	members *restore.Barrier
	// dropsDenials makes the last step count as a destructive change.
	dropsDenials bool

	report store.RestoreReport // set once the new state is built
}

// newRestoreSender returns a sender, which the caller must close.
func newRestoreSender(
	ctx context.Context, n *Node, rules version.Rules, command store.RestoreCommand,
) *restoreSender {
	return &restoreSender{
		node:    n,
		rules:   rules,
		command: command,
		members: restore.NewBarrier(ctx, restoreMembers{n}),
	}
}

func (s *restoreSender) close() { s.members.Close() }

// send replicates a backup stream and switches the cluster to it. s.command.Sum must be the
// stream's checksum.
func (s *restoreSender) send(ctx context.Context, stream io.Reader) (consent.Revision, error) {
	if err := s.sendPieces(ctx, stream); err != nil {
		return consent.Revision{}, err
	}
	return s.finish(ctx)
}

// sendState replicates the snapshot stream that state writes, and sets the command's checksum.
func (s *restoreSender) sendState(ctx context.Context, state io.WriterTo) error {
	sum := sha256.New()
	err := pipe(state, func(stream io.Reader) error {
		return s.sendPieces(ctx, io.TeeReader(stream, sum))
	})

	s.command.Sum = [sha256.Size]byte(sum.Sum(nil))
	return err
}

// pipe calls read with the bytes that from writes, and returns once both have ended.
func pipe(from io.WriterTo, read func(io.Reader) error) error {
	reader, writer := io.Pipe()
	var writing sync.WaitGroup
	writing.Go(func() {
		_, err := from.WriteTo(writer)
		_ = writer.CloseWithError(err) // always returns nil
	})
	defer writing.Wait()
	defer reader.Close() //nolint:errcheck // always returns nil; unblocks the writer

	return read(reader)
}

// sendPieces sends a stream in entries of restoreChunk bytes. The last entry may be shorter.
func (s *restoreSender) sendPieces(ctx context.Context, stream io.Reader) error {
	var window [restoreWindow]uint64 // ring buffer of the latest chunks' log indexes
	for count := 0; ; count++ {
		piece, err := readPiece(stream)
		if err != nil || len(piece) == 0 {
			return err
		}

		oldest := &window[count%restoreWindow]
		if count >= restoreWindow {
			err := s.keepAlive(ctx, func(ctx context.Context) error {
				return s.members.WaitApplied(ctx, *oldest)
			})
			if err != nil {
				return err
			}
		}

		revision, err := s.step(ctx, store.RestorePiece, piece)
		if err != nil {
			return err
		}
		*oldest = revision.Index
		s.command.Offset += uint64(len(piece))
	}
}

// readPiece returns the next chunk of stream, or an empty chunk at EOF.
func readPiece(stream io.Reader) ([]byte, error) {
	piece := make([]byte, restoreChunk) // Raft retains the buffer, so it can't be reused
	n, err := io.ReadFull(stream, piece)

	// Distinguish a short final chunk from a truncated backup, which also wraps
	// io.ErrUnexpectedEOF.
	isEnd := nodeerr.IsAny(err, io.EOF, io.ErrUnexpectedEOF) && !errors.Is(err, consent.ErrBackup)
	if err != nil && !isEnd {
		return nil, err
	}
	return piece[:n:n], nil
}

// finish switches the cluster to the restored state. It first waits for the members to build that
// state, so that the switch doesn't block their apply loops.
func (s *restoreSender) finish(ctx context.Context) (consent.Revision, error) {
	verified, err := s.step(ctx, store.RestoreVerify, nil)
	if err != nil {
		return consent.Revision{}, err
	}

	err = s.keepAlive(ctx, func(ctx context.Context) error {
		return s.prepareFinish(ctx, verified.Index)
	})
	if err != nil {
		return consent.Revision{}, err
	}
	return s.step(ctx, store.RestoreFinish, nil)
}

// prepareFinish waits for the members to build the restored state, and sets s.report. index is the
// log index of the entry that completes the stream.
func (s *restoreSender) prepareFinish(ctx context.Context, index uint64) (err error) {
	build := restore.Build{Epoch: s.command.Epoch, Index: index}
	if _, err := s.waitBuilt(ctx, build); err != nil {
		return err
	}
	if s.report, err = s.node.store.ReportRestore(ctx, build.Epoch); err != nil {
		return err
	}

	// Wait again, because a member may have fallen behind while ReportRestore scanned all records.
	stragglers, err := s.waitBuilt(ctx, build)
	for _, member := range stragglers {
		s.node.log.Warn("finishing the restore without waiting for a member", "member", member.ID,
			"answers", !member.IsDown, "hint", "it answers no check until it has caught up")
	}
	return err
}

// waitBuilt waits for the members to build the restored state, and returns those that are down or
// stalled. It returns an error if the restore can't finish without one of them.
func (s *restoreSender) waitBuilt(
	ctx context.Context, build restore.Build,
) ([]restore.Straggler, error) {
	stragglers, err := s.members.WaitBuilt(ctx, build)
	if err != nil {
		return nil, err
	}

	for _, member := range stragglers {
		// Two members can't be skipped: this replica, whose state ReportRestore reads, and a
		// stalled leader, which would block all opt-outs. A leader that is down is replaced by an
		// election.
		isEssential := member.ID == s.node.dir.NodeID() || member.Leads && !member.IsDown
		if isEssential {
			return nil, apierrors.WithText(consent.ErrNotWritten, fmt.Sprintf("the restore was "+
				"aborted and has changed nothing, because replica %s has stopped making progress: "+
				"check its log and its disk, restart it, and restore again", member.ID))
		}
	}
	return stragglers, nil
}

// keepAlive sends empty chunks while wait runs, so that the restore doesn't time out.
func (s *restoreSender) keepAlive(ctx context.Context, wait func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	var waitErr error
	done := make(chan struct{})
	go func() {
		defer close(done)
		waitErr = wait(ctx)
	}()

	due := time.Tick(restoreKeepAlive)
	for {
		select {
		case <-done:
			return waitErr
		case <-due:
			if _, err := s.step(ctx, store.RestorePiece, nil); err != nil {
				cancel()
				<-done // ignore waitErr, which would only report the cancellation
				return err
			}
		}
	}
}

// abort cancels the restore so that writes resume immediately, even if ctx is done. If that fails,
// the restore eventually times out.
func (s *restoreSender) abort(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), restoreKeepAlive)
	defer cancel()
	_, _ = s.step(ctx, store.RestoreAbort, nil)
}

// step commits one command of the restore, and returns its revision.
func (s *restoreSender) step(
	ctx context.Context, step store.RestoreStep, piece []byte,
) (consent.Revision, error) {
	ctx, cancel := context.WithTimeout(ctx, restoreStepTimeout)
	defer cancel()

	command := s.command
	command.Step = step
	command.Piece = piece
	proposed := store.Command{Restore: &command, Rules: s.rules}

	if s.dropsDenials && step == store.RestoreFinish {
		result, err := s.node.proposals.CommitDestructive(ctx, proposed, "", eventcount.DropDenials)
		return result.Revision, err
	}
	result, err := s.node.commit(ctx, proposed)
	return result.Revision, err
}

// restoreMembers implements restore.Cluster.
type restoreMembers struct{ node *Node }

func (m restoreMembers) Servers() []raft.Server { return m.node.servers() }

func (m restoreMembers) MemberReport(
	ctx context.Context, member raft.Server,
) (*peerv1.ReportResponse, error) {
	return m.node.memberReport(ctx, raftconf.PeerOf(member))
}

func (m restoreMembers) Awaiting(ids []string) {
	stage := ""
	if len(ids) > 0 {
		stage = "waiting for " + strings.Join(ids, ", ")
	}
	m.node.restoreActivity.setStage(stage)
}
