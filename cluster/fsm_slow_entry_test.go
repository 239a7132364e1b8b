package cluster

import (
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/consentd/consentd/cluster/internal/datadir"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/store"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
)

// slowHistory is a file system that can block ledger reads until unblock is called.
type slowHistory struct {
	vfs.FS
	blocked atomic.Pointer[chan struct{}]
}

func (s *slowHistory) wrap(fs vfs.FS) vfs.FS {
	return errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
		blocked := s.blocked.Load()
		if blocked != nil && op.Kind == errorfs.OpFileReadAt &&
			strings.Contains(op.Path, datadir.LedgerDir) {
			<-*blocked
		}
		return nil
	}))
}

func (s *slowHistory) block() { s.blocked.Store(new(make(chan struct{}))) }

func (s *slowHistory) unblock() {
	if blocked := s.blocked.Swap(nil); blocked != nil {
		close(*blocked)
	}
}

// TestKilledWhileApplying blocks a replica on a history read while it applies an entry, and then
// either kills it or stops it cleanly. The next start must warn only after the kill.
func TestKilledWhileApplying(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	disk := new(slowHistory)
	c := newCluster(t, 1, 0, func(o *Options) { o.FS, o.tuning.skipSummaries = disk, true })
	long := grant(t, "anna")
	long.Events[0].Event = event.Event{Kind: event.Withdrawn}
	long.Events = slices.Repeat(long.Events, 1000) // spans several ledger blocks
	mustWrite(t, c.node(c.leader()), long)
	for _, isKill := range []bool{false, true, false} {
		c.stop("n1")
		c.start("n1") // with an empty cache
		n := c.node(c.leader())
		disk.block()
		var written sync.WaitGroup
		command := store.EncodeCommand(store.Command{ // bypass admission, which reads the history
			Write: n.spellings.Command(grant(t, "anna")), Rules: version.NewestRules,
		})
		written.Go(func() { _, _ = n.proposals.ProposeEntry(command) })
		testwait.For(t, "the slow entry to be recorded", func() bool {
			_, err := c.replicas["n1"].fs.Stat(n.dir.Join(slowEntryFile))
			return err == nil
		})
		if isKill {
			c.kill("n1")
		} else {
			disk.unblock()
		}
		written.Wait()
		if !isKill {
			c.stop("n1")
		}
		c.start("n1")
		var want []string
		if isKill {
			want = []string{"killed while applying entry", "more memory",
				n.pseudonyms.Of("shop", "anna").String()}
		}
		wantWarning(t, c.node(c.leader()), want...)
	}
}
