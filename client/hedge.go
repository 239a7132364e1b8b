package client

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/consentd/consentd/client/internal/serverstate"
	"google.golang.org/grpc/connectivity"
)

// hedging is a schedule for opening extra connections while no server is routable. Each attempt
// adds a connection group, and the first group to reach a routable server replaces all others. A
// Silent connection therefore stays open until a new one works, and is kept if it recovers first.
//
// Handshakes are expensive for an overloaded replica, so each schedule is short and uses
// exponential backoff with jitter. The delays also grow with the server's client count: see
// hedgePerClient.
type hedging struct {
	groups int
	delay  time.Duration // delay before the first extra connection attempt
}

var (
	// One address, such as a Kubernetes Service, may front several replicas. Any dial may hit a
	// frozen replica and block until connectTimeout.
	hedgeSlowDial = hedging{groups: 2, delay: 250 * time.Millisecond}
	// Redial quickly when the only address stops responding, because a new connection may reach
	// another replica behind that address.
	hedgeSilentAddress = hedging{groups: 4, delay: 18 * time.Millisecond}
	// Redial once if several addresses stop responding at the same time, because a firewall may
	// have dropped its connection state.
	hedgeSilentList = hedging{groups: 1, delay: time.Second}
	// Redial a server that is stale or draining, because a load balancer drops it only for new
	// connections. This schedule repeats for as long as the outage lasts.
	hedgeUnready = hedging{groups: 1, delay: 500 * time.Millisecond}
)

// hedgePerClient delays extra connections to an unresponsive (Silent) server by this much for each
// of its other clients. It is roughly the CPU cost of a handshake. An overloaded server looks
// unresponsive to all clients at once, and a reconnect storm would prolong the overload. Trade-off:
// behind a single address, 1,000 clients take seconds to fail over from a frozen replica.
const (
	hedgePerClient = 2 * time.Millisecond
	maxHedgeDelay  = 10 * time.Second // gRPC's keepalive times out soon after this anyway
)

// unreadyPerClient replaces hedgePerClient for hedgeUnready. It is higher because those redials
// repeat: all clients together cause about 100 handshakes per second.
const unreadyPerClient = 10 * time.Millisecond

// startHedging starts opening extra connections in the background, if one of the hedging schedules
// applies. The caller holds the lock.
func (p *lbPolicy) startHedging(s *servers, silent []*replica) {
	if p.isHedging || len(p.groups) > 1 {
		return
	}

	var schedule hedging
	switch s.connectivity {
	case connectivity.Connecting:
		schedule = p.connectingSchedule(silent)
	case connectivity.TransientFailure:
		schedule = unreadySchedule(s.replicas)
	}

	if schedule.groups > 0 {
		p.isHedging = true
		go p.hedge(schedule, s.connectivity)
	}
}

// unreadySchedule returns the schedule for Unready servers that may be behind a load balancer, or
// an empty one. In a list of replicas, a redial would only reach the same replica.
func unreadySchedule(replicas []*replica) (schedule hedging) {
	for _, r := range replicas {
		isListed := slices.ContainsFunc(replicas, func(other *replica) bool {
			return other.order == r.order && other.address != r.address
		})
		if isUnready(r.health.State()) && !isListed {
			schedule.groups = hedgeUnready.groups
			schedule.delay = max(schedule.delay, hedgeUnready.delay,
				time.Duration(r.clients.Load())*unreadyPerClient)
		}
	}
	return schedule
}

// connectingSchedule returns the schedule for slow dials and Silent servers, or an empty one.
func (p *lbPolicy) connectingSchedule(silent []*replica) (schedule hedging) {
	hasSilent := len(silent) > 0
	switch isSingle := len(*p.addresses.Load()) == 1; {
	case isSingle && hasSilent:
		schedule = hedgeSilentAddress
	case isSingle:
		schedule = hedgeSlowDial
	case hasSilent:
		schedule = hedgeSilentList
	default:
		return hedging{} // the addresses are already being dialed in parallel
	}

	var others int64
	for _, r := range silent {
		others = max(others, r.clients.Load()-1)
	}
	schedule.delay += min(time.Duration(others)*hedgePerClient, maxHedgeDelay)
	return schedule
}

// hedge opens extra sets of connections, with exponential backoff, until the balancer leaves a
// state or the schedule ends.
func (p *lbPolicy) hedge(schedule hedging, state connectivity.State) {
	for i := range schedule.groups {
		delay := schedule.delay << i
		if !p.staysIn(state, delay*3/4+rand.N(delay/2)) {
			break
		}
		p.addGroup()
	}

	// Publish the state again, which restarts hedging if another outage has already begun.
	p.mu.Lock()
	defer p.mu.Unlock()
	p.isHedging = false
	p.publish()
}

// staysIn waits up to d, and reports whether the balancer stayed in a state throughout.
func (p *lbPolicy) staysIn(state connectivity.State, d time.Duration) bool {
	elapsed := time.NewTimer(d)
	defer elapsed.Stop()

	for {
		s := p.servers.Load()
		if s.connectivity != state {
			return false
		}

		select {
		case <-s.replaced:
		case <-elapsed.C:
			return true
		case <-p.ctx.Done():
			return false
		}
	}
}

// dropHedges closes redundant connection groups: once one group has a routable server, it closes
// all others. The caller holds the lock.
func (p *lbPolicy) dropHedges() {
	winner := slices.IndexFunc(p.groups, func(g *group) bool {
		return g.has(serverstate.State.IsRoutable)
	})

	// Until there is a winner, keep one of the groups that failed to connect, so that it continues
	// dialing.
	var kept []*group
	hasFailed := false
	for i, g := range p.groups {
		isFailed := g.state.ConnectivityState == connectivity.TransientFailure && !g.has(isSilent)
		hasLost := winner >= 0 && i != winner
		isRedundant := winner < 0 && isFailed && hasFailed
		hasFailed = hasFailed || isFailed

		if hasLost || isRedundant {
			go p.closeGroup(g) // asynchronous, because calling a group under the lock is unsafe
		} else {
			kept = append(kept, g)
		}
	}
	p.groups = kept
}

func (p *lbPolicy) closeGroup(g *group) {
	p.callMu.Lock()
	defer p.callMu.Unlock()
	g.balancer.Close()
}
