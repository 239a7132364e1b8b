// Package limits has the limits that the gRPC server and the HTTP gateway share.
package limits

import "time"

const (
	// MaxCheckBytes is the size limit of a single check, in gRPC's encoding.
	MaxCheckBytes = 64 << 10

	// MaxMessageBytes is the size limit of any other message, in gRPC's encoding.
	MaxMessageBytes = 4 << 20

	// HandshakeTimeout is the time for a new connection to send its handshake or its headers.
	HandshakeTimeout = 5 * time.Second

	// DrainGrace is the time for the last replies to reach their callers, and for callers to learn
	// that no new calls are taken. The gRPC library alone waits 6 s for an unresponsive client.
	DrainGrace = time.Second
)
