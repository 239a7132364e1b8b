package people

import (
	"context"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"sync/atomic"
	"testing"
	"time"
	"uuid"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server"
	"github.com/consentd/consentd/server/transport"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// TestMain lowers the default number of property checks, because each one writes to a server. Use
// -rapid.checks to override it.
func TestMain(m *testing.M) {
	flag.Parse()
	checks := "30"
	if !testlong.Full() {
		checks = "10"
	}
	if f := flag.Lookup("rapid.checks"); f.Value.String() == f.DefValue {
		if err := f.Value.Set(checks); err != nil {
			panic(err)
		}
	}
	os.Exit(m.Run())
}

// fixture is a test server with isolated state.
type fixture struct {
	node   *cluster.Node
	client *client.Client
	number atomic.Int64 // number of the newest tenant
}

func newFixture(tb testing.TB) *fixture {
	tb.Helper()
	var err error
	f := &fixture{}
	f.node, err = cluster.Open(tb.Context(), cluster.Options{
		InMemory: true, MaxStaleness: time.Minute, // tolerate a loaded test machine
		Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		if err := f.node.Close(); err != nil {
			tb.Error(err)
		}
	})
	testwait.For(tb, "the node to be ready", func() bool { return f.node.Ready() == nil })
	f.client = f.serve(tb, "unix://"+testnet.SocketPath(tb))
	return f
}

// serve starts a server that runs until the test ends, and returns a client for it.
func (f *fixture) serve(tb testing.TB, address string) *client.Client {
	tb.Helper()
	s, err := server.New(server.Options{
		State: f.node, Records: f.node, Policies: f.node, Watching: f.node, Ready: f.node.Ready,
		Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		tb.Fatal(err)
	}
	listener, err := transport.Listen(tb.Context(), address, transport.ListenOptions{})
	if err != nil {
		tb.Fatal(err)
	}
	served := make(chan error, 1)
	go func() { served <- s.Serve(listener) }()
	tb.Cleanup(func() {
		if err := s.Drain(context.Background()); err != nil {
			tb.Error(err)
		}
		if err := <-served; err != nil {
			tb.Error(err)
		}
	})
	ctx, cancel := context.WithTimeout(tb.Context(), time.Minute) // Dial's default timeout is 5s
	defer cancel()
	c, err := client.Dial(ctx, address, client.WithTimeout(time.Minute),
		client.WithLogger(slog.New(slog.DiscardHandler)))
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(c.Close)
	return c
}

// fataler is a *testing.T or a *rapid.T.
type fataler interface{ Fatalf(string, ...any) }

// testTenant wraps a Tenant with helpers that fail the test on an error.
type testTenant struct{ *Tenant }

// tenant returns a new tenant with a policy.
func (f *fixture) tenant(t fataler, policy string) testTenant {
	name := fmt.Sprint("tenant-", f.number.Add(1))
	_, _, err := f.node.PutPolicy(context.Background(), backend.PolicyPut{
		Tenant: name, RequestID: backend.RequestID(uuid.NewV7()),
		Document: []byte(policy),
	})
	if err != nil {
		t.Fatalf("PutPolicy(): %v; policy:\n%s", err, policy)
	}
	return testTenant{&Tenant{
		Client: f.client.ForTenant(name), Name: name,
		Consistency: &consentv1.Consistency{
			Requirement: &consentv1.Consistency_FullyConsistent{FullyConsistent: true},
		},
	}}
}

func (tenant testTenant) write(t fataler, events ...*consentv1.Event) {
	_, err := tenant.Client.Write(context.Background(), &consentv1.WriteEventsRequest{Events: events})
	if err != nil {
		t.Fatalf("Write(): %v", err)
	}
}

func (tenant testTenant) read(t fataler, ids ...string) *File {
	file, err := tenant.Read(context.Background(), ids...)
	if err != nil {
		t.Fatalf("Read(%q): %v", ids, err)
	}
	return file
}

// eventOn returns an event for id that occurred the given number of days after 1 March 2026.
func eventOn(
	id string, kind consentv1.EventKind, day int, permissions ...string,
) *consentv1.Event {
	e := &consentv1.Event{Subject: id, Kind: kind, OccurredAt: onDay(day)}
	if len(permissions) > 0 {
		e.Scope = &consentv1.Scope{Permissions: permissions}
	}
	return e
}

func onDay(day int) *timestamppb.Timestamp {
	return timestamppb.New(time.Date(2026, 3, 1+day, 9, 30, 0, 0, time.UTC))
}
