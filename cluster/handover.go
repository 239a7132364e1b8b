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
	if n.checkRunning() != nil {
		return nil
	}
	began := time.Now()
	n.leaving.Store(&began)
	ctx, cancel := context.WithTimeout(ctx, handOverTimeout)
	defer cancel()
	transferred := false
	for pause := minBackoff; ; pause = min(2*pause, maxBackoff) {
		r := n.leader.current.Load()
		if r.isRemote() || !transferred && n.raft.State() != raft.Leader {
			return nil
		}
		all := n.clusterHealth(ctx)
		if len(all.answering(n.dir.nodeID)) == 0 {
			return nil
		}
		successor, err := all.successor()
		if err == nil && r.local != nil {
			err = n.membership.transfer(ctx, successor)
			transferred = err == nil
		}
		if !n.waitRetry(ctx, r, pause) {
			return fmt.Errorf("transferring leadership: %w", cmp.Or(err, consent.ErrNoLeader))
		}
	}
}

func (n *Node) transferTo(next Peer) error { return n.transfer.To(next.ID, next.Address) }

// unresponsive reports whether a member accepts nothing from Raft. Raft sends a message at least
// every two commit timeouts.
func (n *Node) unresponsive(id string) bool {
	t := n.options.tuning
	return n.transport.Unresponsive(id, 2*t.commitTimeout+t.electionTimeout)
}

// resign makes another voter the leader, because this one can't start its term. No member is
// healthy then, since none can prove to be fresh: so all voters that answer are tried, those with
// the newest state first.
func (n *Node) resign() error {
	ctx, cancel := context.WithTimeout(context.Background(), handOverTimeout)
	defer cancel()
	all := n.clusterHealth(ctx)
	others := all.answering(n.dir.nodeID)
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
// may still take these. Reports don't say which, because they only have one bit for the disk. So
// the leader transfers its leadership to the next voter in the order of ids, which does the same if
// it can't take blocking events either. Each voter does this once in passOnInterval, so leadership
// ends its round where it began.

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
		c.wait = 0
	}
	return since >= c.wait
}

func (c *cooldown) start() {
	c.last, c.wait = time.Now(), min(max(2*c.wait, minCooldown), maxCooldown)
}

// passOnInterval is the minimum time between two attempts of a voter that can't take blocking
// events to transfer its leadership to another one without space.
const passOnInterval = 5 * time.Minute

// check transfers leadership if this replica leads with a nearly full disk.
func (h *spaceHandover) check(ctx context.Context) {
	if h.node.leads() && h.node.space.full.Load() {
		h.handOver(ctx)
		return
	}
	h.node.space.noSuccessor.Store(nil)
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
	next, err := all.successor()
	if err != nil && n.space.exhausted.Load() && time.Since(h.passedOn) > passOnInterval {
		h.passedOn = time.Now()
		all = n.membership.waitHealthy(ctx) // the next voter may need a moment after an election
		whyNoSpace := slices.DeleteFunc(all.voters(n.dir.nodeID), func(m member) bool {
			return m.unhealthy != fullDisk
		})
		if len(whyNoSpace) > 0 {
			next = &whyNoSpace[max(0, slices.IndexFunc(whyNoSpace, func(m member) bool {
				return m.ID > n.dir.nodeID
			}))]
			next.unhealthy = ""
		}
	}
	if next != nil {
		err = n.membership.transfer(ctx, next)
	} else { // successor's message is about membership changes
		err = errors.New("no other voter can lead" + unhealthyMembers(all.voters(n.dir.nodeID)))
	}
	if err == nil {
		h.cooldown.start()
		n.log.Warn("transferred leadership, because the disk is nearly full", "replica", next.ID)
		return
	}
	// Right after an election all members may be unhealthy for a moment.
	spacious := slices.ContainsFunc(all.answering(n.dir.nodeID), func(m member) bool {
		return !m.report.GetStorageFull()
	})
	if !spacious || time.Since(h.fullSince) > n.membership.settleTimeout {
		h.keepLeading(err)
	}
}

// keepLeading makes the writes fail that this replica has no space for, with the reason why
// leadership can't be transferred.
func (h *spaceHandover) keepLeading(reason error) {
	why := reason.Error()
	if h.node.space.noSuccessor.Swap(&why) == nil {
		h.node.log.Warn("leading with a nearly full disk, because no other replica "+
			"can take over", "error", reason)
	}
}
