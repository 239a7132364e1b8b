package freshness

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
)

// TestRoundsCountFromTheCall: a round that has begun proves nothing to a later caller, and a failed
// one is followed by the next.
func TestRoundsCountFromTheCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		rounds, proven := NewRounds(), make(chan error, 1)
		first := rounds.Begin()
		go func() { proven <- rounds.Wait(t.Context(), func() bool { return true }) }()
		synctest.Wait()
		first.End(nil)
		synctest.Wait()
		if len(proven) > 0 {
			t.Fatal("a round from before the call counts")
		}
		<-rounds.Requested
		rounds.Begin().End(errors.New("no majority"))
		synctest.Wait()
		rounds.Begin().End(nil)
		if err := <-proven; err != nil {
			t.Errorf("after a proof: %v", err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		err := rounds.Wait(ctx, func() bool { return false })
		if !errors.Is(err, consent.ErrNotReady) {
			t.Errorf("without any proof: %v", err)
		}
		rounds.End()
		rounds.Begin().End(nil) // of an attempt that was still running
		err = rounds.Wait(t.Context(), func() bool { return true })
		if !errors.Is(err, consent.ErrNotReady) {
			t.Errorf("after the end: %v", err)
		}
	})
}

// copyAt is a local copy at a revision. After a proof it is at the next one.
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

// TestWaitRevision: a revision of another epoch is refused only if no restore can be missing.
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
					t.Errorf("%v, want %v", err, tt.want)
				}
			})
		})
	}
}
