package chaos

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// changeAddress restarts a member at a new address.
func (r *run) changeAddress(d *rand.Rand) func() {
	target := r.anyFollower(d)
	if target == nil || !r.takeRisk("move") {
		return nil
	}
	end := r.kill(target)
	target.advertise(newPeerProxy(r.t, r.links, target.peerAddress))
	return end
}

// moveAfterLoss corrupts one voter's disk and restarts the other replicas at new addresses. They
// must elect a leader without that voter.
func (r *run) moveAfterLoss(d *rand.Rand) func() {
	if !r.mayMoveAll() {
		return nil
	}
	replace := r.damage(d)
	if replace == nil {
		return nil
	}
	r.removed.kill()
	restart := r.moveAll(d)
	return func() { restart(); replace() }
}

// moveAfterMissedRemoval removes a voter while another voter is down. The remaining replicas then
// restart at new addresses with conflicting membership views.
func (r *run) moveAfterMissedRemoval(d *rand.Rand) func() {
	if !r.mayMoveAll() || r.removed != nil || len(r.demoted) > 0 {
		return nil
	}
	absent, gone := r.anyFollower(d), r.anyFollower(d)
	for tries := 0; gone == absent && tries < 16; tries++ {
		gone = r.anyFollower(d)
	}
	if gone == absent {
		return nil
	}

	// A removal must leave a healthy quorum, so a three-voter cluster needs a fourth voter first.
	r.addMember("")
	fourth := r.joining[len(r.joining)-1].replica
	if !r.becomesVoter(fourth) {
		return nil // another fault blocked the promotion
	}
	r.joining = r.joining[:len(r.joining)-1]
	r.replicas = append(r.replicas, fourth)

	absent.kill()
	r.exclude(gone)
	_ = r.removeMember() // waitRemoved retries on failure
	return r.moveAll(d)
}

// becomesVoter reports whether a new replica is promoted within a few seconds.
func (r *run) becomesVoter(o *replica) bool {
	const patience = 5 * time.Second
	poll := time.NewTicker(100 * time.Millisecond)
	defer poll.Stop()
	for began := time.Now(); time.Since(began) < patience; <-poll.C {
		if r.changeCluster(func(ctx context.Context, c consentv1.ClusterServiceClient) error {
			_, err := c.PromoteMember(ctx, &consentv1.PromoteMemberRequest{Id: o.id})
			return err
		}) == nil {
			return true
		}
	}
	return false
}

// mayMoveAll reports whether all replicas are running and none will be restarted with an older
// version.
func (r *run) mayMoveAll() bool {
	return len(r.current()) == len(r.replicas) && r.oldest == nil
}

// changeAllAddresses restarts all members with new or swapped addresses. All members must be
// running the current version.
func (r *run) changeAllAddresses(d *rand.Rand) func() {
	isOld := func(o *replica) bool { return o.program != "" }
	if len(r.running()) < len(r.replicas) || slices.ContainsFunc(r.replicas, isOld) ||
		!r.takeRisk("move") {
		return nil
	}
	return r.moveAll(d)
}

// moveAll kills all members. The returned function restarts them at different addresses.
func (r *run) moveAll(d *rand.Rand) (restart func()) {
	moved := slices.Clone(r.replicas)
	r.kill(moved...)
	proxies := make([]*linkProxy, len(r.replicas))
	exchanged := d.IntN(2) == 0
	for i := range r.replicas {
		if exchanged {
			proxies[i] = r.replicas[(i+1)%len(r.replicas)].proxy
		} else {
			proxies[i] = newPeerProxy(r.t, r.links, r.replicas[i].peerAddress)
		}
	}
	for i, o := range r.replicas {
		o.advertise(proxies[i])
	}
	return func() { r.restart(moved) }
}

// reuseAddress moves a member to another address, and gives the old address to another member when
// the fault ends. A vote for the first member mustn't count for the second in the same term.
func (r *run) reuseAddress(d *rand.Rand) func() {
	first := r.anyFollower(d)
	if first == nil || len(r.running()) < len(r.replicas) || !r.takeRisk("move") {
		return nil
	}
	address := first.proxy
	start := r.kill(first)
	first.advertise(newPeerProxy(r.t, r.links, first.peerAddress))
	start()
	return func() {
		next := r.knownLeader()
		if next == nil || next == first || !r.knowsAddress(first) {
			return
		}
		end := r.kill(next)
		next.advertise(address)
		end()
	}
}

// knowsAddress reports whether the cluster status lists target's current address.
func (r *run) knowsAddress(target *replica) bool {
	for _, m := range r.status().GetMembers() {
		if m.GetId() == target.id {
			return m.GetAddress() == target.proxy.Address()
		}
	}
	return false
}
