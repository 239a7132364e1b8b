package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/hashicorp/raft"
)

// handOverTimeout limits how long a stopping replica tries to hand over its leadership. An election
// takes no longer.
const handOverTimeout = 3 * time.Second

// HandOver transfers leadership to another voter, if this replica has it, and returns once the
// other one leads. So no request has to wait for an election when this replica stops: requests to
// it are forwarded to the new leader. HandOver returns at once if this replica doesn't lead, or if
// no other voter answers. It returns an error if no voter takes over within 3 s.
func (n *Node) HandOver(ctx context.Context) error {
	// A replica that hasn't started doesn't lead.
	if n.checkRunning() != nil {
		return nil
	}

	began := time.Now()
	n.leaving.Store(&began)
	ctx, cancel := context.WithTimeout(ctx, handOverTimeout)
	defer cancel()

	transferred := false
	for backoff := minBackoff; ; backoff = min(2*backoff, maxBackoff) {
		epoch := n.leader.current.Load()
		if epoch.isRemote() {
			return nil
		}
		// After a transfer this replica doesn't lead either, but waits to know its successor.
		if !transferred && n.raft.State() != raft.Leader {
			return nil
		}

		all := n.clusterHealth(ctx)
		if len(all.answering(n.dir.NodeID())) == 0 {
			return nil
		}
		successor, err := all.successor()
		// A replica that hasn't started its term, or has transferred already, only waits.
		if err == nil && epoch.local != nil {
			err = n.membership.transfer(ctx, successor)
			transferred = err == nil
		}

		if !n.waitRetry(ctx, epoch, backoff) {
			return fmt.Errorf("transferring leadership: %w", cmp.Or(err, consent.ErrNoLeader))
		}
	}
}

func (n *Node) transferTo(next Peer) error { return n.transfer.To(next.ID, next.Address) }

// unresponsive reports whether a member accepts nothing from Raft. Raft sends a message at least
// every two commit timeouts.
func (n *Node) unresponsive(id string) bool {
	tuning := n.options.tuning
	return n.transport.Unresponsive(id, 2*tuning.commitTimeout+tuning.electionTimeout)
}

// resign makes another voter the leader, because this replica can't start its term. No member is
// healthy then, since none can prove to be fresh. So resign tries all voters that answer, and
// begins with the newest state.
func (n *Node) resign() error {
	ctx, cancel := context.WithTimeout(context.Background(), handOverTimeout)
	defer cancel()

	all := n.clusterHealth(ctx)
	others := all.answering(n.dir.NodeID())
	slices.SortFunc(others, func(a, b member) int { return cmp.Compare(a.lag, b.lag) })

	err := errors.New("no other voter answers")
	for _, m := range others {
		if err = n.transferTo(m.Peer); err == nil {
			return nil
		}
	}
	return err
}

// A leader with a nearly full disk takes only blocking events, although other voters may have
// space. So it transfers its leadership to one of them, and retries as long as it leads without
// space. Elections ignore disk space: a replica without space that wins one transfers its
// leadership as soon as its term has begun.
//
// Other writes wait during the transfer, as in an election. They fail once no other voter can take
// over.
//
// If no voter has space, and the leader's disk is too full even for blocking events, another voter
// may still take these events. Reports don't say which voter, because they only have one bit for
// the disk. So the leader transfers its leadership to the next voter in the order of ids, which
// does the same if it can't take blocking events either. Each voter does this once in
// passOnInterval, so leadership ends its round where it began.

// errHandingOver is the reason why writes wait during such a transfer.
var errHandingOver = errors.New("its disk is nearly full, and it is transferring leadership")

// spaceHandover transfers leadership when the leader's disk is nearly full.
type spaceHandover struct {
	node      *Node
	fullSince time.Time // when this replica was first found leading without space
	cooldown  cooldown
	passedOn  time.Time // last attempt to transfer leadership to a voter without space
}

// cooldown limits how often a replica transfers its leadership for the same reason. Two voters with
// free space close to the floor, or with disks that are slow in turn, would pass leadership back
// and forth. So the time between two transfers doubles, up to maxCooldown.
type cooldown struct {
	last time.Time     // last transfer
	wait time.Duration // minimum time between the last transfer and the next one
}

const minCooldown, maxCooldown = time.Second, time.Minute

// over reports whether leadership may be transferred again.
func (c *cooldown) over() bool {
	since := time.Since(c.last)
	if since > maxCooldown {
		c.wait = 0 // a quiet period ends the doubling
	}
	return since >= c.wait
}

// start begins the wait after a transfer.
func (c *cooldown) start() {
	c.last = time.Now()
	c.wait = min(max(2*c.wait, minCooldown), maxCooldown)
}

// passOnInterval is the minimum time between two attempts of a voter that can't take blocking
// events to transfer its leadership to another one without space.
const passOnInterval = 5 * time.Minute

// check transfers leadership if this replica leads with a nearly full disk.
func (h *spaceHandover) check(ctx context.Context) {
	if h.node.leads() && h.node.space.IsFull() {
		h.handOver(ctx)
		return
	}

	h.node.space.SetNoSuccessor(nil)
	h.fullSince = time.Time{}
}

// handOver transfers leadership to a voter with space, or records why there is none.
func (h *spaceHandover) handOver(ctx context.Context) {
	n := h.node
	ctx, cancel := context.WithTimeout(ctx, handOverTimeout)
	defer cancel()

	h.fullSince = cmp.Or(h.fullSince, time.Now())
	if !h.cooldown.over() {
		h.keepLeading(errors.New("it transferred leadership a moment ago, and became leader again"))
		return
	}

	all := n.clusterHealth(ctx)
	next, _ := all.successor() // its error has advice for membership changes, and doesn't fit
	if next == nil && h.mayPassOn() {
		h.passedOn = time.Now()
		all = n.membership.waitHealthy(ctx) // the next voter may need a moment after an election
		next = all.nextWithFullDisk(n.dir.NodeID())
	}

	var err error
	if next != nil {
		err = n.membership.transfer(ctx, next)
	} else {
		err = errors.New("no other voter can lead" + unhealthyMembers(all.voters(n.dir.NodeID())))
	}
	if err == nil {
		h.cooldown.start()
		n.log.Warn("transferred leadership, because the disk is nearly full", "replica", next.ID)
		return
	}

	// Right after an election all members may be unhealthy for a moment. So if another voter has
	// space, writes wait for the next attempts, until the members have had time to settle.
	otherHasSpace := slices.ContainsFunc(all.answering(n.dir.NodeID()), func(m member) bool {
		return !m.report.GetStorageFull()
	})
	if !otherHasSpace || time.Since(h.fullSince) > n.membership.settleTimeout {
		h.keepLeading(err)
	}
}

// mayPassOn reports whether leadership may go to a voter whose disk is nearly full too. That helps
// only if this replica can't take blocking events.
func (h *spaceHandover) mayPassOn() bool {
	return h.node.space.IsExhausted() && time.Since(h.passedOn) > passOnInterval
}

// nextWithFullDisk returns the next voter after an id that lacks nothing but disk space, or nil.
// After the highest id comes the lowest.
func (h *health) nextWithFullDisk(after string) *member {
	candidates := slices.DeleteFunc(h.voters(after), func(m member) bool {
		return m.unhealthy != fullDisk
	})
	if len(candidates) == 0 {
		return nil
	}

	next := candidates[0]
	if i := slices.IndexFunc(candidates, func(m member) bool { return m.ID > after }); i >= 0 {
		next = candidates[i]
	}
	next.unhealthy = "" // membership.transfer would refuse an unhealthy voter
	return &next
}

// keepLeading records why leadership can't be transferred. Writes that this replica has no space
// for then fail with that reason, instead of waiting for a transfer.
func (h *spaceHandover) keepLeading(reason error) {
	why := reason.Error()
	previous := h.node.space.SetNoSuccessor(&why)
	// The attempt is repeated while the disk is full, and only the first failure is logged.
	if previous == nil {
		h.node.log.Warn("leading with a nearly full disk, because no other replica "+
			"can take over", "error", reason)
	}
}
