package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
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
	// How long the first replicas wait for those at the other addresses.
	firstClusterWait = 200 * time.Millisecond
	// How long none of several addresses has the client's cluster before that is replaced, at least.
	// A longer staleness bound takes its place: until then, callers rely on the former answers.
	otherClusterWait = 2 * time.Second
	// The time between two questions to a replica that can't name its cluster yet.
	clusterRetry = 100 * time.Millisecond
)

// oneCluster shows gRPC only the ready replicas of one cluster.
type oneCluster struct {
	policy *lbPolicy

	mu        sync.Mutex // also held while gRPC is told
	connected map[*replica]*identity
	chosen    string          // the id of the cluster; empty before there is one
	chosenAt  string          // the address that had it last
	bound     time.Duration   // the longest staleness bound that its replicas have named
	isHere    bool            // whether a connected replica belongs to it
	startedAt time.Time       // when the first replica answered
	answered  map[string]bool // the addresses that have ever named a cluster
	seenAt    time.Time       // when a connected replica last belonged to it
	timer     *time.Timer     // for the end of a wait
}

// identity is what is known of a connected replica.
type identity struct {
	tell     func(balancer.SubConnState) // nil if the replica isn't ready
	told     connectivity.State
	answered bool
	isLate   bool // the first answer of its address, shortly after the start
	clusterAnswer
}

// clusterAnswer is what a replica says of its cluster. Older versions leave it empty.
type clusterAnswer struct {
	cluster        string
	node, instance string // node is empty for a sidecar
	bound          time.Duration
	conn           *trackedConn
}

// update passes the health of a replica on. A ready one of several has to name its cluster first.
func (o *oneCluster) update(r *replica, s balancer.SubConnState, tell func(balancer.SubConnState)) {
	o.mu.Lock()
	defer o.mu.Unlock()
	said := new(identity)
	if s.ConnectivityState == connectivity.Ready && len(*o.policy.addresses.Load()) > 1 {
		said.tell = tell
	} else {
		tell(s)
	}
	if o.connected[r] = said; s.ConnectivityState != connectivity.Connecting {
		go o.ask(r, said, s.ConnectivityState == connectivity.Ready)
	}
	o.choose()
}

// ask asks a replica for its cluster. A ready one is asked until it answers.
func (o *oneCluster) ask(r *replica, said *identity, isReady bool) {
	for {
		answer, err := r.askCluster()
		o.mu.Lock()
		isCurrent := o.connected[r] == said
		if isCurrent && err == nil {
			said.answered, said.clusterAnswer = true, answer
			o.startedAt = cmp.Or(o.startedAt, time.Now())
			said.isLate = !o.answered[r.address] && time.Since(o.startedAt) < otherClusterWait
			o.answered[r.address] = true
			o.choose()
			said.isLate = false
		}
		o.mu.Unlock()
		if !isCurrent || !isReady || err == nil {
			return
		}
		select {
		case <-time.After(clusterRetry):
		case <-o.policy.done:
			return
		}
	}
}

// askCluster makes a health check, whose headers name the replica's cluster.
func (r *replica) askCluster() (clusterAnswer, error) {
	calls, release := r.calls()
	defer release()
	ctx, cancel := context.WithTimeout(context.Background(), connectTimeout)
	defer cancel()
	check, err := calls.NewStream(ctx, &grpc.StreamDesc{}, healthpb.Health_Check_FullMethodName)
	if err == nil {
		err = errors.Join(sendCheck(check), check.RecvMsg(new(healthpb.HealthCheckResponse)))
	}
	if status.Code(err) == codes.Unimplemented {
		return clusterAnswer{}, nil
	} else if err != nil {
		return clusterAnswer{}, err
	}
	header, err := check.Header()
	id := header.Get(apierrors.ClusterHeader)
	if len(id) == 1 && id[0] == "" {
		err = errors.New("the sidecar doesn't know its cluster yet")
	}
	get := func(name string) string { return strings.Join(header.Get(name), "") }
	bound, _ := time.ParseDuration(get(apierrors.BoundHeader)) // or 0
	return clusterAnswer{
		cluster: get(apierrors.ClusterHeader), bound: bound, conn: connOf(check.Context()),
		node: get(apierrors.NodeHeader), instance: get(apierrors.InstanceHeader),
	}, err
}

func (o *oneCluster) recheck() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.choose()
}

// choose chooses the cluster, and tells gRPC which replicas to use. The caller holds the lock.
func (o *oneCluster) choose() {
	addresses, now := *o.policy.addresses.Load(), time.Now()
	connected, settled := o.policy.connected()
	var first *replica // with a cluster, in the order of the addresses
	wasHere := o.isHere
	o.isHere = false
	for r, said := range o.connected {
		if !connected[r] {
			delete(o.connected, r) // gRPC says no more of its health
			continue
		}
		if said.answered {
			settled++
		}
		if said.cluster == "" {
			continue
		}
		if said.cluster == o.chosen {
			o.isHere, o.chosenAt, o.bound = true, r.address, max(o.bound, said.bound)
		}
		if first == nil || slices.Index(addresses, r.address) < slices.Index(addresses, first.address) {
			first = r
		}
	}
	if o.isHere || wasHere {
		o.seenAt = now
	}
	if first != nil && o.connected[first].cluster != o.chosen {
		var wait time.Duration
		switch {
		case len(addresses) == 1: // no other address can have the former cluster
		case o.chosen == "" && settled < len(addresses):
			wait = firstClusterWait - now.Sub(o.startedAt)
		case o.chosen == "", o.isHere && o.connected[first].isLate:
		default:
			wait = max(otherClusterWait, o.bound)
			if c := o.policy.client; c != nil {
				wait = max(wait, time.Duration(c.streams.bound.Load()))
			}
			wait -= now.Sub(o.seenAt)
		}
		if wait > 0 {
			o.timer.Reset(wait)
		} else {
			o.changeTo(first)
		}
	}
	o.tellAll()
}

// changeTo chooses the cluster of a replica. It closes the connections to the former cluster,
// because their streams would go on.
func (o *oneCluster) changeTo(r *replica) {
	cluster := o.connected[r].cluster
	if o.chosen != "" {
		o.log().Warn("changing to another cluster", "address", r.address, "cluster", cluster,
			"former_address", o.chosenAt, "former_cluster", o.chosen)
	}
	for _, said := range o.connected {
		if o.chosen != "" && said.cluster == o.chosen && said.conn != nil {
			go said.conn.Close() //nolint:errcheck // it is given up in any case
		}
	}
	o.chosen, o.chosenAt, o.isHere, o.bound = cluster, r.address, true, o.connected[r].bound
}

// tellAll tells gRPC which of the ready replicas belong to the chosen cluster.
func (o *oneCluster) tellAll() {
	for r, said := range o.connected {
		if said.tell == nil || !said.answered || said.cluster != "" && o.chosen == "" {
			continue
		}
		s := balancer.SubConnState{ConnectivityState: connectivity.Ready}
		if said.cluster != "" && said.cluster != o.chosen {
			s.ConnectivityState = connectivity.TransientFailure
			s.ConnectionError = fmt.Errorf("%s has cluster %s, but this client uses cluster %s of "+
				"%s: correct the list of addresses", r.address, said.cluster, o.chosen, o.chosenAt)
		} else if first := o.firstOfNode(r); o.connected[first].instance != said.instance {
			s.ConnectivityState = connectivity.TransientFailure
			s.ConnectionError = fmt.Errorf("%s and %s both run replica %s, so one has a copy of its "+
				"data: correct the list of addresses", r.address, first.address, said.node)
			if said.told == connectivity.Ready && said.conn != nil { // its streams would go on
				go said.conn.Close() //nolint:errcheck // it is given up in any case
			}
		}
		if said.told != s.ConnectivityState {
			if said.told = s.ConnectivityState; s.ConnectionError != nil {
				o.log().Warn("refused a clone, or a server of another cluster",
					"error", s.ConnectionError)
			}
			said.tell(s)
		}
	}
}

// firstOfNode returns the connected replica with r's node id whose address comes first.
func (o *oneCluster) firstOfNode(r *replica) *replica {
	addresses, own := *o.policy.addresses.Load(), o.connected[r]
	for other, said := range o.connected {
		if own.node != "" && said.node == own.node && said.cluster == own.cluster &&
			slices.Index(addresses, other.address) < slices.Index(addresses, r.address) {
			r = other
		}
	}
	return r
}

func (o *oneCluster) log() *slog.Logger {
	if o.policy.client == nil {
		return slog.Default()
	}
	return o.policy.client.mistakeLog()
}
