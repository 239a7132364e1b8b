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
	"github.com/consentd/consentd/internal/freshness"
	"github.com/consentd/consentd/internal/test/logtest"
	"github.com/hashicorp/raft"
)

// testCandidate is the replica of a Tracker. The test answers its term starts.
type testCandidate struct {
	starts  chan chan<- error
	there   atomic.Pointer[raftconf.Peer] // another leader
	onLeave func() error                  // is called by resign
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

// Raft sends no second notification when a leadership transfer fails that was requested before the
// term had started.
func TestTermStartIsTriedAgainAfterAFailedTransfer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, c := startLeaderTracker(t)
		l.notifications <- true
		for range 3 {
			(<-c.starts) <- raft.ErrLeadershipTransferInProgress
			synctest.Wait()
			if !l.Current().NoLeader() {
				t.Fatal("leads without having begun its term")
			}
		}
		(<-c.starts) <- nil
		synctest.Wait()
		if lead := l.Current().local; lead == nil || lead.Term != 7 {
			t.Errorf("leadership %+v, want term 7", lead)
		}
	})
}

// TestLeaderResigns: a replica that is elected and can't start its term makes another one the
// leader, whether its term start is refused or never answered.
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
							t.Errorf("it has another one lead after %s", at.Sub(elected))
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
					t.Error("it goes on after another one leads")
				}
			})
		})
	}
}

// A term start that is older than the newest notification has no effect: leadership was lost
// meanwhile, or won in a later term.
func TestOutdatedTermStartIsIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, c := startLeaderTracker(t)
		l.notifications <- true
		first := <-c.starts
		l.notifications <- false
		first <- nil
		synctest.Wait()
		if !l.Current().NoLeader() {
			t.Error("leads after it was told that it doesn't")
		}
		l.notifications <- true
		first = <-c.starts
		l.notifications <- false
		l.notifications <- true
		second := <-c.starts
		first <- nil
		synctest.Wait()
		if !l.Current().NoLeader() {
			t.Error("leads by the start of an earlier leadership")
		}
		second <- nil
		synctest.Wait()
		if l.Current().local == nil {
			t.Error("doesn't lead")
		}
	})
}

// Each Epoch ends with the next one, and so do the calls made in it. Another leader counts
// even before Raft's notification of the lost leadership.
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
			t.Error("what was asked while nobody led goes on")
		}
		own := l.Current()
		hear(raftconf.Peer{ID: "n2", Address: "a"})
		if r := l.Current(); r.local != nil || r.remote.ID != "n2" {
			t.Errorf("epoch %+v, want n2's", r)
		}
		if own.Ended().Err() == nil {
			t.Error("the own epoch goes on")
		}
		hear(raftconf.Peer{})
		if !l.Current().NoLeader() {
			t.Error("the own leadership is back without a notice")
		}
		hear(raftconf.Peer{ID: "n2", Address: "a"})
		same := l.Current()
		hear(raftconf.Peer{ID: "n2", Address: "a"})
		if l.Current() != same || same.Ended().Err() != nil {
			t.Error("the epoch of the same leader ended")
		}
	})
}

// TestLeaderChangesAreLogged follows three epochs: each is logged, and the end of the node isn't.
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
			t.Errorf("%q, want %q in line %d of 3", lines, want, i+1)
		}
	}
}
