package client

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/consentd/consentd/client/internal/serverstate"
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

type lbBuilder struct{}

// Name returns the name that selects this balancer in a gRPC service config.
func (lbBuilder) Name() string { return lbPolicyName }

// Build returns a load-balancing policy with a single connection group.
func (lbBuilder) Build(cc balancer.ClientConn, o balancer.BuildOptions) balancer.Balancer {
	p := &lbPolicy{ClientConn: cc, options: o, loss: new(lossGuard)}
	p.ctx, p.cancel = context.WithCancel(context.Background())
	p.turn.Store(rand.Uint32())
	p.servers.Store(&servers{connectivity: connectivity.Connecting, replaced: make(chan struct{})})
	p.addresses.Store(new([]string))
	p.cluster = newClusterPinner(p)

	// The client is attached to the transport credentials, because gRPC passes no other custom
	// value to a balancer.
	if creds, ok := o.DialCreds.(trackedCredentials); ok {
		p.client = creds.client
		p.loss = &p.client.streams.loss
		if former := p.client.lbPolicy.Load(); former != nil {
			p.cluster.inherit(former.cluster)
		}
		p.client.lbPolicy.Store(p)
	}

	p.addGroup()
	return p
}

// lbPolicy routes calls based on server health. It uses gRPC's round-robin balancer only to
// maintain connections. There is normally one connection group, and hedge adds more while no server
// is routable.
type lbPolicy struct {
	balancer.ClientConn
	options   balancer.BuildOptions
	client    *shared
	addresses atomic.Pointer[[]string]
	servers   atomic.Pointer[servers]
	turn      atomic.Uint32 // the picker's round-robin counter
	cluster   *clusterPinner
	loss      *lossGuard
	ctx       context.Context // ends with Close
	cancel    context.CancelFunc

	callMu    sync.Mutex // serializes calls into the child balancers, as gRPC requires
	lastState balancer.ClientConnState

	// subConnsMu is held shared while gRPC adds or removes a connection: see resetBackoff.
	subConnsMu sync.RWMutex

	// mu guards the fields below and those of each group. Don't call a group's balancer while
	// holding it.
	mu        sync.Mutex
	groups    []*group
	isHedging bool // the hedge goroutine is running
	isHeld    bool // publishing is deferred: see batch
}

// servers is an immutable snapshot of the servers that the load balancer knows.
type servers struct {
	replicas     []*replica
	states       serverstate.Set    // one state machine per replica
	connected    int                // number of replicas with a connection
	connectivity connectivity.State // determines whether gRPC sends, queues or fails calls
	replaced     chan struct{}      // closed when there is a newer list
}

// group is an instance of gRPC's round-robin balancer with its own connections.
type group struct {
	balancer.ClientConn // the same ClientConn as the lbPolicy's
	balancer            balancer.Balancer
	policy              *lbPolicy
	state               balancer.State // last state that the round robin reported
	replicas            []*replica
}

// has reports whether any server in the group satisfies condition.
func (g *group) has(condition func(serverstate.State) bool) bool {
	return slices.ContainsFunc(g.replicas, func(r *replica) bool {
		return condition(r.health.State())
	})
}

func isSilent(s serverstate.State) bool { return s == serverstate.Silent }

func isUnready(s serverstate.State) bool { return s == serverstate.Unready }

// addGroup adds a round-robin balancer with its own connections. It connects as soon as the
// resolver has supplied addresses.
func (p *lbPolicy) addGroup() {
	p.callMu.Lock()
	defer p.callMu.Unlock()
	if p.ctx.Err() != nil {
		return
	}

	g := &group{ClientConn: p.ClientConn, policy: p, state: connecting()}
	g.balancer = balancer.Get(roundrobin.Name).Build(g, p.options)
	p.mu.Lock()
	p.groups = append(p.groups, g)
	p.mu.Unlock()

	if len(p.lastState.ResolverState.Endpoints) > 0 {
		// Ignore the error: the first connection group has accepted the same addresses.
		_ = g.balancer.UpdateClientConnState(p.lastState)
	}
}

// connecting returns the balancer state that queues calls until a connection is ready.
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

// UpdateClientConnState passes the resolved addresses to the balancer of every connection group.
func (p *lbPolicy) UpdateClientConnState(s balancer.ClientConnState) error {
	endpoints, err := restoreListed(s.ResolverState)
	if err != nil {
		p.ResolverError(err)
		return balancer.ErrBadResolverState
	}
	s.ResolverState.Endpoints = endpoints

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

// ResolverError fails calls with err while no address is resolved. gRPC's round-robin balancer
// would hide err behind "no children to pick from".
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
		ConnectivityState: connectivity.TransientFailure,
		Picker:            base.NewErrPicker(err),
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
	p.cancel()
	p.cluster.timer.Stop()
	_ = p.forEach(func(b balancer.Balancer) error { b.Close(); return nil })
}

// UpdateState records the state reported by the group's round-robin balancer.
func (g *group) UpdateState(s balancer.State) {
	p := g.policy
	p.mu.Lock()
	defer p.mu.Unlock()
	g.state = s
	p.publish()
}

// batch runs f, and publishes its state changes as a single update. Otherwise a waiting stream
// would pick the first server to become routable, however distant. It must not be called
// concurrently.
func (p *lbPolicy) batch(f func()) {
	p.mu.Lock()
	p.isHeld = true
	p.mu.Unlock()

	f()

	p.mu.Lock()
	defer p.mu.Unlock()
	p.isHeld = false
	p.publish()
}

// publish updates the server list and gRPC's picker from the servers' states. The caller holds the
// lock.
func (p *lbPolicy) publish() {
	if p.isHeld || p.ctx.Err() != nil || len(p.groups) == 0 {
		return
	}
	silent := p.silentReplicas()
	p.dropHedges()

	next := &servers{replaced: make(chan struct{})}
	var routable []*replica
	for _, g := range p.groups {
		for _, r := range g.replicas {
			state := r.health.State()
			r.published.Store(uint32(state))
			next.add(r)
			if state.IsRoutable() {
				routable = append(routable, r)
			}
		}
	}

	shown := p.waitingState()
	if len(routable) > 0 {
		shown.ConnectivityState = connectivity.Ready
		shown.Picker = &picker{replicas: routable, turn: &p.turn, loss: p.loss}
		next.states.EndOutage()
	}
	next.connectivity = shown.ConnectivityState

	// Store the server list before the picker, so that the list is current once a call succeeds.
	// Wake the waiters last, so that their retries use the new picker.
	former := p.servers.Swap(next)
	p.UpdateState(shown)
	close(former.replaced)

	for _, r := range silent {
		r.abortCalls(next)
	}
	p.startHedging(next, silent)
}

func (s *servers) add(r *replica) {
	s.replicas = append(s.replicas, r)
	s.states = append(s.states, r.health)
	if r.monitor.Load() != nil {
		s.connected++
	}
}

// silentReplicas returns the Silent servers of all groups. The caller holds the lock.
func (p *lbPolicy) silentReplicas() (silent []*replica) {
	for _, g := range p.groups {
		for _, r := range g.replicas {
			// Poll first: a server that has responded since the monitor's last tick must not be
			// replaced by a hedged connection.
			if m := r.monitor.Load(); m != nil && isSilent(r.health.State()) {
				m.poll()
			}
			if isSilent(r.health.State()) {
				silent = append(silent, r)
			}
		}
	}
	return silent
}

// waitingState returns the state to report to gRPC while no server is routable. Calls queue while
// any group is still connecting, and otherwise fail with one group's error. The caller holds the
// lock.
func (p *lbPolicy) waitingState() balancer.State {
	shown := connecting()
	for _, g := range p.groups {
		switch {
		case g.has(isSilent):
			// One of this group's servers has stopped responding. gRPC still considers it ready, so
			// ignore the state that the group reports.
		case g.state.ConnectivityState == connectivity.TransientFailure:
			shown = g.state
		case shown.ConnectivityState == connectivity.TransientFailure && p.groups[0].has(isUnready):
			// This group redials an Unready server. Calls keep failing fast meanwhile.
		default:
			return connecting()
		}
	}

	// Give a cluster mismatch precedence, or the round-robin picker would alternate between it and
	// dial errors.
	mismatch := p.cluster.mismatch.Load()
	if mismatch != nil && shown.ConnectivityState == connectivity.TransientFailure {
		shown.Picker = base.NewErrPicker(*mismatch)
	}
	return shown
}

// probeAll probes all connected servers.
func (p *lbPolicy) probeAll() {
	for _, r := range p.servers.Load().replicas {
		if m := r.monitor.Load(); m != nil {
			m.probeNow()
		}
	}
}

// beginRedial reports whether the caller should reset the reconnect backoff on all connections.
func (p *lbPolicy) beginRedial() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.servers.Load().states.BeginRedial()
}

// NewSubConn creates a server connection and its health state machine.
func (g *group) NewSubConn(
	addresses []resolver.Address, o balancer.NewSubConnOptions,
) (balancer.SubConn, error) {
	p := g.policy
	address := addresses[0]
	r := &replica{
		group:    g,
		address:  address.Addr,
		inFlight: map[*trackedCall]struct{}{},
		health:   serverstate.New(p.servers.Load().states.Outage()),
	}
	if f := fallbackOf(address.Attributes); f != nil {
		r.order = f.order
	}
	address.Attributes = address.Attributes.WithValue(replicaKey{}, r)
	address.Addr = dialAddress(address)

	listener := o.StateListener
	o.StateListener = func(s balancer.SubConnState) {
		p.onConnectivity(r, s.ConnectivityState)
		listener(s)
	}

	var err error
	p.subConnsMu.RLock()
	//nolint:staticcheck // it is deprecated for several addresses
	r.SubConn, err = g.ClientConn.NewSubConn([]resolver.Address{address}, o)
	p.subConnsMu.RUnlock()
	if err != nil {
		return nil, err
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	g.replicas = append(g.replicas, r)
	return r, nil
}

// Shutdown implements balancer.SubConn.
func (r *replica) Shutdown() {
	r.group.policy.subConnsMu.RLock()
	defer r.group.policy.subConnsMu.RUnlock()
	r.SubConn.Shutdown()
}

// resetBackoff makes gRPC redial all servers immediately. ResetConnectBackoff iterates over gRPC's
// connection map without locking, and would crash if a SubConn were added or removed concurrently.
// In that case the reset is skipped, because waiting for a blocked SubConn shutdown could exceed
// the caller's deadline.
func (p *lbPolicy) resetBackoff(conn interface{ ResetConnectBackoff() }) {
	if p.subConnsMu.TryLock() {
		defer p.subConnsMu.Unlock()
		conn.ResetConnectBackoff()
	}
}

// onConnectivity handles a state change of a server's connection.
func (p *lbPolicy) onConnectivity(r *replica, s connectivity.State) {
	p.mu.Lock()
	defer p.mu.Unlock()

	r.onConnectivity(s)
	if s == connectivity.Shutdown {
		g := r.group
		g.replicas = slices.DeleteFunc(g.replicas, func(other *replica) bool { return other == r })
	}
	p.publish()

	// The client sticks to one cluster. Choose it again, in case this was that cluster's last
	// connected replica.
	if s != connectivity.Ready && s != connectivity.Connecting {
		go p.cluster.recheck()
	}
}

// connected returns the connected replicas, and how many can't be reached at present.
func (p *lbPolicy) connected() (ready map[*replica]bool, failed int) {
	p.mu.Lock()
	defer p.mu.Unlock()

	ready = map[*replica]bool{}
	for _, g := range p.groups {
		for _, r := range g.replicas {
			ready[r] = r.monitor.Load() != nil
			if r.health.State() == serverstate.Down {
				failed++
			}
		}
	}
	return ready, failed
}
