package cluster

import (
	"bytes"
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/store"
	"github.com/consentd/consentd/internal/test/testlong"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
)

// reportEditor modifies the status reports exchanged between the replicas of a test cluster.
type reportEditor struct {
	edit atomic.Pointer[func(of string, report *peerv1.ReportResponse)]
}

func (e *reportEditor) install(o *Options) { o.Peers = editingPeers{o.Peers, e} }

// set applies edit to all future reports from the given member.
func (e *reportEditor) set(id string, edit func(*peerv1.ReportResponse)) {
	e.edit.Store(new(func(of string, report *peerv1.ReportResponse) {
		if of == id {
			edit(report)
		}
	}))
}

type editingPeers struct {
	Peers
	editor *reportEditor
}

func (p editingPeers) Report(ctx context.Context, of Peer) (*peerv1.ReportResponse, error) {
	report, err := p.Peers.Report(ctx, of)
	if edit := p.editor.edit.Load(); edit != nil && err == nil {
		(*edit)(of.ID, report)
	}
	return report, err
}

// The final restore step waits for every member to build the new state, and opt-outs are still
// accepted during the wait. A hung follower only delays the restore, but a hung leader aborts it.
func TestRestoreWaitsForTheSlowestBuild(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	for name, tt := range map[string]struct {
		isLeader  bool
		builds    time.Duration
		isAborted bool
	}{
		"a slow leader":      {isLeader: true, builds: 8 * time.Second},
		"a hanging follower": {builds: time.Hour},
		"a hanging leader":   {isLeader: true, builds: time.Hour, isAborted: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var editor reportEditor
				c := newCluster(t, 3, 0, func(o *Options) {
					editor.install(o)
					o.tuning.electionTimeout = 500 * time.Millisecond // fewer heartbeats
					o.tuning.commitTimeout = 500 * time.Millisecond
				})
				file := makeBackup(t, c.keyPath(), 5)
				n, slow := c.node(c.followers()[0]), c.followers()[1]
				if tt.isLeader {
					slow = c.leader()
				}
				began := time.Now()
				editor.set(slow, func(report *peerv1.ReportResponse) {
					if time.Since(began) < tt.builds {
						report.Restore.BuiltEpoch = 0
					}
				})

				var restoring sync.WaitGroup
				var err error
				restoring.Go(func() {
					_, err = n.Restore(t.Context(), true, bytes.NewReader(file))
				})
				time.Sleep(7 * time.Second) // virtual time
				status, statusErr := n.Status(t.Context())
				if stage := status.GetRestoreStage(); stage != "waiting for "+slow {
					t.Errorf("restore stage = %q (err = %v), want %q",
						stage, statusErr, "waiting for "+slow)
				}
				mustWrite(t, n, withdrawal(t, "anna"))
				restoring.Wait()

				if (err != nil) != tt.isAborted ||
					err != nil && !strings.Contains(err.Error(), slow) {
					t.Errorf("Restore() = %v, want an error naming %s: %t", err, slow, tt.isAborted)
				}
				mustWrite(t, n, grant(t, "berta"))
				c.waitEqual()
				wantOneEventEach(t, n, "anna", "berta")
				if isRestored := len(historyOf(t, n, "old 0 4")) == 1; isRestored == tt.isAborted {
					t.Errorf("backup restored = %t, want %t", isRestored, !tt.isAborted)
				}
			})
		})
	}
}

// A lagging member pauses the transfer of backup chunks, but doesn't cause the restore to expire.
func TestPiecesWaitForTheSlowestMember(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var editor reportEditor
		c := newCluster(t, 1, 1, editor.install)
		n := c.node("n1")
		editor.set("l1", func(report *peerv1.ReportResponse) { report.Applied = 1 })

		command := store.RestoreCommand{Epoch: 5, Replace: true}
		sender := newRestoreSender(t.Context(), n, version.NewestRules, command)
		defer sender.close()
		ctx, cancel := context.WithTimeout(t.Context(), 7500*time.Millisecond)
		defer cancel()

		err := sender.sendPieces(ctx, bytes.NewReader(make([]byte, 2*restoreWindow*restoreChunk)))
		if sent := sender.command.Offset / restoreChunk; sent != restoreWindow ||
			!errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("sendPieces() = %v after %d pieces, want DeadlineExceeded after %d",
				err, sent, restoreWindow)
		}
		if _, isPending := n.store.RestoreProgress(); !isPending {
			t.Error("RestoreProgress() reports no pending restore, want one")
		}
	})
}
