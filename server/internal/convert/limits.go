package convert

import (
	"fmt"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/server/internal/rpcerror"
)

const (
	// MaxCheckBytes is the maximum protobuf-encoded size of a single check.
	MaxCheckBytes = 64 << 10

	// MaxChunkIDs is the maximum number of ids per CheckSegment message.
	MaxChunkIDs = 100_000

	// MaxStreamQuestions is the maximum number of checks in a StreamCheck message. It bounds
	// head-of-line blocking within a message.
	MaxStreamQuestions = 64

	// ClockSkew is the tolerated clock skew between callers and replicas.
	ClockSkew = consent.Time(5 * time.Minute / time.Millisecond)
)

// CheckSize enforces the size limit of a single check. The gRPC server has only one limit for all
// methods.
func CheckSize(bytes int) error {
	if bytes > MaxCheckBytes {
		return fmt.Errorf("%d bytes: %w", bytes, rpcerror.ErrCheckTooLarge)
	}
	return nil
}
