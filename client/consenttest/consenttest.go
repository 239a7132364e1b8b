// Package consenttest runs an in-memory consentd server inside a test:
//
//	func TestNewsletter(t *testing.T) {
//		consentd := consenttest.Start(t, policy)
//		shop := NewShop(consentd.Client)
//		...
//	}
//
// A server starts within milliseconds, so each test can have its own.
//
// This package is part of the supported Go API, with client, consent and proto/consent/v1.
package consenttest

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"
	"uuid"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/lib/yamlfile"
	"github.com/consentd/consentd/server"
	"github.com/consentd/consentd/server/transport"
)

// timeout limits startup and shutdown, with a margin for busy machines.
const timeout = 30 * time.Second

// Server is a running server. Its Client is for the tenant "default".
type Server struct {
	*client.Client
	Addr string // the address of the gRPC API, as host:port
	URL  string // the URL of the HTTP API, such as http://127.0.0.1:40321

	node   *cluster.Node
	server *server.Server
	served chan error

	closeOnce sync.Once
	closeErr  error
}

// Start starts a server with the given YAML policy, and stops it when the test ends. It fails the
// test if the server doesn't start.
func Start(tb testing.TB, policy string) *Server {
	tb.Helper()
	s, err := New(policy)
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		if err := s.Close(); err != nil {
			tb.Error(err)
		}
	})
	return s
}

// New is like Start, for code without a testing.TB, such as TestMain. The caller must call Close.
func New(policy string) (_ *Server, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()

	s := &Server{}
	defer func() {
		if err != nil {
			err = fmt.Errorf("consenttest: %w", errors.Join(err, s.Close()))
		}
	}()

	document, err := yamlfile.Read(strings.NewReader(policy))
	if err != nil {
		return nil, err
	}

	if s.node, err = cluster.Open(ctx, cluster.Options{InMemory: true}); err != nil {
		return nil, err
	}
	// Wait for leader election by requesting a fully consistent view.
	if _, err := s.node.View(ctx, consent.Consistency{Full: true}); err != nil {
		return nil, err
	}
	if _, _, err := s.node.PutPolicy(ctx, backend.PolicyPut{
		Tenant:    "default",
		RequestID: backend.RequestID(uuid.NewV7()),
		Document:  document,
	}); err != nil {
		return nil, err
	}

	api, err := transport.Listen(ctx, "127.0.0.1:0", transport.ListenOptions{})
	if err != nil {
		return nil, err
	}
	web, err := transport.Listen(ctx, "127.0.0.1:0", transport.ListenOptions{})
	if err != nil {
		return nil, errors.Join(err, api.Close())
	}

	if s.server, err = server.New(server.Options{
		State:    s.node,
		Records:  s.node,
		Policies: s.node,
		Cluster:  s.node,
		Watching: s.node,
		Ready:    s.node.Ready,
		Logger:   slog.New(slog.DiscardHandler),
		HTTP:     &server.HTTPOptions{Listener: web},
	}); err != nil {
		return nil, errors.Join(err, api.Close(), web.Close())
	}
	s.Addr, s.URL = api.Addr().String(), "http://"+web.Addr().String()
	s.served = make(chan error, 1)
	go func() { s.served <- s.server.Serve(api) }()

	s.Client, err = client.Dial(ctx, s.Addr)
	return s, err
}

// Close stops the server and deletes its data. It also closes the Server's own client, so to
// simulate an outage, use a client that you dialed to Addr. Repeated and concurrent calls wait for
// the first call, and return its result.
func (s *Server) Close() error {
	s.closeOnce.Do(func() { s.closeErr = s.stop() })
	return s.closeErr
}

func (s *Server) stop() error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()

	var errs []error
	if s.Client != nil {
		s.Client.Close()
	}
	if s.served != nil {
		errs = append(errs, s.server.Drain(ctx), <-s.served)
	}
	if s.node != nil {
		errs = append(errs, s.node.Close())
	}
	return errors.Join(errs...)
}
