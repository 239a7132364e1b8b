package cluster

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/logtest"
	"github.com/consentd/consentd/internal/test/testlong"
)

// newLoggingCluster starts three voters that log to the same recorder.
func newLoggingCluster(t *testing.T) (*testCluster, *logtest.Recorder) {
	t.Helper()
	log := new(logtest.Recorder)
	c := newCluster(t, 3, 0, func(o *Options) { o.Logger = log.Logger().With("node", o.NodeID) })
	return c, log
}

func TestGracefulRestartLogsNoWarning(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c, log := newLoggingCluster(t)
		leader := c.leader()
		if err := c.node(leader).HandOver(t.Context()); err != nil {
			t.Fatal(err)
		}
		c.stop(leader)
		time.Sleep(15 * time.Second)
		c.start(leader)
		c.waitReady(leader)

		if lines := append(log.Warnings(), log.Lines("level=ERROR")...); len(lines) > 0 {
			t.Errorf("logged %q, want no warnings or errors", lines)
		}
	})
}

func TestOutageLogsItsStartAndEnd(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	for _, tt := range []struct {
		name       string
		down       int
		start, end string
	}{
		{"one replica", 1, "failed to reach a replica", "replica is reachable again"},
		{"quorum", 2, "no leader elected", "leader elected, accepting writes again"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, log := newLoggingCluster(t)
				down := c.followers()[:tt.down]
				for _, id := range down {
					c.stop(id)
				}
				time.Sleep(45 * time.Second)
				if len(log.Lines(`level=WARN msg="`+tt.start)) == 0 || len(log.Lines(tt.end)) > 0 {
					t.Errorf("log during the outage = %q, want warning %q and no %q",
						log, tt.start, tt.end)
				}

				for _, id := range down {
					c.start(id)
				}
				time.Sleep(10 * time.Second)
				if len(log.Lines(`level=INFO msg="`+tt.end)) != 1 {
					t.Errorf("log after the outage = %q, want it to contain %q exactly once",
						log, tt.end)
				}
			})
		})
	}
}

// The first write is appended before the leader steps down. The second write fails because there is
// no leader.
func TestWriteWithoutQuorumNamesTheCause(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 0, nil)
		leader := c.leader()
		c.isolate(leader)

		for _, want := range []error{consent.ErrOutcomeUnknown, consent.ErrNotWritten} {
			_, err := c.node(leader).Write(t.Context(), withdrawal(t, "anna"))
			if !errors.Is(err, want) || !errors.Is(err, consent.ErrNoLeader) {
				t.Errorf("Write = %v, want %q and ErrNoLeader", err, want)
			}
			if errors.Is(err, consent.ErrOutcomeUnknown) && errors.Is(err, consent.ErrNotWritten) {
				t.Errorf("Write = %v, want only one outcome", err)
			}
		}
	})
}
