package chaos

import (
	"math/rand/v2"
	"slices"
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

// changeAllAddresses restarts all members at new addresses, or at those of each other. The first
// release wouldn't find them.
func (r *run) changeAllAddresses(d *rand.Rand) func() {
	isOld := func(o *replica) bool { return o.program != "" }
	if len(r.running()) < len(r.replicas) || slices.ContainsFunc(r.replicas, isOld) ||
		!r.takeRisk("move") {
		return nil
	}
	end := r.kill(r.replicas...)
	proxies := make([]*Proxy, len(r.replicas))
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
	return end
}

// reuseAddress moves a member to another address, and gives the old address to another member when
// the fault ends. A vote for the first member mustn't count for the second in the same term.
// Members of the first release can't swap their addresses at once: a majority has to know each
// address.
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

// knowsAddress reports whether the cluster has a member's current address.
func (r *run) knowsAddress(target *replica) bool {
	for _, m := range r.status().GetMembers() {
		if m.GetId() == target.id {
			return m.GetAddress() == target.proxy.Address()
		}
	}
	return false
}
