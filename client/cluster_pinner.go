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
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/internal/api/apierrors"
	"google.golang.org/grpc"
	"google.golang.org/grpc/balancer"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
)

// A client is pinned to the first cluster that it uses, until its process restarts. Another cluster
// wouldn't have the existing opt-outs, and new opt-outs sent to it would be lost. A client can
// reach one if an address was copied from a test environment, or a replica restarted without its
// volume. A server is therefore used only after it has reported its cluster id, or has responded
// without one.
//
// The only exception is a development server, whose cluster id changes on every restart.
const (
	// firstClusterWait is how long the initial choice waits for all addresses to respond. The
	// cluster of the first listed address wins.
	firstClusterWait = 200 * time.Millisecond
	// clusterRetry is the polling interval for a replica that has no cluster id yet.
	clusterRetry = 100 * time.Millisecond
)

// clusterPinner restricts gRPC to the ready replicas of a single cluster.
type clusterPinner struct {
	policy *lbPolicy
	// mismatch, if non-nil, is the error that calls fail with because all connected servers belong
	// to other clusters.
	mismatch atomic.Pointer[error]

	mu        sync.Mutex // also held while gRPC's listeners run
	connected map[*replica]*identity
	startedAt time.Time   // when the first replica answered
	timer     *time.Timer // calls recheck when firstClusterWait ends

	chosen        string // the id of the client's cluster; empty before the first choice
	chosenAddress string // the address that most recently served the chosen cluster
}

func newClusterPinner(policy *lbPolicy) *clusterPinner {
	p := &clusterPinner{policy: policy, connected: map[*replica]*identity{}}
	p.timer = time.AfterFunc(time.Hour, p.recheck) // placeholder delay; chooseFirst resets it
	return p
}

// inherit copies the pinned cluster from former, before p is first used. This preserves the pin
// when gRPC rebuilds the balancer after the connection was idle.
func (p *clusterPinner) inherit(former *clusterPinner) {
	former.mu.Lock()
	defer former.mu.Unlock()
	p.chosen = former.chosen
	p.chosenAddress = former.chosenAddress
}

// identity tracks a connected replica's cluster identity. It is replaced on each health change.
type identity struct {
	// updateState is gRPC's health listener. It is nil if the replica's health was already
	// forwarded to gRPC.
	updateState func(balancer.SubConnState)
	reported    connectivity.State // the last state passed to updateState

	answered bool
	clusterAnswer
}

// clusterAnswer holds a replica's identity headers. A missing header is empty.
type clusterAnswer struct {
	cluster        string
	node, instance string // node is empty for a sidecar
	isServing      bool
	conn           *trackedConn
}

// update forwards a replica's health to gRPC. A ready replica must report its cluster id first,
// unless it is the only address and no cluster is pinned yet.
func (p *clusterPinner) update(
	r *replica, health balancer.SubConnState, listener func(balancer.SubConnState),
) {
	p.mu.Lock()
	defer p.mu.Unlock()

	id := new(identity)
	isReady := health.ConnectivityState == connectivity.Ready
	isOnlyCandidate := p.chosen == "" && len(*p.policy.addresses.Load()) <= 1
	if isReady && !isOnlyCandidate {
		id.updateState = listener
	} else {
		listener(health)
	}
	p.connected[r] = id

	// Unready replicas are queried too, because they affect the initial choice.
	if health.ConnectivityState != connectivity.Connecting {
		go p.ask(r, id, isReady)
	}
	p.choose()
}

// ask fetches a replica's cluster id. If the replica is ready, it retries until it succeeds.
func (p *clusterPinner) ask(r *replica, id *identity, isReady bool) {
	for {
		answer, err := r.askCluster()
		if answer.instance != "" {
			r.isSidecar.Store(answer.node == "")
		}

		p.mu.Lock()
		isCurrent := p.connected[r] == id // false if a health change superseded this lookup
		// With gRPC's health checks disabled, a starting replica appears ready. It has no cluster
		// id yet, and must not be mistaken for a server that never sends one.
		isStarting := p.chosen != "" && answer.cluster == "" && !answer.isServing
		isAnswered := err == nil && !isStarting
		if isCurrent && isAnswered {
			p.accept(id, answer)
		}
		p.mu.Unlock()
		if !isCurrent || !isReady || isAnswered {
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
func (p *clusterPinner) accept(id *identity, answer clusterAnswer) {
	id.answered = true
	id.clusterAnswer = answer
	p.startedAt = cmp.Or(p.startedAt, time.Now())
	p.choose()
}

// askCluster reads the replica's cluster id from the headers of a health check. It also records the
// replica's client count, and the round-trip time that the picker needs before the first call.
func (r *replica) askCluster() (clusterAnswer, error) {
	calls, release := r.pinnedConn()
	defer release()
	ctx, cancel := context.WithTimeout(context.Background(), connectTimeout)
	defer cancel()

	began := time.Now()
	response := new(healthpb.HealthCheckResponse)
	check, err := checkHealth(ctx, calls, response)
	if err == nil || status.Code(err) == codes.Unimplemented {
		r.health.Measured(time.Since(began))
	}
	if status.Code(err) == codes.Unimplemented {
		// A server without a health service can't report its cluster id.
		return clusterAnswer{isServing: true}, nil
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

	return clusterAnswer{
		cluster:   get(apierrors.ClusterHeader),
		conn:      r.conn.Load(),
		node:      get(apierrors.NodeHeader),
		instance:  get(apierrors.InstanceHeader),
		isServing: response.GetStatus() == healthpb.HealthCheckResponse_SERVING,
	}, err
}

// checkHealth runs a health check through the streaming API, which exposes the response headers and
// the connection.
func checkHealth(
	ctx context.Context, conn grpc.ClientConnInterface, response *healthpb.HealthCheckResponse,
) (grpc.ClientStream, error) {
	check, err := conn.NewStream(ctx, &grpc.StreamDesc{}, healthpb.Health_Check_FullMethodName)
	if err != nil {
		return nil, err
	}
	return check, errors.Join(sendCheck(check), check.RecvMsg(response))
}

// recheck acquires the lock and calls choose.
func (p *clusterPinner) recheck() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.choose()
}

// choose chooses the cluster, and tells gRPC which replicas to use. The caller holds the lock.
func (p *clusterPinner) choose() {
	addresses := *p.policy.addresses.Load()
	connected, failed := p.policy.connected()

	// Remove disconnected replicas here, because gRPC sends no health update for them.
	maps.DeleteFunc(p.connected, func(r *replica, _ *identity) bool { return !connected[r] })

	var mismatch *error
	switch first, answered := p.firstWithCluster(addresses); {
	case first == nil, p.observeChosen():
		// Nothing to do: no replica has reported a cluster, or the pinned one is connected.
	case p.chosen == "":
		p.chooseFirst(first, answered+failed < len(addresses))
	case isDevCluster(p.chosen) && isDevCluster(p.connected[first].cluster):
		p.log().Info("development server has restarted without its data", "address", first.address)
		p.pin(first)
	default:
		mismatch = new(p.otherClusterError(first))
	}
	p.mismatch.Store(mismatch)

	p.policy.batch(p.reportStates)
}

func isDevCluster(id string) bool { return strings.HasPrefix(id, apierrors.DevClusterPrefix) }

// observeChosen reports whether a connected replica serves the chosen cluster, and records its
// address.
func (p *clusterPinner) observeChosen() bool {
	for r, id := range p.connected {
		if id.cluster != "" && id.cluster == p.chosen {
			p.chosenAddress = r.address
			return true
		}
	}
	return false
}

// firstWithCluster returns the first replica, in address order, that has reported a cluster id, or
// nil. It also counts the replicas that have responded, with or without an id.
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

// chooseFirst pins r's cluster, unless an earlier address in the list may still respond. hasPending
// reports whether an address has neither responded nor failed to connect.
func (p *clusterPinner) chooseFirst(r *replica, hasPending bool) {
	if wait := firstClusterWait - time.Since(p.startedAt); hasPending && wait > 0 {
		p.timer.Reset(wait)
		return
	}
	p.pin(r)
}

// pin pins the client to r's cluster.
func (p *clusterPinner) pin(r *replica) {
	p.chosen = p.connected[r].cluster
	p.chosenAddress = r.address
}

// otherClusterError returns the error for a replica of another cluster.
func (p *clusterPinner) otherClusterError(r *replica) error {
	return apierrors.OtherCluster(r.address, p.connected[r].cluster, p.chosenAddress, p.chosen)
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
		if refusal != nil && p.mayWarn(refusal) {
			p.log().Warn("refused a clone, or a server of another cluster",
				"error", apierrors.WithText(apierrors.ErrForeignServer, refusal.Error()))
		}
		id.updateState(state)
	}
}

// refuse returns why a ready replica must not be used, or nil. If a replica in use turns out to be
// a clone, refuse closes its connection to end the open streams.
func (p *clusterPinner) refuse(r *replica, id *identity) error {
	if id.cluster != "" && id.cluster != p.chosen {
		return p.otherClusterError(r)
	}

	// Two addresses may report the same node id if they reach the same process. If the instance ids
	// differ, the replica has been cloned.
	first := p.firstOfNode(r)
	if p.connected[first].instance == id.instance {
		return nil
	}
	if id.reported == connectivity.Ready && id.conn != nil {
		go id.conn.Close() //nolint:errcheck // it is discarded in any case
	}
	return fmt.Errorf("cloned replica detected: %s and %s both run replica %s: "+
		"correct the list of addresses", r.address, first.address, id.node)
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

// mayWarn rate-limits the warning about a refused server, which every redial would repeat.
func (p *clusterPinner) mayWarn(refusal error) bool {
	return p.policy.client == nil || p.policy.client.warnLimiter.Allow(refusal.Error())
}

func (p *clusterPinner) log() *slog.Logger {
	if p.policy.client == nil {
		return slog.Default()
	}
	return p.policy.client.warnLog()
}
