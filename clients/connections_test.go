package clients_test

import (
	"context"
	"net"
	"net/http"
	"net/http/httptest"
)

type connectionKey struct{}

// serveConnections starts a server, and stores each connection in the context of its requests.
func serveConnections(handler http.HandlerFunc) *httptest.Server {
	server := httptest.NewUnstartedServer(handler)
	server.Config.ConnContext = withConnection
	server.Start()
	return server
}

func withConnection(ctx context.Context, connection net.Conn) context.Context {
	return context.WithValue(ctx, connectionKey{}, connection)
}

// connectionOf returns the connection of a request. The remote address can't identify it, because
// the kernel may give the port of a closed connection to a new one.
func connectionOf(r *http.Request) net.Conn {
	return r.Context().Value(connectionKey{}).(net.Conn)
}
