// Package peerv1 provides the generated messages and gRPC stubs of the calls between replicas.
// Applications don't use them. The source is in internal/proto/replicas.
package peerv1
