package peerrpc_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/server/peerrpc"
)

// exampleReplica is a stub Backend. A real replica uses its cluster.Node instead.
type exampleReplica struct{ peerrpc.Backend }

func (exampleReplica) Term(context.Context) (uint64, error) { return 7, nil }

// Propose rejects commands, because this replica isn't the leader.
func (exampleReplica) Propose(context.Context, [][]byte) ([][]byte, error) {
	return nil, fmt.Errorf("%w: a new one is being elected", consent.ErrNoLeader)
}

// Replicas call each other over connections dialed by package cluster. Errors from a remote replica
// can be matched with errors.Is.
func Example() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", "127.0.0.1:0")
	if err != nil {
		fmt.Println(err)
		return
	}
	s, err := peerrpc.NewServer(peerrpc.ServerOptions{Backend: exampleReplica{}})
	if err != nil {
		fmt.Println(err)
		return
	}
	served := make(chan error)
	go func() { served <- s.Serve(listener) }()
	peers := peerrpc.NewClient(peerrpc.ClientOptions{
		Dial: func(ctx context.Context, _, address string) (net.Conn, error) {
			return new(net.Dialer).DialContext(ctx, "tcp", address)
		},
	})
	other := peerrpc.Peer{ID: "b", Address: listener.Addr().String()}

	fmt.Println(peers.Term(ctx, other))
	_, err = peers.Propose(ctx, other, [][]byte{[]byte("a command")})
	fmt.Println("no leader:", errors.Is(err, consent.ErrNoLeader), "- unreached:",
		errors.Is(err, consent.ErrUnreached))
	fmt.Println("stopped:", errors.Join(s.Stop(ctx), <-served))
	fmt.Println("closed:", peers.Close())
	// Output:
	// 7 <nil>
	// no leader: true - unreached: false
	// stopped: <nil>
	// closed: <nil>
}
