package cluster

import (
	"context"
	"errors"
	"net"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/test/bufconn"

	"github.com/consentd/consentd/server"
)

// chaosAPIs serves the gRPC APIs of the running replicas to near caches over in-memory connections.
type chaosAPIs struct {
	net *testNet
	ids []string

	mu       sync.Mutex
	byID     map[string]*chaosAPI
	stopping sync.WaitGroup
}

// chaosAPI is the API server for a single lifetime of a replica.
type chaosAPI struct {
	node *Node
	conn *grpc.ClientConn
	stop func()
}

// api returns a replica's API, or nil if the replica is down.
func (a *chaosAPIs) api(id string) (*chaosAPI, error) {
	a.net.mu.Lock()
	node := a.net.nodes[id]
	a.net.mu.Unlock()
	a.mu.Lock()
	defer a.mu.Unlock()
	current := a.byID[id]
	if current != nil && current.node == node {
		return current, nil
	}
	if current != nil {
		a.stopping.Go(current.stop)
		delete(a.byID, id)
	}
	if node == nil {
		return nil, nil
	}
	current, err := newChaosAPI(node)
	if err == nil {
		a.byID[id] = current
	}
	return current, err
}

// runs reports whether the replica behind api is still running.
func (a *chaosAPIs) runs(id string, api *chaosAPI) bool {
	a.net.mu.Lock()
	defer a.net.mu.Unlock()
	return a.net.nodes[id] == api.node
}

func (a *chaosAPIs) close() {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, api := range a.byID {
		api.stop()
	}
	a.stopping.Wait()
}

func newChaosAPI(node *Node) (*chaosAPI, error) {
	api, err := server.New(server.Options{
		State: node, Records: node, Policies: node, Watching: node, Now: node.options.Now,
	})
	if err != nil {
		return nil, err
	}
	listener := bufconn.Listen(1 << 20)
	served := make(chan error, 1)
	go func() { served <- api.Serve(listener) }()
	conn, err := grpc.NewClient(
		"passthrough:///replica", grpc.WithTransportCredentials(insecure.NewCredentials()),
		grpc.WithContextDialer(func(ctx context.Context, _ string) (net.Conn, error) {
			return listener.DialContext(ctx)
		}),
	)
	if err != nil {
		return nil, err
	}
	return &chaosAPI{node, conn, func() {
		_ = conn.Close()
		cancelled, cancel := context.WithCancel(context.Background())
		cancel()
		if err := errors.Join(api.Drain(cancelled), <-served); err != nil &&
			!errors.Is(err, context.Canceled) {
			panic(err)
		}
	}}, nil
}
