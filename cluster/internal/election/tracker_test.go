package election

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/cluster/internal/raftconf"
	"github.com/consentd/consentd/internal/api/freshness"
	"github.com/consentd/consentd/internal/test/logtest"
	"github.com/hashicorp/raft"
)

// testCandidate is a fake replica for a Tracker. The test supplies the result of each StartTerm
// call.
type testCandidate struct {
	starts  chan chan<- error
	there   atomic.Pointer[raftconf.Peer] // returned by OtherLeader
	onLeave func() error                  // called by Resign
}

func (c *testCandidate) OtherLeader() raftconf.Peer { return *c.there.Load() }

func (c *testCandidate) Resign() error { return c.onLeave() }

func (c *testCandidate) StartTerm(context.Context) (uint64, error) {
	result := make(chan error, 1)
	c.starts <- result
	return 7, <-result
}

// startLeaderTracker runs a Tracker.
func startLeaderTracker(t *testing.T) (*Tracker, *testCandidate) {
	t.Helper()
	c := &testCandidate{
		starts:  make(chan chan<- error, 10),
		onLeave: func() error { return errors.New("there is no other replica") },
	}
	c.there.Store(&raftconf.Peer{})
	l := NewTracker(c, make(chan bool), freshness.NewRounds(), slog.New(slog.DiscardHandler))
	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() { l.Run(ctx); close(ended) }()
	t.Cleanup(func() { stop(); <-ended })
	return l, c
}

// TestTermStartIsRetriedAfterFailedTransfer checks that StartTerm is retried. Raft doesn't
// notify again if a leadership transfer that was requested before the term start fails.
func TestTermStartIsRetriedAfterFailedTransfer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, c := startLeaderTracker(t)
		l.notifications <- true
		for range 3 {
			(<-c.starts) <- raft.ErrLeadershipTransferInProgress
			synctest.Wait()
			if !l.Current().NoLeader() {
				t.Fatal("NoLeader() before StartTerm succeeded = false, want true")
			}
		}
		(<-c.starts) <- nil
		synctest.Wait()
		if lead := l.Current().local; lead == nil || lead.Term != 7 {
			t.Errorf("Current().local = %+v, want term 7", lead)
		}
	})
}

// TestLeaderResigns checks that a new leader transfers leadership if StartTerm keeps failing or
// hangs.
func TestLeaderResigns(t *testing.T) {
	for name, answer := range map[string]func(chan<- error){
		"refused": func(f chan<- error) {
			f <- raft.ErrLeadershipTransferInProgress
		},
		"never answered": func(chan<- error) {},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l, c := startLeaderTracker(t)
				resigned := make(chan time.Time, 1)
				c.onLeave = func() error { resigned <- time.Now(); return nil }
				elected := time.Now()
				l.notifications <- true
				var last chan<- error
				for waiting := true; waiting; {
					select {
					case last = <-c.starts:
						answer(last)
					case at := <-resigned:
						if at.Sub(elected) != termStartTimeout {
							t.Errorf("Resign() was called after %s, want %s",
								at.Sub(elected), termStartTimeout)
						}
						waiting = false
					}
				}
				l.notifications <- false
				if name == "never answered" {
					last <- raft.ErrLeadershipLost
				} else {
					(<-c.starts) <- raft.ErrNotLeader
				}
				time.Sleep(2 * termStartTimeout)
				if len(resigned) > 0 {
					t.Error("Resign() was called again after losing leadership, want no more calls")
				}
			})
		})
	}
}

// TestOutdatedTermStartIsIgnored checks that a StartTerm result is ignored if leadership has since
// been lost, or regained in a later term.
func TestOutdatedTermStartIsIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, c := startLeaderTracker(t)
		l.notifications <- true
		first := <-c.starts
		l.notifications <- false
		first <- nil
		synctest.Wait()
		if !l.Current().NoLeader() {
			t.Error("NoLeader() after losing leadership = false, want true")
		}
		l.notifications <- true
		first = <-c.starts
		l.notifications <- false
		l.notifications <- true
		second := <-c.starts
		first <- nil
		synctest.Wait()
		if !l.Current().NoLeader() {
			t.Error("NoLeader() after a stale StartTerm result = false, want true")
		}
		second <- nil
		synctest.Wait()
		if l.Current().local == nil {
			t.Error("Current().local after StartTerm succeeded = nil, want non-nil")
		}
	})
}

// TestLeaderEpochs checks that a new Epoch ends the previous Epoch and cancels its calls. A newly
// observed leader takes effect even before Raft reports the loss of leadership.
func TestLeaderEpochs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, c := startLeaderTracker(t)
		hear := func(p raftconf.Peer) {
			c.there.Store(&p)
			l.Recheck()
			synctest.Wait()
		}
		asked, cancel := l.Current().Limit(t.Context())
		defer cancel()
		l.notifications <- true
		(<-c.starts) <- nil
		synctest.Wait()
		if asked.Err() == nil {
			t.Error("leaderless epoch: ctx.Err() after the election = nil, want canceled")
		}
		own := l.Current()
		hear(raftconf.Peer{ID: "n2", Address: "a"})
		if r := l.Current(); r.local != nil || r.remote.ID != "n2" {
			t.Errorf("Current() = %+v, want remote leader n2", r)
		}
		if own.Ended().Err() == nil {
			t.Error("local epoch: Ended().Err() after a leader change = nil, want canceled")
		}
		hear(raftconf.Peer{})
		if !l.Current().NoLeader() {
			t.Error("NoLeader() after losing the remote leader = false, want true")
		}
		hear(raftconf.Peer{ID: "n2", Address: "a"})
		same := l.Current()
		hear(raftconf.Peer{ID: "n2", Address: "a"})
		if l.Current() != same || same.Ended().Err() != nil {
			t.Error("Recheck() with the same leader ended the epoch, want it unchanged")
		}
	})
}

// TestLeaderChangesAreLogged checks that each of three leader changes is logged, and that shutdown
// isn't.
func TestLeaderChangesAreLogged(t *testing.T) {
	var book logtest.Recorder
	l := NewTracker(nil, nil, freshness.NewRounds(), book.Logger())
	last := newEpoch(nil, raftconf.Peer{})
	last.closing = true
	for _, next := range []*Epoch{
		newEpoch(&Leadership{Term: 3}, raftconf.Peer{}), newEpoch(nil, raftconf.Peer{}),
		newEpoch(nil, raftconf.Peer{ID: "n2"}), last,
	} {
		l.setLeader(next)
	}
	lines := book.Lines("level=")
	for i, want := range []string{
		`level=INFO msg="became leader"`, `level=INFO msg="no leader known`,
		`level=INFO msg="following a new leader"`,
	} {
		if len(lines) != 3 || !strings.Contains(lines[i], want) {
			t.Errorf("log = %q, want 3 lines with %q in line %d", lines, want, i+1)
		}
	}
}
