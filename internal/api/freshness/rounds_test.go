package freshness

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
)

// TestWaitIgnoresEarlierRounds checks that Wait ignores a round that began before the call, and
// waits for the next round if a round fails.
func TestWaitIgnoresEarlierRounds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rounds, proven := NewRounds(), make(chan error, 1)
		first := rounds.Begin()
		go func() { proven <- rounds.Wait(t.Context(), func() bool { return true }) }()
		synctest.Wait()
		first.End(nil)
		synctest.Wait()
		if len(proven) > 0 {
			t.Fatal("Wait() returned after a round that began before the call, want it to block")
		}
		<-rounds.Requested
		rounds.Begin().End(errors.New("no majority"))
		synctest.Wait()
		rounds.Begin().End(nil)
		if err := <-proven; err != nil {
			t.Errorf("Wait() after a successful round = %v, want nil", err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		err := rounds.Wait(ctx, func() bool { return false })
		if !errors.Is(err, consent.ErrNotReady) {
			t.Errorf("Wait() without a successful round = %v, want ErrNotReady", err)
		}
		rounds.End()
		rounds.Begin().End(nil) // an in-flight attempt completes late
		err = rounds.Wait(t.Context(), func() bool { return true })
		if !errors.Is(err, consent.ErrNotReady) {
			t.Errorf("Wait() after End() = %v, want ErrNotReady", err)
		}
	})
}

// copyAt is a fake local state at a fixed revision. A successful WaitProof advances it to next.
type copyAt struct {
	at, next  consent.Revision
	mayMiss   bool
	isFailing bool
}

func (c *copyAt) Reached() consent.Revision            { return c.at }
func (c *copyAt) MayMissRestore(consent.Revision) bool { return c.mayMiss }

func (c *copyAt) Wait(ctx context.Context, r consent.Revision) error {
	if c.at.Index >= r.Index {
		return nil
	}
	<-ctx.Done()
	return ctx.Err()
}

func (c *copyAt) WaitProof(context.Context) error {
	if c.isFailing {
		return consent.ErrStale
	}
	c.at = c.next
	return nil
}

// TestWaitRevision checks that a revision from another epoch is rejected with ErrEpoch only if the
// local state can't have missed a restore.
func TestWaitRevision(t *testing.T) {
	old, ahead := consent.Revision{Epoch: 1, Index: 9}, consent.Revision{Epoch: 1, Index: 10}
	restored := consent.Revision{Epoch: 2, Index: 12}
	for name, tt := range map[string]struct {
		state copyAt
		r     consent.Revision
		want  error
	}{
		"reached":      {copyAt{at: old}, old, nil},
		"not reached":  {copyAt{at: old}, ahead, consent.ErrStale},
		"of a restore": {copyAt{at: old, next: restored, mayMiss: true}, restored, nil},
		"of another cluster": {
			copyAt{at: old, next: old, mayMiss: true}, restored, consent.ErrEpoch,
		},
		"of before a restore": {copyAt{at: restored}, old, consent.ErrEpoch},
		"of an unknown epoch": {
			copyAt{at: old, mayMiss: true, isFailing: true}, restored, consent.ErrStale,
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), time.Second)
				defer cancel()
				if err := WaitRevision(ctx, &tt.state, tt.r); !errors.Is(err, tt.want) {
					t.Errorf("WaitRevision() = %v, want %v", err, tt.want)
				}
			})
		})
	}
}
