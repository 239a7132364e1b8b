package cluster

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/internal/store"
)

const reaperDay = 24 * time.Hour

// fakeLeader records the start time of each reaper pass.
type fakeLeader struct {
	follows bool
	plan    store.RetentionPlan
	takes   time.Duration
	err     error

	began  time.Time
	passes []time.Duration // start times, relative to began
	log    bytes.Buffer
	reaper *reaper
}

func newFakeLeader(forgetAfter time.Duration) *fakeLeader {
	l := &fakeLeader{began: time.Now(), plan: store.RetentionPlan{
		Policies: map[string]int64{"shop": 1}, Shortest: forgetAfter.Milliseconds(),
	}}
	l.reaper = newReaper(l, slog.New(slog.NewTextHandler(&l.log, nil)))
	return l
}

func (l *fakeLeader) Leads() bool { return !l.follows }

func (l *fakeLeader) Plan() store.RetentionPlan { return l.plan }

func (l *fakeLeader) DeleteExpired(context.Context) (int, error) {
	l.passes = append(l.passes, time.Since(l.began))
	time.Sleep(l.takes)
	return 7, l.err
}

// runUntil calls Check every 30 seconds until the total elapsed time reaches end.
func (l *fakeLeader) runUntil(t *testing.T, end time.Duration) {
	t.Helper()
	for time.Since(l.began) < end {
		l.reaper.Check(t.Context())
		time.Sleep(30 * time.Second)
	}
}

func (l *fakeLeader) checkPasses(t *testing.T, want ...time.Duration) {
	t.Helper()
	if !slices.Equal(l.passes, want) {
		t.Errorf("reaper passes started at %v, want %v", l.passes, want)
	}
}

func TestIntervalFollowsForgetAfter(t *testing.T) {
	for forgetAfter, interval := range map[time.Duration]time.Duration{
		400 * reaperDay: reaperDay, 8 * time.Hour: 2 * time.Hour, time.Second: time.Minute,
		0: reaperDay, // The tenant's clock still advances after forget_after is removed.
	} {
		synctest.Test(t, func(t *testing.T) {
			l := newFakeLeader(forgetAfter)
			l.runUntil(t, 3*interval)
			l.checkPasses(t, 0, interval, 2*interval)
		})
	}
}

func TestReaperRunsOnlyOnLeaderWithRetentionPolicy(t *testing.T) {
	for name, pause := range map[string]func(*fakeLeader){
		"a follower":      func(l *fakeLeader) { l.follows = true },
		"without the key": func(l *fakeLeader) { l.plan = store.RetentionPlan{} },
	} {
		synctest.Test(t, func(t *testing.T) {
			l := newFakeLeader(400 * reaperDay)
			plan := l.plan
			l.runUntil(t, time.Hour)
			if !l.reaper.LastPass().Equal(l.began) {
				t.Errorf("LastPass() = %v, want %v", l.reaper.LastPass(), l.began)
			}

			pause(l)
			l.runUntil(t, 2*time.Hour)
			if !l.reaper.LastPass().IsZero() {
				t.Errorf("%s: LastPass() = %v, want the zero time", name, l.reaper.LastPass())
			}

			// A new pass starts immediately, because the previous leader may have stopped mid-pass.
			l.follows, l.plan = false, plan
			l.runUntil(t, 3*time.Hour)
			l.checkPasses(t, 0, 2*time.Hour)
		})
	}
}

func TestPlanChangeStartsPassAfterCooldown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newFakeLeader(400 * reaperDay)
		l.takes = time.Minute
		l.runUntil(t, 2*time.Minute)
		l.plan.Policies = map[string]int64{"shop": 2}
		l.runUntil(t, time.Hour)
		l.plan.Epoch++
		l.runUntil(t, 2*time.Hour)
		l.checkPasses(t, 0, 10*time.Minute, time.Hour)
	})
}

func TestFailedPassIsRetried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newFakeLeader(400 * reaperDay)
		l.err = errors.New("no quorum")
		l.runUntil(t, 2*time.Minute)
		if !l.reaper.LastPass().IsZero() || !strings.Contains(l.log.String(), "no quorum") {
			t.Errorf("LastPass() = %v, log = %q, want the zero time and the error logged",
				l.reaper.LastPass(), &l.log)
		}

		l.err = nil
		l.runUntil(t, time.Hour)
		l.checkPasses(t, 0, time.Minute, 2*time.Minute)

		l.runUntil(t, 2*reaperDay)
		if got := strings.Count(l.log.String(), "recovered"); got != 1 {
			t.Errorf("logged %d recoveries, want 1:\n%s", got, &l.log)
		}
	})
}

func TestJumpOfClockIsLogged(t *testing.T) {
	for lag, isLogged := range map[time.Duration]bool{time.Hour: false, 365 * reaperDay: true} {
		l := newFakeLeader(400 * reaperDay)
		l.plan.Lag = lag.Milliseconds()
		l.reaper.Check(t.Context())

		log := l.log.String()
		hasWarning := strings.Contains(log, "clock jumped")
		if hasWarning != isLogged || !strings.Contains(log, "subjects=7") {
			t.Errorf("lag %v: log = %q, want subjects=7; has clock warning = %t, want %t",
				lag, log, hasWarning, isLogged)
		}
	}
}
