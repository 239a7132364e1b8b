package client

import (
	"errors"
	"fmt"

	"google.golang.org/grpc/resolver"
)

// Under HTTPS_PROXY, gRPC replaces each address that needs the proxy with the proxy's addresses.
// That discards the server's name and a fallback server's credentials, and makes different servers
// look like one endpoint. So our resolver also passes the server addresses in an attribute, which
// gRPC leaves alone. The load balancer restores them from there, and uses the proxy's address only
// to dial.
//
// A custom dialer would have to reimplement gRPC's CONNECT handshake, and couldn't tell whether the
// program has set grpc.WithNoProxy.

type (
	listedKey struct{} // resolver.State attribute: a *[]resolver.Address, one per endpoint
	proxyKey  struct{} // resolver.Address attribute: the proxy's host and port
)

// restoreListed recovers the server addresses that gRPC replaced with proxy addresses, and
// annotates each with its proxy. Servers whose proxy has no address are omitted. A target that is
// one host name rather than a list needs no restoring, because it is one endpoint and uses the
// connection's server name.
func restoreListed(s resolver.State) ([]resolver.Endpoint, error) {
	listed, isList := s.Attributes.Value(listedKey{}).(*[]resolver.Address)
	if isList && len(*listed) != len(s.Endpoints) {
		return nil, fmt.Errorf("failed to match %d server addresses to %d proxy endpoints: "+
			"add the servers to NO_PROXY", len(*listed), len(s.Endpoints))
	}

	var endpoints []resolver.Endpoint
	for i, given := range s.Endpoints {
		var restored resolver.Endpoint
		for _, address := range given.Addresses {
			// An address without a server name is a proxy's, because our resolver always sets one.
			if isList && address.ServerName == "" {
				address = throughProxy((*listed)[i], address)
			}
			restored.Addresses = append(restored.Addresses, address)
		}
		if len(restored.Addresses) > 0 {
			endpoints = append(endpoints, restored)
		}
	}

	if len(endpoints) == 0 {
		return nil, errProxyUnresolved
	}
	return endpoints, nil
}

var errProxyUnresolved = errors.New("failed to resolve the HTTPS_PROXY host: correct it, or add " +
	"the servers to NO_PROXY")

// throughProxy returns a server's address with the attributes that make gRPC send a CONNECT.
func throughProxy(server, proxy resolver.Address) resolver.Address {
	attributes := proxy.Attributes.WithValue(proxyKey{}, proxy.Addr)
	if f := fallbackOf(server.Attributes); f != nil {
		attributes = attributes.WithValue(fallbackKey{}, f)
	}
	server.Attributes = attributes
	return server
}

// dialAddress returns the host and port to which gRPC has to connect for a server.
func dialAddress(server resolver.Address) string {
	if proxy, isProxied := server.Attributes.Value(proxyKey{}).(string); isProxied {
		return proxy
	}
	return server.Addr
}
