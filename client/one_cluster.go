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
// or its machine was set up anew, and then some answers would lack what people have said elsewhere,
// and opt-outs would be recorded where nobody asks. So a replica is used once it has said to which
// cluster it belongs, unless its version can't.
//
// At the start, the cluster is that of the first address, also if this one answers later. After
// that, the client changes only to a cluster that has taken an address of its own, as a new
// installation or 'force-new' does, and only if no other replica has the former one.
const (
	// How long the first replicas wait for those at the other addresses.
	firstClusterWait = 200 * time.Millisecond
	// How long none of several addresses has the client's cluster before that is replaced. It is the
	// default staleness bound, after which nobody relies on an older answer.
	otherClusterWait = 2 * time.Second
	// The time between two questions to a replica that can't say its cluster yet.
	clusterRetry = 100 * time.Millisecond
)

// oneCluster shows gRPC only the ready replicas of one cluster.
type oneCluster struct {
	policy *lbPolicy

	mu     sync.Mutex // also held while gRPC is told
	ready  map[*replica]*identity
	had    map[string]string // the cluster that each address had last
	chosen string            // the id of the cluster; empty before there is one
	isHere bool              // whether a ready replica belongs to it
	seenAt time.Time         // when one last did; of the first replica before there was one
	timer  *time.Timer       // for the end of a wait
}

// identity is what is known of a replica that can answer.
type identity struct {
	tell     func(balancer.SubConnState)
	answered bool
	cluster  string // empty if its version doesn't say it
	before   string // what its address had before
	told     connectivity.State
}

// update passes the health of a replica on. A ready one of several is asked for its cluster first.
func (o *oneCluster) update(r *replica, s balancer.SubConnState, tell func(balancer.SubConnState)) {
	o.mu.Lock()
	defer o.mu.Unlock()
	delete(o.ready, r)
	if s.ConnectivityState != connectivity.Ready || len(*o.policy.addresses.Load()) == 1 {
		tell(s)
		o.choose()
		return
	}
	said := &identity{tell: tell}
	o.ready[r] = said
	go o.ask(r, said)
}

// ask asks a ready replica for its cluster until it says it.
func (o *oneCluster) ask(r *replica, said *identity) {
	for {
		cluster, err := r.askCluster()
		o.mu.Lock()
		isReady := o.ready[r] == said
		if isReady && err == nil {
			said.answered, said.cluster, said.before = true, cluster, o.had[r.address]
			o.had[r.address] = cmp.Or(cluster, said.before)
			o.choose()
		}
		o.mu.Unlock()
		if !isReady || err == nil {
			return
		}
		select {
		case <-time.After(clusterRetry):
		case <-o.policy.done:
			return
		}
	}
}

// askCluster returns the id of the replica's cluster, or an empty text if its version doesn't say
// it.
func (r *replica) askCluster() (string, error) {
	calls, release := r.calls()
	defer release()
	ctx, cancel := context.WithTimeout(context.Background(), connectTimeout)
	defer cancel()
	check, err := calls.NewStream(ctx, &grpc.StreamDesc{}, healthpb.Health_Check_FullMethodName)
	if err == nil {
		err = errors.Join(sendCheck(check), check.RecvMsg(new(healthpb.HealthCheckResponse)))
	}
	if status.Code(err) == codes.Unimplemented {
		return "", nil
	} else if err != nil {
		return "", err
	}
	header, err := check.Header()
	id := header.Get(apierrors.ClusterHeader)
	if len(id) == 1 && id[0] == "" {
		err = errors.New("the sidecar doesn't know its cluster yet")
	}
	return strings.Join(id, ""), err
}

func (o *oneCluster) recheck() {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.choose()
}

// choose chooses the cluster, and tells gRPC which replicas to use. The caller holds the lock.
func (o *oneCluster) choose() {
	addresses := *o.policy.addresses.Load()
	connected, answered := o.policy.connected()
	own := slices.IndexFunc(addresses, func(a string) bool { return o.had[a] == o.chosen })
	var next *replica // that the client may change to
	wait, isHere := otherClusterWait, false
	for r, said := range o.ready {
		if !connected[r] {
			delete(o.ready, r) // gRPC says no more of its health
			continue
		}
		if said.answered {
			answered++
		}
		isHere = isHere || said.cluster != "" && said.cluster == o.chosen
		order := slices.Index(addresses, r.address)
		isFirst := said.before == "" && order < own
		if said.cluster == "" || said.cluster == o.chosen ||
			o.chosen != "" && !isFirst && said.before != o.chosen ||
			next != nil && slices.Index(addresses, next.address) < order {
			continue
		}
		if next = r; isFirst {
			wait = 0
		}
	}
	switch {
	case o.chosen == "":
		wait = firstClusterWait
		if answered >= len(addresses) {
			wait = 0
		}
	case isHere && wait > 0:
		next = nil
	}
	if isHere || o.isHere || o.seenAt.IsZero() {
		o.seenAt = time.Now()
	}
	o.isHere = isHere
	if left := wait - time.Since(o.seenAt); next != nil && left > 0 {
		o.timer.Reset(left)
	} else if next != nil {
		cluster := o.ready[next].cluster
		if o.chosen != "" {
			o.log().Warn("changing to another cluster", "address", next.address, "cluster", cluster,
				"before", o.chosen)
		}
		o.chosen, o.isHere = cluster, true
	}
	for r, said := range o.ready {
		s := balancer.SubConnState{ConnectivityState: connectivity.Ready}
		if said.cluster != "" && said.cluster != o.chosen {
			if o.chosen == "" {
				continue // it waits for the others
			}
			s.ConnectivityState = connectivity.TransientFailure
			s.ConnectionError = fmt.Errorf("%s belongs to cluster %s, and the other addresses to %s: "+
				"correct the list of addresses", r.address, said.cluster, o.chosen)
		}
		if said.answered && said.told != s.ConnectivityState {
			if said.told = s.ConnectivityState; s.ConnectionError != nil {
				o.log().Warn("a server is left out", "error", s.ConnectionError)
			}
			said.tell(s)
		}
	}
}

func (o *oneCluster) log() *slog.Logger {
	if o.policy.client == nil {
		return slog.Default()
	}
	return o.policy.client.mistakeLog()
}
