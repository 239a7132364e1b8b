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
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/clocktest"
	"github.com/consentd/consentd/internal/test/logtest"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// scopeWithdrawal returns a write with a single withdrawal that has no timestamp.
func scopeWithdrawal(tb testing.TB, subject string) backend.Write {
	tb.Helper()
	w := grant(tb, subject)
	w.Events[0].Event = event.Event{Kind: event.Withdrawn, Scope: w.Events[0].Event.Scope}
	return w
}

// checkLastEvent checks the kind and timestamps of a subject's latest event. The event must be
// future-dated only if ahead is set, because it then follows an event from a skewed clock.
func checkLastEvent(t *testing.T, n *Node, subject string, kind event.Kind, ahead bool) {
	t.Helper()
	events := historyOf(t, n, subject)
	last := events[len(events)-1]
	now := consent.TimeOf(time.Now()) + maxAhead
	if last.Event.Kind != kind || last.Event.OccurredAt > now != ahead || last.Stamp > now {
		t.Errorf("last event of %s = %+v, stamp %s, want kind %v, stamp <= %s, future-dated = %t",
			subject, last.Event, last.Stamp, kind, now, ahead)
	}
}

// maxAhead and warnOffset mirror the limits in package clock.
const (
	maxAhead   = consent.Time(time.Second / time.Millisecond)
	warnOffset = time.Second
)

const years = 365 * 24 * time.Hour

// offsetClock returns a clock whose wall time is shifted by off. The monotonic reading is
// preserved, except for times after the year 2157, which can't carry one.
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

// TestWritesResumeAfterClockCorrection skews and then corrects the clock of a single replica, with
// and without restarts. Writes must succeed immediately after the correction.
func TestWritesResumeAfterClockCorrection(t *testing.T) {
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
					t.Errorf("Write() with clock skew %s = %v, want nil or a request time error",
						by, err)
				}
				set(0)
				for _, subject := range []string{"anna", "bert", "carl", "dora"} {
					ahead := by > 0 && by < 100*years && len(historyOf(t, n, subject)) > 0
					if subject == "anna" && by < 0 {
						ahead = false
					}
					mustWrite(t, n, grant(t, subject))
					checkLastEvent(t, n, subject, event.Granted, ahead)
					mustWrite(t, n, scopeWithdrawal(t, subject))
					checkLastEvent(t, n, subject, event.Withdrawn, ahead)
				}
			})
		}
	}
}

// newClusterWithWrongClock starts three replicas. The clock of replica id is skewed by the returned
// offset.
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

// TestOneClockOfThreeIsOff checks that every leader timestamps events with the quorum's time, and
// that the status identifies the replica with the skewed clock.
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
					for _, w := range []backend.Write{
						grant(t, subject), scopeWithdrawal(t, subject),
					} {
						r := mustWrite(t, c.node(id), w)
						if r.Stamp < began-maxAhead || r.Stamp > consent.TimeOf(time.Now())+maxAhead/10 {
							t.Errorf("leader %s: Write() on %s has stamp %s, want about %s",
								leader, id, r.Stamp, began)
						}
						if _, err := c.node(id).View(
							t.Context(), consent.Consistency{AtLeast: r.Revision},
						); err != nil {
							t.Fatal(err)
						}
					}
					checkLastEvent(t, c.node(id), subject, event.Withdrawn, false)
				}
			}
			for _, id := range c.ids {
				checkTimes(t, c.node(id))
				checkReportedClock(t, c.node(id), "n1")
				checkOwnRequest(t, c.node(id))
			}
			off.Store(0)
			testwait.For(t, "all clocks to be correct", func() bool {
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
	w.RequestID = n.NewRequestID()
	mustWrite(t, n, w)
}

// checkTimes checks that the time interval used for decisions tightly bounds the true time.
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
		t.Errorf("%s: Interval() = [%s, %s], want a narrow interval around %s",
			n.dir.NodeID(), times.Earliest, times.Latest, before)
	}
}

// checkReportedClock waits until the status reports clock skew for replica want only. It polls
// because a loaded machine can make replicas temporarily unhealthy for other reasons.
func checkReportedClock(t *testing.T, n *Node, want string) {
	t.Helper()
	var last *consentv1.GetClusterStatusResponse
	defer func() {
		if t.Failed() {
			t.Logf("last status from %s: %v", n.dir.NodeID(), last)
		}
	}()
	testwait.For(t, "the status to report clock skew only on \""+want+"\"", func() bool {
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
		t.Errorf("%s: ClockOffset = %s, want more than %s only on replica %q",
			n.dir.NodeID(), n.Stats().ClockOffset, warnOffset, want)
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

// TestStartWithWrongClock checks that a node started with a skewed clock delays its term start, and
// becomes ready without a new election once the clock is corrected.
func TestStartWithWrongClock(t *testing.T) {
	o, ahead := wrongClock(t)
	var log logtest.Recorder
	o.Logger = log.Logger()
	ahead.Store(int64(250 * 365 * 24 * time.Hour))
	n, err := Open(context.Background(), o)
	if err != nil {
		t.Fatal(err)
	}
	testwait.For(t, "the term start to be rejected", func() bool {
		return len(log.Lines("clock is wrong, refusing all writes")) > 0
	})
	if err := n.Ready(); !errors.Is(err, consent.ErrNotReady) {
		t.Errorf("Ready() with a skewed clock = %v, want ErrNotReady", err)
	}
	term := n.Stats().Term
	ahead.Store(0)
	waitReady(t, n)
	mustWrite(t, n, grant(t, "anna"))
	if got := n.Stats().Term; got != term {
		t.Errorf("term = %d, want %d (no new election)", got, term)
	}
	closeNode(t, n)

	ahead.Store(int64(250 * 365 * 24 * time.Hour))
	n = openNode(t, o) // earlier writes determine the time
	mustWrite(t, n, scopeWithdrawal(t, "anna"))
}
