package apierrors

import (
	"errors"
	"fmt"
	"strings"
)

// OtherClusterRemedy is the hint appended to a client's cluster mismatch error. It must not change,
// because released programs search errors for it.
const OtherClusterRemedy = "start that server with its original data directory, or correct the " +
	"list of addresses, and replay the opt-outs that other clients have sent to it. If the new " +
	"cluster is intended, restore its data, and then restart the sidecars and Go applications"

// otherClusterError marks an error as the result of a cluster mismatch.
type otherClusterError struct {
	error
	pinned string // empty unless the error comes directly from a connection of this process
}

func (e *otherClusterError) Unwrap() error { return e.error }

// OtherCluster returns a client's error for a server that isn't in its pinned cluster.
func OtherCluster(address, cluster, pinnedAddress, pinned string) error {
	err := fmt.Errorf("%s belongs to cluster %s, but this client uses cluster %s at %s: %s",
		address, cluster, pinned, pinnedAddress, OtherClusterRemedy)
	return &otherClusterError{err, pinned}
}

// MarkOtherCluster wraps err so that IsOtherCluster is true for it.
func MarkOtherCluster(err error) error { return &otherClusterError{error: err} }

// PinnedCluster returns the client's own cluster from an OtherCluster error, and otherwise "".
func PinnedCluster(err error) string {
	if mismatch, found := errors.AsType[*otherClusterError](err); found {
		return mismatch.pinned
	}
	return ""
}

// IsOtherCluster reports whether a call failed because the client or its sidecar refuses a server
// of another cluster.
func IsOtherCluster(err error) bool {
	if errors.As(err, new(*otherClusterError)) {
		return true
	}

	// The text is the only clue after a failed health check, because gRPC drops its details.
	return err != nil && strings.Contains(err.Error(), OtherClusterRemedy)
}
