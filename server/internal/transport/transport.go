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
	// MaxMessageBytes is the size limit of a message, in gRPC's encoding.
	MaxMessageBytes = 4 << 20

	// MaxHeaderBytes is the size limit of the headers of a gRPC call.
	MaxHeaderBytes = 8 << 10

	// HandshakeTimeout is the time for a new connection to send its handshake or its headers.
	HandshakeTimeout = 5 * time.Second

	// DrainGrace is the time for the last responses to reach their callers, and for callers to
	// learn that no new calls are taken. The gRPC library alone waits 6 s for an unresponsive
	// client.
	DrainGrace = time.Second
)

const (
	maxStreams      = 1024             // per connection
	minPingInterval = 10 * time.Second // clients that ping more often are disconnected
	idlePing        = time.Minute      // server keepalive interval
	idlePingTimeout = 20 * time.Second

	// streamWindow is the flow control window of a stream in bytes. It is static, because grpc-go's
	// dynamic window sends a ping with nearly every message of a quiet connection. With a round
	// trip of 50 ms, an import still reaches 20 MB/s.
	streamWindow = 1 << 20
)

// ConnectionLimits returns the options for the API's gRPC server. They replace grpc-go's defaults:
// unlimited streams, 16 MiB of headers, and two minutes for the handshake. A connection that
// reaches its maximum age takes no new calls, but isn't closed, because imports, backups and change
// streams may last for hours.
func ConnectionLimits(maxAge time.Duration) []grpc.ServerOption {
	return []grpc.ServerOption{
		grpc.MaxRecvMsgSize(MaxMessageBytes),
		grpc.MaxHeaderListSize(MaxHeaderBytes),
		grpc.MaxConcurrentStreams(maxStreams),
		grpc.StaticStreamWindowSize(streamWindow),
		grpc.StaticConnWindowSize(streamWindow),
		grpc.ConnectionTimeout(HandshakeTimeout),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{
			MinTime: minPingInterval, PermitWithoutStream: true,
		}),
		grpc.KeepaliveParams(keepalive.ServerParameters{
			Time: idlePing, Timeout: idlePingTimeout, MaxConnectionAge: maxAge,
		}),
	}
}

// WasSent reports whether a finished call may have reached a replica. grpc-go fills in the peer of
// a call as soon as it has a connection for the call, before the first byte.
func WasSent(replica *peer.Peer) bool { return replica.Addr != nil || replica.AuthInfo != nil }
