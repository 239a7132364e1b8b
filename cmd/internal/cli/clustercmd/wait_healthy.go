package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/lib/ctxsleep"
)

const (
	// healthPollInterval is the polling interval of --wait-healthy.
	healthPollInterval = 250 * time.Millisecond
	// minStatusTimeout is the minimum timeout of a status request, regardless of --wait-timeout.
	minStatusTimeout = time.Second
	// maxStall is how long to wait without progress if --wait-timeout isn't set.
	maxStall = time.Minute
)

// waitLimit is the time limit of --wait-healthy.
type waitLimit struct {
	time      time.Duration
	isRenewed bool // progress on any replica resets the timer
}

// expired returns the timeout error, with the reason why the cluster is unhealthy.
func (l waitLimit) expired(reason string) error {
	if l.isRenewed {
		return fmt.Errorf("the cluster isn't healthy after %s without progress: %s", l.time, reason)
	}
	return fmt.Errorf("the cluster isn't healthy after %s: %s", l.time, reason)
}

// waitHealthy polls until the cluster is healthy, and prints its status. It returns an error if the
// cluster isn't healthy in time.
func waitHealthy(ctx context.Context, c *cli.Context, limit waitLimit) error {
	servers, err := c.Servers()
	if err != nil {
		return err
	}

	// Cap the request timeout, so that an unresponsive replica can't extend the wait.
	limited := *c
	limited.Timeout = min(c.Timeout, max(limit.time, minStatusTimeout))

	out, err := pollUntilHealthy(ctx, &limited, limit,
		func(ctx context.Context) (*clusterOutput, error) {
			return readClusterStatus(ctx, &limited, servers)
		})
	if out == nil {
		return err
	}
	return errors.Join(c.Print(out, out.table), err)
}

// pollUntilHealthy returns the last status, which is nil if no server has answered.
func pollUntilHealthy(
	ctx context.Context, c *cli.Context, limit waitLimit,
	read func(context.Context) (*clusterOutput, error),
) (*clusterOutput, error) {
	line := c.NewProgress()
	defer line.Clear()

	waiting, cancel := context.WithCancel(ctx)
	defer cancel()
	timer := time.AfterFunc(limit.time, cancel)
	defer timer.Stop()

	progress := newReplicaProgress()
	out, err := read(ctx)
	for err != nil || len(out.problems()) > 0 {
		reason := unhealthyReason(c, out, err)
		if progress.observe(out, reason) && limit.isRenewed {
			timer.Reset(limit.time)
		}
		line.Renew(0, 0, func() string { return progressText(reason) })

		if ctxsleep.For(waiting, healthPollInterval) != nil {
			return out, limit.expired(reason)
		}

		// After a timeout, keep the previous status, which is more informative.
		next, nextErr := read(waiting)
		if waiting.Err() == nil && status.Code(nextErr) != codes.DeadlineExceeded {
			out, err = next, nextErr
		}
	}
	return out, nil
}

// unhealthyReason describes a status's problems, or the error from fetching it.
func unhealthyReason(c *cli.Context, out *clusterOutput, err error) string {
	if err != nil {
		text, _ := c.ErrorText(err)
		return text
	}
	return strings.Join(out.problems(), "; ")
}

// progressText shortens a reason for the progress line, which can't be cleared if it wraps.
func progressText(reason string) string {
	if match := startProgress.FindString(reason); match != "" {
		return "waiting: a replica " + match
	}

	const maxColumns = 78
	first, _, _ := strings.Cut("waiting: "+reason, "\n")
	return fmt.Sprintf("%.*s", maxColumns, first)
}

// startProgress matches the error of a starting replica, which can't report its status yet. Servers
// of other versions send this text, so it must not change.
var startProgress = regexp.MustCompile(`is starting, and has read or written (\d+) MiB`)

// minDiskProgress is the disk I/O, in bytes, that counts as progress. An idle replica stays below
// it over maxStall.
const minDiskProgress = 1 << 20

// replicaProgress tracks whether unhealthy replicas are catching up. Only a new best value counts
// as progress, so neither a crash loop nor ordinary writes can extend the wait indefinitely.
type replicaProgress struct {
	startMiB map[startSlot]uint64 // highest disk I/O reported by each starting replica
	members  map[string]*catchUp
}

// startSlot identifies a startProgress match within an error message, such as match 2 of 3.
type startSlot struct{ position, of int }

// catchUp is the progress of a member that hasn't applied the whole log.
type catchUp struct {
	leastBacklog uint64
	applied      uint64
	diskIOBytes  uint64 // baseline, taken when applied last changed or progress was last seen
}

func newReplicaProgress() *replicaProgress {
	return &replicaProgress{startMiB: map[startSlot]uint64{}, members: map[string]*catchUp{}}
}

// observe reports whether a status shows progress. out is nil if no server has answered, and reason
// is the result of unhealthyReason.
func (p *replicaProgress) observe(out *clusterOutput, reason string) bool {
	hasAdvanced := p.observeStarts(reason)
	if out == nil {
		return hasAdvanced
	}

	for i := range out.Members {
		if m := &out.Members[i]; !m.Healthy && m.Applied != nil && p.observeMember(m) {
			hasAdvanced = true
		}
	}
	return hasAdvanced
}

// observeStarts reports whether any starting replica's disk I/O has increased.
func (p *replicaProgress) observeStarts(reason string) (hasAdvanced bool) {
	// Not every message names its replica, so matches are identified by position. Positions shift
	// when a replica finishes starting, so the number of matches is part of the key.
	matches := startProgress.FindAllStringSubmatch(reason, -1)
	for i, match := range matches {
		slot := startSlot{position: i, of: len(matches)}
		if mib, _ := strconv.ParseUint(match[1], 10, 64); mib > p.startMiB[slot] {
			p.startMiB[slot] = mib
			hasAdvanced = true
		}
	}
	return hasAdvanced
}

// observeMember reports whether a reachable member is catching up.
func (p *replicaProgress) observeMember(m *memberOutput) bool {
	applied, backlog := *m.Applied, m.backlog()
	c := p.members[m.ID]
	if c == nil {
		// The first response shows that the member has finished starting.
		p.members[m.ID] = &catchUp{
			leastBacklog: backlog,
			applied:      applied,
			diskIOBytes:  m.diskIOBytes,
		}
		return true
	}

	if applied != c.applied {
		c.applied = applied
		c.diskIOBytes = m.diskIOBytes
	}

	// A member applies no entries while it receives and installs a snapshot, so its backlog grows.
	// Count disk I/O as progress, and reset the backlog baseline.
	getsSnapshot := backlog > 0 && m.diskIOBytes >= c.diskIOBytes+minDiskProgress
	if !getsSnapshot && backlog >= c.leastBacklog {
		return false
	}
	c.leastBacklog = backlog
	c.diskIOBytes = m.diskIOBytes
	return true
}

// backlog returns the number of entries that the member has yet to apply, from the leader's log or
// its own. m.Applied must not be nil.
func (m *memberOutput) backlog() (entries uint64) {
	if m.TrailsLeaderBy != nil {
		entries = *m.TrailsLeaderBy
	}
	if m.LastIndex != nil && *m.LastIndex > *m.Applied {
		entries = max(entries, *m.LastIndex-*m.Applied)
	}
	return entries
}
