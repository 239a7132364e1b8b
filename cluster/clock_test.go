package cluster

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/consent/clocktest"
	"github.com/consentd/consentd/internal/test/logtest"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// scopeWithdrawal is a write of one withdrawal, without a time.
func scopeWithdrawal(tb testing.TB, subject string) consent.Write {
	tb.Helper()
	w := grant(tb, subject)
	w.Events[0].Event = consent.Event{Kind: consent.Withdrawn, Scope: w.Events[0].Event.Scope}
	return w
}

// checkLastEvent checks that a subject's newest event is of a kind, and dated by the right clock
// unless it has to follow an event that wasn't.
func checkLastEvent(t *testing.T, n *Node, subject string, kind consent.EventKind, ahead bool) {
	t.Helper()
	events := historyOf(t, n, subject)
	last := events[len(events)-1]
	now := consent.TimeOf(time.Now()) + maxAhead
	if last.Event.Kind != kind || last.Event.OccurredAt > now != ahead || last.Stamp > now {
		t.Errorf("the last event of %s is %+v, stamped %s at %s",
			subject, last.Event, last.Stamp, now)
	}
}

// maxAhead and warnOffset are the limits of the same names in the package clock.
const (
	maxAhead   = consent.Time(time.Second / time.Millisecond)
	warnOffset = time.Second
)

const years = 365 * 24 * time.Hour

// offsetClock returns a clock that was set by an offset. Its monotonic reading stays, except beyond
// the year 2157, where there is none.
func offsetClock(off *atomic.Int64) func() time.Time {
	return func() time.Time {
		by := time.Duration(off.Load())
		if by > 100*years {
			return time.Now().Add(by)
		}
		return clocktest.MonotonicStoodStill(time.Now(), by)
	}
}

var wrongOffsets = []time.Duration{
	11 * time.Minute, time.Hour, 20 * time.Hour, 30 * years, -time.Hour, -48 * time.Hour,
}

// The clock of a single replica goes wrong and is set right, while the replica runs and over
// restarts. Every write succeeds at once.
func TestWritesGoOnOnceTheClockIsRight(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	for _, by := range append(wrongOffsets, 250*years) {
		for _, restart := range []bool{false, true} {
			t.Run(by.String(), func(t *testing.T) {
				o, off := wrongClock(t)
				n := openNode(t, o)
				set := func(to time.Duration) {
					off.Store(int64(to))
					if restart {
						closeNode(t, n)
						n = openNode(t, o)
					}
				}
				mustWrite(t, n, grant(t, "anna"))
				set(by)
				mustWrite(t, n, scopeWithdrawal(t, "anna"))
				mustWrite(t, n, scopeWithdrawal(t, "carl"))
				_, err := n.Write(t.Context(), grant(t, "bert"))
				if err != nil && !isRequestTimeError(err) {
					t.Errorf("%s off: %v", by, err)
				}
				set(0)
				for _, subject := range []string{"anna", "bert", "carl", "dora"} {
					ahead := by > 0 && by < 100*years && len(historyOf(t, n, subject)) > 0
					if subject == "anna" && by < 0 {
						ahead = false
					}
					mustWrite(t, n, grant(t, subject))
					checkLastEvent(t, n, subject, consent.Granted, ahead)
					mustWrite(t, n, scopeWithdrawal(t, subject))
					checkLastEvent(t, n, subject, consent.Withdrawn, ahead)
				}
			})
		}
	}
}

// newClusterWithWrongClock starts three replicas. The clock of one is off by the returned offset.
func newClusterWithWrongClock(
	t *testing.T, id string, by time.Duration,
) (c *testCluster, off *atomic.Int64) {
	t.Helper()
	off = new(atomic.Int64)
	off.Store(int64(by))
	c = newCluster(t, 3, 0, func(o *Options) {
		if o.NodeID == id {
			o.Now = offsetClock(off)
		}
	})
	return c, off
}

// Every leader dates events by most replicas' clocks, and the status names the wrong clock.
func TestOneClockOfThreeIsOff(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	for _, by := range wrongOffsets {
		t.Run(by.String(), func(t *testing.T) {
			t.Parallel()
			c, off := newClusterWithWrongClock(t, "n1", by)
			for _, leader := range []string{"n1", "n2"} {
				c.handOver(t, leader)
				for _, id := range c.ids {
					began := consent.TimeOf(time.Now())
					subject := leader + id
					for _, w := range []consent.Write{
						grant(t, subject), scopeWithdrawal(t, subject),
					} {
						r := mustWrite(t, c.node(id), w)
						if r.Stamp < began-maxAhead || r.Stamp > consent.TimeOf(time.Now())+maxAhead/10 {
							t.Errorf("led by %s, a write at %s is stamped %s at %s",
								leader, id, r.Stamp, began)
						}
						if _, err := c.node(id).View(
							t.Context(), consent.Consistency{AtLeast: r.Revision},
						); err != nil {
							t.Fatal(err)
						}
					}
					checkLastEvent(t, c.node(id), subject, consent.Withdrawn, false)
				}
			}
			for _, id := range c.ids {
				checkTimes(t, c.node(id))
				checkReportedClock(t, c.node(id), "n1")
				checkOwnRequest(t, c.node(id))
			}
			off.Store(0)
			testwait.For(t, "the clock to be right everywhere", func() bool {
				return c.node("n1").clockMonitor.ProblemOf("n1") == "" &&
					c.node("n2").clockMonitor.ProblemOf("n1") == ""
			})
			checkReportedClock(t, c.node("n1"), "")
		})
	}
}

// checkOwnRequest checks that a grant with a request id made by the replica itself is accepted.
func checkOwnRequest(t *testing.T, n *Node) {
	t.Helper()
	w := grant(t, "own")
	var err error
	if w.RequestID, err = n.NewRequestID(); err != nil {
		t.Fatal(err)
	}
	mustWrite(t, n, w)
}

// checkTimes checks that decisions use the right time only.
func checkTimes(t *testing.T, n *Node) {
	t.Helper()
	view, err := n.View(t.Context(), consent.Consistency{})
	if err != nil {
		t.Fatal(err)
	}
	before := consent.TimeOf(time.Now())
	times := view.Interval(n.options.Now())
	after := consent.TimeOf(time.Now())
	if times.Earliest > after || times.Latest < before || times.Latest-times.Earliest > 2*maxAhead {
		t.Errorf("%s decides by %s to %s at %s", n.dir.NodeID(), times.Earliest, times.Latest,
			before)
	}
}

// checkReportedClock checks which replica's clock the status reports as wrong. Until then, a busy
// machine may give replicas other faults.
func checkReportedClock(t *testing.T, n *Node, want string) {
	t.Helper()
	var last *consentv1.GetClusterStatusResponse
	defer func() {
		if t.Failed() {
			t.Logf("%s said at last: %v", n.dir.NodeID(), last)
		}
	}()
	testwait.For(t, "the status to blame only the clock of \""+want+"\"", func() bool {
		var err error
		if last, err = n.Status(t.Context()); err != nil {
			t.Fatal(err)
		}
		return !slices.ContainsFunc(last.GetMembers(), func(m *consentv1.Member) bool {
			named := strings.Contains(m.GetUnhealthyBecause(), "has a clock that is")
			return named != (m.GetId() == want) || m.GetHealthy() == named
		})
	})
	if off := n.Stats().ClockOffset.Abs() > warnOffset; off != (n.dir.NodeID() == want) {
		t.Errorf("%s is off by %s", n.dir.NodeID(), n.Stats().ClockOffset)
	}
}

// wrongClock returns the options of a node with a clock that is ahead by the returned offset.
func wrongClock(t *testing.T) (o Options, ahead *atomic.Int64) {
	t.Helper()
	ahead = new(atomic.Int64)
	o = memoryOptions(t, vfs.NewMem())
	o.Now = offsetClock(ahead)
	return o, ahead
}

// A node that starts with a wrong clock delays its term start, and then leads without an election.
func TestStartWithWrongClock(t *testing.T) {
	o, ahead := wrongClock(t)
	var log logtest.Recorder
	o.Logger = log.Logger()
	ahead.Store(int64(250 * 365 * 24 * time.Hour))
	n, err := Open(context.Background(), o)
	if err != nil {
		t.Fatal(err)
	}
	testwait.For(t, "the term start to be refused", func() bool {
		return len(log.Lines("clock is wrong, refusing all writes")) > 0
	})
	if err := n.Ready(); !errors.Is(err, consent.ErrNotReady) {
		t.Errorf("Ready with a wrong clock: %v", err)
	}
	term := n.Stats().Term
	ahead.Store(0)
	waitReady(t, n)
	mustWrite(t, n, grant(t, "anna"))
	if got := n.Stats().Term; got != term {
		t.Errorf("term %d, and it was %d: there was an election", got, term)
	}
	closeNode(t, n)

	ahead.Store(int64(250 * 365 * 24 * time.Hour))
	n = openNode(t, o) // earlier writes determine the time
	mustWrite(t, n, scopeWithdrawal(t, "anna"))
}
