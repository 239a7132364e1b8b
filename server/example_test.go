package server_test

import (
	"context"
	"fmt"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/server"
	"github.com/consentd/consentd/server/transport"
)

// unreadyState is a State that is never ready. A real replica uses its cluster.Node instead.
type unreadyState struct{}

func (unreadyState) View(context.Context, consent.Consistency) (backend.View, error) {
	return backend.View{}, consent.ErrNotReady
}

func (unreadyState) Record(
	context.Context, *policy.Tenant, string, *rules.Buffer,
) (rules.Record, error) {
	return nil, consent.ErrNotReady
}

func (unreadyState) LostWrites() error { return nil }

func (unreadyState) Migrating() error { return nil }

// A server handles calls on its listeners until it is drained.
func Example() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	s, err := server.New(server.Options{State: unreadyState{}})
	if err != nil {
		fmt.Println(err)
		return
	}
	listener, err := transport.Listen(ctx, "127.0.0.1:0", transport.ListenOptions{})
	if err != nil {
		fmt.Println(err)
		return
	}
	served := make(chan error)
	go func() { served <- s.Serve(listener) }()
	fmt.Println("drained:", s.Drain(ctx))
	fmt.Println("served:", <-served)
	// Output:
	// drained: <nil>
	// served: <nil>
}
