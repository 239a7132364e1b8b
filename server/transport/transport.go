// Package transport implements the API's connections: TCP and unix socket listeners, TLS, and
// connection limits. It produces a [ConnInfo] for each connection, from which package auth
// identifies the caller.
//
// One address serves three kinds of clients:
//
//   - Callers on other machines have to use TLS, and may present a client certificate.
//   - Callers on this machine may also use plaintext. The first byte of a connection tells which.
//   - Replicas look for their cluster at each other's API addresses. They request the ALPN protocol
//     "consentd-replica", and both sides then present their peer certificates. [ReplicaDialer] is
//     the client's side.
package transport

import (
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/peer"
)

// Limits shared by the gRPC server, the HTTP gateway and the peer server.
const (
	// MaxMessageBytes is the maximum size of a protobuf-encoded message.
	MaxMessageBytes = 4 << 20

	// MaxHeaderBytes is the maximum size of a call's headers. Tracing baggage alone may take 8 KiB,
	// and proxies forward all of a site's cookies. A larger gRPC header closes its connection.
	MaxHeaderBytes = 64 << 10

	// HandshakeTimeout is how long a new connection may take to send its handshake or headers.
	HandshakeTimeout = 5 * time.Second

	// DrainGrace is how long a drain waits for callers to receive the final responses and the
	// shutdown notice. By itself, grpc-go waits 6 s for an unresponsive client.
	DrainGrace = time.Second
)

const (
	maxStreams      = 1024             // per connection
	minPingInterval = 10 * time.Second // clients that ping more often are disconnected
	idlePing        = time.Minute      // server keepalive interval
	idlePingTimeout = 20 * time.Second

	// protocolHeaderBytes is the room for gRPC's own headers, and for the 32 bytes that HTTP/2 adds
	// to the size of each header. net/http allows as much.
	protocolHeaderBytes = 4 << 10

	// streamWindow is the per-stream flow control window in bytes. It is static because grpc-go's
	// dynamic sizing sends a ping with nearly every message on a quiet connection. It allows
	// imports to reach 20 MB/s at a 50 ms RTT.
	streamWindow = 1 << 20
)

// ConnectionLimits returns the options for the API's gRPC server. They replace grpc-go's defaults:
// unlimited streams, 16 MiB of headers, and two minutes for the handshake. A connection that
// reaches its maximum age takes no new calls, but isn't closed, because imports, backups and change
// streams may last for hours.
func ConnectionLimits(maxAge time.Duration) []grpc.ServerOption {
	return []grpc.ServerOption{
		grpc.MaxRecvMsgSize(MaxMessageBytes),
		grpc.MaxHeaderListSize(MaxHeaderBytes + protocolHeaderBytes),
		grpc.MaxConcurrentStreams(maxStreams),
		grpc.StaticStreamWindowSize(streamWindow),
		grpc.StaticConnWindowSize(streamWindow),
		grpc.ConnectionTimeout(HandshakeTimeout),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{
			MinTime:             minPingInterval,
			PermitWithoutStream: true,
		}),
		grpc.KeepaliveParams(keepalive.ServerParameters{
			Time:             idlePing,
			Timeout:          idlePingTimeout,
			MaxConnectionAge: maxAge,
		}),
	}
}

// WasSent reports whether a finished call may have reached a replica. It relies on grpc-go setting
// the call's peer when it picks a connection, before sending anything.
func WasSent(replica *peer.Peer) bool { return replica.Addr != nil || replica.AuthInfo != nil }
