package cluster

import (
	"context"
	"fmt"
	"time"

	"github.com/consentd/consentd/cluster/internal/raftconf"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/store"
)

const (
	refoldInterval    = 5 * time.Second  // the interval between attempts
	refoldLogInterval = 10 * time.Second // the interval between log lines about the progress

	// refoldWarning is the key in Node.warnings for the record upgrade's progress message.
	refoldWarning = "upgrade of records"
)

// refold rebuilds the records that were folded under older rules. It runs only on the leader, and
// only once every member supports the newest rules. After an error, the next call or the next
// leader continues with the remaining records.
func (n *Node) refold(ctx context.Context) {
	// Check MayNeedRefold first, because RecordsToRefold scans all records.
	if !n.Leads() || !n.store.MayNeedRefold() || n.rules.Allow(consent.NewestRules) != nil {
		return
	}
	if n.store.Restoring() {
		return // refold commands are rejected during a restore
	}
	total, err := n.store.RecordsToRefold(ctx)
	if err != nil || total == 0 {
		return
	}

	run := refoldRun{node: n, total: total, began: time.Now()}
	defer n.warnings.End(refoldWarning)

	switch err := run.commitAll(ctx); {
	case err == nil:
		// This message must not change: operators and upgrade scripts wait for it.
		n.log.Info("upgraded records of an older version",
			"subjects", run.done, "took", time.Since(run.began).Round(time.Millisecond))
	case ctx.Err() == nil:
		n.log.Info("failed to upgrade records of an older version, retrying", "error", err)
	}
}

// refoldRun tracks a leader's progress in rebuilding the records under the newest rules.
type refoldRun struct {
	node        *Node
	done, total int
	began       time.Time
	loggedAt    time.Time // zero before the first command
}

// commitAll commits one command at a time, so that a withdrawal waits for at most one of them.
func (r *refoldRun) commitAll(ctx context.Context) error {
	n := r.node
	throttle := newLagThrottle(followerLogs{n})

	var after *store.Key
	var previous uint64 // the log index of the previous command
	for more := true; more; more = after != nil {
		if err := ctx.Err(); err != nil {
			return err
		}
		if !n.Leads() {
			return ErrNotLeading
		}

		command, next, err := n.store.NextRefold(after)
		if err != nil {
			return err
		}
		after = next
		if len(command.Subjects) == 0 {
			continue
		}

		result, err := n.commit(ctx, store.Command{Refold: command, Rules: consent.NewestRules})
		if err != nil {
			return err
		}
		r.done += len(command.Subjects)
		r.report()

		// Wait only for the previous command, so that followers apply this one while the next is
		// prepared.
		throttle.Wait(ctx, previous)
		previous = result.Revision.Index
	}
	return nil
}

// report shows the progress in the cluster status, and logs it periodically.
func (r *refoldRun) report() {
	// Progress may never reach 100 %, because records refolded by ordinary writes aren't counted.
	done := min(r.done, r.total)
	percent := 100 * done / r.total
	r.node.warnings.Show(refoldWarning, fmt.Sprintf(
		"is upgrading %d records of an older version (%d %%): let it finish before the next "+
			"upgrade", r.total, percent))

	if time.Since(r.loggedAt) < refoldLogInterval {
		return
	}
	facts := []any{"done", done, "records", r.total, "percent", percent}

	// One command isn't enough to estimate the remaining time.
	if isFirst := r.loggedAt.IsZero(); !isFirst {
		left := float64(time.Since(r.began)) * float64(r.total-done) / float64(done)
		facts = append(facts, "left", time.Duration(left).Round(time.Second))
	}
	r.node.log.Info("upgrading records of an older version", facts...)
	r.loggedAt = time.Now()
}

// followerLogs implements followerSet, based on the status that the other members report.
type followerLogs struct{ node *Node }

func (f followerLogs) Followers() (others []Peer) {
	for _, server := range f.node.servers() {
		if peer := raftconf.PeerOf(server); peer.ID != f.node.dir.NodeID() {
			others = append(others, peer)
		}
	}
	return others
}

func (f followerLogs) Applied(ctx context.Context, of Peer) (uint64, error) {
	report, err := f.node.peers.Report(ctx, of)
	return report.GetApplied(), err
}
