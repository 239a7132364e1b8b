// Package limits defines the sizes and timeouts shared by several stages of a request.
package limits

import (
	"fmt"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/server/internal/rpcerror"
)

const (
	// MaxCheckBytes is the size limit of a single check, in gRPC's encoding.
	MaxCheckBytes = 64 << 10

	// MaxMessageBytes is the size limit of any other message, in gRPC's encoding.
	MaxMessageBytes = 4 << 20

	// MaxHeaderBytes is the size limit of the headers of a gRPC call.
	MaxHeaderBytes = 8 << 10

	// MaxChunkIDs is the largest number of ids in one message of a segment.
	MaxChunkIDs = 100_000

	// MaxStreamQuestions is the largest number of questions in one message of StreamCheck. It
	// bounds the delay of the first answer by the last question.
	MaxStreamQuestions = 64

	// MaxFills is the largest number of records that one message of a change stream may request.
	MaxFills = 64

	// ClockSkew is the permitted difference between the clocks of callers and replicas.
	ClockSkew = consent.Time(5 * time.Minute / time.Millisecond)

	// HandshakeTimeout is the time for a new connection to send its handshake or its headers.
	HandshakeTimeout = 5 * time.Second

	// DrainGrace is the time for the last responses to reach their callers, and for callers to
	// learn that no new calls are taken. The gRPC library alone waits 6 s for an unresponsive
	// client.
	DrainGrace = time.Second
)

// CheckSize enforces the size limit of a single check. The gRPC server has only one limit for all
// methods.
func CheckSize(bytes int) error {
	if bytes > MaxCheckBytes {
		return fmt.Errorf("%d bytes: %w", bytes, rpcerror.ErrCheckTooLarge)
	}
	return nil
}
