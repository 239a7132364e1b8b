package cache

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
)

// TestSyncClock checks that decisions use the cluster's time after the next freshness proof, even
// if the local clock is off by two hours.
func TestSyncClock(t *testing.T) {
	now := time.Now()
	c := open(t, Options{
		Fill: func(context.Context, FillRequest) (FillResult, error) { return FillResult{}, nil },
		Now:  func() time.Time { return now },
	})
	c.Reset(consent.Revision{Epoch: 1, Index: 1}, nil)
	right := consent.TimeOf(now) + 7_200_000
	c.SyncClock(now.Add(-time.Second), rules.Interval{Earliest: right, Latest: right + 5})
	if got := c.View().Interval(now); got != rules.Instant(consent.TimeOf(now)) {
		t.Errorf("Interval() before a freshness proof = %+v, want the local time", got)
	}
	c.Prove(now, time.Minute)
	c.Advance(2, nil, nil)
	want := rules.Interval{Earliest: right, Latest: right + 1005}
	if got := c.View().Interval(now); got != want {
		t.Errorf("Interval() = %+v, want %+v", got, want)
	}
	if got, want := c.View().Interval(now.Add(time.Second)).Earliest, right+1000; got != want {
		t.Errorf("Interval(now+1s).Earliest = %s, want %s", got, want)
	}
}

// TestProofAfterReset checks that a freshness proof survives a gap in the stream, but not a reset
// to an older position.
func TestProofAfterReset(t *testing.T) {
	c, tenant := proven(t, nil)
	for _, tt := range []struct {
		index  uint64
		proven bool
	}{{10, true}, {12, true}, {11, false}} {
		c.Reset(at(tt.index), tenants(tenant))
		if proven := c.View().Head != nil; proven != tt.proven {
			t.Errorf("after Reset(%d): proven = %t, want %t", tt.index, proven, tt.proven)
		}
	}
}

// Two epochs may use the same positions. Neither a record nor a proof carries over from one epoch
// to another.
func TestEpochsAreSeparate(t *testing.T) {
	c, tenant := proven(t, func(_ context.Context, w FillRequest) (FillResult, error) {
		return FillResult{Revision: w.AtLeast, Record: rules.Record{w.AtLeast.Epoch}}, nil
	})
	if _, err := c.Record(t.Context(), tenant, "anna"); err != nil {
		t.Fatal(err)
	}
	c.store.Wait()
	tenant = shop(8)
	c.Reset(consent.Revision{Epoch: 8, Index: 10}, tenants(tenant))
	if v := c.View(); v.Head != nil {
		t.Errorf("View() before a freshness proof has revision %v, want an empty view", v.Revision)
	}
	if _, err := c.Record(t.Context(), tenant, "anna"); !errors.Is(err, consent.ErrNotReady) {
		t.Errorf("Record() before a freshness proof = %v, want ErrNotReady", err)
	}
	c.Prove(time.Now(), testBound)
	if got, err := c.Record(t.Context(), tenant, "anna"); err != nil ||
		!slices.Equal(got, rules.Record{8}) {
		t.Errorf("Record() in epoch 8 = %v, %v, want [8]", got, err)
	}
	c.store.Wait()
	if _, got, here := c.Peek(shop(7), "anna"); here {
		t.Errorf("Peek(tenant from the previous epoch) = %v, want a miss", got)
	}
}

// TestWait checks the results of Wait before and after the publisher has reached a revision.
func TestWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := open(t, Options{})
		waited := make(chan error, 1)
		go func() { waited <- c.Wait(t.Context(), at(11)) }()
		for _, publish := range []func(){
			func() {}, // nothing is published yet
			func() { c.Reset(at(10), tenants(shop(7))) },
		} {
			publish()
			synctest.Wait()
			select {
			case err := <-waited:
				t.Fatalf("at revision %v: Wait() = %v, want it to block until index 11",
					c.Reached(), err)
			default:
			}
		}
		c.Advance(11, nil, nil)
		if err := <-waited; err != nil {
			t.Errorf("Wait() after reaching the revision = %v, want nil", err)
		}
		if err := c.Wait(
			t.Context(), consent.Revision{Epoch: 8},
		); !errors.Is(err, consent.ErrEpoch) {
			t.Errorf("Wait(different epoch) = %v, want ErrEpoch", err)
		}
		go func() { waited <- c.Wait(t.Context(), at(12)) }()
		synctest.Wait()
		c.Close()
		if err := <-waited; !errors.Is(err, consent.ErrNotReady) {
			t.Errorf("Wait() after Close = %v, want ErrNotReady", err)
		}
	})
}
