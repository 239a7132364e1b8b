package apierrors

import (
	"errors"
	"strings"
)

var (
	// ErrOldServer is returned when the response of an old server lacks data that an answer needs.
	ErrOldServer = errors.New("the server is too old to give a complete answer: " +
		"upgrade the replicas and sidecars")
	// ErrSilent is wrapped by the error of a call that the SDK aborted because its server had
	// stopped responding.
	ErrSilent = errors.New("the replica isn't responding")
	// ErrForeignServer is wrapped by the error that the SDK logs when it rejects a cloned replica,
	// or a server of another cluster. The CLI uses it to detect that --addr lists servers of
	// different clusters.
	ErrForeignServer = errors.New("the server is a clone, or belongs to another cluster")
)

// WrongPort describes a connection to something other than consentd's API.
const WrongPort = "this isn't consentd's API, or it requires TLS: use a --listen address, not " +
	"--raft-listen or --ops-listen, and enable TLS on both sides or neither"

// ConnectionCause returns why a server couldn't be reached, without gRPC's own text around it. It
// returns other messages unchanged.
func ConnectionCause(message string) string {
	if strings.Contains(message, "health check failed") {
		return "no replica is ready"
	}
	if _, cause, found := strings.Cut(message, "health check failure: "); found {
		// Strip gRPC's status prefixes, leaving only the server's message.
		parts := strings.Split(cause, " desc = ")
		return parts[len(parts)-1]
	}

	// Only an HTTP/2 protocol error in the preface indicates the wrong port. Other preface errors
	// mean that the server rejected the certificate or didn't respond.
	_, cause, found := strings.Cut(message, "error reading server preface: ")
	if found && strings.Contains(cause, "http2: ") {
		return WrongPort
	}

	if _, dialing, isDial := strings.Cut(message, "Error while dialing: "); isDial {
		cause = strings.TrimPrefix(strings.TrimPrefix(dialing, "dial tcp: "), "dial tcp ")
	}
	cause = strings.TrimRight(cause, `"`)
	if cause == "" {
		return message
	}

	if address, isRefused := strings.CutSuffix(cause, ": connect: connection refused"); isRefused {
		return "connection refused by " + address
	}

	// A locally closed connection means that gRPC gave up waiting for the server.
	if ends, isClosed := strings.CutSuffix(cause, ": use of closed network connection"); isClosed {
		return "no answer from " + ends[strings.LastIndex(ends, ">")+1:]
	}
	return cause
}
