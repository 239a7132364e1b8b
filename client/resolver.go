package client

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"github.com/consentd/consentd/internal/lib/ctxsleep"
	"google.golang.org/grpc/attributes"
	"google.golang.org/grpc/resolver"
)

// After a connection failure, DNS lookups back off from minLookupInterval to maxLookupInterval.
// gRPC's own resolver isn't suitable: it waits 30 s between lookups, long enough for a rolling
// update to replace every replica, and never re-resolves while all connections are up.
const (
	minLookupInterval = time.Second
	maxLookupInterval = 30 * time.Second
	lookupTimeout     = 10 * time.Second
)

// dnsBuilder replaces gRPC's resolver for targets of the form "dns:///host:port". Each resolved
// address is treated as a replica.
type dnsBuilder struct {
	lookup func(ctx context.Context, host string) ([]string, error)
}

// Scheme returns the scheme of gRPC's own resolver, which this one replaces.
func (dnsBuilder) Scheme() string { return "dns" }

// Build starts to resolve a target's name. An IP address is used directly.
func (b dnsBuilder) Build(
	t resolver.Target, conn resolver.ClientConn, _ resolver.BuildOptions,
) (resolver.Resolver, error) {
	host, service, err := net.SplitHostPort(t.Endpoint())
	if err != nil {
		return nil, err
	}
	port, err := net.LookupPort("tcp", service) //nolint:noctx // only reads /etc/services
	if err != nil {
		return nil, err
	}

	if _, err := netip.ParseAddr(host); err == nil {
		return listBuilder{}, conn.UpdateState(endpointsAt([]string{host}, port))
	}

	ctx, cancel := context.WithCancel(context.Background())
	r := dnsResolver{requests: make(chan struct{}, 1), cancel: cancel}
	go b.follow(ctx, host, port, conn, r.requests)
	return r, nil
}

// follow resolves a name periodically until the context ends, and passes its addresses to gRPC.
func (b dnsBuilder) follow(
	ctx context.Context, host string, port int, conn resolver.ClientConn, requests <-chan struct{},
) {
	interval := minLookupInterval
	hasAddresses := false
	for {
		limited, cancel := context.WithTimeout(ctx, lookupTimeout)
		addresses, err := b.lookup(limited, host)
		cancel()

		// Keep the previous addresses if the lookup fails, so that a brief DNS outage doesn't close
		// connections.
		if len(addresses) > 0 {
			hasAddresses = true
			slices.Sort(addresses)
			// Ignore the error: the name is resolved again regardless.
			_ = conn.UpdateState(endpointsAt(slices.Compact(addresses), port))
		} else if !hasAddresses {
			conn.ReportError(cmp.Or(err, fmt.Errorf("no addresses found for %s", host)))
		}

		// ResolveNow can trigger an early lookup, but not before minLookupInterval.
		if ctxsleep.For(ctx, minLookupInterval) != nil {
			return
		}
		select {
		case <-requests:
			interval = minLookupInterval
		case <-time.After(interval - minLookupInterval):
			interval = min(2*interval, maxLookupInterval)
		case <-ctx.Done():
		}
	}
}

// endpointsAt returns one endpoint for each address.
func endpointsAt(addresses []string, port int) (s resolver.State) {
	for _, a := range addresses {
		at := resolver.Address{Addr: net.JoinHostPort(a, strconv.Itoa(port))}
		s.Endpoints = append(s.Endpoints, resolver.Endpoint{Addresses: []resolver.Address{at}})
	}
	return s
}

// dnsResolver resolves one name until it is closed.
type dnsResolver struct {
	requests chan struct{} // buffers one pending lookup request
	cancel   context.CancelFunc
}

// ResolveNow requests a lookup. gRPC calls it when a connection has failed.
func (r dnsResolver) ResolveNow(resolver.ResolveNowOptions) {
	select {
	case r.requests <- struct{}{}:
	default:
	}
}

// Close stops the lookups.
func (r dnsResolver) Close() { r.cancel() }

// listBuilder resolves a target with several endpoints, and the endpoints of its fallbacks. Each
// endpoint is one replica.
type listBuilder struct {
	target
	fallbacks []*fallback
}

// Scheme implements resolver.Builder.
func (l listBuilder) Scheme() string { return listScheme }

// OverrideAuthority returns the server name of the connection.
func (l listBuilder) OverrideAuthority(resolver.Target) string {
	return authorityOf(l.endpoints[0])
}

// Build passes the endpoints to gRPC, once.
func (l listBuilder) Build(
	_ resolver.Target, conn resolver.ClientConn, _ resolver.BuildOptions,
) (resolver.Resolver, error) {
	var state resolver.State
	var listed []resolver.Address
	add := func(t target, more *attributes.Attributes) {
		for _, p := range t.endpoints {
			at := resolver.Address{Addr: p.String(), ServerName: authorityOf(p), Attributes: more}
			listed = append(listed, at)
			state.Endpoints = append(state.Endpoints,
				resolver.Endpoint{Addresses: []resolver.Address{at}})
		}
	}

	add(l.target, nil)
	for _, f := range l.fallbacks {
		add(f.target, attributes.New(fallbackKey{}, f))
	}

	state.Attributes = attributes.New(listedKey{}, &listed)
	return listBuilder{}, conn.UpdateState(state)
}

// ResolveNow does nothing: the list is fixed, and its names are resolved by each dial.
func (listBuilder) ResolveNow(resolver.ResolveNowOptions) {}

// Close does nothing.
func (listBuilder) Close() {}
