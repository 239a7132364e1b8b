package rpcerror

import (
	"github.com/consentd/consentd/internal/api/apierrors"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc/status"
)

// OtherLabel replaces unknown reasons from newer replicas, to bound the label's cardinality.
const OtherLabel = "OTHER"

// Label returns the error reason of a status, for use as a metric label.
func Label(s *status.Status) string {
	if known := apierrors.Named(Reason(s)); known != nil {
		return known.Reason.String()
	}
	return OtherLabel
}

// UnreadableLabel is like Label for a request that couldn't be read. gRPC reports decoding errors,
// such as invalid UTF-8, as INTERNAL. They are the caller's fault, so they are mapped to
// INVALID_ARGUMENT.
func UnreadableLabel(err error) string {
	reason := Label(Status(err))
	if reason == consentv1.ErrorReason_INTERNAL.String() {
		return consentv1.ErrorReason_INVALID_ARGUMENT.String()
	}
	return reason
}
