package client

import (
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/balancer/base"
	"google.golang.org/grpc/balancer/roundrobin"
	"google.golang.org/grpc/connectivity"
	"google.golang.org/grpc/resolver"
)

// lbPolicyName selects the load-balancing policy of this file in a service config.
const lbPolicyName = "consentd_round_robin"

// gRPC's registry of policies may only be changed during initialization.
var _ = func() bool {
	balancer.Register(lbBuilder{})
	return true
}()

const (
	// While no connection to a single address is ready, up to maxExtraConns further ones are
	// opened: the first after extraConnDelay, and each later one after twice the previous delay.
	// Right after a connection fell silent, the first delay is urgentConnDelay.
	maxExtraConns   = 4
	extraConnDelay  = 150 * time.Millisecond
	urgentConnDelay = 50 * time.Millisecond

	// silenceWindow is the time after which an earlier silent connection is forgotten.
	silenceWindow = 5 * time.Second
)

type lbBuilder struct{}

// Name returns the name that selects the policy in a service config.
func (lbBuilder) Name() string { return lbPolicyName }

// Build returns a policy with one group.
func (lbBuilder) Build(cc balancer.ClientConn, o balancer.BuildOptions) balancer.Balancer {
	p := &lbPolicy{
		ClientConn: cc, options: o, done: make(chan struct{}),
		states: map[*replica]connectivity.State{},
	}
	p.addresses.Store(new([]string))
	p.cluster = newClusterPinner(p)

	// The credentials are the only value of the client that gRPC passes to a policy.
	if creds, ok := o.DialCreds.(trackedCredentials); ok {
		p.client = creds.client
		p.client.lbPolicy.Store(p)
	}

	p.addGroup()
	return p
}

// lbPolicy is a round robin over replicas that skips replicas with an unanswered probe.
//
// One address may lead to several replicas, like the address of a Kubernetes Service. Each
// connection to such an address may end at a silent replica and block until it times out. So the
// policy opens several connections shortly after one another, each in its own group, and keeps the
// first that is ready.
type lbPolicy struct {
	balancer.ClientConn // gRPC's
	options             balancer.BuildOptions
	client              *shared
	replicas            atomic.Int64 // number of connected replicas
	addresses           atomic.Pointer[[]string]
	cluster             *clusterPinner
	isUnready           atomic.Bool // whether outage.since is set
	done                chan struct{}

	callMu    sync.Mutex // held while a group is called, because gRPC requires serial calls
	lastState balancer.ClientConnState

	// mu guards the fields below and the groups' states. No group is called under it.
	mu       sync.Mutex
	groups   []*group
	states   map[*replica]connectivity.State
	silences int // number of connections in a row that were closed as silent
	silentAt time.Time
	racing   bool // whether openExtraConns runs

	// failingSince is since when calls fail, see tryReconnect. It is zero while they find a replica
	// or wait for one.
	failingSince  time.Time
	round         *reconnectRound // the running round, or nil
	failedRoundAt time.Time       // end of the last round if it reached no replica, else zero
	outage        outage
}

// group is a round robin with its own connections.
type group struct {
	balancer.ClientConn // the policy's
	balancer            balancer.Balancer
	policy              *lbPolicy
	state               balancer.State
}

// addGroup adds a group, which connects as soon as the policy has addresses.
func (p *lbPolicy) addGroup() {
	p.callMu.Lock()
	defer p.callMu.Unlock()
	select {
	case <-p.done:
		return
	default:
	}

	g := &group{ClientConn: p.ClientConn, policy: p, state: connecting()}
	g.balancer = balancer.Get(roundrobin.Name).Build(g, p.options)
	p.mu.Lock()
	p.groups = append(p.groups, g)
	p.mu.Unlock()

	if len(p.lastState.ResolverState.Endpoints) > 0 {
		_ = g.balancer.UpdateClientConnState(p.lastState) // the first group accepted the same state
	}
}

// connecting returns the state of a group without a connection. Calls wait for one.
func connecting() balancer.State {
	return balancer.State{
		ConnectivityState: connectivity.Connecting,
		Picker:            base.NewErrPicker(balancer.ErrNoSubConnAvailable),
	}
}

// forEach calls f with each group's balancer, and returns the error of the first group.
func (p *lbPolicy) forEach(f func(balancer.Balancer) error) (first error) {
	p.mu.Lock()
	groups := slices.Clone(p.groups)
	p.mu.Unlock()
	for i, g := range groups {
		if err := f(g.balancer); i == 0 {
			first = err
		}
	}
	return first
}

// UpdateClientConnState passes the addresses to all groups.
func (p *lbPolicy) UpdateClientConnState(s balancer.ClientConnState) error {
	p.callMu.Lock()
	defer p.callMu.Unlock()
	p.lastState = s
	addresses := make([]string, len(s.ResolverState.Endpoints))
	for i, endpoint := range s.ResolverState.Endpoints {
		addresses[i] = endpoint.Addresses[0].Addr
	}
	p.addresses.Store(&addresses)
	return p.forEach(func(b balancer.Balancer) error { return b.UpdateClientConnState(s) })
}

// ResolverError makes calls fail with the error while no address is known. A round robin would
// replace it by "no children to pick from".
func (p *lbPolicy) ResolverError(err error) {
	p.callMu.Lock()
	defer p.callMu.Unlock()
	if len(*p.addresses.Load()) > 0 {
		return
	}

	p.mu.Lock()
	only := p.groups[0]
	p.mu.Unlock()
	only.UpdateState(balancer.State{
		ConnectivityState: connectivity.TransientFailure, Picker: base.NewErrPicker(err),
	})
}

// UpdateSubConnState is never called, because each connection has a listener.
func (*lbPolicy) UpdateSubConnState(balancer.SubConn, balancer.SubConnState) {}

// ExitIdle connects all groups.
func (p *lbPolicy) ExitIdle() {
	p.callMu.Lock()
	defer p.callMu.Unlock()
	_ = p.forEach(func(b balancer.Balancer) error { b.ExitIdle(); return nil })
}

// Close closes all connections.
func (p *lbPolicy) Close() {
	p.callMu.Lock()
	defer p.callMu.Unlock()
	close(p.done)
	p.cluster.timer.Stop()
	_ = p.forEach(func(b balancer.Balancer) error { b.Close(); return nil })
	p.isUnready.Store(false) // the next question of an idle connection creates another policy
}

// UpdateState stores the state of a group. The first group that is ready replaces all others.
func (g *group) UpdateState(s balancer.State) {
	p := g.policy
	p.mu.Lock()
	defer p.mu.Unlock()

	g.state = s
	if !slices.Contains(p.groups, g) {
		return // another group has replaced this one
	}
	shown := p.bestState(g)

	if len(p.groups) > 1 && s.ConnectivityState == connectivity.Ready {
		p.keepOnly(g)
	}
	if shown.ConnectivityState == connectivity.Connecting && p.needsExtraConns() {
		p.racing = true
		go p.openExtraConns()
	}

	shown.Picker = &picker{Picker: shown.Picker, replicas: &p.replicas}
	p.UpdateState(shown)

	p.outage.observe(shown.ConnectivityState)
	p.isUnready.Store(!p.outage.since.IsZero())
	if p.client != nil {
		p.client.breaker.timeouts.Store(0) // the next question may reach another server
	}

	if shown.ConnectivityState != connectivity.TransientFailure {
		p.failingSince = time.Time{}
		p.endRound(p.round, true)
	} else if p.failingSince.IsZero() {
		p.failingSince = time.Now()
	}
}

// bestState returns the best state of all groups. Among equal states, the preferred group wins. The
// caller holds the lock.
func (p *lbPolicy) bestState(preferred *group) balancer.State {
	worstFirst := []connectivity.State{
		connectivity.TransientFailure, connectivity.Idle, connectivity.Connecting,
		connectivity.Ready,
	}
	rank := func(s balancer.State) int { return slices.Index(worstFirst, s.ConnectivityState) }

	best := preferred.state
	for _, g := range p.groups {
		if rank(g.state) > rank(best) {
			best = g.state
		}
	}
	return best
}

// keepOnly closes all other groups. That takes goroutines, because the caller holds the lock, under
// which no group may be called.
func (p *lbPolicy) keepOnly(kept *group) {
	for _, g := range p.groups {
		if g == kept {
			continue
		}
		go func() {
			p.callMu.Lock()
			defer p.callMu.Unlock()
			g.balancer.Close()
		}()
	}
	p.groups = []*group{kept}
}

// needsExtraConns reports whether a policy that is connecting should open further connections. The
// caller holds the lock.
func (p *lbPolicy) needsExtraConns() bool {
	switch {
	case len(*p.addresses.Load()) != 1:
		// Several addresses have a connection each already.
		return false
	case len(p.groups) != 1 || p.racing:
		// Further connections exist, or are being opened.
		return false
	default:
		// Repeated silence suggests an overload, to which new connections would add.
		return p.recentSilences() < 2
	}
}

// openExtraConns opens further connections to a single address until one is ready.
func (p *lbPolicy) openExtraConns() {
	delay := extraConnDelay
	p.mu.Lock()
	if time.Since(p.silentAt) < extraConnDelay {
		delay = urgentConnDelay
	}
	p.mu.Unlock()

	for range maxExtraConns {
		select {
		case <-time.After(delay):
		case <-p.done:
			return
		}
		if !p.isConnecting() {
			break
		}
		p.addGroup()
		delay *= 2
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	p.racing = false
}

// recentSilences returns the number of connections in a row that fell silent. The caller holds the
// lock. Several mean that the replicas or this machine are probably overloaded.
func (p *lbPolicy) recentSilences() int {
	if time.Since(p.silentAt) > silenceWindow {
		p.silences = 0
	}
	return p.silences
}

// isConnecting reports whether a connection is being made while none is ready.
func (p *lbPolicy) isConnecting() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	connecting := false
	for _, g := range p.groups {
		switch g.state.ConnectivityState {
		case connectivity.Ready:
			return false
		case connectivity.Connecting:
			connecting = true
		}
	}
	return connecting
}

// NewSubConn returns a connection to a replica that supports probes.
func (g *group) NewSubConn(
	addresses []resolver.Address, o balancer.NewSubConnOptions,
) (balancer.SubConn, error) {
	r := &replica{group: g, address: addresses[0].Addr}
	if f := fallbackOf(addresses[0].Attributes); f != nil {
		r.order = f.order
	}

	listener := o.StateListener
	o.StateListener = func(s balancer.SubConnState) {
		g.policy.onStateChange(r, s.ConnectivityState)
		listener(s)
	}

	var err error
	//nolint:staticcheck // it is deprecated for several addresses
	r.SubConn, err = g.ClientConn.NewSubConn(addresses, o)
	return r, err
}

// RegisterHealthListener passes the replica's health through the clusterPinner.
func (r *replica) RegisterHealthListener(listener func(balancer.SubConnState)) {
	r.SubConn.RegisterHealthListener(func(s balancer.SubConnState) {
		r.logIfHTTPPort(s.ConnectionError)
		r.group.policy.cluster.update(r, s, listener)
	})
}

// logIfHTTPPort logs that the replica's address has the HTTP API, if an error of its health check
// says so. Calls return that error only if there is no other address.
func (r *replica) logIfHTTPPort(err error) {
	p := r.group.policy
	isHTTPPort := err != nil && strings.Contains(err.Error(), httpPort)
	if !isHTTPPort || len(*p.addresses.Load()) == 1 {
		return
	}

	if p.client != nil && p.client.mistakeLimiter.Allow(httpPort+r.address) {
		p.client.mistakeLog().Warn("wrong address", "address", r.address, "error", errHTTPPort)
	}
}

// connected returns the connected replicas, and how many can't be reached at present.
func (p *lbPolicy) connected() (ready map[*replica]bool, failed int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	ready = map[*replica]bool{}
	for r, s := range p.states {
		ready[r] = s == connectivity.Ready
		if s == connectivity.TransientFailure {
			failed++
		}
	}
	return ready, failed
}

// onStateChange stores the state of a replica.
func (p *lbPolicy) onStateChange(r *replica, s connectivity.State) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.states[r] = s
	switch s {
	case connectivity.Connecting:
		r.dialedAt = time.Now()
	case connectivity.Ready:
		r.outdatedUntil.Store(0) // the replica may have restarted with a newer version
		if time.Since(r.dialedAt) > minProbeTick {
			go r.measureLatency()
		}
	case connectivity.Shutdown:
		delete(p.states, r)
	}

	// The replica may have been the last one of the client's cluster.
	if s != connectivity.Ready && s != connectivity.Connecting {
		go p.cluster.recheck()
	}

	// A round fails with its last attempt.
	if p.round != nil && (s == connectivity.TransientFailure || s == connectivity.Shutdown) {
		delete(p.round.pending, r)
		if len(p.round.pending) == 0 {
			p.endRound(p.round, false)
		}
	}

	connected := int64(0)
	for _, s := range p.states {
		if s == connectivity.Ready {
			connected++
		}
	}
	p.replicas.Store(connected)
}
