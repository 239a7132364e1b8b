package cluster

import (
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// Only the leader proposes retention entries, and it continues until no more data is due for
// deletion.
func TestRetention(t *testing.T) {
	n := openNode(t, memoryOptions(t, vfs.NewMem()))
	due := 3
	nextDue := func() consent.Time {
		if due == 0 {
			return event.MaxTime
		}
		due--
		return 1
	}
	before := n.store.Applied()
	n.removeDue(t.Context(), nextDue)
	if got := n.store.Applied() - before; got != 3 || due != 0 {
		t.Errorf("removeDue() applied %d entries, want 3", got)
	}
	if next := n.store.NextDue(); next <= event.MaxTime {
		t.Errorf("NextDue() with nothing due = %s, want a time after MaxTime", next)
	}

	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 0, nil)
		due = 1
		if c.node(c.followers()[0]).removeDue(t.Context(), nextDue); due != 1 {
			t.Error("removeDue() on a follower called nextDue, want a no-op")
		}
	})
}
