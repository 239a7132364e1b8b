// Package consentv1 provides the generated messages and gRPC stubs of consentd's public API.
//
// Together with packages client and client/consenttest, it is the supported Go API. Most programs
// should use package client, which adds retries, failover and caching.
package consentv1
