package client

import (
	"context"
	"math"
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

	// silenceWindow is the time after which an earlier silent connection doesn't count any more.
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
	p.cluster = &oneCluster{policy: p, connected: map[*replica]*identity{},
		answered: map[string]bool{}}
	p.cluster.timer = time.AfterFunc(time.Hour, p.cluster.recheck)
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
	cluster             *oneCluster
	isUnready           atomic.Bool // whether outage.since is set
	done                chan struct{}

	callMu    sync.Mutex // held while a group is called, because gRPC requires serial calls
	lastState balancer.ClientConnState

	// Guards the fields below and the groups' states; no group is called under it.
	mu       sync.Mutex
	groups   []*group
	states   map[*replica]connectivity.State
	silences int // number of connections in a row that were closed as silent
	silentAt time.Time
	racing   bool

	// Since when calls fail, see tryReconnect. Zero while they find a replica or wait for one.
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
	worstFirst := []connectivity.State{
		connectivity.TransientFailure, connectivity.Idle, connectivity.Connecting, connectivity.Ready,
	}
	best, known := g, false
	for _, other := range p.groups {
		known = known || other == g
		if slices.Index(worstFirst, other.state.ConnectivityState) >
			slices.Index(worstFirst, best.state.ConnectivityState) {
			best = other
		}
	}
	if !known {
		return
	}
	if len(p.groups) > 1 && s.ConnectivityState == connectivity.Ready {
		for _, other := range p.groups {
			if other != g {
				go func() {
					p.callMu.Lock()
					defer p.callMu.Unlock()
					other.balancer.Close()
				}()
			}
		}
		p.groups = []*group{g}
	}
	isConnecting := best.state.ConnectivityState == connectivity.Connecting
	if isConnecting && len(*p.addresses.Load()) == 1 && len(p.groups) == 1 && !p.racing &&
		p.recentSilences() < 2 {
		p.racing = true
		go p.openExtraConns()
	}
	shown := best.state
	shown.Picker = &picker{Picker: shown.Picker, replicas: &p.replicas}
	p.UpdateState(shown)
	switch o := &p.outage; {
	case shown.ConnectivityState == connectivity.Ready, shown.ConnectivityState == connectivity.Idle:
		o.since = time.Time{}
	case o.since.IsZero():
		if o.since = time.Now(); o.since.Sub(o.staleAt) < unreadyTimeout {
			o.since = o.provenAt
		}
	}
	p.isUnready.Store(!p.outage.since.IsZero())
	if p.client != nil {
		p.client.breaker.timeouts.Store(0)
	}
	switch {
	case shown.ConnectivityState != connectivity.TransientFailure:
		p.failingSince = time.Time{}
		p.endRound(p.round, true)
	case p.failingSince.IsZero():
		p.failingSince = time.Now()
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

// RegisterHealthListener also logs that the address of a replica has the HTTP API. No call returns
// that error if there are other addresses.
func (r *replica) RegisterHealthListener(listener func(balancer.SubConnState)) {
	r.SubConn.RegisterHealthListener(func(s balancer.SubConnState) {
		p, err := r.group.policy, s.ConnectionError
		if err != nil && strings.Contains(err.Error(), httpPort) && len(*p.addresses.Load()) != 1 &&
			p.client != nil && p.client.mistakeLimiter.Allow(httpPort+r.address) {
			p.client.mistakeLog().Warn("wrong address", "address", r.address, "error", errHTTPPort)
		}
		p.cluster.update(r, s, listener)
	})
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
		r.outdatedUntil.Store(0)
		if time.Since(r.dialedAt) > minProbeTick {
			go r.measureLatency()
		}
	case connectivity.Shutdown:
		delete(p.states, r)
	}
	if s != connectivity.Ready && s != connectivity.Connecting {
		go p.cluster.recheck()
	}
	if p.round != nil && (s == connectivity.TransientFailure || s == connectivity.Shutdown) {
		if delete(p.round.pending, r); len(p.round.pending) == 0 {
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

// picker is a round robin that skips avoided replicas, the replica of the call's previous attempt,
// targets that have refused the call, and fallbacks, if there are others.
type picker struct {
	balancer.Picker
	replicas *atomic.Int64
}

// Pick returns the connection for a call, and stores its replica in the call's route.
func (p *picker) Pick(info balancer.PickInfo) (balancer.PickResult, error) {
	call := routeOf(info.Ctx)
	// A fallback is better than a replica that the call avoids.
	cost := func(r *replica) int {
		if call != nil && call.refusedBy.Load()>>r.order&1 != 0 {
			return math.MaxInt
		}
		if r.isAvoided() || call != nil && (call.last.Load() == r ||
			call.avoidsOutdated.Load() && time.Now().UnixNano() < r.outdatedUntil.Load()) {
			return math.MaxInt - 1
		}
		return r.order
	}
	var best balancer.PickResult
	var chosen *replica
	// Other callers advance the round robin meanwhile.
	for tries, least := 4*p.replicas.Load(), 0; chosen == nil || tries > 2 && least > 0; tries-- {
		result, err := p.Picker.Pick(info)
		r, ok := result.SubConn.(*replica)
		if err != nil || !ok {
			return result, err
		}
		if c := cost(r); chosen == nil || c < least {
			best, chosen, least = result, r, c
		}
	}
	if call != nil {
		call.last.Store(chosen)
	}
	best.SubConn = chosen.SubConn
	return best, nil
}

// While connecting to each replica fails, calls fail at once. gRPC dials again at growing intervals
// of up to a second, so a recovered replica would stay unused for that long. Therefore the first
// question without a replica dials all of them at once and waits for the result. A running machine
// without a listener refuses the connection immediately. A dead machine doesn't respond, so one
// question per second waits for it.
const (
	reconnectTimeout  = time.Second // how long questions wait for attempts that get no response
	reconnectInterval = time.Second // minimum time between a failed round and the next

	// unreadyTimeout is how long questions are retried while replicas are connected but none is
	// ready, for example after a start.
	unreadyTimeout = time.Second
)

// reconnectRound is a round of attempts to connect to all replicas, regardless of their backoff.
type reconnectRound struct {
	startedAt time.Time
	pending   map[*replica]bool // attempts that haven't failed yet
	done      chan struct{}     // closed at the end of the round
	reached   bool              // whether the round reached a replica; valid once done is closed
}

// startRound returns the running round or a new one. It returns nil if a round has just failed, or
// there is no replica to dial.
func (p *lbPolicy) startRound() (r *reconnectRound, isNew bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case p.failingSince.IsZero(): // a replica was reached meanwhile
		r = &reconnectRound{startedAt: time.Now(), done: make(chan struct{}), reached: true}
		close(r.done)
		return r, false
	case p.round != nil:
		return p.round, false
	case !p.failedRoundAt.IsZero() && time.Since(p.failedRoundAt) < reconnectInterval:
		return nil, false
	}
	pending := map[*replica]bool{}
	for r, s := range p.states {
		if s != connectivity.Ready {
			pending[r] = true
		}
	}
	if len(pending) == 0 {
		return nil, false
	}
	p.round = &reconnectRound{startedAt: time.Now(), pending: pending, done: make(chan struct{})}
	return p.round, true
}

// endRound ends a round if it is the running one. The caller holds the lock.
func (p *lbPolicy) endRound(r *reconnectRound, reached bool) {
	if r == nil || p.round != r {
		return
	}
	p.round, r.reached = nil, reached
	if p.failedRoundAt = time.Now(); reached {
		p.failedRoundAt = time.Time{}
	}
	close(r.done)
}

// isUnreachable reports whether waiting for an answer is useless: connecting to each replica has
// failed, or the connected ones haven't been ready for unreadyTimeout.
func (c *Client) isUnreachable() bool {
	p := c.lbPolicy.Load()
	if p == nil {
		return false
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	return !p.failingSince.IsZero() &&
		(p.replicas.Load() == 0 || time.Since(p.failingSince) >= unreadyTimeout)
}

// tryReconnect reports whether a question that reached no replica should be retried. If none can be
// reached, it ends the backoff of all replicas. Concurrent callers share a round. A machine that
// runs responds at once, so a caller doesn't join a round that has already taken longer than the
// caller has time.
func (c *Client) tryReconnect(ctx context.Context, deadline time.Time) bool {
	if !c.isUnreachable() {
		return true
	}
	p := c.lbPolicy.Load()
	r, isNew := p.startRound()
	if r == nil {
		return false
	}
	left, limited := timeLeft(ctx, deadline)
	if isNew {
		time.AfterFunc(reconnectTimeout, func() {
			p.mu.Lock()
			defer p.mu.Unlock()
			p.endRound(r, false)
		})
		c.conn.ResetConnectBackoff()
	} else if limited && left < time.Since(r.startedAt) {
		return false
	}
	ctx, cancel := withDeadline(ctx, deadline)
	defer cancel()
	select {
	case <-r.done:
		return r.reached
	case <-ctx.Done():
		return false
	}
}
