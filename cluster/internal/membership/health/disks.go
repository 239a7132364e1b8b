package health

import (
	"fmt"
	"slices"
	"time"

	"github.com/consentd/consentd/cluster/internal/raftconf"
)

// A disk is considered slow if its log sync latency is at least verySlowSync, or is both at least
// slowSync and slowSyncRatio times another member's. The ratio matters because changing the leader
// doesn't help if all disks are equally slow.
const (
	slowSync      = 100 * time.Millisecond
	slowSyncRatio = 5
	verySlowSync  = time.Second
)

// LogSync returns how long the member's disk takes to store log entries, or 0 if that is unknown.
func (m *Member) LogSync() time.Duration {
	return time.Duration(m.Report.GetLogSyncUs()) * time.Microsecond
}

// FasterDisk returns a healthy voter whose disk is much faster than the given member's, or nil. It
// prefers the voter with the newest log.
func (c *Cluster) FasterDisk(than *Member) *Member {
	return newestLog(withoutUnhealthy(c.fasterDisks(than)))
}

// fasterDisks returns the voters whose disks are much faster than the given member's. The result is
// empty unless that member's disk is slow.
func (c *Cluster) fasterDisks(than *Member) []Member {
	if than.LogSync() < slowSync {
		return nil
	}
	return slices.DeleteFunc(c.Voters(than.ID), func(m Member) bool {
		isUnknown := m.LogSync() == 0
		return isUnknown || m.LogSync() > than.LogSync()/slowSyncRatio
	})
}

// MajorityFaster reports whether a majority of the voters is healthy and has much faster disks than
// the given member. If not, changing the leader wouldn't help, because every quorum includes a slow
// disk.
func (c *Cluster) MajorityFaster(than *Member) bool {
	return CountHealthy(c.fasterDisks(than)) >= raftconf.QuorumSize(len(c.Voters()))
}

// SlowDisk returns a phrase such as "has a slow disk: ..." to print after the member's id, or "" if
// its disk isn't slow. It works without a leader.
func (c *Cluster) SlowDisk(m *Member) string {
	const precision = 100 * time.Microsecond
	slow := fmt.Sprintf("has a slow disk: a log sync takes %s",
		m.LogSync().Round(precision))

	switch faster := newestLog(c.fasterDisks(m)); {
	case faster != nil:
		return fmt.Sprintf("%s (%s: %s)", slow, faster.ID, faster.LogSync().Round(precision))
	case m.LogSync() >= verySlowSync:
		// Report a very slow disk even if the other disks are about as slow.
		return slow
	default:
		return ""
	}
}
