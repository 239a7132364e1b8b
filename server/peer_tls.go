package server

import (
	"context"
	"fmt"

	"github.com/consentd/consentd/server/internal/transport"
)

var (
	errNotProven = fmt.Errorf("%w: only replicas may call this method, with a certificate: set "+
		"--peer-tls-cert, --peer-tls-key and --peer-tls-ca on all replicas, and upgrade replicas "+
		"of version 0.1.0", errUnauthenticated)
	errNotLocal = fmt.Errorf("%w: replicas without certificates may call this method only on the "+
		"same machine: set --peer-tls-cert, --peer-tls-key and --peer-tls-ca on all replicas",
		errUnauthenticated)
)

// discoveryAllowed returns nil if a call of DiscoveryService comes from a replica.
func discoveryAllowed(ctx context.Context) error {
	info, local := transport.ConnInfoOf(ctx)
	switch {
	case info.IsReplica():
		return nil
	case info.AuthenticatesReplicas():
		// Replicas have certificates here, and this caller has shown none.
		return errNotProven
	case local:
		// Without certificates, a process on this machine can reach the peer port anyway.
		return nil
	default:
		return errNotLocal
	}
}
