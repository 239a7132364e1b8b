package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/consentd/consentd/internal/apierrors"
	"google.golang.org/grpc"
	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
)

// A client talks to one cluster at a time. An address may have been copied from a test environment,
// or its machine was set up anew. Some answers would then lack opt-outs, and new opt-outs would be
// recorded in the wrong cluster. So one of several replicas is used only once it has named its
// cluster, unless its version can't.
//
// At the start, the cluster is that of the first address, even if its answer is a little late. The
// client keeps that cluster while any connected replica has it, ready or not.
const (
	// At the start, the first replicas that answer wait this long for the other addresses.
	firstClusterWait = 200 * time.Millisecond
	// The client changes to another cluster only after no address has served its cluster for this
	// long. A longer staleness bound applies instead: until then, callers rely on former answers.
	otherClusterWait = 2 * time.Second
	// A replica that can't name its cluster yet is asked again after this time.
	clusterRetry = 100 * time.Millisecond
)

// clusterPinner shows gRPC only the ready replicas of one cluster.
type clusterPinner struct {
	policy *lbPolicy

	mu        sync.Mutex // also held while gRPC's listeners run
	connected map[*replica]*identity
	answered  map[string]bool // the addresses that have ever answered
	startedAt time.Time       // when the first replica answered
	timer     *time.Timer     // calls recheck when a wait for a cluster ends

	chosen   string        // the id of the client's cluster; empty before the first choice
	chosenAt string        // the address that served the cluster last
	bound    time.Duration // the longest staleness bound that the cluster's replicas have named
	isServed bool          // whether a connected replica belongs to the cluster
	seenAt   time.Time     // when a connected replica last belonged to the cluster
}

func newClusterPinner(policy *lbPolicy) *clusterPinner {
	p := &clusterPinner{
		policy: policy, connected: map[*replica]*identity{}, answered: map[string]bool{},
	}
	p.timer = time.AfterFunc(time.Hour, p.recheck) // choose sets the real time
	return p
}

// identity describes a connected replica since the last change of its health.
type identity struct {
	// updateState is gRPC's health listener. It is nil if gRPC has the replica's health already.
	updateState func(balancer.SubConnState)
	reported    connectivity.State // the last state that updateState got

	answered bool
	// isLate is set while ask handles the first answer of an address, shortly after the start.
	isLate bool
	clusterAnswer
}

// clusterAnswer has the headers in which a replica names its cluster. Older versions send none.
type clusterAnswer struct {
	cluster        string
	node, instance string // node is empty for a sidecar
	bound          time.Duration
	conn           *trackedConn
}

// update passes the health of a replica on to gRPC. If there are several addresses, a ready replica
// has to name its cluster first.
func (p *clusterPinner) update(
	r *replica, health balancer.SubConnState, listener func(balancer.SubConnState),
) {
	p.mu.Lock()
	defer p.mu.Unlock()

	id := new(identity)
	isReady := health.ConnectivityState == connectivity.Ready
	if isReady && len(*p.policy.addresses.Load()) > 1 {
		id.updateState = listener
	} else {
		listener(health)
	}
	p.connected[r] = id

	// A replica that isn't ready is asked too, because it keeps the client with its cluster.
	if health.ConnectivityState != connectivity.Connecting {
		go p.ask(r, id, isReady)
	}
	p.choose()
}

// ask asks a replica for its cluster. A ready replica is asked until it answers.
func (p *clusterPinner) ask(r *replica, id *identity, isReady bool) {
	for {
		answer, err := r.askCluster()
		if answer.instance != "" {
			r.isSidecar.Store(answer.node == "")
		}

		p.mu.Lock()
		isCurrent := p.connected[r] == id // a change of health starts another ask
		if isCurrent && err == nil {
			p.accept(r, id, answer)
		}
		p.mu.Unlock()
		if !isCurrent || !isReady || err == nil {
			return
		}

		select {
		case <-time.After(clusterRetry):
		case <-p.policy.ctx.Done():
			return
		}
	}
}

// accept stores a replica's answer, and chooses the cluster again. The caller holds the lock.
func (p *clusterPinner) accept(r *replica, id *identity, answer clusterAnswer) {
	id.answered = true
	id.clusterAnswer = answer
	p.startedAt = cmp.Or(p.startedAt, time.Now())

	// A late answer may overrule the first choice, but only at this moment.
	id.isLate = !p.answered[r.address] && time.Since(p.startedAt) < otherClusterWait
	p.answered[r.address] = true
	p.choose()
	id.isLate = false
}

// askCluster makes a health check, whose headers name the replica's cluster. It also notes the
// round-trip time, which the picker needs before the first call, and the size of the fleet.
func (r *replica) askCluster() (clusterAnswer, error) {
	calls, release := r.calls()
	defer release()
	ctx, cancel := context.WithTimeout(context.Background(), connectTimeout)
	defer cancel()

	began := time.Now()
	check, err := checkHealth(ctx, calls)
	if err == nil || status.Code(err) == codes.Unimplemented {
		r.health.Measured(time.Since(began))
	}
	if status.Code(err) == codes.Unimplemented {
		return clusterAnswer{}, nil // a server without health checks can't name its cluster
	}
	if err != nil {
		return clusterAnswer{}, err
	}

	header, err := check.Header()
	if id := header.Get(apierrors.ClusterHeader); len(id) == 1 && id[0] == "" {
		err = errors.New("the sidecar doesn't know its cluster yet")
	}
	get := func(name string) string { return strings.Join(header.Get(name), "") }
	clients, _ := strconv.ParseInt(get(apierrors.ClientsHeader), 10, 32) // 0 without the header
	r.clients.Store(clients)

	bound, _ := time.ParseDuration(get(apierrors.BoundHeader)) // 0 without the header
	return clusterAnswer{
		cluster: get(apierrors.ClusterHeader), bound: bound, conn: r.conn.Load(),
		node: get(apierrors.NodeHeader), instance: get(apierrors.InstanceHeader),
	}, err
}

// checkHealth makes a health check as a stream, which shows the headers and the connection.
func checkHealth(ctx context.Context, conn grpc.ClientConnInterface) (grpc.ClientStream, error) {
	check, err := conn.NewStream(ctx, &grpc.StreamDesc{}, healthpb.Health_Check_FullMethodName)
	if err != nil {
		return nil, err
	}
	return check, errors.Join(sendCheck(check), check.RecvMsg(new(healthpb.HealthCheckResponse)))
}

// recheck is choose for callers without the lock.
func (p *clusterPinner) recheck() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.choose()
}

// choose chooses the cluster, and tells gRPC which replicas to use. The caller holds the lock.
func (p *clusterPinner) choose() {
	addresses := *p.policy.addresses.Load()
	now := time.Now()
	connected, failed := p.policy.connected()

	// gRPC reports no health for a replica whose connection has ended.
	maps.DeleteFunc(p.connected, func(r *replica, _ *identity) bool { return !connected[r] })
	p.observeChosen(now)

	first, answered := p.firstWithCluster(addresses)
	if first != nil && p.connected[first].cluster != p.chosen {
		wait := p.waitBeforeChange(first, len(addresses), answered+failed, now)
		if wait > 0 {
			p.timer.Reset(wait)
		} else {
			p.changeTo(first)
		}
	}

	p.policy.batch(p.reportStates)
}

// observeChosen notes whether a connected replica serves the chosen cluster.
func (p *clusterPinner) observeChosen(now time.Time) {
	wasServed := p.isServed
	p.isServed = false
	for r, id := range p.connected {
		if id.cluster != "" && id.cluster == p.chosen {
			p.isServed = true
			p.chosenAt = r.address
			p.bound = max(p.bound, id.bound)
		}
	}

	// If the cluster's last replica has just gone, the wait for its return begins now.
	if p.isServed || wasServed {
		p.seenAt = now
	}
}

// firstWithCluster returns the replica with the first address that has named a cluster, or nil. It
// also counts the replicas that have answered, with or without a cluster.
func (p *clusterPinner) firstWithCluster(addresses []string) (first *replica, answered int) {
	for r, id := range p.connected {
		if id.answered {
			answered++
		}
		if id.cluster != "" && (first == nil || isListedBefore(addresses, r, first)) {
			first = r
		}
	}
	return first, answered
}

func isListedBefore(addresses []string, r, other *replica) bool {
	return slices.Index(addresses, r.address) < slices.Index(addresses, other.address)
}

// waitBeforeChange returns how long the client still waits before it takes the cluster of a
// replica. An address is settled once its replica has answered, or connecting to it has failed.
func (p *clusterPinner) waitBeforeChange(
	to *replica, addresses, settled int, now time.Time,
) time.Duration {
	switch {
	case addresses == 1:
		// No other address can serve the former cluster.
		return 0
	case p.chosen == "" && settled < addresses:
		// An address earlier in the list may still answer.
		return firstClusterWait - now.Sub(p.startedAt)
	case p.chosen == "":
		return 0
	case p.isServed && p.connected[to].isLate:
		// The first choice was made without this address, which comes earlier in the list.
		return 0
	}

	// While the chosen cluster is served, seenAt is now, so this wait never ends.
	wait := max(otherClusterWait, p.bound)
	if c := p.policy.client; c != nil {
		wait = max(wait, time.Duration(c.streams.bound.Load()))
	}
	return wait - now.Sub(p.seenAt)
}

// changeTo chooses the cluster of a replica. It closes the connections to the former cluster,
// because their streams would go on.
func (p *clusterPinner) changeTo(r *replica) {
	next := p.connected[r]
	if p.chosen != "" {
		p.log().Warn("changing to another cluster", "address", r.address, "cluster", next.cluster,
			"former_address", p.chosenAt, "former_cluster", p.chosen)
		for _, id := range p.connected {
			if id.cluster == p.chosen && id.conn != nil {
				go id.conn.Close() //nolint:errcheck // it is discarded in any case
			}
		}
	}

	p.chosen = next.cluster
	p.chosenAt = r.address
	p.bound = next.bound
	p.isServed = true
}

// reportStates tells gRPC which of the ready replicas it may use.
func (p *clusterPinner) reportStates() {
	for r, id := range p.connected {
		awaitsChoice := id.cluster != "" && p.chosen == ""
		if id.updateState == nil || !id.answered || awaitsChoice {
			continue
		}

		state := balancer.SubConnState{ConnectivityState: connectivity.Ready}
		refusal := p.refuse(r, id)
		if refusal != nil {
			state.ConnectivityState = connectivity.TransientFailure
			state.ConnectionError = refusal
		}
		if id.reported == state.ConnectivityState {
			continue
		}

		id.reported = state.ConnectivityState
		if refusal != nil {
			p.log().Warn("refused a clone, or a server of another cluster", "error", refusal)
		}
		id.updateState(state)
	}
}

// refuse returns why a ready replica mustn't be used, or nil. It closes the connection to a clone
// that was in use, because its streams would go on.
func (p *clusterPinner) refuse(r *replica, id *identity) error {
	if id.cluster != "" && id.cluster != p.chosen {
		return fmt.Errorf("%s has cluster %s, but this client uses cluster %s of "+
			"%s: correct the list of addresses", r.address, id.cluster, p.chosen, p.chosenAt)
	}

	// Two addresses may lead to one process. Two processes with one node id are clones.
	first := p.firstOfNode(r)
	if p.connected[first].instance == id.instance {
		return nil
	}
	if id.reported == connectivity.Ready && id.conn != nil {
		go id.conn.Close() //nolint:errcheck // it is discarded in any case
	}
	return fmt.Errorf("%s and %s both run replica %s, so one has a copy of its "+
		"data: correct the list of addresses", r.address, first.address, id.node)
}

// firstOfNode returns the connected replica with r's node id whose address comes first.
func (p *clusterPinner) firstOfNode(r *replica) *replica {
	addresses := *p.policy.addresses.Load()
	own := p.connected[r]

	first := r
	for other, id := range p.connected {
		isSameNode := own.node != "" && id.node == own.node && id.cluster == own.cluster
		if isSameNode && isListedBefore(addresses, other, first) {
			first = other
		}
	}
	return first
}

func (p *clusterPinner) log() *slog.Logger {
	if p.policy.client == nil {
		return slog.Default()
	}
	return p.policy.client.mistakeLog()
}
