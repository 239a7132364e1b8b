package restore

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"
)

const (
	epoch = 7
	index = 100
)

type report = peerv1.ReportResponse

// script returns a member's report for the given elapsed time, or nil if the member is
// unresponsive.
type script func(time.Duration) *report

// scriptedCluster has two members: "fast" has always finished its build, and "other" follows a
// script.
type scriptedCluster struct {
	began time.Time
	other script
}

func (scriptedCluster) Servers() []raft.Server { return []raft.Server{{ID: "fast"}, {ID: "other"}} }

func (scriptedCluster) Awaiting([]string) {}

func (c scriptedCluster) MemberReport(ctx context.Context, server raft.Server) (*report, error) {
	if server.ID == "fast" {
		return built(), nil
	}
	if answer := c.other(time.Since(c.began)); answer != nil {
		return answer, nil
	}
	<-ctx.Done()
	return nil, ctx.Err()
}

func newBarrier(t *testing.T, other script) *Barrier {
	t.Helper()
	b := NewBarrier(t.Context(), scriptedCluster{time.Now(), other})
	t.Cleanup(b.Close)
	return b
}

func built() *report {
	return &report{Applied: index, Restore: &peerv1.RestoreState{BuiltEpoch: epoch}}
}

// building returns the report of a member that keeps applying entries while it builds the restored
// state.
func building(at time.Duration, percent uint32) *report {
	return &report{
		Applied: index + uint64(at.Seconds()),
		Restore: &peerv1.RestoreState{Percent: percent},
	}
}

// until returns a script that switches from the first script to the second at time end.
func until(end time.Duration, first, then script) script {
	return func(at time.Duration) *report {
		if at < end {
			return first(at)
		}
		return then(at)
	}
}

func wantDuration(t *testing.T, since time.Time, want time.Duration) {
	t.Helper()
	if got := time.Since(since); got < want || got > want+time.Second {
		t.Errorf("waited for %s, want %s", got, want)
	}
}

func TestWaitBuilt(t *testing.T) {
	done := func(time.Duration) *report { return built() }
	silent := func(time.Duration) *report { return nil }
	hanging := func(at time.Duration) *report { return building(at, 50) }
	stalled := []Straggler{{ID: "other"}}
	down := []Straggler{{ID: "other", IsDown: true}}

	for name, tt := range map[string]struct {
		other      script
		takes      time.Duration
		stragglers []Straggler
	}{
		"built": {other: done},
		"slower with each percent": {
			other: until(10*time.Minute, func(at time.Duration) *report {
				percent := uint32(0)
				for next := 50 * time.Second; next <= at; next *= 2 {
					percent++
				}
				return building(at, percent)
			}, done),
			takes: 10 * time.Minute,
		},
		"hangs": {hanging, minBuildStallTimeout, stalled},
		"hangs as the leader": {
			func(at time.Duration) *report {
				answer := hanging(at)
				answer.LeadsSinceS = 1
				return answer
			},
			minBuildStallTimeout, []Straggler{{ID: "other", Leads: true}},
		},
		"built another restore": {
			func(time.Duration) *report {
				return &report{Applied: index, Restore: &peerv1.RestoreState{BuiltEpoch: epoch + 1}}
			},
			minBuildStallTimeout, stalled,
		},
		"applies nothing": {
			func(time.Duration) *report { return &report{} }, applyStallTimeout, stalled,
		},
		"down": {silent, reportTimeout, down},
		"dies": {until(time.Second, hanging, silent), time.Second + 2*reportTimeout, down},
		"restarts and replays": {
			other: until(time.Second, hanging, until(2*time.Second, silent,
				until(index*time.Second, func(at time.Duration) *report {
					return &report{Applied: uint64(at.Seconds()), Restore: &peerv1.RestoreState{}}
				}, done))),
			takes: index * time.Second,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				build := Build{Epoch: epoch, Index: index}
				got, err := newBarrier(t, tt.other).WaitBuilt(t.Context(), build)
				if diff := cmp.Diff(tt.stragglers, got); diff != "" || err != nil {
					t.Errorf("WaitBuilt() error = %v, stragglers mismatch (-want +got):\n%s",
						err, diff)
				}
				wantDuration(t, began, tt.takes)
			})
		})
	}
}

// WaitBuilt must not reuse old reports, because a member can lose its state between two calls.
func TestWaitBuiltIgnoresEarlierReports(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		b := newBarrier(t, func(at time.Duration) *report {
			if at > time.Second && at < 30*time.Second {
				return building(at, 1)
			}
			return built()
		})
		for range 2 {
			if _, err := b.WaitBuilt(t.Context(), Build{Epoch: epoch, Index: index}); err != nil {
				t.Fatal(err)
			}
			time.Sleep(2 * time.Second)
		}
		wantDuration(t, began, 32*time.Second)
	})
}

// TestWaitApplied waits for each index in turn. A member that is down or stalled delays only one of
// the calls.
func TestWaitApplied(t *testing.T) {
	slow := func(at time.Duration) *report { return &report{Applied: uint64(at.Seconds())} }
	for name, tt := range map[string]struct {
		other script
		takes time.Duration
	}{
		"slow":    {slow, index * time.Second},
		"down":    {func(time.Duration) *report { return nil }, reportTimeout},
		"stalled": {func(time.Duration) *report { return &report{} }, applyStallTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				b := newBarrier(t, tt.other)
				for i := range uint64(index) {
					if err := b.WaitApplied(t.Context(), i+1); err != nil {
						t.Fatal(err)
					}
				}
				wantDuration(t, began, tt.takes)
			})
		})
	}
}

func TestWaitEndsWithItsContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		b := newBarrier(t, func(time.Duration) *report { return &report{} })
		if err := b.WaitApplied(ctx, index); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("WaitApplied() = %v, want %v", err, context.DeadlineExceeded)
		}
	})
}
