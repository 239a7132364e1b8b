// Package optionalcall marks calls that their sender can do without, such as those that add detail
// to a command's output. A server that rejects such a call for a missing role triggers no alert.
package apierrors

// OptionalCallHeader is the gRPC metadata key that marks a call, with any value.
const OptionalCallHeader = "consentd-extra"
