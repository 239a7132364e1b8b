package client

import (
	"context"
	"errors"
	"net"
	"net/url"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/serviceconfig"
	"google.golang.org/grpc/status"
)

// fakeResolverConn records the updates of a resolver.
type fakeResolverConn struct {
	mu        sync.Mutex
	addresses []string
	updates   int
	err       error
}

// state returns the last addresses, the number of updates and the last error.
func (c *fakeResolverConn) state() (addresses []string, updates int, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.addresses), c.updates, c.err
}

// fakeDNS returns a configurable result for DNS lookups.
type fakeDNS struct {
	mu    sync.Mutex
	found []string
	err   error
}

func (a *fakeDNS) set(err error, found ...string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.found, a.err = found, err
}

func (a *fakeDNS) lookup() ([]string, error) {
	a.mu.Lock()
	defer a.mu.Unlock()
	return slices.Clone(a.found), a.err
}

func (c *fakeResolverConn) UpdateState(s resolver.State) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.addresses, c.updates = nil, c.updates+1
	for _, e := range s.Endpoints {
		c.addresses = append(c.addresses, e.Addresses[0].Addr)
	}
	return nil
}

func (c *fakeResolverConn) ReportError(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.err = err
}

func (c *fakeResolverConn) NewAddress([]resolver.Address)                        {}
func (c *fakeResolverConn) ParseServiceConfig(string) *serviceconfig.ParseResult { return nil }

// newTestResolver returns a resolver that uses a fake lookup, and a connection that records the
// resolver's updates.
func newTestResolver(
	t *testing.T, endpoint string, lookup func() ([]string, error),
) (resolver.Resolver, *fakeResolverConn) {
	t.Helper()
	conn := new(fakeResolverConn)
	n := dnsBuilder{func(context.Context, string) ([]string, error) { return lookup() }}
	r, err := n.Build(resolver.Target{URL: url.URL{Scheme: "dns", Path: "/" + endpoint}}, conn,
		resolver.BuildOptions{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(r.Close)
	return r, conn
}

// TestNamesAreResolvedAgain checks that DNS names are re-resolved periodically and after a
// connection failure.
func TestNamesAreResolvedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		names := &fakeDNS{found: []string{"10.0.0.1", "10.0.0.2"}}
		r, conn := newTestResolver(t, "replicas.example:7433", names.lookup)
		wants := func(when string, want ...string) {
			t.Helper()
			synctest.Wait()
			if addresses, _, _ := conn.state(); !slices.Equal(addresses, want) {
				t.Errorf("%s: resolved addresses = %v, want %v", when, addresses, want)
			}
		}
		wants("initially", "10.0.0.1:7433", "10.0.0.2:7433")
		time.Sleep(10 * time.Minute)
		names.set(nil, "10.0.0.1", "10.0.0.2", "10.0.0.3")
		time.Sleep(maxLookupInterval)
		wants("half a minute after a replica was added", "10.0.0.1:7433", "10.0.0.2:7433",
			"10.0.0.3:7433")
		time.Sleep(10 * time.Minute)
		names.set(nil, "10.0.0.9", "10.0.0.2", "10.0.0.3")
		r.ResolveNow(resolver.ResolveNowOptions{})
		time.Sleep(minLookupInterval)
		wants("after a connection has failed", "10.0.0.2:7433", "10.0.0.3:7433", "10.0.0.9:7433")
		// The failed replica comes back shortly afterwards.
		names.set(nil, "10.0.0.9", "10.0.0.2", "10.0.0.8")
		time.Sleep(3 * minLookupInterval)
		wants("a little later", "10.0.0.2:7433", "10.0.0.8:7433", "10.0.0.9:7433")
		_, before, _ := conn.state()
		for range 100 {
			r.ResolveNow(resolver.ResolveNowOptions{})
			time.Sleep(minLookupInterval / 10)
		}
		if _, after, _ := conn.state(); after-before > 11 {
			t.Errorf("got %d DNS lookups in 10s of constant connection failures, want at most 11",
				after-before)
		}
	})
}

// TestFailedLookups checks that a failed lookup keeps the last known addresses, and reports an
// error only if there are none.
func TestFailedLookups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		failure := errors.New("the server of names doesn't answer")
		names := &fakeDNS{err: failure}
		_, conn := newTestResolver(t, "replicas.example:7433", names.lookup)
		synctest.Wait()
		if _, updates, err := conn.state(); !errors.Is(err, failure) || updates != 0 {
			t.Errorf("got error %v and %d updates, want the lookup error and 0 updates",
				err, updates)
		}
		names.set(nil)
		synctest.Sleep(maxLookupInterval)
		if _, _, err := conn.state(); err == nil ||
			err.Error() != "no addresses found for replicas.example" {
			t.Errorf("error after an empty DNS response = %v, want \"no addresses found for "+
				"replicas.example\"", err)
		}
		names.set(nil, "10.0.0.1")
		time.Sleep(maxLookupInterval)
		names.set(&net.DNSError{IsNotFound: true})
		synctest.Sleep(maxLookupInterval)
		if addresses, _, _ := conn.state(); !slices.Equal(addresses, []string{"10.0.0.1:7433"}) {
			t.Errorf("addresses after a transient NXDOMAIN = %v, want [10.0.0.1:7433]", addresses)
		}
	})
}

func TestAddressesNeedNoLookup(t *testing.T) {
	for endpoint, want := range map[string]string{
		"127.0.0.1:7433": "127.0.0.1:7433", "[::1]:7433": "[::1]:7433",
	} {
		_, conn := newTestResolver(t, endpoint,
			func() ([]string, error) { return nil, errors.New("nobody should have asked") })
		if addresses, _, _ := conn.state(); !slices.Equal(addresses, []string{want}) {
			t.Errorf("resolved addresses for %s = %v, want [%s]", endpoint, addresses, want)
		}
	}
}

// TestUnknownHost checks that a call to an unknown host returns the DNS error.
func TestUnknownHost(t *testing.T) {
	t.Parallel()
	unknown := dnsBuilder{func(_ context.Context, host string) ([]string, error) {
		return nil, &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}
	}}
	conn, err := grpc.NewClient("dns:///replicas.example:7433", grpc.WithResolvers(unknown),
		grpc.WithNoProxy(), grpc.WithDefaultServiceConfig(serviceConfig),
		grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	_, err = healthpb.NewHealthClient(conn).Check(t.Context(), new(healthpb.HealthCheckRequest))
	if s := status.Convert(err); s.Code() != codes.Unavailable ||
		s.Message() != "lookup replicas.example: no such host" {
		t.Errorf("Check(unknown host) = %v, want Unavailable with the DNS error", err)
	}
}
